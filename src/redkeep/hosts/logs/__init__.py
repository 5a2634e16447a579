"""Reads the logs on a host, with the scripts of ``hostscripts/logs/``."""
