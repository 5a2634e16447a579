"""Finds signs of intrusion on a victim's disk, and reports each with a confidence level and a source."""
