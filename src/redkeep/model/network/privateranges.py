"""Classifies IP addresses as private, public or loopback."""

from __future__ import annotations

import ipaddress
from functools import lru_cache

#: The ranges that are not routed on the internet: RFC 1918, shared address space (used by overlay networks), and unique
#: local IPv6. We avoid Python's ``is_private`` because it also includes the documentation ranges, which our test labs
#: use as public addresses.
PRIVATE_RANGES = tuple(
    ipaddress.ip_network(text)
    for text in ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7")
)


def is_private(address: str) -> bool:
    return private_range(address) is not None


def private_range(address: str) -> str | None:
    """Returns the private range that contains the address, such as ``10.0.0.0/8``."""
    parsed = ipaddress.ip_address(address)
    return next((str(network) for network in PRIVATE_RANGES if parsed in network), None)


@lru_cache(maxsize=4096)
def is_public(address: str) -> bool:
    """Whether this is a public IP address (or one that a test lab uses as such). False for host names."""
    try:
        parsed = ipaddress.ip_address(address)
    except ValueError:
        return False
    return not (parsed.is_loopback or parsed.is_link_local or parsed.is_unspecified or is_private(address))


@lru_cache(maxsize=4096)
def is_loopback(address: str) -> bool:
    """Whether the address is loopback, unspecified (0.0.0.0), empty or a socket's path, and so useless to other machines."""
    try:
        parsed = ipaddress.ip_address(address)
    except ValueError:
        return address in ("", "?", "localhost", "localhost.localdomain") or address.startswith("/")
    return parsed.is_loopback or parsed.is_unspecified
