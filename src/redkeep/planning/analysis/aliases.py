"""Matches additional addresses to known nodes. Behind a NAT, each server has several addresses.

Example: a Sentinel lists ``10.0.0.12:6379`` with a run ID, and a server reports the same run ID at its public
address. Both are one server, so ``10.0.0.12:6379`` must not be reported as unreachable.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping
from dataclasses import replace

from redkeep.model.checkup import Checkup, Node
from redkeep.model.topology import Address
from redkeep.planning.analysis.advertised import advertised_addresses
from redkeep.planning.analysis.trust import is_loopback


def merge_aliases(checkup: Checkup, named: Collection[Address]) -> Checkup:
    """Drops unreachable nodes that are only aliases of other nodes, unless the user ``named`` them."""
    known = aliases(checkup)
    nodes = tuple(n for n in checkup.nodes if n.live_view or n.address not in known or n.address in named)
    return replace(checkup, nodes=nodes, aliases=known)


def aliases(checkup: Checkup) -> Mapping[Address, str]:
    """Returns address -> node name, for addresses at which no node was observed."""
    reachable = replace(checkup, nodes=tuple(n for n in checkup.nodes if n.live_view), aliases={})
    answering = {n.address for n in reachable.nodes}
    owners: dict[Address, set[str]] = defaultdict(set)
    for advertised in advertised_addresses(reachable):
        owner = reachable.by_id(advertised.identity) if advertised.identity else None
        if owner is not None:
            owners[advertised.address].add(owner.name)
    for node, view in reachable.replicas:
        primary = reachable.primary_of(node)
        if primary is not None and view.primary and view.link_up and not view.cluster:
            if line := listed_address(reachable, primary, node):
                owners[line].add(node.name)
            owners[view.primary].add(primary.name)
    return {
        address: next(iter(names))
        for address, names in owners.items()
        if len(names) == 1 and address not in answering and not is_loopback(address.host)
    }


def listed_address(checkup: Checkup, primary: Node, replica: Node) -> Address | None:
    """Returns the address at which the primary lists this replica, or ``None`` if that is unclear."""
    view, primary_view = replica.live_view, primary.live_view
    if view is None or primary_view is None or not view.link_up:
        return None
    port = replica.setting("replica-announce-port") or "0"
    port = port if port != "0" else view.info.get("tcp_port", "")
    lines = {line.address for line in primary_view.replicas if str(line.address.port) == port}
    entries = [entry for _, sentinel in checkup.sentinels for entry in sentinel.monitored]
    listed = {(peer.address, peer.run_id) for entry in entries for peer in entry.replica_details}
    matches = {replica.address, *{a for a, run_id in listed if run_id == view.run_id}} & lines
    if len(matches) == 1:
        return matches.pop()
    # The replica's link is up, so one of these lines must belong to it.
    others = {a for a, run_id in listed if run_id and run_id != view.run_id}
    left = {a for a in lines - others if checkup.at(a) in (None, replica)}
    return left.pop() if len(left) == 1 else None
