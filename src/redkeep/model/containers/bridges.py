"""The container networks of a host, as ``hostscripts/facts/bridges.sh`` prints them.

Firewalls admit containers by their bridge, not by their addresses. So a network that is created later needs no new rule,
and another machine gains nothing by using such an address.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from ipaddress import IPv4Address, IPv4Interface

from redkeep.model.values import Value

#: The name under which ``extra_hosts`` gives a container the address ``Containers.gateway``.
HOST_NAME = "host.docker.internal"
DEFAULT_BRIDGE = "docker0"
#: Docker's bridges, unless a network names its own. As in iptables and ufw, a final + stands for any text.
DOCKER_BRIDGES = (DEFAULT_BRIDGE, "br-+")
#: The tasks of a Swarm reach their host over this bridge. Only a host that has it gets a rule for it.
SWARM_BRIDGE = "docker_gwbridge"
_DEFAULT_GATEWAY = "172.17.0.1"
#: With the key ``bridges``, each proxy also listens here. A host without Docker has no ``host-gateway``, and the
#: addresses of other bridges differ between hosts. Routers forward nothing to a link-local address (RFC 3927).
PROXY_ADDRESS = "169.254.63.79"
#: A name that may stand in a rule.
INTERFACE_NAME = re.compile(r"[\w.-]{1,15}", re.ASCII)


def covers(pattern: str, interface: str) -> bool:
    return interface == pattern or (pattern.endswith("+") and interface.startswith(pattern[:-1]))


def proxy_host(bridges: Sequence[str]) -> str:
    """Returns the name or address at which containers reach their host's proxy. ``bridges`` is that key's value."""
    return PROXY_ADDRESS if bridges else HOST_NAME


class Bridge(Value):
    name: str
    #: the host's address on it, and its range; empty without IPv4
    address: str = ""
    network: str = ""
    ports: tuple[str, ...] = ()
    #: the name of its network in Docker, if that is known
    docker_name: str = ""

    @property
    def outside_ports(self) -> tuple[str, ...]:
        """The interfaces through which other machines, also virtual ones, are on this bridge."""
        return tuple(port for port in self.ports if not port.startswith("veth"))

    @property
    def has_containers(self) -> bool:
        return bool(self.network) and len(self.outside_ports) < len(self.ports)

    @property
    def has_dockers_name(self) -> bool:
        return any(covers(pattern, self.name) for pattern in DOCKER_BRIDGES)

    @property
    def title(self) -> str:
        return f"{self.docker_name or self.name} ({self.network})"


class Containers(Value):
    has_docker: bool = False
    bridges: tuple[Bridge, ...] = ()
    #: the address that Docker's ``host-gateway`` stands for
    gateway: str = _DEFAULT_GATEWAY
    #: the interfaces that are no bridges
    others: tuple[str, ...] = ()
    #: the names and patterns under ``bridges`` in the deployment file
    named: tuple[str, ...] = ()

    def with_named(self, named: Sequence[str]) -> Containers:
        return replace(self, named=tuple(named))

    @property
    def proxy_addresses(self) -> tuple[str, ...]:
        return (self.gateway, PROXY_ADDRESS) if self.named else (self.gateway,)

    @property
    def shared(self) -> tuple[str, ...]:
        """The bridges that ``DOCKER_BRIDGES`` covers, although other machines are on them."""
        return tuple(b.name for b in self.bridges if b.has_dockers_name and b.outside_ports)

    @property
    def admitted(self) -> tuple[str, ...]:
        """The interfaces to admit in rules that can leave out ``shared``."""
        can_exclude = all(map(INTERFACE_NAME.fullmatch, self.shared))
        return (*(DOCKER_BRIDGES if can_exclude else self._safe(DOCKER_BRIDGES, self.shared)), *self.further)

    @property
    def further(self) -> tuple[str, ...]:
        """The interfaces to admit besides ``DOCKER_BRIDGES``. A name counts only while it is a bridge's."""
        names = {b.name for b in self.bridges}
        wanted = [each for each in (SWARM_BRIDGE, *self.named) if each.endswith("+") or each in names]
        safe = self._safe(wanted, [*self.others, *(b.name for b in self.bridges if b.outside_ports)])
        return tuple(each for each in safe if not any(covers(pattern, each) for pattern in DOCKER_BRIDGES))

    @property
    def excluded(self) -> tuple[str, ...]:
        """What such rules must leave out of ``admitted``."""
        return tuple(filter(INTERFACE_NAME.fullmatch, self.shared))

    @property
    def to_open(self) -> tuple[str, ...]:
        """The interfaces to open in the owner's firewall, where Redkeep adds no rule that blocks."""
        has_docker = self.has_docker or any(b.name == DEFAULT_BRIDGE for b in self.bridges)
        return (*(self._safe(DOCKER_BRIDGES, self.shared) if has_docker else ()), *self.further)

    def _safe(self, patterns: Iterable[str], unsafe: Sequence[str]) -> tuple[str, ...]:
        """A pattern that covers an unsafe interface is replaced by the names of the other bridges that exist now."""
        own = [b.name for b in self.bridges if not b.outside_ports and INTERFACE_NAME.fullmatch(b.name)]
        interfaces: list[str] = []
        for pattern in patterns:
            is_unsafe = any(covers(pattern, name) for name in unsafe)
            interfaces += [name for name in own if covers(pattern, name)] if is_unsafe else [pattern]
        return tuple(dict.fromkeys(interfaces))


NO_CONTAINERS = Containers()


class BlockedNetwork(Value):
    host: str
    fact: str
    #: a sentence that ends with a colon, and the command after it
    cure: str
    command: str


def parse_containers(lines: Iterable[str], addresses: Iterable[str]) -> Containers:
    """``addresses`` is the output of ``ip -o addr``."""
    rows = [words for line in lines if (words := line.split())]
    names = {f"br-{row[1]}": row[2] for row in rows if row[0] == "network" and len(row) == 3}
    settings = {row[1].removesuffix("s"): row[2] for row in rows if row[0] == "setting" and len(row) == 3}
    own: dict[str, IPv4Interface] = {}
    for words in map(str.split, addresses):
        with suppress(ValueError, IndexError):
            own.setdefault(words[1], IPv4Interface(words[3]))
    bridges = []
    for _, name, *ports in (row for row in rows if row[0] == "bridge" and len(row) > 1):
        address, network = (str(own[name].ip), str(own[name].network)) if name in own else ("", "")
        bridges.append(Bridge(name, address, network, tuple(ports), names.get(name, "")))
    default = next((b.address for b in bridges if b.name == DEFAULT_BRIDGE), "")
    gateway = _DEFAULT_GATEWAY
    with suppress(ValueError):
        gateway = str(IPv4Address(settings.get("host-gateway-ip") or default or settings.get("bip", "")))
    others = tuple(row[1] for row in rows if row[0] == "other" and len(row) == 2)
    return Containers(["docker"] in rows, tuple(bridges), gateway, others)
