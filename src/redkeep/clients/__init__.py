"""Settings with which client libraries find the new primary after a failover. Start reading at ``settings.py``."""
