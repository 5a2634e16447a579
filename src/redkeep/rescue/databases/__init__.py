"""Dumps the MySQL and PostgreSQL databases on the disk of a dead server. Start at ``job.py``."""
