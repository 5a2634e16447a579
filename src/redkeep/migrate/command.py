"""``redkeep migrate``: observe, ask ``planning/migrate/next.py`` for the next step, run it, and observe again."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

from redkeep.errors import NodeUnreachable, RedkeepError
from redkeep.messages import joined, tr
from redkeep.migrate.checks.latewrites import find_late_writes
from redkeep.migrate.checks.lostkeys import find_lost_keys
from redkeep.migrate.observe import observe
from redkeep.migrate.oldside import Choices, OldSide
from redkeep.migrate.opening import open_sides
from redkeep.migrate.refusals import refusal_error
from redkeep.migrate.replication import crashes, lostfolders
from redkeep.migrate.result import MigrationResult
from redkeep.migrate.sides import Sides
from redkeep.migrate.steps import abandon, copyswap, end, fence, follow, notices, settings, swap
from redkeep.migrate.steps.proxies import finish_cancelled
from redkeep.migrate.steps.readdress import readdress
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, Emit, Note
from redkeep.model.plan import Step
from redkeep.model.typed.targets import Access
from redkeep.planning.migrate.next import Do, Refuse, is_done, next_step
from redkeep.planning.migrate.states import state_of
from redkeep.planning.migrate.texts import advice, meaning, where_to_write

#: The code of each step. Those of --abandon take an ``OldSide``, and all others ``Sides``.
ACTIONS: dict[str, Callable[[Any], Awaitable[None]]] = {
    "requirements": follow.check_requirements,
    "lost-keys": find_lost_keys,
    "late-writes": find_late_writes,
    "may-begin": follow.may_begin,
    "begin": notices.begin,
    "readdress": readdress,
    "change-to-copy": follow.change_to_copy,
    "first-copy": follow.first_copy,
    "follow-again": follow.follow_again,
    "start-new": crashes.start_new,
    "start-nodes": crashes.start_nodes,
    "recreate-new": lostfolders.recreate_new,
    "recreate-servers": lostfolders.recreate_servers,
    "elect": crashes.elect,
    "compare": swap.compare,
    "may-swap": swap.may_swap,
    "swap": swap.swap,
    "verify": swap.verify,
    "compare-back": swap.compare_back,
    "may-return": swap.may_return,
    "swap-back": swap.swap_back,
    "swap-script": swap.wait_for_script,
    "complete-swap": swap.complete_swap,
    "complete-return": swap.complete_return,
    "keep-old": swap.keep_old,
    "keep-new": swap.keep_new,
    "last-copy": copyswap.last_copy,
    "fence-again": copyswap.fence_again,
    "unfence": fence.allow_writes,
    "restore-old": settings.restore_old,
    "open-new": settings.open_new,
    "may-finish": end.may_finish,
    "begin-finish": end.begin_finish,
    "may-keep-copy": end.may_keep_copy,
    "begin-keep": end.begin_keep,
    "fence-old": end.fence_old,
    "detach-old": end.detach_old,
    "leave-old": end.leave_old,
    "may-cancel": end.may_cancel,
    "begin-cancel": end.begin_cancel,
    "delete-copy": end.delete_copy,
    "may-forget": end.may_forget,
    "forget": end.forget,
    "may-abandon": abandon.may_abandon,
    "begin-abandon": abandon.begin,
    "close-new": abandon.close_new,
    "open-old": abandon.open_old,
}
#: After an error, the time limit for finding out where applications can write.
_LAST_LOOK_SECONDS = 5.0


async def migrate(
    spec: Spec, file: Path, url: str, access: Access, choices: Choices, *, approve: Approve, emit: Emit
) -> MigrationResult:
    if choices.goal == "finish" and spec.endpoint and (left := await finish_cancelled(spec, file, approve)):
        return MigrationResult("finished", left, way_back=False)
    async with open_sides(spec, file, url, access, choices, approve, emit) as sides:
        done: frozenset[str] = frozenset()
        await observe(sides, stale=False)
        while step := next_step(choices.request, sides.facts, done):
            if isinstance(step, Refuse):
                raise _with_side(sides, await refusal_error(sides, step.reason))
            done |= {step.name}
            try:
                await (_journaled(sides, step.name) if isinstance(step, Do) else ACTIONS[step.name](sides))
                if not is_done(done):
                    await observe(sides)
            except RedkeepError as error:
                await _explain_failure(sides, error)
                raise
            except Exception, asyncio.CancelledError, KeyboardInterrupt:
                _forget_roles(sides)
                if side := where_to_write(sides.facts):
                    emit(Note(f"{side}."))
                raise
        endpoint = sides.endpoint if isinstance(sides, Sides) else sides.result.endpoint
        relay, result = sides.migration.relay, sides.result
        return replace(
            result,
            next=advice(sides.facts) if result.phase == "readdressed" else result.next,
            container=(relay.service or relay.container) if relay else "",
            copied=sides.migration.copied,
            endpoint=endpoint,
            kept_files=sides.migration.kept_files,
            unloaded_files=sides.migration.unloaded_files,
            snapshot_at_risk=sides.snapshot_at_risk,
        )


async def _journaled(sides: OldSide, name: str) -> None:
    step = Step("migrate", name, sides.via.name if sides.via else "", why=meaning(sides.facts))
    journal, begun = sides.deployment.journal("migrate"), time.monotonic()
    journal.started(step)
    try:
        await ACTIONS[name](sides)
    except BaseException as error:
        journal.ended(step, "failed", time.monotonic() - begun, error)
        raise
    journal.ended(step, "done", time.monotonic() - begun, None)


def _forget_roles(sides: OldSide) -> None:
    """A step has ended halfway, so only the record is current."""
    sides.facts = replace(sides.facts, migration=sides.migration, old="unknown")


async def _explain_failure(sides: OldSide, error: RedkeepError) -> None:
    _forget_roles(sides)
    if (
        isinstance(error, NodeUnreachable)
        and isinstance(sides, Sides)
        and error.where in sides.state.observed.nodes
    ):
        error.next = tr("when {status} reaches all servers, repeat the command", status=Run("status"))
    with contextlib.suppress(RedkeepError, TimeoutError):
        async with asyncio.timeout(_LAST_LOOK_SECONDS):
            await observe(sides)
    if state_of(sides.facts) in ("swapping", "returning", "finishing", "cancelling", "abandoning"):
        error.next = advice(sides.facts, sides.choices.goal, error.next)
    error.next = error.next or tr("repeat the command")
    _with_side(sides, error)


def _with_side(sides: OldSide, error: RedkeepError) -> RedkeepError:
    if not (sides.unsure or sides.named) and (side := where_to_write(sides.facts)):
        error.what = joined(". ", [error.what.rstrip("."), side])
    return error
