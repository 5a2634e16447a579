"""Which nodes are down, and which shards have lost their primary."""

from __future__ import annotations

from redkeep.doctor.rulehelpers.clusterviews import Cluster, clusters
from redkeep.doctor.rulehelpers.sentinelgroups import sentinel_nodes
from redkeep.model.checkup import Checkup, Node, number
from redkeep.model.finding import by_key
from redkeep.model.topology import NodeView, SentinelEntry, Unreachable
from redkeep.model.values import Value

#: Older replies do not prove that a node is up: Sentinels ping every second, primaries every ten seconds.
_RECENT_MS, _RECENT_S = 3000, 10


def down_nodes(checkup: Checkup) -> dict[str, list[Node]]:
    """Returns host -> its nodes that are down, primaries first."""
    by_host = by_key(
        (node.host, node) for node in checkup.nodes if checkup.answering and _is_down(checkup, node)
    )
    for nodes in by_host.values():
        nodes.sort(key=lambda n: down_shard(checkup, n) is None)
    return dict(sorted(by_host.items(), key=lambda item: down_shard(checkup, item[1][0]) is None))


def down_replicas(checkup: Checkup, primary: NodeView) -> list[Node]:
    """Returns the servers that are down and would follow this primary, including a former primary."""
    nodes = [n for same_host in checkup.cached(down_nodes).values() for n in same_host]
    if cluster := primary.cluster:
        others = {n.address for n in cluster.nodes if n.primary_id not in ("", cluster.my_id)}
        nodes = [n for n in nodes if n.address not in others]
    return [n for n in nodes if n not in sentinel_nodes(checkup) and down_shard(checkup, n) is None]


def _is_down(checkup: Checkup, node: Node) -> bool:
    """Whether the node answers neither this check nor any other node."""
    if not isinstance(node.view, Unreachable) or node.view.client_counts:
        return False
    visit, host = checkup.visit(node), checkup.hosts.get(node.host)
    if visit is None or visit.outcome == "untried":
        silent = node.view.refused or (host is not None and host.live_facts is None)
    else:
        if visit.silent:
            return True  # it hangs; the other nodes notice that later
        silent = not visit.connects
    return silent and not _peers_reach(checkup, node)


def _peers_reach(checkup: Checkup, node: Node) -> bool:
    if any(not v.link_up and not v.syncing and checkup.primary_of(n) is node for n, v in checkup.replicas):
        return False
    for _, view in checkup.answering:
        heard_s = number(view.info.get("master_last_io_seconds_ago"), _RECENT_S)
        if view.primary and view.link_up and heard_s < _RECENT_S and checkup.at(view.primary) is node:
            return True
        if any(r.address == node.address and r.state == "online" and r.lag <= 2 for r in view.replicas):
            return True
        for entry in view.monitored:
            lines = [(entry.address, entry.flags, entry.settings)]
            lines += [
                (w.address, w.flags, w.fields) for w in (*entry.replica_details, *entry.sentinel_details)
            ]
            for address, flags, fields in lines:
                answered = number(fields.get("last-ok-ping-reply"), _RECENT_MS)
                if (
                    address == node.address
                    and not flags & {"s_down", "disconnected"}
                    and answered < _RECENT_MS
                ):
                    return True
        for line in view.cluster.nodes if view.cluster else ():
            if line.address == node.address and line.link_up and not line.flags & {"fail", "fail?", "myself"}:
                return True
    return False


class DownShard(Value):
    """The replicas and Sentinels of a primary that does not answer. ``cluster`` and ``node_id``: in a Cluster."""

    replicas: tuple[tuple[Node, NodeView], ...] = ()
    watching: tuple[tuple[Node, SentinelEntry], ...] = ()
    cluster: Cluster | None = None
    node_id: str = ""


def down_shard(checkup: Checkup, node: Node) -> DownShard | None:
    """Returns the shard that has lost this primary, or ``None`` if other nodes do not list it as a primary."""
    for cluster in clusters(checkup):
        for node_id, lines in cluster.lines.items():
            matching = [line for _, line in lines if line.address == node.address]
            if matching and node_id not in cluster.ids:
                if not any(line.is_primary and line.slots for line in matching):
                    return None
                replicas = [
                    (n, n.live_view) for n, v in cluster.members if v.me.primary_id == node_id and n.live_view
                ]
                return DownShard(tuple(replicas), cluster=cluster, node_id=node_id)
    watching = [(s, e) for s, v in checkup.sentinels for e in v.monitored if checkup.at(e.address) is node]
    orphans = [(n, v) for n, v in checkup.replicas if checkup.primary_of(n) is node]
    in_info = any(checkup.at(a) is node for _, v in checkup.sentinels for a in v.monitored_addresses.values())
    if not watching and not in_info and (not orphans or checkup.sentinels):
        return None  # the Sentinels have promoted another one
    return DownShard(tuple(orphans), tuple(watching))
