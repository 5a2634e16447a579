"""Finds out what was on an old server's disk. Each module covers one topic."""
