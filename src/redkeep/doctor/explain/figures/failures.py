"""Figures (sentences with a deployment's own numbers) for ``redkeep explain`` gossip, election, quorum and consistency.

Each call of ``figure`` fills the sentence with that key in ``pages/<language>/figures.txt``.

Source: cluster_legacy.c (clusterCron, clusterHandleReplicaFailover, clusterGetReplicaRank, clusterGossip) and
sentinel.c (sentinelSendPeriodicCommands, sentinelSelectReplica) of Redis 7 and Valkey 8.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from redkeep.doctor.explain.figures.shape import DeploymentShape, Figure, ServerSummary, figure
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import number
from redkeep.planning.placement.assignment import majority

#: A replica's delay before it asks for votes: the fixed part, the maximum random part, and the part per rank.
_WAIT_MS, _RANDOM_MS, _RANK_MS = 500, 500, 1000
#: Sizes of a message header (clusterMsg without its data) and of each gossip entry (clusterMsgDataGossip).
_HEADER_BYTES, _ENTRY_BYTES = 2256, 104
#: Intervals of a Sentinel's hello messages and INFO requests.
_HELLO_S, _INFO_S = 2, 10
#: Interval of a replica's reports to its primary (replicationCron), and the default of min-replicas-max-lag.
_ACK_S, _MAX_LAG_S = 1, 10


def gossip(shape: DeploymentShape) -> Iterator[Figure]:
    if shape.mode == "cluster":
        yield from _cluster_gossip(shape)
    elif shape.mode == "sentinel":
        yield from _sentinel_gossip(shape)
    else:
        yield figure("gossip.none")


def _cluster_gossip(shape: DeploymentShape) -> Iterator[Figure]:
    nodes = len(shape.members)
    # A message describes a tenth of the nodes, at least three, but never its sender or receiver.
    entries = min(max(nodes // 10, 3), max(nodes - 2, 0))
    size = _HEADER_BYTES + entries * _ENTRY_BYTES
    # a node pings one random node per second, and every node whose last reply is older than half the timeout
    half_timeout_s = shape.detection_ms / 2000
    pings = max(1.0, (nodes - 1) / half_timeout_s)
    yield figure("gossip.links", nodes=nodes, links=nodes * (nodes - 1))
    yield figure("gossip.size", told=entries, others=max(nodes - 1, 0), bytes=size)
    kilobytes, messages = pings * 2 * size / 1024, nodes * pings * 2  # each PING has a PONG
    yield figure("gossip.rate", pings=f"{pings:.1f}", bytes=f"{kilobytes:.1f}", all=f"{messages:.0f}")
    if voters := len(shape.voters):
        timeout, needed = shape.detection_ms, majority(voters)
        yield figure("gossip.detection", timeout=timeout, needed=needed, voters=voters, forgotten=2 * timeout)


def _sentinel_gossip(shape: DeploymentShape) -> Iterator[Figure]:
    sentinels, servers, ping = len(shape.voters), len(shape.members), min(shape.detection_ms, 1000)
    yield figure(
        "gossip.sentinels", sentinels=sentinels, servers=servers, hello=_HELLO_S, info=_INFO_S, ping=ping
    )
    must_agree = shape.quorum or majority(sentinels)
    yield figure("gossip.suspicion", timeout=shape.detection_ms, quorum=must_agree, sentinels=sentinels)


def election(shape: DeploymentShape) -> Iterator[Figure]:
    if shape.mode == "standalone":
        yield figure("election.none")
        return
    if shape.source != "seen":
        yield figure("election.unseen")
    for primary in shape.primaries:
        yield from _shard_election(shape, primary)
    for shard in shape.shards:
        if not any(m.role == "primary" for m in shard):
            yield figure("election.headless", shard=shard[0].shard + 1, nodes=listed([m.name for m in shard]))
    yield from _election_time(shape)


def _shard_election(shape: DeploymentShape, primary: ServerSummary) -> Iterator[Figure]:
    replicas = shape.replicas_of(primary)
    if not replicas:
        yield figure("election.nobody", shard=primary.shard + 1, primary=primary.name)
        return
    # Sentinel prefers the lowest priority, then the highest offset, then the lowest run ID. A Cluster prefers the
    # highest offset, then the lowest node ID (older versions: a random one).
    by_priority = shape.mode == "sentinel"
    candidates = sorted(
        (r for r in replicas if not r.why_ineligible),
        key=lambda r: (r.priority if by_priority else 0, -(r.offset or 0), r.id),
    )
    if not candidates:
        yield figure("election.all-barred", shard=primary.shard + 1, primary=primary.name)
    else:
        key = f"election.{_winning_criterion(shape, candidates)}"
        name = candidates[0].name  # released JSON has it under both keys
        yield figure(key, shard=primary.shard + 1, primary=primary.name, successor=name, heir=name)
    for place, replica in enumerate(candidates, start=1):
        ahead = sum((other.offset or 0) > (replica.offset or 0) for other in candidates)
        min_wait = _WAIT_MS + _RANK_MS * ahead
        yield figure(
            f"election.{shape.mode}-rank" if shape.source == "seen" else "election.candidate",
            node=replica.name,
            host=replica.host,
            rank=ahead if shape.mode == "cluster" else place,
            offset=replica.offset,
            behind=max(0, (primary.offset or 0) - (replica.offset or 0)),
            priority=replica.priority,
            wait="0" if shape.elects_at_once and place == 1 else f"{min_wait}-{min_wait + _RANDOM_MS}",
        )
    for replica in replicas:
        if replica.why_ineligible:
            yield figure("election.barred", node=replica.name, why=replica.why_ineligible)


def _winning_criterion(shape: DeploymentShape, candidates: list[ServerSummary]) -> str:
    """Returns why the first candidate wins, as the last part of a key in figures.txt."""
    if len(candidates) == 1:
        return "only"
    if shape.source != "seen":
        return "any"
    first, second = candidates[:2]
    if shape.mode == "sentinel" and first.priority != second.priority:
        return "by-priority"
    if first.offset != second.offset:
        return "by-offset"
    if shape.mode == "sentinel":
        return "by-run-id"
    return "by-node-id" if shape.elects_at_once else "by-chance"


def _election_time(shape: DeploymentShape) -> Iterator[Figure]:
    voters, timeout = len(shape.voters), shape.detection_ms
    needed = majority(voters) if voters else 0
    if shape.mode == "cluster":
        key = "election.cluster-time" if shape.source == "seen" else "election.cluster-time-planned"
        delay = 0 if shape.elects_at_once else _WAIT_MS
        yield figure(key, timeout=timeout, first=delay, soonest=timeout + delay, needed=needed, voters=voters)
    else:
        must_agree = shape.quorum or needed
        yield figure(
            "election.sentinel-time", timeout=timeout, quorum=must_agree, needed=needed, sentinels=voters
        )
    if shape.crash_failover:
        yield figure(f"election.{shape.mode}-hook")


def quorum(shape: DeploymentShape) -> Iterator[Figure]:
    voters = len(shape.voters)
    if shape.mode == "standalone" or not voters:
        yield figure("quorum.none")
        return
    needed = majority(voters)
    if shape.mode == "cluster":
        yield figure("quorum.cluster", voters=voters, needed=needed, spare=voters - needed)
        enough = voters - 1 >= needed
        yield figure("quorum.one-dead" if enough else "quorum.one-dead-stops", left=voters - 1, needed=needed)
    else:
        must_agree = shape.quorum or needed
        spare = voters - max(must_agree, needed)
        yield figure("quorum.sentinel", sentinels=voters, quorum=must_agree, needed=needed, spare=spare)
    if voters % 2 == 0:
        yield figure("quorum.even", voters=voters, fewer=voters - 1, spare=voters - needed)
    for host, count in sorted(Counter(shape.voters.values()).items()):
        left = voters - count
        key = "quorum.host-ok" if left >= needed else "quorum.host-stops"
        yield figure(key, host=host, held=count, left=left, needed=needed)


def consistency(shape: DeploymentShape, drills: Sequence[Mapping[str, Any]]) -> Iterator[Figure]:
    """``drills`` has the results of earlier runs of ``redkeep drill`` in their JSON form, the oldest first."""
    unreplicated = [p.name for p in shape.primaries if not shape.replicas_of(p)]
    if unreplicated:
        yield figure("consistency.bare", nodes=listed(unreplicated))
    if len(unreplicated) < len(shape.primaries):
        yield figure("consistency.asynchronous")
    for primary in shape.primaries:
        for replica in shape.replicas_of(primary):
            if primary.offset is not None and replica.offset is not None:
                behind = max(0, primary.offset - replica.offset)
                yield figure("consistency.behind", node=replica.name, primary=primary.name, bytes=behind)
    yield from _isolated_primary(shape)
    fsync = shape.settings.get("appendfsync", "everysec")
    if shape.settings.get("appendonly") != "yes":
        yield figure("consistency.no-aof")
    else:
        yield figure(f"consistency.fsync-{fsync if fsync in ('always', 'no') else 'everysec'}")
    yield from _drill_results(shape, drills)


def _isolated_primary(shape: DeploymentShape) -> Iterator[Figure]:
    """Yields figures for a primary that is reachable by clients but not by other servers."""
    if shape.loss_limit_s:
        yield figure("consistency.limited", limit=shape.loss_limit_s)
        return
    min_replicas = number(shape.settings.get("min-replicas-to-write"), 0)
    lag = number(shape.settings.get("min-replicas-max-lag"), _MAX_LAG_S)
    if shape.mode != "standalone":
        yield figure(f"consistency.{shape.mode}-cut-off", timeout=shape.detection_ms)
    if not any(shape.replicas_of(p) for p in shape.primaries):
        return
    if min_replicas and lag:
        yield figure("consistency.bounded", least=min_replicas, lag=lag, most=lag + _ACK_S)
    else:
        yield figure("consistency.unbounded", lag=lag)


def _drill_results(shape: DeploymentShape, drills: Sequence[Mapping[str, Any]]) -> Iterator[Figure]:
    """Yields the latest drill result for each kind of fault."""
    last = {str(d.get("fault")): d for d in drills if d.get("runs")}
    for fault, document in sorted(last.items(), key=lambda item: str(item[1].get("began"))):
        runs = document["runs"]
        yield figure(
            "consistency.drill",
            fault=fault,
            began=document.get("began", "?"),
            runs=len(runs),
            lost=sum(int(r.get("lost", 0)) for r in runs),
            acknowledged=sum(int(r.get("acknowledged", 0)) for r in runs),
            window=f"{float(document.get('median_window_ms', 0)):.0f}",
        )
    if not last and shape.source != "example":
        yield figure("consistency.no-drill")
