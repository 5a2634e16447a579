"""``Figure``, and the summary of a running, planned or example deployment that figures are computed from."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import field
from itertools import groupby
from typing import TYPE_CHECKING, Literal

from redkeep.model.doctor.checkup import Node, number
from redkeep.model.engine.versions import Capability
from redkeep.model.failover.timing import DETECTION_MS
from redkeep.model.slots import SlotRange, even_shares
from redkeep.model.topology import NodeView
from redkeep.model.values import Value

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec
    from redkeep.model.topology import Role
    from redkeep.planning.hostfiles.events import is_watched
from redkeep.planning.placement.assignment import Placement


class Figure(Value):
    """A sentence for ``redkeep explain``. ``key`` selects it in figures.txt, and ``values`` fill its placeholders."""

    key: str
    values: Mapping[str, object] = field(default_factory=dict)


def figure(key: str, /, **values: object) -> Figure:
    return Figure(key, values)


def percent(fraction: float) -> str:
    return f"{fraction:.1%}".replace("%", " %")


#: Where a shape comes from: running servers ("seen"), the deployment file ("planned"), or the function ``example``.
ShapeSource = Literal["seen", "planned", "example"]

#: The default of replica-priority in Redis and Valkey.
_DEFAULT_PRIORITY = 100
#: The defaults of cluster-node-timeout and down-after-milliseconds in Redis and Valkey.
_CLUSTER_DEFAULT_MS, _SENTINEL_DEFAULT_MS = DETECTION_MS["patient"]


class ServerSummary(Value):
    """One server. ``offset`` (its replication offset) and ``id`` are known only if it runs.

    ``id`` is its node ID in a Cluster, and otherwise its run ID. ``why_ineligible`` is empty unless it is a replica
    that cannot be promoted.
    """

    name: str
    host: str
    role: Role | Literal["unreachable"]
    shard: int
    slots: tuple[SlotRange, ...] = ()
    offset: int | None = None
    priority: int = _DEFAULT_PRIORITY
    id: str = ""
    why_ineligible: str = ""

    @property
    def slot_count(self) -> int:
        return sum(r.size for r in self.slots)


class DeploymentShape(Value):
    name: str
    mode: Literal["standalone", "sentinel", "cluster"]
    source: ShapeSource
    members: tuple[ServerSummary, ...]
    #: node name -> host, for the nodes that vote in a failover: the Sentinels, or the primaries with slots
    voters: Mapping[str, str]
    #: cluster-node-timeout or down-after-milliseconds
    detection_ms: int
    quorum: int = 0
    #: whether the best replica in a Cluster asks for votes without a delay
    elects_at_once: bool = False
    #: whether a crash of a server process starts a failover at once
    crash_failover: bool = False
    settings: Mapping[str, str] = field(default_factory=dict)
    #: 0 unless the hosts apply ``model/failover/rule.py``
    loss_limit_s: int = 0

    @property
    def shards(self) -> tuple[tuple[ServerSummary, ...], ...]:
        """The servers of each shard, its primary first."""
        ordered = sorted(self.members, key=lambda m: (m.shard, m.role != "primary", m.name))
        return tuple(tuple(members) for _, members in groupby(ordered, key=lambda m: m.shard))

    @property
    def primaries(self) -> tuple[ServerSummary, ...]:
        return tuple(m for shard in self.shards for m in shard if m.role == "primary")

    def replicas_of(self, primary: ServerSummary) -> tuple[ServerSummary, ...]:
        return tuple(m for m in self.members if m.shard == primary.shard and m.role == "replica")


def example() -> DeploymentShape:
    """Returns a Cluster of three shards with one replica each, on three hosts, with the default node timeout."""
    members = []
    for shard, slots in enumerate(even_shares(3)):
        members.append(ServerSummary(f"{'ABC'[shard]}1", f"host-{shard + 1}", "primary", shard, (slots,)))
        members.append(ServerSummary(f"{'ABC'[shard]}2", f"host-{(shard + 1) % 3 + 1}", "replica", shard))
    voters = {m.name: m.host for m in members if m.role == "primary"}
    return DeploymentShape("", "cluster", "example", tuple(members), voters, _CLUSTER_DEFAULT_MS)


def planned_shape(spec: Spec, placement: Placement) -> DeploymentShape:
    """Returns the shape that the deployment file describes."""
    shares = even_shares(spec.shards) if spec.mode == "cluster" else ()
    members = []
    for node in placement.servers:
        shard = node.shard or 0
        slots = (shares[shard],) if shares and node.initial_role == "primary" else ()
        members.append(ServerSummary(node.name, node.host, node.initial_role, shard, slots))
    voters = {m.name: m.host for m in members if m.role == "primary" and spec.mode == "cluster"}
    voters |= {n.name: n.host for n in placement.sentinels}
    return DeploymentShape(
        spec.name,
        spec.mode,
        "planned",
        tuple(members),
        voters,
        spec.timing.detection_ms,
        quorum=spec.quorum,
        crash_failover=spec.crash_failover,
        loss_limit_s=spec.timing.loss_limit_s if is_watched(spec) else 0,
        settings={
            "appendonly": "yes" if spec.aof else "no",
            "appendfsync": spec.appendfsync,
            **{k: str(v) for k, v in spec.settings.items()},
        },
    )


def observed_shape(
    name: str, nodes: Sequence[Node], *, crash_failover: bool = False
) -> DeploymentShape | None:
    """Returns the shape that the nodes report, or ``None`` if no server answers."""
    views = [(n, n.view) for n in nodes if isinstance(n.view, NodeView)]
    servers = [(n, v) for n, v in views if v.role != "sentinel"]
    if not servers:
        return None
    sentinels = [(n, v) for n, v in views if v.role == "sentinel"]
    in_cluster = any(v.cluster for _, v in servers)
    numbers = _shard_numbers(servers)
    members = tuple(_summarize(n, v, numbers[n.name], in_cluster=in_cluster) for n, v in servers)
    monitored = [m for _, v in sentinels for m in v.monitored]
    voters = {n.name: n.host for n, _ in sentinels}
    # Use the longest timeout, because a failover needs the agreement of several nodes.
    timeouts = [number(m.settings.get("down-after-milliseconds"), _SENTINEL_DEFAULT_MS) for m in monitored]
    if in_cluster:
        timeouts = [number(v.config.get("cluster-node-timeout"), _CLUSTER_DEFAULT_MS) for _, v in servers]
        voters = {m.name: m.host for m in members if m.role == "primary" and m.slots}
    return DeploymentShape(
        name,
        "cluster" if in_cluster else "sentinel" if monitored else "standalone",
        "seen",
        members,
        voters,
        max(timeouts, default=_SENTINEL_DEFAULT_MS),
        quorum=max((m.quorum for m in monitored), default=0),
        elects_at_once=all(v.engine.supports(Capability.ELECTS_AT_ONCE) for _, v in servers),
        crash_failover=crash_failover,
        settings=next((v.config for _, v in servers if v.role == "primary"), servers[0][1].config),
    )


def _shard_numbers(servers: Sequence[tuple[Node, NodeView]]) -> dict[str, int]:
    """Returns server name -> shard number. Shards are numbered in the order of their slots."""
    primaries = [(n, v) for n, v in servers if v.role == "primary"]
    slots = {n.name: v.cluster.me.slots if v.cluster else () for n, v in primaries}
    primaries.sort(key=lambda p: (slots[p[0].name][0].first if slots[p[0].name] else -1, p[0].name))
    numbers = {n.name: i for i, (n, _) in enumerate(primaries)}
    ids = {v.cluster.my_id: numbers[n.name] for n, v in primaries if v.cluster}
    addresses = {n.address: numbers[n.name] for n, _ in primaries}
    for node, view in servers:
        if view.role == "primary":
            continue
        if view.cluster:
            shard = ids.get(view.cluster.me.primary_id)
        else:
            shard = addresses.get(view.primary) if view.primary else None
            shard = 0 if shard is None and len(primaries) == 1 else shard
        numbers[node.name] = len(primaries) if shard is None else shard
    return numbers


def _summarize(node: Node, view: NodeView, shard: int, *, in_cluster: bool) -> ServerSummary:
    return ServerSummary(
        node.name,
        node.host,
        view.role,
        shard,
        view.cluster.me.slots if view.cluster and view.role == "primary" else (),
        view.offset,
        number(view.info.get("slave_priority"), _DEFAULT_PRIORITY),
        view.cluster.my_id if view.cluster else view.run_id,
        _why_ineligible(view, in_cluster=in_cluster) if view.role == "replica" else "",
    )


def _why_ineligible(view: NodeView, *, in_cluster: bool) -> str:
    """Returns why a replica cannot be promoted. Uses the server's own terms, which need no translation."""
    if not view.link_up:
        return f"master_link_status down, {view.info.get('master_link_down_since_seconds', '?')} s"
    if in_cluster and view.cluster and "nofailover" in view.cluster.me.flags:
        return "cluster-replica-no-failover yes"
    if not in_cluster and view.info.get("slave_priority") == "0":
        return "replica-priority 0"
    return ""
