"""What the nodes show against a stop. ``guard.py`` decides which of it counts."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.topology import NodeView, Unreachable
from redkeep.model.updates.packageversions import series_of

Views = Mapping[str, NodeView | Unreachable]


def node_problem(name: str, view: NodeView | Unreachable) -> str:
    if isinstance(view, Unreachable):
        return tr("{node} does not answer ({reason})", node=name, reason=view.reason)
    if view.syncing:
        return tr("{node} is still copying the data", node=name)
    if not view.link_up:
        return tr("{node} has no link to its primary", node=name)
    if view.cluster is not None and not view.cluster.state_ok:
        return tr("{node} reports that the Cluster is down", node=name)
    return ""


def failure(views: Views, named: Mapping[str, str], without: Collection[str]) -> str:
    """Says what fails already, apart from the nodes ``without``. ``named`` has the primary that each Sentinel names.

    Until a failover ends, SENTINEL MASTERS (used by redis-py) returns the old primary, although GET-MASTER-ADDR-BY-NAME
    already returns the new one.
    """
    others = {name: view for name, view in views.items() if name not in without}
    for name, view in others.items():
        if problem := node_problem(name, view):
            return problem
    primaries = [name for name, view in others.items() if role_of(view) == "primary"][:1] or without
    for sentinel, primary in named.items():
        if isinstance(seen := others.get(sentinel), NodeView):
            if primary not in primaries:
                return tr(
                    "{sentinel} still reports {address} as the primary", sentinel=sentinel, address=primary
                )
            if any("failover_in_progress" in entry.flags for entry in seen.monitored):
                return tr("{sentinel} has a failover in progress", sentinel=sentinel)
    return ""


def role_of(view: NodeView | Unreachable) -> str:
    return view.role if isinstance(view, NodeView) else ""


def is_saving(view: NodeView) -> bool:
    fields = ("rdb_bgsave_in_progress", "aof_rewrite_in_progress", "aof_rewrite_scheduled")
    return "1" in map(view.info.get, fields)


def deployment_obstacle(before: Views, now: Views, with_outage: Collection[str] = ()) -> str:
    """Says why the deployment is not in perfect order.

    Takes two looks at all nodes, about a second apart. A replica must have what its primary had at the first.
    The primaries in ``with_outage`` need no replica that could replace them.
    """
    for name, view in now.items():
        if problem := node_problem(name, view) or _server_problem(name, view):
            return problem
    views = {name: view for name, view in now.items() if isinstance(view, NodeView)}
    series = {series_of(str(view.engine.version)) for view in views.values() if view.role != "sentinel"}
    if len(series) > 1:  # after a switchover, the older servers might not load the data of the new primary
        return tr("the servers run different series ({series})", series=listed(sorted(series)))
    return next(_replication_obstacles(before, views, with_outage), "") or next(sentinel_obstacles(views), "")


def _server_problem(name: str, view: NodeView | Unreachable) -> str:
    assert isinstance(view, NodeView)
    if view.info.get("loading") == "1":
        return tr("{node} is loading its data", node=name)
    if "err" in (view.info.get("rdb_last_bgsave_status"), view.info.get("aof_last_write_status")):
        return tr("{node} cannot save its data", node=name)
    if view.cluster and (view.cluster.down or not all(node.link_up for node in view.cluster.nodes)):
        return tr("{node} does not reach all nodes of the Cluster", node=name)
    if view.cluster and (view.cluster.me.migrating or view.cluster.me.importing):
        return tr("{node} is moving hash slots", node=name)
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


def _replication_obstacles(
    before: Views, views: Mapping[str, NodeView], with_outage: Collection[str]
) -> Iterator[str]:
    unexplained = {name for name, view in views.items() if view.role == "replica"}
    for name, primary in views.items():
        if primary.role != "primary":
            continue
        replicas, earlier = followers(primary, views), before.get(name)
        unexplained -= replicas.keys()
        if name not in with_outage and not any(map(may_be_promoted, replicas.values())):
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


def sentinel_obstacles(views: Mapping[str, NodeView]) -> Iterator[str]:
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
