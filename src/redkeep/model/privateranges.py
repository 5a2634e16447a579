"""The IP address ranges of private networks."""

from __future__ import annotations

import ipaddress

#: Not routed on the internet: RFC 1918, shared address space (used by overlay networks), unique local IPv6. Python's
#: ``is_private`` also includes the documentation ranges, which test labs use as public addresses.
_PRIVATE = tuple(
    ipaddress.ip_network(text)
    for text in ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7")
)


def is_private(address: str) -> bool:
    return private_range(address) is not None


def private_range(address: str) -> str | None:
    """Returns the private range that contains the address, such as ``10.0.0.0/8``."""
    parsed = ipaddress.ip_address(address)
    return next((str(network) for network in _PRIVATE if parsed in network), None)
