"""The decisions of restores, and what backups cost. ``backup/`` does the work."""
