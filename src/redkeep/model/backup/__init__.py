"""Backups: the addresses of stores, and what a host reports about a running backup and about stored writes."""
