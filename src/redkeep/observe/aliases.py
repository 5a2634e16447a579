"""Finds the aliases of nodes: their other addresses. Behind a NAT, each server has several addresses.

Example: a Sentinel lists ``10.0.0.12:6379`` with a run ID, and a server reports the same run ID at its public
address. Both addresses belong to one server, so ``10.0.0.12:6379`` must not be reported as unreachable.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping
from dataclasses import replace

from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.topology import Address
from redkeep.observe.advertised import advertised_addresses


def merge_aliases(checkup: Checkup, named: Collection[Address]) -> Checkup:
    """Records the aliases. Drops unreachable nodes at an alias, unless the user gave that address (``named``)."""
    node_of_alias = aliases(checkup)
    nodes = tuple(
        n for n in checkup.nodes if n.live_view or n.address not in node_of_alias or n.address in named
    )
    return replace(checkup, nodes=nodes, aliases=node_of_alias)


def aliases(checkup: Checkup) -> Mapping[Address, str]:
    """Returns alias -> node name. An alias is an address that belongs to exactly one node, and is not its main address."""
    reachable = replace(checkup, nodes=tuple(n for n in checkup.nodes if n.live_view), aliases={})
    live_addresses = {n.address for n in reachable.nodes}
    owners: dict[Address, set[str]] = defaultdict(set)
    for advertised in advertised_addresses(reachable):
        owner = reachable.by_id(advertised.identity) if advertised.identity else None
        if owner is not None:
            owners[advertised.address].add(owner.name)
    for node, view in reachable.replicas:
        primary = reachable.primary_of(node)
        if primary is not None and view.primary and view.link_up and not view.cluster:
            if replica_address := listed_address(reachable, primary, node):
                owners[replica_address].add(node.name)
            owners[view.primary].add(primary.name)
    return {
        address: next(iter(names))
        for address, names in owners.items()
        if len(names) == 1 and address not in live_addresses and not is_loopback(address.host)
    }


def listed_address(checkup: Checkup, primary: Node, replica: Node) -> Address | None:
    """Returns the address of this replica in the primary's INFO replication, or ``None`` if that is unclear."""
    view, primary_view = replica.live_view, primary.live_view
    if view is None or primary_view is None or not view.link_up:
        return None
    port = replica.setting("replica-announce-port") or "0"
    port = port if port != "0" else view.info.get("tcp_port", "")
    listed_by_primary = {r.address for r in primary_view.replicas if str(r.address.port) == port}
    entries = [entry for _, sentinel in checkup.sentinels for entry in sentinel.monitored]
    listed_by_sentinels = {(peer.address, peer.run_id) for entry in entries for peer in entry.replica_details}
    matches = {
        replica.address,
        *{a for a, run_id in listed_by_sentinels if run_id == view.run_id},
    } & listed_by_primary
    if len(matches) == 1:
        return matches.pop()
    # The replica's link is up, so one of the addresses that the primary lists must belong to this replica.
    of_other_servers = {a for a, run_id in listed_by_sentinels if run_id and run_id != view.run_id}
    candidates = {a for a in listed_by_primary - of_other_servers if checkup.at(a) in (None, replica)}
    return candidates.pop() if len(candidates) == 1 else None
