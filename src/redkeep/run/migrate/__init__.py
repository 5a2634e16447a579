"""Reads and observes a migration, for every command. ``migrate/`` changes it."""
