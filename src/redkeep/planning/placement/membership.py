"""Decides which nodes stay, join and leave when the deployment file differs from what the hosts have stored.

A node that is marked as leaving is always removed, even if the deployment file changes again. If the file asks for it
again, a new node is created. This keeps the remaining work unambiguous after an interrupted change.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import field, replace
from typing import Any

from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.network.tlsstage import (
    TlsStage,
)
from redkeep.model.topology import NodeView, Role, Unreachable
from redkeep.model.values import Value
from redkeep.planning.placement.assignment import (
    NodeRoles,
    PlacedNode,
    Placement,
    host_of,
    may_stay,
    place,
    place_around,
    port_of,
)
from redkeep.planning.placement.spreading import spread

#: The stored record of a host, used to find the host after it is removed from the deployment file. Its keys are
#: ``entry`` (its part of the deployment file), ``private`` and ``public`` (its configured or detected addresses), and
#: ``announce`` (the address that its nodes announce).
HostEntry = Mapping[str, Any]


class StoredMembership(Value):
    """The members of the deployment, merged from the records on all hosts (see planning/identity.py)."""

    #: includes the leaving nodes
    nodes: NodeRoles
    leaving: frozenset[str] = frozenset()
    #: new shards that still need their share of the hash slots
    joining: frozenset[int] = frozenset()
    #: host name -> its record
    entries: Mapping[str, HostEntry] = field(default_factory=dict)


class ObservedRole(Value):
    role: Role
    shard: int | None
    has_slots: bool


class Membership(Value):
    """The desired nodes (``placement``) and the nodes that are to be removed (``leaving``)."""

    placement: Placement
    leaving: tuple[PlacedNode, ...] = ()
    #: new shards that still need their share of the hash slots
    joining: frozenset[int] = frozenset()
    #: the records of hosts that are no longer in the deployment file
    removed_hosts: Mapping[str, HostEntry] = field(default_factory=dict)

    @property
    def nodes(self) -> tuple[PlacedNode, ...]:
        return (*self.placement.nodes, *self.leaving)

    def on(self, host: str) -> tuple[PlacedNode, ...]:
        return tuple(n for n in self.nodes if n.host == host)

    def at_stage(self, stage: TlsStage) -> Membership:
        nodes, leaving = (
            tuple(replace(n, tls_stage=stage) for n in group)
            for group in (self.placement.nodes, self.leaving)
        )
        return replace(self, placement=Placement(nodes), leaving=leaving)


def plan_membership(
    spec: Spec,
    stored: StoredMembership | None,
    actual_roles: Mapping[str, ObservedRole] | None = None,
    *,
    may_spread: bool = True,
) -> Membership:
    """Returns the nodes that stay, join and leave. ``actual_roles`` are used only if the membership changes.

    With ``may_spread``, nodes that share a host are replaced by nodes on new hosts (see spreading.py).
    """
    if stored is None:
        return Membership(place(spec))
    staying, leaving_names = _split_nodes(spec, stored, {})
    if actual_roles and (
        leaving_names or {n.name for n in place(spec, staying).nodes} != stored.nodes.keys()
    ):
        staying, leaving_names = _split_nodes(spec, stored, actual_roles)
    placement = place(spec, staying, taken=leaving_names)
    if spec.shards > 1 and (primary := _only_primary(stored, actual_roles or {})) in staying:
        # With one shard, any host may have the primary. The new primaries must avoid the host that has it now.
        staying = {n: (0, "primary" if n == primary else "replica") for n in staying}
        placement = place_around(spec, staying, taken=leaving_names)
    if may_spread:
        members = {name: entry for name, entry in stored.nodes.items() if name not in stored.leaving}
        actual = actual_roles or {}
        current, gone = _split_nodes(spec, stored, actual)
        current = {
            n: (shard, actual[n].role if n in actual else role) for n, (shard, role) in current.items()
        }
        if better := spread(spec, current, placement, members, gone):
            placement = better
            staying = {n.name: current[n.name] for n in better.nodes if n.name in current}
            leaving_names = stored.nodes.keys() - staying.keys()
    leaving = tuple(
        PlacedNode(host_of(n), port_of(n), shard, role)
        for n, (shard, role) in sorted(stored.nodes.items())
        if n in leaving_names
    )
    removed = {n.host for n in leaving} - {h.name for h in spec.hosts}
    entries = {h: stored.entries.get(h, {}) for h in sorted(removed)}
    return Membership(
        placement, leaving, _joining_shards(spec, stored, staying, leaving_names, actual_roles or {}), entries
    )


def _only_primary(stored: StoredMembership, actual_roles: Mapping[str, ObservedRole]) -> str:
    """Empty unless the hosts know of one shard, and one of its servers is a primary."""
    primaries = [n for n, actual in actual_roles.items() if n in stored.nodes and actual.role == "primary"]
    has_more_shards = any(shard for shard, _ in stored.nodes.values())
    return primaries[0] if len(primaries) == 1 and not has_more_shards else ""


def observed_roles(
    membership: Membership, views: Mapping[str, NodeView | Unreachable], deleted: Collection[str]
) -> dict[str, ObservedRole]:
    """Returns the role and shard that each node reports. A replica belongs to the shard of its primary.

    ``deleted`` are the nodes that are already deleted from their hosts.
    """
    shards = {n.name: n.shard for n in membership.nodes}
    by_id = {v.cluster.my_id: n for n, v in views.items() if isinstance(v, NodeView) and v.cluster}
    roles = {
        n.name: ObservedRole(n.initial_role, n.shard, has_slots=False)
        for n in membership.leaving
        if n.name in deleted
    }
    for name, view in views.items():
        if name not in shards or not isinstance(view, NodeView):
            continue
        shard = shards[name]
        if view.cluster and not view.cluster.me.is_primary:
            shard = shards.get(by_id.get(view.cluster.me.primary_id, ""), shard)
        roles[name] = ObservedRole(view.role, shard, bool(view.cluster and view.cluster.me.slots))
    return roles


def _split_nodes(
    spec: Spec, stored: StoredMembership, actual_roles: Mapping[str, ObservedRole]
) -> tuple[dict[str, tuple[int | None, Role]], set[str]]:
    """Returns the nodes that stay, with shard and initial role, and the names of those that leave."""
    zones = spec.zones
    staying: dict[str, tuple[int | None, Role]] = {}
    for name, (shard, role) in stored.nodes.items():
        actual = actual_roles.get(name)
        if shard is not None and actual is not None and actual.shard is not None:
            shard = actual.shard  # the Cluster might have moved the node to another shard
        shard_stays = shard is None or shard < spec.shards
        if name not in stored.leaving and may_stay(spec, name, shard) and shard_stays:
            staying[name] = (shard, role)
    roles = {n: actual_roles[n].role if n in actual_roles else role for n, (_, role) in staying.items()}
    groups: dict[int | None, list[str]] = defaultdict(list)
    for name, (shard, _) in staying.items():
        groups[shard].append(name)
    load = Counter(host_of(n) for n in staying)
    for shard, names in groups.items():
        limit, fixed = 1 + spec.replicas, set()
        if shard is None:  # each witness keeps its first Sentinel, or gets one
            firsts = {host_of(name): name for name in sorted(names, key=port_of, reverse=True)}
            fixed = {firsts[host] for host in spec.witnesses if host in firsts}
            limit = spec.sentinels - len(spec.witnesses) + len(fixed)
        while len(names) > limit:
            surplus = max(
                (n for n in names if n not in fixed),
                key=lambda n: _removal_rank(n, names, zones, roles, load),
            )
            names.remove(surplus)
            load[host_of(surplus)] -= 1
            del staying[surplus]
    return staying, stored.nodes.keys() - staying.keys()


def _removal_rank(
    name: str, group: list[str], zones: Mapping[str, str], roles: Mapping[str, Role], load: Mapping[str, int]
) -> tuple[object, ...]:
    """Returns a sort key; the node with the highest key is removed first.

    Replicas go before the primary. Then come nodes that share a host or zone with others of their ``group`` (their
    shard, or all Sentinels). Then come nodes on the hosts with the most nodes (``load``). Then come the highest
    ports, which were added last, so that the previous file gives the previous nodes.
    """
    host = host_of(name)
    others = [host_of(n) for n in group if n != name]
    return (
        roles[name] != "primary",
        others.count(host),
        sum(zones[o] == zones[host] for o in others),
        load[host],
        port_of(name),
        host,
    )


def _joining_shards(
    spec: Spec,
    stored: StoredMembership,
    staying: NodeRoles,
    leaving_names: Iterable[str],
    actual_roles: Mapping[str, ObservedRole],
) -> frozenset[int]:
    """Returns the new shards that still need hash slots.

    A shard whose nodes are all replaced counts as new only if the leaving nodes own no slots.
    """
    if spec.mode != "cluster":
        return frozenset()
    existing = {shard for shard, _ in staying.values()}
    existing |= {
        stored.nodes[n][0] for n in leaving_names if n not in actual_roles or actual_roles[n].has_slots
    }
    new = {shard for shard in range(spec.shards) if shard not in existing}
    return frozenset(new | {shard for shard in stored.joining if shard < spec.shards})
