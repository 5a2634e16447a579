"""The firewall that a host's owner runs (firewalld, ufw or iptables), and the ports that a deployment needs in it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import field
from ipaddress import ip_network
from typing import Any, Literal, NamedTuple

from redkeep.model.containers.bridges import Containers, covers
from redkeep.model.slots import SlotRange
from redkeep.model.values import Value

#: Redkeep opens ports in the first three. It only names hand-written nftables rules.
FirewallKind = Literal["firewalld", "ufw", "iptables", "nftables"]


class Opening(Value):
    """A TCP port that must accept connections from ``source``, a range in CIDR notation."""

    source: str
    port: int
    #: ``default`` stands for the applications of a deployment file without ``allow_from``
    reason: Literal["hosts", "allow_from", "default", "containers"]
    #: only for containers: their bridge, or a pattern of ``model/containers/bridges.py``
    interface: str = ""

    @property
    def is_range_of_bridge(self) -> bool:
        return bool(self.interface) and not self.source.endswith("/0")


def container_openings(containers: Containers, sources: Sequence[str], ports: Sequence[int]) -> list[Opening]:
    """Returns openings from ``sources`` for each bridge, and for firewalld from the range of each further bridge.

    A rule of firewalld cannot name an interface, and Docker opens only its own bridges there. Another machine
    cannot connect from such a range, because the replies go to the bridge.
    """
    pairs = [(source, interface) for interface in containers.to_open for source in sources]
    pairs += [
        (bridge.network, bridge.name)
        for bridge in containers.bridges
        if bridge.network and any(covers(pattern, bridge.name) for pattern in containers.further)
    ]
    return [Opening(source, port, "containers", interface) for source, interface in pairs for port in ports]


class PortRule(NamedTuple):
    """A rule that Redkeep adds. ``zone`` is empty, except in firewalld."""

    zone: str
    source: str
    ports: SlotRange
    interface: str = ""

    def admits(self, source: str, port: int, interface: str = "") -> bool:
        is_there = not self.interface or covers(self.interface, interface)
        return is_there and port in self.ports and contains(self.source, source)


class FirewallRule(Value):
    """A rule for inbound TCP. Without ``ports``, it applies to all ports."""

    source: str
    ports: tuple[SlotRange, ...]
    allows: bool
    #: whether this deployment added the rule
    own: bool = False
    #: whether the rule is in effect now, and also after a reload or a reboot
    lasting: bool = True
    #: empty: all interfaces
    interface: str = ""
    #: set only for a rule that blocks, and that takes precedence over Redkeep's rules: the rule as its owner knows it
    ban: str = ""

    def matches(self, source: str, port: int) -> bool:
        return contains(self.source, source) and (not self.ports or any(port in span for span in self.ports))


class Zone(Value):
    """Rules in the order in which they apply. What no rule matches is allowed. Only firewalld has more than one zone."""

    name: str
    rules: tuple[FirewallRule, ...]
    interfaces: tuple[str, ...] = ()
    sources: tuple[str, ...] = ()


class HostFirewall(Value):
    kind: FirewallKind
    #: empty if the rules could not be read
    zones: tuple[Zone, ...] = ()
    default_zone: str = ""
    #: address of the host -> its interface
    interfaces: Mapping[str, str] = field(default_factory=dict)
    #: whether ufw or firewalld has taken its place, so that Redkeep's chain would only bypass their rules
    is_replaced: bool = False


def contains(outer: str, inner: str) -> bool:
    """Whether the range ``outer`` includes all of the range ``inner``."""
    a: Any = ip_network(outer, strict=False)
    b: Any = ip_network(inner, strict=False)
    return bool(a.version == b.version and b.subnet_of(a))
