"""The SSH transport: configuration, host keys, logins, sudo and sessions. Start reading at ``host.py``."""
