"""Steps that move hash slots between primaries, and clean up after interrupted moves. See ``run/slots/``."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine
from typing import Any

from redkeep.errors import EngineError, RedkeepError, ReplyError
from redkeep.messages import tr
from redkeep.model.engine.versions import Capability
from redkeep.model.plan import Step
from redkeep.model.slots import in_ranges
from redkeep.planning.desired import DesiredNode
from redkeep.planning.slots.reshard import ATOMIC_PAUSE_SECONDS, move_method
from redkeep.run.context import Context
from redkeep.run.slots.atomic import move_atomically, wait_for_migrations
from redkeep.run.slots.largekeys import find_large_keys
from redkeep.run.slots.moduledata import require_no_rules
from redkeep.run.slots.pendingentries import slots_to_move_by_key
from redkeep.run.slots.settle import settle
from redkeep.run.slots.slotsizes import require_room
from redkeep.run.slots.transfer import MoveNode, open_node
from redkeep.run.slots.windows import group_slots, move_in_windows

#: Seconds to wait for another program's migration, and for a cancelled move to stop cleanly.
_IDLE_LIMIT, _STOP_LIMIT = 600.0, 60.0
#: Valkey's atomic moves are split into parts of about ``_KEYS_PER_PART`` keys, or into ``_MAX_PARTS`` larger
#: parts. After each part, the source and its replicas block while they delete the moved keys
#: (``delKeysNotOwnedByMyself``), for about 10 µs per key on a busy host. Smaller parts block for less time, but each
#: part costs a fork.
_KEYS_PER_PART, _MAX_PARTS = 5_000, 100


async def move_slots(context: Context, step: Step) -> None:
    """Moves ``args["slots"]`` from node ``args["from"]`` to node ``args["to"]``, with their keys.

    Skips slots that the source does not own. Returns when both nodes agree on the new owner. After Ctrl-C, no slot
    stays marked as migrating or importing. After any other interruption, ``settle_slots`` clears these marks.
    """
    await _with_graceful_stop(lambda stop: _move(context, step, stop))


async def settle_slots(context: Context, step: Step) -> None:
    """Gives each of ``args["slots"]`` one owner, and brings all of its keys there."""
    slots = in_ranges(step.args["slots"])
    await _with_graceful_stop(lambda _: settle(context, slots))


async def _with_graceful_stop(work: Callable[[asyncio.Event], Coroutine[Any, Any, None]]) -> None:
    """Runs ``work``. On Ctrl-C, sets its stop event and waits until it reaches a consistent state."""
    stop = asyncio.Event()
    task = asyncio.create_task(work(stop))
    try:
        await asyncio.shield(task)
    except asyncio.CancelledError:
        stop.set()
        with contextlib.suppress(TimeoutError, RedkeepError):
            async with asyncio.timeout(_STOP_LIMIT):
                await task
        raise


async def _move(context: Context, step: Step, stop: asyncio.Event) -> None:
    source = context.desired.node(step.args["from"])
    target = context.desired.node(step.args["to"])
    wanted = in_ranges(step.args["slots"])
    context.move_state.add_planned(len(wanted))
    async with context.move_state.source_locks[source.name]:
        async with open_node(context.fleet, source) as sender:
            await wait_for_migrations(sender, seconds=_IDLE_LIMIT)
            owned = set(in_ranges((await sender.view()).me.slots))
            slots = [slot for slot in wanted if slot in owned]
            context.move_state.planned_slots -= len(wanted) - len(slots)
            if view := context.observed.views.get(source.name):  # a rule can be newer than the plan
                await require_no_rules(sender, view.module_names, slots)
            await _prepare_target(context, source, target, slots)
            atomic, key_by_key = await _split_by_method(context, source, target, slots, sender)
        if atomic and not stop.is_set():
            async with context.move_state.reserve("atomic", source.name, target.name):
                key_by_key = await _try_atomic(context, source, target, atomic, stop) + key_by_key
        if key_by_key and not stop.is_set():
            async with (
                context.move_state.reserve("migrate", source.name, target.name),
                context.move_state.target_semaphores[target.name],
            ):
                context.move_state.methods.add("migrate")
                await move_in_windows(context, source, target, key_by_key, stop)


async def _prepare_target(
    context: Context, source: DesiredNode, target: DesiredNode, slots: list[int]
) -> None:
    """Copies the source's functions to the target, and checks that the target has room for the keys.

    If the target already has keys in these slots, moves them back to the source, which might have the same keys.
    """
    async with open_node(context.fleet, source) as sender, open_node(context.fleet, target) as receiver:
        async with context.move_state.function_locks[target.name]:
            if slots and await _copy_functions(sender, receiver):
                context.note(
                    tr(
                        "copied the functions (FUNCTION LOAD) from {source} to {target}",
                        source=source.name,
                        target=target.name,
                    )
                )
        slots_with_stray_keys = list(await receiver.slots_with_keys(slots))
    if slots_with_stray_keys:
        async with context.move_state.reserve("migrate", source.name, target.name):
            await settle(context, slots_with_stray_keys)
    async with open_node(context.fleet, source) as sender, open_node(context.fleet, target) as receiver:
        await require_room(sender, receiver, slots)


async def _split_by_method(
    context: Context, source: DesiredNode, target: DesiredNode, slots: list[int], sender: MoveNode
) -> tuple[list[int], list[int]]:
    """Returns the slots to move atomically, and the slots to move key by key.

    An atomic move pauses writes. If that pause exceeds the user's limit, a slot moves atomically only if MIGRATE of
    one of its keys would block the server for even longer. A slot that an atomic move would change moves key by key.
    """
    if move_method(context.observed, source.name, target.name, None) == "migrate":
        return [], slots
    atomic = set(slots)
    if move_method(context.observed, source.name, target.name, context.move_state.max_pause) != "atomic":
        large_keys = await find_large_keys(sender, await sender.counts(slots))
        atomic = {key.slot for key in large_keys if key.pause > ATOMIC_PAUSE_SECONDS}
    atomic -= await slots_to_move_by_key(sender, atomic)
    return [s for s in slots if s in atomic], [s for s in slots if s not in atomic]


async def _try_atomic(
    context: Context, source: DesiredNode, target: DesiredNode, slots: list[int], stop: asyncio.Event
) -> list[int]:
    """Moves the slots atomically. If the server refuses (a module can cause that), returns the remaining slots."""
    parts, view = [slots], context.observed.views.get(source.name)
    if view and view.engine.supports(Capability.ATOMIC_MIGRATION_SOURCE):
        async with open_node(context.fleet, source) as sender:
            counts = await sender.counts(slots)
        parts = group_slots(counts, max(_KEYS_PER_PART, sum(counts.values()) // _MAX_PARTS))
    for number, part in enumerate(parts):
        if stop.is_set():
            break
        try:
            await move_atomically(context, source, target, part, stop)
        except ReplyError as error:
            context.note(
                tr(
                    "{source} does not migrate atomically ({reason}): moving key by key instead",
                    source=source.name,
                    reason=error.what,
                )
            )
            return [slot for rest in parts[number:] for slot in rest]
        context.move_state.methods.add("atomic")
    return []


async def _copy_functions(source: MoveNode, target: MoveNode) -> bool:
    """Copies functions to a target that has neither slots nor functions. Returns whether it copied any.

    Functions (FUNCTION LOAD) do not move with slots, so FCALL would fail on the target. ``redis-cli --cluster
    add-node`` also copies them (``clusterManagerCommandAddNode``).

    Raises ``EngineError`` if the target cannot load them, for example because its version is older.
    """
    listings = [(await node.client.pipeline([("FUNCTION", "LIST")]))[0] for node in (source, target)]
    # a version without functions returns an error
    on_source, on_target = (functions and not isinstance(functions, ReplyError) for functions in listings)
    if not on_source or on_target or (await target.view()).me.slots:
        return False
    (payload,) = await source.all([("FUNCTION", "DUMP")])
    try:
        await target.all([("FUNCTION", "RESTORE", payload)])
    except ReplyError as error:
        raise EngineError(
            tr(
                "{target} cannot load the functions of {source}: {reason}",
                target=target.name,
                source=source.name,
                reason=error.what,
            ),
            where=tr("FUNCTION LIST on {source}", source=source.name),
            next=tr(
                "delete unused functions (FUNCTION DELETE), or load them on the target, then run the command again"
            ),
        ) from error
    return True
