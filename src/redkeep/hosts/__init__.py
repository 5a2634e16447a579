"""Commands and files on a host. ``base.py`` is the interface, ``ssh/`` the transport, and ``facts/`` reads a host."""
