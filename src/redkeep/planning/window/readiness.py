"""Whether a node may be stopped in a window: all members are healthy and in sync, and each one would start again."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from redkeep.messages import tr
from redkeep.model.finding import listed
from redkeep.model.lockholder import LockHolder
from redkeep.model.proxy import FRONT
from redkeep.model.sizes import duration
from redkeep.model.topology import HostFacts, NodeView, Unreachable
from redkeep.planning.hostfiles.layout import NodePaths
from redkeep.planning.nodeproblem import node_problem

Views = Mapping[str, NodeView | Unreachable]
#: Seconds by which clocks may differ without being named as a cause.
_CLOCK_SECONDS = 60


def deployment_obstacle(before: Views, now: Views) -> str:
    """Takes two looks at all nodes, about a second apart. A replica must have what its primary had at the first."""
    for name, view in now.items():
        if problem := node_problem(view) or _server_problem(view):
            return tr("{node} {problem}", node=name, problem=problem)
    views = {name: view for name, view in now.items() if isinstance(view, NodeView)}
    return next(_replication_obstacles(before, views), "") or next(_sentinel_obstacles(views), "")


def _server_problem(view: NodeView | Unreachable) -> str:
    assert isinstance(view, NodeView)
    if view.info.get("loading") == "1":
        return tr("is loading its data")
    if "err" in (view.info.get("rdb_last_bgsave_status"), view.info.get("aof_last_write_status")):
        return tr("cannot save its data")
    if view.cluster and (view.cluster.down or not all(node.link_up for node in view.cluster.nodes)):
        return tr("does not reach all nodes of the Cluster")
    if view.cluster and (view.cluster.me.migrating or view.cluster.me.importing):
        return tr("is moving hash slots")
    return ""


def followers(primary: NodeView, views: Views) -> dict[str, NodeView]:
    """Addresses differ between the nodes' views, but a linked replica has its primary's replication ID."""
    return {
        name: view
        for name, view in views.items()
        if isinstance(view, NodeView)
        and view.role == "replica"
        and view.info.get("master_replid") == primary.info["master_replid"]
    }


def may_be_promoted(replica: NodeView) -> bool:
    if replica.cluster:
        return "nofailover" not in replica.cluster.me.flags
    return replica.info.get("slave_priority") != "0"


def _replication_obstacles(before: Views, views: Mapping[str, NodeView]) -> Iterator[str]:
    unexplained = {name for name, view in views.items() if view.role == "replica"}
    for name, primary in views.items():
        if primary.role != "primary":
            continue
        replicas, earlier = followers(primary, views), before.get(name)
        unexplained -= replicas.keys()
        if not any(map(may_be_promoted, replicas.values())):
            yield tr("no replica could replace {node}", node=name)
        goal = earlier.offset if isinstance(earlier, NodeView) else primary.offset
        online = sum(line.state == "online" for line in primary.replicas)
        for replica, view in replicas.items():
            if view.offset < goal or online < len(replicas):
                yield tr("{node} is behind its primary", node=replica)
    yield from (tr("{node} follows no primary of this deployment", node=name) for name in sorted(unexplained))
    clusters = {name: view.cluster for name, view in views.items() if view.cluster}
    roles = {cluster.my_id: cluster.me.primary_id for cluster in clusters.values()}
    for name, cluster in clusters.items():
        if {node.id: node.primary_id for node in cluster.nodes} != roles:
            yield tr("{node} does not know the present roles yet", node=name)


def _sentinel_obstacles(views: Mapping[str, NodeView]) -> Iterator[str]:
    """A Sentinel learns of a replica's link and priority only every ten seconds, and would not promote it before."""
    sentinels = {name: view for name, view in views.items() if view.role == "sentinel"}
    primaries = [view.run_id for view in views.values() if view.role == "primary"]
    replicas = {
        (view.run_id, view.info.get("slave_priority")) for view in views.values() if view.role == "replica"
    }
    for name, view in sentinels.items():
        for entry in view.monitored or [None]:
            if entry is None or [entry.settings.get("runid")] != primaries or entry.flags != {"master"}:
                yield tr("{node} does not know the present roles yet", node=name)
                continue
            # After its clock was set back, a Sentinel asks no server until the clock has caught up.
            if view.info.get("sentinel_tilt") == "1" or entry.settings.get("info-refresh", "").startswith(
                "-"
            ):
                yield tr("{node} would start no failover: its clock has jumped, or it was blocked", node=name)
            known = {
                (peer.run_id, peer.fields.get("slave-priority"))
                for peer in entry.replica_details
                if peer.flags == {"slave"} and peer.fields.get("master-link-status") == "ok"
            }
            peers = sum(peer.flags == {"sentinel"} for peer in entry.sentinel_details)
            if not replicas <= known or peers < len(sentinels) - 1:
                yield tr("{node} does not see all replicas and Sentinels yet", node=name)


def clock_obstacle(views: Views, now: float) -> str:
    """Explains why a host whose nodes answer takes no part. ``now`` is the time of this look."""
    for name, view in views.items():
        micros = view.info.get("server_time_usec", "") if isinstance(view, NodeView) else ""
        if micros.isdecimal() and (difference := abs(int(micros) / 1e6 - now)) > _CLOCK_SECONDS:
            return tr(
                "the hosts' clocks differ by {time}, as {node} shows", time=duration(difference), node=name
            )
    return ""


def host_obstacle(
    host: str, facts: HostFacts, nodes: Mapping[str, NodePaths], requests: Collection[str]
) -> str:
    """Says what only this host sees. ``requests`` are the keys of ``Unfinished.requests``."""
    if facts.lock_holder and not LockHolder.read(facts.lock_holder).window_minutes:
        return tr("a command is running: {holder}", holder=facts.lock_holder)
    if unfinished := sorted({*requests} - {FRONT}):
        return tr("a command is unfinished ({commands})", commands=listed(unfinished))
    if ("disk-full", host) in {words[:2] for words in facts.last_look}:
        return tr("the disk of {host} is nearly full", host=host)
    start = facts.next_start
    unsafe = {*start.rejected, *start.foreign, *start.incomplete, *start.suspect, *facts.displaced_folders}
    for name, paths in nodes.items():
        is_enabled = paths.unit in facts.enabled_units and paths.unit not in start.overridden
        if (
            paths.name in unsafe
            or start.barred
            or not is_enabled
            or paths.own_config not in facts.existing_paths
        ):
            return tr("{node} might not start again, or not with all its data", node=name)
    return ""
