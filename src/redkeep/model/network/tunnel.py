"""The tunnels of a host, from the lines of ``hostscripts/facts/tunnels.sh``."""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from ipaddress import ip_address, ip_network

from redkeep.model.values import Value

#: A name goes into a unit file.
_UNIT = re.compile(r"[\w:.@\\-]+\.service", re.ASCII)


class Tunnel(Value):
    interface: str
    #: its addresses, and the networks that are routed through it
    networks: tuple[str, ...] = ()
    #: the services that might take it down
    units: tuple[str, ...] = ()
    #: more of them, which start after ``multi-user.target``, so that no server can be ordered after them
    late_units: tuple[str, ...] = ()
    #: whether the host's network manager has it, which stops after all ordinary services
    is_managed: bool = False

    def reaches(self, address: str) -> bool:
        with suppress(ValueError):  # a DNS name, or a line that is no network
            return any(ip_address(address) in ip_network(each, strict=False) for each in self.networks)
        return False


class Tunnels(Value):
    present: tuple[Tunnel, ...] = ()
    #: the units that the installed servers start after
    ordered: tuple[str, ...] = ()


def parse_tunnels(lines: Iterable[str]) -> Tunnels:
    rows = [(*line.split(), "")[:3] for line in lines if len(line.split()) >= 2]

    def values(interface: str, kind: str) -> tuple[str, ...]:
        return tuple(dict.fromkeys(row[2] for row in rows if row[:2] == (interface, kind)))

    def units(interface: str, kind: str) -> tuple[str, ...]:
        return tuple(filter(_UNIT.fullmatch, values(interface, kind)))

    present = (
        Tunnel(
            name,
            values(name, "reaches"),
            units(name, "unit"),
            units(name, "late"),
            bool(values(name, "managed")),
        )
        for name in dict.fromkeys(row[0] for row in rows if row[1] == "reaches")
    )
    return Tunnels(tuple(present), units("-", "ordered"))
