"""Finds signs of intrusion on the old disk, and reports each with a confidence level and a source."""
