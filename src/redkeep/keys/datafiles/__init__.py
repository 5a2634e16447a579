"""Reads RDB and append-only files that may be damaged or forged, and loads what is readable into a temporary server."""
