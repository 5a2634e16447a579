"""Settings with which client libraries follow a failover. Start reading at ``settings.py``."""
