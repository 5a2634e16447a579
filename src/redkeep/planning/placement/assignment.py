"""Decides which node runs on which host.

``PlacementSolver`` first puts each server on the host with the lowest cost (see solver.py). It then moves or swaps
badly placed servers as long as that lowers the cost. Sentinels are placed last.

The same deployment file always gives the same placement, so an interrupted creation can continue.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping
from dataclasses import replace
from itertools import count
from typing import Literal

from redkeep.messages import tr
from redkeep.messages.lists import either, listed
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.network.tlsstage import (
    PORT_OFFSETS,
    TlsStage,
)
from redkeep.model.topology import BUS_OFFSET, Role
from redkeep.model.values import Value
from redkeep.planning.placement.solver import Assignment, PlacementSolver

#: Node name -> its shard (``None`` for a Sentinel) and role.
NodeRoles = Mapping[str, tuple[int | None, Role]]


class PlacedNode(Value):
    """A server, or a Sentinel if ``shard`` is ``None``.

    ``initial_role`` is the role at its first start. For an existing node, it is the observed role.
    """

    host: str
    port: int
    shard: int | None
    initial_role: Role
    tls_stage: TlsStage = ""

    @property
    def ports(self) -> tuple[int, ...]:
        """The open ports. Other nodes use the first one. ``port`` is the number in the node's name."""
        return tuple(self.port + offset for offset in PORT_OFFSETS[self.tls_stage])

    @property
    def name(self) -> str:
        return f"{self.host}:{self.port}"

    @property
    def kind(self) -> Literal["server", "sentinel"]:
        return "sentinel" if self.shard is None else "server"

    @property
    def bus_port(self) -> int:
        return self.port + BUS_OFFSET


class Placement(Value):
    """All nodes: first the servers, sorted by shard with the planned primary first, then the Sentinels."""

    nodes: tuple[PlacedNode, ...]

    @property
    def servers(self) -> tuple[PlacedNode, ...]:
        return tuple(n for n in self.nodes if n.kind == "server")

    @property
    def sentinels(self) -> tuple[PlacedNode, ...]:
        return tuple(n for n in self.nodes if n.kind == "sentinel")

    @property
    def shards(self) -> tuple[tuple[PlacedNode, ...], ...]:
        """The servers of each shard, in the order of shard numbers."""
        by_shard: dict[int, list[PlacedNode]] = defaultdict(list)
        for node in self.nodes:
            if node.shard is not None:
                by_shard[node.shard].append(node)
        return tuple(tuple(by_shard[number]) for number in sorted(by_shard))

    def on(self, host: str) -> tuple[PlacedNode, ...]:
        return tuple(n for n in self.nodes if n.host == host)

    def node(self, name: str) -> PlacedNode:
        """Returns the node with this name. Raises ``KeyError`` if there is none."""
        for node in self.nodes:
            if node.name == name:
                return node
        raise KeyError(name)


def host_of(node_name: str) -> str:
    return node_name.rpartition(":")[0]


def port_of(node_name: str) -> int:
    return int(node_name.rpartition(":")[2])


def majority(members: int) -> int:
    return members // 2 + 1


def may_stay(spec: Spec, node_name: str, shard: int | None) -> bool:
    """Whether the node's host is in the deployment file, and may run such a node."""
    return any(host.name == host_of(node_name) for host in (spec.hosts if shard is None else spec.data_hosts))


def place(spec: Spec, existing: NodeRoles | None = None, *, taken: Collection[str] = ()) -> Placement:
    """Places the deployment's nodes. Existing nodes keep their host and role, and missing nodes are added.

    ``existing`` has the nodes whose shard is known. A node is replaced unless it ``may_stay``.
    If the other nodes are where a placement from scratch puts them, that placement is returned, so an interrupted
    creation continues as planned. ``taken`` names the nodes that are being removed, whose ports are still in use.
    """
    kept = {name: entry for name, entry in (existing or {}).items() if may_stay(spec, name, entry[0])}
    fresh = _arrange(spec, {}, taken)
    planned = {node.name: node.shard for node in fresh.nodes}
    matches_fresh = all(planned.get(name, -1) == shard for name, (shard, _) in kept.items())
    return _assign_roles(fresh if matches_fresh else _arrange(spec, kept, taken), kept)


def place_around(spec: Spec, kept: NodeRoles, *, taken: Collection[str]) -> Placement:
    """Adds the missing nodes to ``kept``. In a shard that keeps only replicas, a new node is planned as the primary."""
    return _assign_roles(_arrange(spec, kept, taken, new_primaries=True), kept)


def _assign_roles(placement: Placement, kept: NodeRoles) -> Placement:
    """Marks one node per shard as its initial primary: the current primary, or else the planned one.

    If that node was removed, picks the node whose host has the fewest primaries, so that most primaries survive the
    loss of one host.
    """
    current = [n for n in placement.servers if n.name in kept and kept[n.name][1] == "primary"]
    planned = [n for n in placement.servers if n.name not in kept and n.initial_role == "primary"]
    primaries = {n.shard: n for n in (*reversed(planned), *reversed(current))}
    for shard in placement.shards:
        if shard[0].shard not in primaries:
            primary_counts = Counter(n.host for n in primaries.values())
            primaries[shard[0].shard] = min(shard, key=lambda n: primary_counts[n.host])

    def role(node: PlacedNode) -> Role:
        if node.kind == "sentinel":
            return "sentinel"
        return "primary" if primaries[node.shard] == node else "replica"

    return Placement(tuple(replace(node, initial_role=role(node)) for node in placement.nodes))


def unused_hosts(spec: Spec, placement: Placement) -> str:
    """Returns a note that lists the unused hosts and the settings that would use them. Empty if all are used."""
    unused = [host.name for host in spec.hosts if not placement.on(host.name)]
    if not unused:
        return ""
    existing = {node.name: (node.shard, node.initial_role) for node in placement.nodes}
    options = []
    for key in ("shards", "replicas") if spec.mode == "cluster" else ("replicas",):
        current = getattr(spec, key)
        for number in range(current + 1, current + len(spec.hosts)):
            after = place(spec.model_copy(update={key: number}), existing)
            if used := [host for host in unused if after.on(host)]:
                options.append(tr("{key}: {number} uses {used}", key=key, number=number, used=listed(used)))
                break
    return "; ".join([tr("not used: {unused}", unused=listed(unused)), either(options)])


def _arrange(
    spec: Spec, kept: NodeRoles, taken: Collection[str], *, new_primaries: bool = False
) -> Placement:
    """Keeps the existing nodes, and finds the best hosts for the rest."""
    used_names = {*kept, *taken}

    def take_port(host: str, first: int) -> int:
        port = next(port for port in count(first) if f"{host}:{port}" not in used_names)
        used_names.add(f"{host}:{port}")
        return port

    hosts = [host.name for host in spec.data_hosts]
    old_sentinels = sorted(name for name, (shard, _) in kept.items() if shard is None)
    sentinel_hosts = [host_of(name) for name in old_sentinels if host_of(name) in hosts]
    assignments = _assignments(spec, kept, new_primaries=new_primaries)
    solver = PlacementSolver(spec, assignments, map(hosts.index, sentinel_hosts))
    solver.arrange()
    servers = []
    for server in solver.assignments:
        host = hosts[server.host]
        port = port_of(server.name) if server.name else take_port(host, spec.port)
        role: Role = kept[server.name][1] if server.name else "primary" if server.primary else "replica"
        servers.append(PlacedNode(host, port, server.shard, role))
    sentinels = [PlacedNode(host_of(name), port_of(name), None, "sentinel") for name in old_sentinels]
    while len(sentinels) < spec.sentinels:
        host = _next_sentinel_host(spec, servers, sentinels)
        sentinels.append(PlacedNode(host, take_port(host, spec.sentinel_port), None, "sentinel"))
    return Placement((*sorted(servers, key=lambda node: node.shard or 0), *sentinels))


def _assignments(spec: Spec, kept: NodeRoles, *, new_primaries: bool) -> list[Assignment]:
    """Returns existing servers first, then the primaries of new shards, then missing replicas, one per shard in turn.

    Without ``new_primaries``, a shard with an existing node gets no new primary: its servers decide on the primary.
    """
    order = {host.name: index for index, host in enumerate(spec.data_hosts)}
    assignments = [
        Assignment(shard, role == "primary", order[host_of(name)], name)
        for name, (shard, role) in kept.items()
        if shard is not None
    ]
    assignments.sort(key=lambda server: (not server.primary, server.host, port_of(server.name)))
    copies = Counter(server.shard for server in assignments)
    with_primary = {server.shard for server in assignments if server.primary}
    for shard in range(spec.shards) if new_primaries else ():
        if shard not in with_primary and copies[shard] <= spec.replicas:
            assignments.append(Assignment(shard, primary=True))
            copies[shard] += 1
    for copy in range(1 + spec.replicas):
        for shard in range(spec.shards):
            if copies[shard] <= copy:
                assignments.append(Assignment(shard, primary=not copies[shard]))
                copies[shard] += 1
    return assignments


def _next_sentinel_host(spec: Spec, servers: list[PlacedNode], sentinels: list[PlacedNode]) -> str:
    """Spreads the Sentinels over hosts and zones, and prefers witnesses, then other hosts without a server.

    A Sentinel on the primary's host fails together with the primary. With two zones, the zone without the primary
    gets the majority. If the primary's zone fails, enough Sentinels for a failover survive.
    """
    zones = spec.zones
    primaries = [node for node in servers if node.initial_role == "primary"]

    def cost(host: str) -> tuple[int, ...]:
        return (
            sum(node.host == host for node in sentinels),
            host not in spec.witnesses,
            sum(zones[node.host] == zones[host] for node in sentinels),
            sum(zones[node.host] == zones[host] for node in primaries),
            sum(node.host == host for node in primaries),
            sum(node.host == host for node in servers),
        )

    return min(zones, key=cost)
