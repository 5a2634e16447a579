"""Fixes for the programs of a deployment, and the versions and series of their packages."""
