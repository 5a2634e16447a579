"""Hosts of a managed deployment whose address has changed, while their servers still use the old one."""

from __future__ import annotations

from redkeep.model.doctor.checkup import Checkup
from redkeep.planning.identity import recorded_addresses

_ANNOUNCED = "replica-announce-ip"


def moved_hosts(checkup: Checkup) -> dict[str, tuple[str, str]]:
    """Returns host -> (the address that Redkeep recorded on the hosts, the address that its servers should announce).

    After an interrupted ``apply``, the record has the new address, and only the server's own setting has the old one.
    """
    if checkup.spec is None:
        return {}
    recorded = recorded_addresses({name: host.facts for name, host in checkup.hosts.items()})
    moved = {}
    for node in checkup.nodes:
        new = (node.desired_settings or {}).get(_ANNOUNCED)
        old = next((a for a in (recorded.get(node.host), node.setting(_ANNOUNCED)) if a and a != new), None)
        if new and old:
            moved[node.host] = (old, new)
    return moved
