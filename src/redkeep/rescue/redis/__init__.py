"""``redkeep rescue redis``: recovers the keys from an old server's RDB and append-only files. Start at ``rescue.py``."""
