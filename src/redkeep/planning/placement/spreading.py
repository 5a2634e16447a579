"""Spreads a deployment that began on too few hosts over the hosts that were added to its file.

A node never moves: a new node is placed on another host, and the old node leaves, as when a host is replaced
(``planning/placement/removal.py``).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable
from math import ceil

from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.topology import Role
from redkeep.planning.placement.assignment import NodeRoles, Placement, host_of, place_around, port_of

#: A Cluster on fewer hosts loses its majority of primaries with one host.
_CLUSTER_HOSTS = 3


def spread(
    spec: Spec, staying: NodeRoles, unspread: Placement, stored: NodeRoles, taken: Collection[str]
) -> Placement | None:
    """Returns a placement that survives more than ``unspread``, in which all ``staying`` nodes stay. Else ``None``.

    ``staying`` has the current roles, and ``stored`` is the hosts' list of nodes. ``taken`` are leaving nodes.
    """
    # Hosts that this change would empty count too. Otherwise spreading would begin in the middle of the change.
    hosts_before, hosts_after = set(map(host_of, stored)), {node.host for node in unspread.nodes}
    with_data = {host_of(n) for n, (shard, _) in stored.items() if shard is not None}
    with_data &= {node.host for node in unspread.servers}
    if spec.zones.keys() <= hosts_before & hosts_after and all(h.name in with_data for h in spec.data_hosts):
        return None
    # On three or more hosts, a switchover is enough to even out the primaries.
    with_primaries = spec.mode == "cluster" and min(len(hosts_before), len(hosts_after)) < _CLUSTER_HOSTS
    before = _crowding(spec, unspread, with_primaries=with_primaries)
    if not any(before):
        return None
    kept = _nodes_to_keep(spec, staying, stored)
    placement = place_around(spec, kept, taken={*taken, *staying})
    return placement if _crowding(spec, placement, with_primaries=with_primaries) < before else None


def _crowding(spec: Spec, placement: Placement, *, with_primaries: bool) -> tuple[int, int]:
    """Returns how many copies and Sentinels, and how many primaries, exceed an even share of their host."""

    def surplus(hosts: Iterable[str], available: int = len(spec.data_hosts)) -> int:
        counts = Counter(hosts)
        share = ceil(counts.total() / available)
        return sum(max(0, count - share) for count in counts.values())

    copies = sum(surplus(n.host for n in group) for group in placement.shards)
    copies += surplus((n.host for n in placement.sentinels), len(spec.hosts))
    primaries = surplus(n.host for n in placement.servers if n.initial_role == "primary")
    return copies, primaries if with_primaries else 0


def _nodes_to_keep(spec: Spec, nodes: NodeRoles, stored: NodeRoles) -> NodeRoles:
    """Returns the nodes that fit into an even share of their host, with the roles that they are to have.

    Primaries stay before replicas, to save switchovers. Low ports stay first, because applications begin with them.
    """
    hosts = len(spec.data_hosts)
    kept: dict[str, tuple[int | None, Role]] = {}
    in_group: Counter[tuple[str, int | None]] = Counter()
    servers: Counter[str] = Counter()
    primaries: Counter[str] = Counter()

    def keep(name: str, role: Role) -> None:
        host, shard = host_of(name), nodes[name][0]
        share = spec.sentinels / len(spec.hosts) if shard is None else (1 + spec.replicas) / hosts
        if (
            in_group[host, shard] >= ceil(share)
            or (shard is not None and servers[host] >= ceil(spec.nodes_total / hosts))
            or (
                role == "primary"
                and (primaries[host] >= ceil(spec.shards / hosts) or (shard, role) in kept.values())
            )
        ):
            return
        kept[name] = (shard, role)
        in_group[host, shard] += 1
        servers[host] += shard is not None
        primaries[host] += role == "primary"

    ordered = sorted(nodes, key=lambda name: (port_of(name), name))
    replicas = [name for name in ordered if nodes[name][1] == "replica"]
    if (
        spec.mode == "cluster" and ordered[:1] == replicas[:1] != []
    ):  # the one address that every application has
        first = replicas.pop(0)
        keep(first, stored[first][1])
    for name in ordered:
        if nodes[name][1] != "replica":
            keep(name, nodes[name][1])
    for name in replicas:
        keep(name, "primary")  # only if its primary leaves, and its host has room for another primary
    # A stored primary cannot stay as a replica: if the hosts' records differ, ``merge_identities`` keeps it a primary.
    replicas = [name for name in replicas if name not in kept and stored[name][1] != "primary"]
    while replicas:
        # The shard with the fewest staying servers comes first, so that the new servers are of different shards.
        copies = Counter(shard for shard, _ in kept.values())
        name = min(replicas, key=lambda name: copies[nodes[name][0]])
        replicas.remove(name)
        keep(name, "replica")
    return kept
