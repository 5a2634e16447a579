"""The owner's Docker and Podman containers, and their networks."""
