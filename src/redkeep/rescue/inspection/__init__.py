"""Finds out what was on a victim's disk. Each module covers one topic."""
