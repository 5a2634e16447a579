"""Reads an old server's RDB and append-only files, groups them by server, and makes clean copies."""
