"""Whether a command would lose data: CLUSTER FORGET, CLUSTER MEET, REPLICAOF, SENTINEL RESET.

Shared by rules and repairs. Each ``*_risk`` function returns the reason against the command, or "" if it is safe.
"""

from __future__ import annotations

from collections.abc import Iterable

from redkeep.doctor.rulehelpers.clusterviews import Cluster
from redkeep.model.checkup import Checkup, Node, number
from redkeep.model.topology import NodeView, SentinelEntry, SentinelPeer


def forget_risk(cluster: Cluster, node_id: str) -> str:
    """Returns why CLUSTER FORGET of this node is unsafe."""
    lines = [line for line, _ in cluster.entries.get(node_id, [])]
    if node_id in cluster.ids:
        return "it is up"
    if slots := max((line.slot_count for line in lines), default=0):
        return f"it owns {slots} slots"
    if node_id in cluster.replicated_ids:
        return "it has replicas"
    if any("" in slot_map.owners for slot_map in cluster.maps):
        return "some slots have no owner, and it may hold their keys"
    for primary_id in {line.primary_id for line in lines} - {""}:
        primaries = [node.live_view for node in cluster.ids.get(primary_id, []) if node.live_view]
        if not any(view.role == "primary" and view.keys for view in primaries):
            return "its primary is down or has no keys, so this may be the last copy"
    return ""


def newest_copy(replicas: Iterable[Node]) -> Node | None:
    """Returns the replica with the newest data; never one that started empty and has not reached its primary since.

    Keys count before the offset: a server that loaded an append-only file has no offset.
    """
    copies = [
        (node, view)
        for node in replicas
        if (view := node.live_view) and (view.keys or view.info.get("master_link_down_since_seconds") != "-1")
    ]
    return max(copies, key=lambda pair: (pair[1].keys > 0, pair[1].offset))[0] if copies else None


def replicaof_risk(node: Node, primary: Node) -> str:
    """Returns why ``node`` may lose data if it becomes a replica of ``primary``."""
    own, other = node.live_view, primary.live_view
    if own is None or other is None:
        return "the key count of at least one server is unknown"
    if not own.keys or _includes(other, own):
        return ""
    return f"{node} has {own.keys} keys and {primary} has {other.keys}"


def _includes(primary: NodeView, view: NodeView) -> bool:
    """Whether the primary has all writes of ``view``. Compares replication IDs and offsets, as PSYNC does."""
    offset = number(view.info.get("master_repl_offset"))
    histories = {view.info.get("master_replid", "")}
    if offset < number(view.info.get("second_repl_offset")):  # no write since it was promoted
        histories.add(view.info.get("master_replid2", ""))
    earlier, until = primary.info.get("master_replid2", ""), number(primary.info.get("second_repl_offset"))
    known = {primary.info.get("master_replid", "")} | ({earlier} if offset < until else set())
    return any(replid.strip("0") for replid in histories & known)


def meet_risk(node: Node) -> str:
    """Returns why CLUSTER MEET between this node and a Cluster that does not list it is unsafe."""
    view = node.live_view
    if view is None or view.cluster is None:
        return "it could not be asked"
    if others := len(view.cluster.nodes) - 1:
        return f"it knows {others} other nodes, and both Clusters would become one"
    return (
        f"it has {view.keys} keys, and would delete the keys in slots that other nodes own"
        if view.keys
        else ""
    )


def contested_slots(cluster: Cluster, node_id: str) -> int:
    """Counts the slots that this node claims and other views assign to another node. One side will lose those keys."""
    views = [
        node.live_view.cluster for node in cluster.ids[node_id] if node.live_view and node.live_view.cluster
    ]
    claimed = {slot for view in views for part in view.me.slots for slot in part}
    return sum(any(m.owners[slot] not in ("", node_id) for m in cluster.maps) for slot in claimed)


def reset_risk(checkup: Checkup, entry: SentinelEntry) -> str:
    """Returns why SENTINEL RESET, which drops all known replicas and Sentinels, is unsafe.

    A former primary that is down restarts as a primary. Only a Sentinel that still lists it can demote it.
    """
    if entry.flags & {"s_down", "o_down", "failover_in_progress"}:
        return "the primary is down, and its replicas can only be found through it"
    off = [str(w.address) for w in entry.replica_details if may_come_back(checkup, w)]
    return f"{', '.join(off)} would come back as a second primary" if off else ""


def may_come_back(checkup: Checkup, replica: SentinelPeer) -> bool:
    """Whether the replica is down and does not run at another address."""
    node, visit = checkup.at(replica.address), checkup.visits.get(replica.address)
    silent = (node is None or node.live_view is None) and (visit is None or not visit.connects)
    return silent and "s_down" in replica.flags and checkup.by_id(replica.run_id) is None
