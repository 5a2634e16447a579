"""Repairs in a Cluster: open slots (their move was interrupted), and entries of nodes that are gone."""

from __future__ import annotations

from redkeep.doctor.repairs.repair import SAVED_IN_NODES_CONF, Repair, RepairInput, Repairs, ServerCommand
from redkeep.doctor.rulehelpers.clusterviews import Cluster
from redkeep.doctor.rulehelpers.dataloss import forget_risk
from redkeep.messages import tr
from redkeep.model.doctor.checkup import Node


def cancel_move(cluster: Cluster, target: Node, slot: int, inputs: RepairInput) -> Repairs:
    """Cancels the move of a slot, first on the source and then on the target, if the target has no key in the slot."""
    if target.cluster is None or target.details.open_slot_keys.get(slot) != 0:
        return
    target_id, source_id = target.cluster.my_id, target.cluster.me.importing[slot]
    if len(cluster.members_by_id.get(source_id, [])) != 1 or len(cluster.members_by_id[target_id]) != 1:
        return
    source = cluster.members_by_id[source_id][0]
    if source.cluster is None:
        return
    lines = [view.by_id(source_id) for view in (source.cluster, target.cluster)]
    if not all(line and any(slot in part for part in line.slots) for line in lines):
        return  # the two nodes do not agree that the source owns the slot
    migrating_to, keys = source.cluster.me.migrating.get(slot), source.details.open_slot_keys.get(slot)
    if migrating_to is not None and (migrating_to != target_id or keys is None):
        return
    cancel: tuple[ServerCommand, ...] = (("CLUSTER", "SETSLOT", str(slot), "STABLE"),)
    count: ServerCommand = ("CLUSTER", "COUNTKEYSINSLOT", str(slot))
    why = tr(
        "slot {slot} stays with {source}: {target} has no keys in this slot",
        slot=slot,
        source=source.name,
        target=target.name,
    )
    if migrating_to is not None:
        preconditions = ((count, str(keys)),)
        yield Repair(
            "slots-open",
            source.name,
            why,
            cancel,
            SAVED_IN_NODES_CONF,
            stage="slots",
            preconditions=preconditions,
        )
    yield Repair("slots-open", target.name, why, cancel, SAVED_IN_NODES_CONF, preconditions=((count, "0"),))


def forget_node(cluster: Cluster, node_id: str, inputs: RepairInput) -> Repairs:
    """Makes all nodes forget a node that owns no slots and is gone.

    A node is gone if it has no address. It is also gone if it is marked as failed and only some nodes still list it.
    """
    # a running node that this check cannot reach would spread the entry again by gossip
    not_examined = [line for line in cluster.distinct_lines if line.id not in cluster.members_by_id]
    if not all(line.flags & {"handshake", "noaddr", "fail"} for line in not_examined):
        return
    lines = cluster.lines_by_id[node_id]
    flags_of_gone_node = {"noaddr", "fail"} if len(lines) < len(cluster.members) else {"noaddr"}
    is_gone = all(line.flags & flags_of_gone_node and "handshake" not in line.flags for _, line in lines)
    if is_gone and not forget_risk(cluster, node_id):
        command: ServerCommand = ("CLUSTER", "FORGET", node_id)
        why = tr("make all nodes forget {node_id}, which is gone", node_id=node_id[:12])
        for node, _ in lines:
            yield Repair("node-stale", node.name, why, (command,), SAVED_IN_NODES_CONF, stage="remove")
