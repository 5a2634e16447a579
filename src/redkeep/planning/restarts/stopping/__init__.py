"""Whether a node may stop now, and with which program it may start. Start reading at ``guard.py``."""
