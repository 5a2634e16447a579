"""Finds out what was on the old disk. Each module covers one topic."""
