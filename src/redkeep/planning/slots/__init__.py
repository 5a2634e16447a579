"""Moves of hash slots between shards. ``run/slots/`` carries them out."""
