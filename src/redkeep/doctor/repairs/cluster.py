"""Repairs in a Cluster: open slots, and entries of nodes that are gone."""

from __future__ import annotations

from redkeep.doctor.repairs.base import IN_NODES_CONF, Repair, RepairInput, Repairs, ServerCommand
from redkeep.doctor.rulehelpers.clusterviews import Cluster, clusters
from redkeep.doctor.rulehelpers.dataloss import forget_risk
from redkeep.model.checkup import Node
from redkeep.model.topology import ClusterView


def slots_open(case: RepairInput) -> Repairs:
    """Cancels a slot move if the target has no key of the slot yet: first on the source, then on the target."""
    for cluster in clusters(case.checkup):
        for target, view in cluster.members:
            for slot, source_id in view.me.importing.items():
                if target.details.open_slot_keys.get(slot) == 0:
                    yield from _cancel_move(cluster, slot, source_id, target, view)


def _cancel_move(cluster: Cluster, slot: int, source_id: str, target: Node, view: ClusterView) -> Repairs:
    sources = cluster.ids.get(source_id, [])
    if len(sources) != 1 or len(cluster.ids[view.my_id]) != 1:
        return
    source = sources[0]
    source_view = source.live_view.cluster if source.live_view else None
    if source_view is None or not _owns(source_view, source_id, slot) or not _owns(view, source_id, slot):
        return
    goes_to = source_view.me.migrating.get(slot)
    keys = source.details.open_slot_keys.get(slot)
    if goes_to is not None and (goes_to != view.my_id or keys is None):
        return
    stable: tuple[ServerCommand, ...] = (("CLUSTER", "SETSLOT", str(slot), "STABLE"),)
    count: ServerCommand = ("CLUSTER", "COUNTKEYSINSLOT", str(slot))
    why = f"slot {slot} stays with {source.name}: {target.name} has no keys in this slot"
    if goes_to is not None:
        guards = ((count, str(keys)),)
        yield Repair("slots-open", source.name, why, stable, IN_NODES_CONF, stage="slots", guards=guards)
    yield Repair("slots-open", target.name, why, stable, IN_NODES_CONF, guards=((count, "0"),))


def _owns(view: ClusterView, node_id: str, slot: int) -> bool:
    line = view.by_id(node_id)
    return line is not None and any(slot in part for part in line.slots)


def node_stale(case: RepairInput) -> Repairs:
    """Makes all nodes forget entries without slots that have no address, or that failed and only some nodes list."""
    for cluster in clusters(case.checkup):
        # a node that we cannot reach would spread the entry again by gossip
        if not all(
            node_id in cluster.ids or all(line.flags & {"handshake", "noaddr", "fail"} for _, line in lines)
            for node_id, lines in cluster.lines.items()
        ):
            continue
        for node_id, lines in cluster.lines.items():
            gone = all("noaddr" in line.flags for _, line in lines)
            partly_listed = len(lines) < len(cluster.members) and all(
                line.flags & {"noaddr", "fail"} for _, line in lines
            )
            in_handshake = any("handshake" in line.flags for _, line in lines)
            if in_handshake or not (gone or partly_listed) or forget_risk(cluster, node_id):
                continue
            for node, _ in lines:
                command: ServerCommand = ("CLUSTER", "FORGET", node_id)
                why = f"make all nodes forget {node_id[:12]}, which is gone"
                yield Repair("node-stale", node.name, why, (command,), IN_NODES_CONF, stage="remove")
