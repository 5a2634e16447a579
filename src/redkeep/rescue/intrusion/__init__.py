"""Finds signs of intrusion on an old server's disk, and reports each with a confidence level and a source."""
