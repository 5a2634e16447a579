"""Addresses, tunnels, ports for TLS, and bytes on their way between hosts."""
