"""Reads the owner's Docker and Podman containers on a host."""
