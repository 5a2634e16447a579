"""Decides which node owns each hash slot of an interrupted move, and where its keys belong.

The owner is the node that claims the slot. If several do, the highest config epoch wins (Cluster specification, "Hash
slots configuration propagation"). If none does, the owner is the node that the other primaries list for it.

A slot that its owner marks as migrating goes to the target, because ASK redirects already send clients there. A
slot that is only marked as importing stays with its owner, and the importing node gives the keys back.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping

from redkeep.messages import tr
from redkeep.model.slots import in_ranges
from redkeep.model.topology import ClusterView
from redkeep.model.values import Value


class SlotDecision(Value):
    """The node ``owner`` has the current values of the slot's keys; ``destination`` gets the slot and all its keys."""

    owner: str
    destination: str


class UndecidedSlot(Value):
    #: why the slot's destination cannot be determined
    reason: str


def decide_slots(
    primaries: Mapping[str, ClusterView], slots: frozenset[int]
) -> dict[int, SlotDecision | UndecidedSlot]:
    """Returns a decision for each slot. ``primaries`` maps the name of every primary to its view of the Cluster."""
    name_by_id = _primary_names(primaries)
    known_ids = {n.id for view in primaries.values() for n in view.nodes}
    claims: dict[int, dict[str, int]] = defaultdict(dict)  # slot -> the config epoch of each claiming primary
    reported_owners: dict[int, Counter[str]] = defaultdict(Counter)  # slot -> its owners in other views
    for name, view in primaries.items():
        for node in view.nodes:
            for slot in slots.intersection(in_ranges(node.slots)):
                if node.id == view.my_id:
                    claims[slot][name] = node.config_epoch
                elif node.id in name_by_id:
                    reported_owners[slot][name_by_id[node.id]] += 1
    return {s: _decide(s, primaries, name_by_id, known_ids, claims[s], reported_owners[s]) for s in slots}


def _primary_names(primaries: Mapping[str, ClusterView]) -> dict[str, str]:
    """Returns node ID -> the name of the current primary of its shard."""
    replicas = {
        n.id: name
        for name, view in primaries.items()
        for other in primaries.values()
        for n in other.nodes
        if n.primary_id == view.my_id
    }
    return replicas | {view.my_id: name for name, view in primaries.items()}


def _decide(
    slot: int,
    primaries: Mapping[str, ClusterView],
    name_by_id: Mapping[str, str],
    known_ids: set[str],
    claims: Mapping[str, int],
    reported_owners: Counter[str],
) -> SlotDecision | UndecidedSlot:
    if claims:
        owner = max(claims, key=lambda name: claims[name])
    else:
        importing = [name for name in reported_owners if slot in primaries[name].me.importing]
        candidates = importing or [name for name, _ in reported_owners.most_common(1)]
        if not candidates:
            return UndecidedSlot(tr("no node owns it"))
        owner = candidates[0]
    target_id = primaries[owner].me.migrating.get(slot)
    if target_id is None or target_id == primaries[owner].my_id or not claims:
        return SlotDecision(owner, owner)
    if target_id in name_by_id:
        return SlotDecision(owner, name_by_id[target_id])
    if target_id in known_ids:
        return UndecidedSlot(
            tr(
                "it is moving from {owner} to node {target_id}, which does not answer and may have some of its keys",
                owner=owner,
                target_id=target_id[:8],
            )
        )
    return SlotDecision(owner, owner)  # the target is permanently gone: no node lists it
