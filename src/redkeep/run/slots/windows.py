"""Moves slots key by key with MIGRATE, one window at a time. A window is a small group of slots.

The slots of a window are first marked as migrating and importing. Then their keys move, and then the slots are assigned
to the target.

While one window's keys move, the next window is marked and the previous one is assigned. After a request to stop,
up to two windows are still finished, so that no slot stays marked as migrating or importing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.events import Approval
from redkeep.model.slots import SLOTS
from redkeep.run.slots.keymover import KeyMover
from redkeep.run.slots.largekeys import LargeKey, find_large_keys
from redkeep.run.slots.throttle import throttled
from redkeep.run.slots.transfer import Transfer, open_node, wait_for_cluster_ok

if TYPE_CHECKING:
    from redkeep.planning.desired import DesiredNode
    from redkeep.run.context import Context

#: Limits for the number of slots and keys in a window.
_MAX_SLOTS, _MAX_KEYS = 64, 5000
#: In seconds. If moving one key would block all clients for longer, the user must confirm the move.
DEFAULT_MAX_PAUSE = 0.1
#: Margin on the estimated pause, which is for an idle host.
_BUSY_HOST_FACTOR = 20
#: Maximum number of large keys that the confirmation question lists.
_MAX_LISTED = 5


async def move_in_windows(
    context: Context, source: DesiredNode, target: DesiredNode, slots: Sequence[int], stop: asyncio.Event
) -> None:
    """Moves the slots to the target. If ``stop`` is set, returns after finishing the windows that are already marked."""
    move_state, fleet = context.move_state, context.fleet
    async with open_node(fleet, source) as sender, open_node(fleet, target) as receiver:
        await wait_for_cluster_ok(receiver)
        async with throttled(fleet, source, move_state.max_latency) as throttle:
            key_counts = await sender.counts(slots)
            large_keys = await find_large_keys(sender, key_counts)
            await confirm_large_keys(context, source, large_keys)
            throttle.set_baseline()
            mover = KeyMover(fleet, Transfer(sender, receiver, fleet.login), throttle, move_state)
            mover.move_separately(key for key in large_keys if key.pause > move_state.max_latency / 4)
            await _move_windows(context, mover, key_counts, stop)


async def _move_windows(
    context: Context, mover: KeyMover, key_counts: Mapping[int, int], stop: asyncio.Event
) -> None:
    transfer, windows = mover.transfer, group_slots(key_counts, _MAX_KEYS, _MAX_SLOTS)
    marking: asyncio.Task[None] | None = asyncio.create_task(transfer.mark(windows[0]))
    assigning: asyncio.Task[None] | None = None
    try:
        for index, window in enumerate(windows):
            if marking is None:
                break
            await marking
            has_next = index + 1 < len(windows) and not stop.is_set()
            marking = asyncio.create_task(transfer.mark(windows[index + 1])) if has_next else None
            await mover.move({slot: key_counts[slot] for slot in window})
            if assigning is not None:
                await assigning
            assigning = asyncio.create_task(transfer.assign(window))
            context.move_state.add_moved(len(window), context.emit)
        if assigning is not None:
            await assigning
    finally:
        await asyncio.gather(*(t for t in (marking, assigning) if t is not None), return_exceptions=True)


async def confirm_large_keys(context: Context, source: DesiredNode, large: Sequence[LargeKey]) -> None:
    """Asks before moving keys that block the server for a long time. Raises ``RefusedError`` if declined."""
    limit = context.move_state.max_pause or DEFAULT_MAX_PAUSE
    blocking = sorted((key for key in large if key.pause > limit), key=lambda key: -key.pause)
    if not blocking:
        return
    heading = tr(
        "{source} serves no clients while one of these keys moves, because a key moves as a whole:",
        source=source.name,
    )
    lines = [heading, *(f"  {key}" for key in blocking[:_MAX_LISTED])]
    lines += (
        [tr("  and {count} more", count=len(blocking) - _MAX_LISTED)] if len(blocking) > _MAX_LISTED else []
    )
    detection = context.spec.timing.detection_ms / 1000
    if blocking[0].pause * _BUSY_HOST_FACTOR > detection:
        lines.append(
            tr(
                "A busy host takes longer. After {detection:g} s, the Cluster fails over to a replica.",
                detection=detection,
            )
        )
    question = Approval(
        "ordinary",
        tr("move {count} such keys from {source} anyway?", count=len(blocking), source=source.name),
        "\n".join(lines),
    )
    if not await context.approve(question):
        raise RefusedError(
            tr(
                "nothing was moved from {source}: moving its large keys was not confirmed", source=source.name
            ),
            where=str(blocking[0]),
            next=tr("split such keys, or leave their hash slots where they are"),
        )


def group_slots(key_counts: Mapping[int, int], max_keys: int, max_slots: int = SLOTS) -> list[list[int]]:
    """Splits the slots into groups, in ascending order. A single slot with more than ``max_keys`` keys is a group too."""
    groups: list[list[int]] = [[]]
    key_total = 0
    for slot, count in sorted(key_counts.items()):
        if groups[-1] and (len(groups[-1]) >= max_slots or key_total + count > max_keys):
            groups.append([])
            key_total = 0
        groups[-1].append(slot)
        key_total += count
    return groups
