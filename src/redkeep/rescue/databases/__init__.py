"""Dumps the MySQL and PostgreSQL databases of a dead server."""
