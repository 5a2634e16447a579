"""Settles slots whose move was interrupted: afterwards each slot has one owner, and that owner has all its keys.

Each primary reports its slot states and numbers of keys. ``planning/slots/openslots.py`` decides which node gets each
slot, and the keys on other nodes move there. If a key exists on two nodes, both values are saved to a file first.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from redkeep.errors import EngineError, WireError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.slots import ranges_text
from redkeep.model.values import Value
from redkeep.planning.slots.openslots import SlotDecision, UndecidedSlot, decide_slots
from redkeep.planning.slots.reshard import unsettled_slots
from redkeep.run.slots.keymover import KeyMover
from redkeep.run.slots.largekeys import find_large_keys
from redkeep.run.slots.throttle import throttled
from redkeep.run.slots.transfer import MoveNode, Transfer, open_node, wait_for_cluster_ok
from redkeep.run.slots.windows import confirm_large_keys
from redkeep.run.waiting import wait_for

if TYPE_CHECKING:
    from redkeep.model.topology import ClusterView
    from redkeep.run.context import Context

#: Seconds to wait until all primaries agree on the owners of the settled slots.
_AGREEMENT_TIMEOUT_S = 30.0


class _Primaries(Value):
    """For each primary: a connection, its view of the Cluster, and its number of keys per slot."""

    nodes: Mapping[str, MoveNode]
    views: Mapping[str, ClusterView]
    counts: Mapping[str, Mapping[int, int]]

    def owns(self, name: str, slot: int) -> bool:
        return any(slot in part for part in self.views[name].me.slots)


async def settle(context: Context, slots: Sequence[int]) -> None:
    """Settles all slots whose owner can be determined. Then raises ``EngineError`` if any slot has no clear owner."""
    async with contextlib.AsyncExitStack() as stack:
        nodes = await _connect_primaries(context, stack)
        views = await _views(nodes)
        counts = await asyncio.gather(*(node.counts(slots) for node in nodes.values()))
        cluster = _Primaries(nodes, views, dict(zip(nodes, counts, strict=True)))
        decisions = decide_slots(cluster.views, frozenset(slots))
        groups: dict[SlotDecision, list[int]] = {}
        for slot, decision in sorted(decisions.items()):
            if isinstance(decision, SlotDecision):
                groups.setdefault(decision, []).append(slot)
        for decision, group in groups.items():
            if decision.destination == decision.owner:
                await _keep_owner(context, cluster, decision.owner, group)
            else:
                await _finish_move(context, cluster, decision, group)
            context.move_state.repaired_slots += len(group)
            await _clear_marks(cluster, decision.destination, group)
        await _wait_for_agreement(nodes, [s for group in groups.values() for s in group])
        if undecided := {s: d.reason for s, d in decisions.items() if isinstance(d, UndecidedSlot)}:
            slot, reason = min(undecided.items())
            raise EngineError(
                tr("hash slot {slot} cannot be repaired: {reason}", slot=slot, reason=reason),
                where=tr("hash slots {ranges}", ranges=ranges_text(undecided)),
                next=tr(
                    "bring that node back, then run the command again. {check} shows the differences",
                    check=Run("check"),
                ),
            )


async def _connect_primaries(context: Context, stack: contextlib.AsyncExitStack) -> dict[str, MoveNode]:
    """Connects to the current primaries: there might have been a failover since the last observation."""
    nodes = {}
    for node in context.desired.all_servers:
        try:
            connection = await stack.enter_async_context(open_node(context.fleet, node))
        except WireError:
            continue  # harmless for a replica; slots that depend on a missing primary stay undecided
        if (await connection.view()).me.is_primary:
            nodes[node.name] = connection
    return nodes


async def _views(nodes: Mapping[str, MoveNode]) -> dict[str, ClusterView]:
    return dict(zip(nodes, await asyncio.gather(*(node.view() for node in nodes.values())), strict=True))


async def _finish_move(
    context: Context, cluster: _Primaries, decision: SlotDecision, slots: Sequence[int]
) -> None:
    """Moves the slots from their owner to the destination.

    Keys on other nodes move last. So if such a key also exists on the owner or the destination, that value is kept.
    """
    source, target = cluster.nodes[decision.owner], cluster.nodes[decision.destination]
    transfer = Transfer(source, target, context.fleet.login)
    await wait_for_cluster_ok(target)
    await transfer.mark(slots)
    await _move_keys(context, transfer, slots, owner_is_source=True)
    for name in cluster.nodes.keys() - {decision.owner, decision.destination}:
        await _move_stray_keys(context, cluster, name, decision.destination, decision.owner, slots)
    await transfer.assign(slots)


async def _keep_owner(context: Context, cluster: _Primaries, owner: str, slots: Sequence[int]) -> None:
    """Keeps the slots with their owner, and moves their keys back from other nodes."""
    destination = cluster.nodes[owner]
    await wait_for_cluster_ok(destination)
    migrating = [s for s in slots if s in cluster.views[owner].me.migrating]
    await destination.all([("CLUSTER", "SETSLOT", s, "STABLE") for s in migrating])
    unclaimed = [s for s in slots if not cluster.owns(owner, s)]
    # The other nodes accept a new owner only if it has a new config epoch. SETSLOT NODE gives it one only if the slot
    # was marked as importing. So mark the slots first, as imported from any other node.
    other_id = next((node.id for name, node in cluster.nodes.items() if name != owner), "")
    unmarked = [s for s in unclaimed if s not in cluster.views[owner].me.importing]
    await destination.all([("CLUSTER", "SETSLOT", s, "IMPORTING", other_id) for s in unmarked])
    await destination.all([("CLUSTER", "SETSLOT", s, "NODE", destination.id) for s in unclaimed])
    for name in cluster.nodes.keys() - {owner}:
        await _move_stray_keys(context, cluster, name, owner, owner, slots)


async def _move_stray_keys(
    context: Context, cluster: _Primaries, holder: str, destination: str, owner: str, slots: Sequence[int]
) -> None:
    """Moves the keys of these slots from ``holder``, a node that should not have them, to ``destination``."""
    occupied = [s for s in slots if cluster.counts[holder].get(s)]
    if not occupied:
        return
    source = cluster.nodes[holder]
    # A server runs MIGRATE only for a slot that it owns or imports. So mark the other slots as importing.
    not_owned = [s for s in occupied if not cluster.owns(holder, s)]
    await source.set_owner(cluster.nodes[owner].id, not_owned)
    await source.all([("CLUSTER", "SETSLOT", s, "IMPORTING", cluster.nodes[owner].id) for s in not_owned])
    transfer = Transfer(source, cluster.nodes[destination], context.fleet.login)
    await _move_keys(context, transfer, occupied, owner_is_source=False)


async def _move_keys(
    context: Context, transfer: Transfer, slots: Sequence[int], *, owner_is_source: bool
) -> None:
    counts = await transfer.source.counts(slots)
    if not any(counts.values()):
        return
    async with throttled(context.fleet, transfer.source.node, context.move_state.max_latency) as throttle:
        large = await find_large_keys(transfer.source, counts)
        await confirm_large_keys(context, transfer.source.node, large)
        mover = KeyMover(context.fleet, transfer, throttle, context.move_state, owner_is_source)
        mover.move_separately(large)
        await mover.move(counts)


async def _clear_marks(cluster: _Primaries, destination: str, slots: Sequence[int]) -> None:
    """Clears the remaining importing and migrating states. Raises if a node other than ``destination`` has keys."""
    owner_id = cluster.nodes[destination].id
    for name, node in cluster.nodes.items():
        if name != destination and (occupied := await node.slots_with_keys(slots)):
            raise EngineError(
                tr(
                    "keys of hash slots {ranges} appeared on this node while the slots were being repaired",
                    ranges=ranges_text(occupied),
                ),
                where=name,
                next=tr("run the command again"),
            )
        wrongly_owned = [s for s in slots if name != destination and cluster.owns(name, s)]
        give_up = [("CLUSTER", "SETSLOT", s, "NODE", owner_id) for s in wrongly_owned]
        await node.all([*give_up, *(("CLUSTER", "SETSLOT", s, "STABLE") for s in slots)])


async def _wait_for_agreement(nodes: Mapping[str, MoveNode], slots: Sequence[int]) -> None:
    unsettled: set[int] = set()

    async def agree() -> bool:
        nonlocal unsettled
        unsettled = set(unsettled_slots(await _views(nodes))) & set(slots)
        return not unsettled

    what = tr("the nodes to agree on the hash slots")
    if not await wait_for(what, agree, stalled_after=_AGREEMENT_TIMEOUT_S, poll=0.05, must_answer=True):
        raise EngineError(
            tr(
                "{count} hash slots are still not repaired after {agreement_timeout_s:.0f} s",
                count=len(unsettled),
                agreement_timeout_s=_AGREEMENT_TIMEOUT_S,
            ),
            where=tr("hash slots {ranges}", ranges=ranges_text(unsettled)),
            next=tr(
                "use {check} to see whether the nodes reach each other, then run the command again",
                check=Run("check"),
            ),
        )
