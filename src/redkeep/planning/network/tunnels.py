"""Keeps a tunnel between the hosts up until the servers have stopped. A primary needs it for its last writes.

systemd stops units in the reverse order of their start, so the nodes' units start after the tunnel's.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from redkeep.messages import tr
from redkeep.model.network.tunnel import Tunnel
from redkeep.model.topology import HostFacts
from redkeep.planning.network.addresses import AddressPlan


def used_tunnels(host: str, facts: HostFacts, addresses: AddressPlan) -> list[Tunnel]:
    """Returns the tunnels through which this host reaches another one."""
    others = [each.announce for name, each in addresses.hosts.items() if name != host]
    return [tunnel for tunnel in facts.tunnels.present if any(map(tunnel.reaches, others))]


def tunnel_units(host: str, facts: HostFacts, addresses: AddressPlan) -> tuple[str, ...]:
    """A unit stays in the list while it exists, because a tunnel that is down cannot be found."""
    found = (unit for tunnel in used_tunnels(host, facts, addresses) for unit in tunnel.units)
    late = {unit for tunnel in facts.tunnels.present for unit in tunnel.late_units}
    return tuple(sorted({*found, *facts.tunnels.ordered} - late))


def tunnel_notes(hosts: Mapping[str, HostFacts], addresses: AddressPlan) -> Iterator[str]:
    """Yields a note for each tunnel that might go down before the servers."""
    for host, facts in hosts.items():
        for tunnel in used_tunnels(host, facts, addresses):
            if tunnel.late_units:
                yield tr(
                    "{host}: at a shutdown, {unit} takes the tunnel {interface} down before the servers have stopped, "
                    "which can lose writes. Remove multi-user.target and later units from the line After= of that unit",
                    host=host,
                    unit=tunnel.late_units[0],
                    interface=tunnel.interface,
                )
            elif not (tunnel.units or tunnel.is_managed):
                yield tr(
                    "{host}: Redkeep finds no service for the tunnel {interface}, so it cannot keep the tunnel up until "
                    "the servers have stopped. A shutdown can then lose writes. If a service takes the tunnel down, add "
                    "Before=network-online.target to its unit, in place of After=network-online.target",
                    host=host,
                    interface=tunnel.interface,
                )
