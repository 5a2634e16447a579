"""Which nodes are down, and which shards have lost their primary."""

from __future__ import annotations

from collections.abc import Sequence

from redkeep.doctor.rulehelpers.clusterviews import Cluster, clusters
from redkeep.doctor.rulehelpers.sentinelgroups import SentinelAndEntry, sentinel_nodes
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.topology import NodeView, SentinelPeer, Unreachable
from redkeep.model.values import Value

#: Maximum age of a reply that proves a node is up: to a Sentinel (pings every second), and from a primary (every 10 s).
_RECENT_MS, _RECENT_S = 3000, 10


def down_nodes(checkup: Checkup) -> list[Node]:
    """Returns the nodes that answer neither this check nor any other node. Empty if no node answered at all."""
    return checkup.cached(_find_down_nodes)


def _find_down_nodes(checkup: Checkup) -> list[Node]:
    return [node for node in checkup.nodes if checkup.answering and _is_down(checkup, node)]


def down_replicas(checkup: Checkup, primary: NodeView) -> list[Node]:
    """Returns the servers that are down and should replicate from this primary. A former primary counts as one."""
    nodes = down_nodes(checkup)
    if cluster := primary.cluster:
        others = {n.address for n in cluster.nodes if n.primary_id not in ("", cluster.my_id)}
        nodes = [n for n in nodes if n.address not in others]
    return [n for n in nodes if n not in sentinel_nodes(checkup) and down_shard(checkup, n) is None]


def _is_down(checkup: Checkup, node: Node) -> bool:
    # ``client_counts`` is set if the server runs but has reached maxclients.
    if not isinstance(node.view, Unreachable) or node.view.client_counts:
        return False
    visit, host = checkup.visit(node), checkup.hosts.get(node.host)
    if visit is None or visit.outcome == "untried":
        no_connection = node.view.refused or (host is not None and host.live_facts is None)
    else:
        if visit.silent:
            return True  # it accepts connections but does not reply; the other nodes notice that only later
        no_connection = not visit.connects
    return no_connection and not _peers_reach(checkup, node)


def _peers_reach(checkup: Checkup, node: Node) -> bool:
    """Whether a replica, a primary, a Cluster node or a Sentinel has recently heard from this node."""
    if any(not view.link_up and not view.syncing for _, view in checkup.replicas_of(node)):
        return False
    for _, view in checkup.answering:
        heard_s = number(view.info.get("master_last_io_seconds_ago"), _RECENT_S)
        if view.primary and view.link_up and heard_s < _RECENT_S and checkup.at(view.primary) is node:
            return True
        if any(r.address == node.address and r.state == "online" and r.lag <= 2 for r in view.replicas):
            return True
        for line in view.cluster.nodes if view.cluster else ():
            if line.address == node.address and line.link_up and not line.flags & {"fail", "fail?", "myself"}:
                return True
    for _, entry in checkup.monitored:
        primary = SentinelPeer(entry.address, "", entry.flags, entry.settings)
        for peer in (primary, *entry.replica_details, *entry.sentinel_details):
            recent = number(peer.fields.get("last-ok-ping-reply"), _RECENT_MS) < _RECENT_MS
            if peer.address == node.address and recent and not peer.flags & {"s_down", "disconnected"}:
                return True
    return False


class DownShard(Value):
    """The replicas and Sentinels of a primary that does not answer. In a Cluster, ``node_id`` is that primary's ID."""

    replicas: Sequence[Node]
    sentinels: Sequence[SentinelAndEntry] = ()
    cluster: Cluster | None = None
    node_id: str = ""


def down_shard(checkup: Checkup, node: Node) -> DownShard | None:
    """Returns the shard that has lost this primary, or ``None`` if other nodes do not list it as a primary."""
    for cluster in clusters(checkup):
        for node_id, lines in cluster.lines_by_id.items():
            matching = [line for _, line in lines if line.address == node.address]
            if matching and node_id not in cluster.members_by_id:
                if not any(line.is_primary and line.slots for line in matching):
                    return None
                replicas = [n for n, view in cluster.members if view.me.primary_id == node_id]
                return DownShard(replicas, cluster=cluster, node_id=node_id)
    sentinels, replicas = checkup.sentinels_of(node), [n for n, _ in checkup.replicas_of(node)]
    in_info = any(checkup.at(a) is node for _, v in checkup.sentinels for a in v.monitored_addresses.values())
    if not sentinels and not in_info and (not replicas or checkup.sentinels):
        return None  # the Sentinels have promoted another server
    return DownShard(replicas, sentinels)
