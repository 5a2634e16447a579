"""Waits for replicas and Sentinels, and prepares a server's clients for a change of its role."""
