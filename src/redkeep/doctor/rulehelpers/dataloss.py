"""Whether a command would lose data: CLUSTER FORGET, CLUSTER MEET, REPLICAOF, SENTINEL RESET.

Each ``*_risk`` function returns the reason against the command, or "" if it is safe.
"""

from __future__ import annotations

from collections.abc import Iterable

from redkeep.doctor.rulehelpers.clusterviews import Cluster
from redkeep.messages import joined, tr
from redkeep.model.copies.comparison import best_of, was_never_linked
from redkeep.model.copies.texts import ages, cannot_tell
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.topology import NodeView, SentinelEntry, SentinelPeer


def forget_risk(cluster: Cluster, node_id: str) -> str:
    lines = [line for line, _ in cluster.reports_by_id.get(node_id, [])]
    if node_id in cluster.members_by_id:
        return tr("it is up")
    if slots := max((line.slot_count for line in lines), default=0):
        return tr("it owns {slots} slots", slots=slots)
    if node_id in cluster.replicated_ids:
        return tr("it has replicas")
    if any("" in slot_map.owners for slot_map in cluster.slot_maps):
        return tr("some slots have no owner, and it might hold their keys")
    for primary_id in {line.primary_id for line in lines} - {""}:
        if not any(
            node.role == "primary" and node.keys for node in cluster.members_by_id.get(primary_id, [])
        ):
            return tr("its primary is down or has no keys, so it might have the last copy of the data")
    return ""


def newest_copy(replicas: Iterable[Node]) -> Node | None:
    """Returns the replica with the newest data, but never an empty one that has not connected to its primary yet."""
    return best_of((node, view.copy) for node, view in _copies(replicas))


def doubt_about(newest: Node, replicas: Iterable[Node]) -> str:
    """Shows the replica and the others that might have newer data, with their ages. Empty if none might."""
    view, others = newest.live_view, [(n.name, v.copy) for n, v in _copies(replicas) if n is not newest]
    if view is None or not (unsure := cannot_tell(newest.name, view.copy, others)):
        return ""
    own = tr("{node} has {keys} keys{age}", node=newest.name, keys=view.keys, age=ages(view.copy))
    return joined(". ", [own, unsure])


def _copies(replicas: Iterable[Node]) -> list[tuple[Node, NodeView]]:
    views = ((node, node.live_view) for node in replicas)
    return [(node, view) for node, view in views if view and (view.keys or not was_never_linked(view.info))]


def replicaof_risk(node: Node, primary: Node) -> str:
    """Returns why ``node`` might lose data if it becomes a replica of ``primary``."""
    if node.live_view is None or primary.live_view is None or node.info.get("loading") == "1":
        return tr("the key count of at least one server is unknown")
    if not node.keys or _has_all_writes(primary, node):
        return ""
    return tr(
        "{node} has {keys} keys and {primary} has {primary_keys}",
        node=node,
        keys=node.keys,
        primary=primary,
        primary_keys=primary.keys,
    )


def _has_all_writes(primary: Node, node: Node) -> bool:
    """Whether the primary has all writes of ``node``. Compares replication IDs and offsets, as PSYNC does."""
    offset = number(node.info.get("master_repl_offset"), -1)
    if offset < 0:
        return False

    def replication_ids(server: Node) -> set[str]:
        """Returns the server's replication IDs.

        The ID from before a promotion is included only if ``node`` has no write from after that promotion.
        """
        former = (
            server.info.get("master_replid2", "")
            if offset < number(server.info.get("second_repl_offset"))
            else ""
        )
        return {server.info.get("master_replid", ""), former}

    # An ID of only zeros means that there is no ID.
    return any(replid.strip("0") for replid in replication_ids(node) & replication_ids(primary))


def meet_risk(node: Node) -> str:
    """Returns why CLUSTER MEET between this node and a Cluster that does not list it is unsafe."""
    if node.cluster is None:
        return tr("its Cluster state could not be read")
    if others := len(node.cluster.nodes) - 1:
        return tr(
            "it is in a Cluster with {others} other nodes, and the two Clusters would merge", others=others
        )
    if node.info.get("loading") == "1":
        return tr("it is still loading its data")
    if node.keys:
        return tr(
            "it has {keys} keys, and would delete the keys in slots that other nodes own", keys=node.keys
        )
    return ""


def contested_slots(cluster: Cluster, node_id: str) -> int:
    """Counts the slots that this node claims but other nodes assign differently. One owner will lose its keys."""
    claimed = {
        s for _, view in cluster.members if view.my_id == node_id for part in view.me.slots for s in part
    }
    return sum(any(m.owners[slot] not in ("", node_id) for m in cluster.slot_maps) for slot in claimed)


def reset_risk(checkup: Checkup, entry: SentinelEntry) -> str:
    """Returns why SENTINEL RESET, which drops all known replicas and Sentinels, is unsafe.

    A former primary that is down restarts as a primary. Only a Sentinel that still lists it can demote it.
    """
    if entry.flags & {"s_down", "o_down", "failover_in_progress"}:
        return tr("the primary is down, and its replicas can only be found through it")
    down = [str(peer.address) for peer in entry.replica_details if might_come_back(checkup, peer)]
    return tr("{down} would come back as a second primary", down=", ".join(down)) if down else ""


def might_come_back(checkup: Checkup, replica: SentinelPeer) -> bool:
    """Whether the replica is down and might start again at this address. False if it runs at another address."""
    node, visit = checkup.at(replica.address), checkup.visits.get(replica.address)
    unreachable = (node is None or node.live_view is None) and (visit is None or not visit.connects)
    return unreachable and "s_down" in replica.flags and checkup.by_id(replica.run_id) is None
