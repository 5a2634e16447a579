"""Gets an engine onto a host. Start reading at ``installers.py``."""
