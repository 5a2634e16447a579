"""The read-only status page. ``web/`` has its script and styles."""
