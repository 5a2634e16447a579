"""The cutover of a migration that copies keys: stop the writes, prove that, copy the last changes."""

from __future__ import annotations

import asyncio
import time

from redkeep.errors import RedkeepError
from redkeep.keys.lockout import open_server
from redkeep.keys.primaries import Primaries
from redkeep.messages import tr
from redkeep.migrate.checks.lateusers import late_user_changes
from redkeep.migrate.checks.lostkeys import refuse_lost_keys, remember_old_server
from redkeep.migrate.checks.modules import require_only_keys
from redkeep.migrate.checks.requirements import check_databases, check_no_open_slots, check_still_primary
from redkeep.migrate.checks.sameserver import require_named_members
from redkeep.migrate.copy.bycopy import pause_seconds, save_copy
from redkeep.migrate.copy.failovers import wait_for_new_replicas
from redkeep.migrate.copy.keysteps import Json, KeySteps, compare_result
from redkeep.migrate.copy.keywork import KeyWork, key_work, require_storable
from redkeep.migrate.copy.lastcopy import QUIET_SECONDS, refuse_steady_writes
from redkeep.migrate.replication.crashes import write_to_disk
from redkeep.migrate.result import PROXIES_PAUSE
from redkeep.migrate.sides import Sides
from redkeep.migrate.steps.clients import disconnect_clients
from redkeep.migrate.steps.fence import (
    Fence,
    allow_writes,
    blocked_writes,
    choose_fence,
    save_fence,
    stop_writes,
)
from redkeep.migrate.steps.front import cutover_changes, require_front
from redkeep.migrate.steps.lockout import let_in, lock_out
from redkeep.migrate.steps.notices import end_false_notices
from redkeep.migrate.steps.pause import pause_through_proxies
from redkeep.migrate.steps.sentinels import warn_about_old_members
from redkeep.migrate.steps.undo import cancel_undo
from redkeep.model.advice import Run
from redkeep.model.events import Note
from redkeep.wire import replies

#: The user is asked again if the estimated pause has become this many times as long, and longer by as many seconds.
_MUCH_LONGER = 2
_UNBLOCKED = {
    "none": tr("they must be stopped before this change: the old server cannot be made to refuse writes"),
    "commands": tr(
        "those that write in Lua scripts must be stopped before this change: the old server cannot refuse that"
    ),
}


async def last_copy(sides: Sides) -> None:
    """Asks the user itself, because the job that follows the changes must run from before the question."""
    async with sides.kept_alive():
        await lock_out(sides)
        await require_named_members(sides)
        await require_front(sides)
        await sides.lead_proxies()
        await end_false_notices(sides)
    async with sides.open_copy() as target:
        await _stop_writes_and_copy(sides, target)
        await _complete(sides, target)


async def verify_copied(sides: Sides) -> None:
    await sides.lead_proxies()
    async with sides.open_copy() as target:
        await _complete(sides, target)


async def _complete(sides: Sides, target: Primaries) -> None:
    sides.report(phase="cut-over", way_back=False)
    await let_in(sides)
    await save_fence(sides)
    async with sides.only_warn(tr("the old server's clients were not disconnected")):
        sides.report(client_details=await disconnect_clients(sides))
    await warn_about_old_members(sides)
    await save_copy(sides, target)


async def _stop_writes_and_copy(sides: Sides, target: Primaries) -> None:
    # Copy again also after an interrupted cutover: applications might have written since then.
    await check_still_primary(sides)
    # A replica that is promoted from now on is not listed any more.
    replicas = [str(r.address) for n in sides.old_primaries.nodes for r in replies.replica_lines(n.info)]
    async with sides.kept_alive():
        await check_no_open_slots(sides)
        await check_databases(sides)
        await refuse_lost_keys(sides, target)
        await require_only_keys(sides)
        await require_storable(sides, target)
        await remember_old_server(sides)
    async with key_work(sides, sides.job) as work:
        fence = await _copy_and_confirm(sides, target, work)
        await require_front(sides)  # the question might have waited for long
        async with pause_through_proxies(sides):
            await sides.store(phase="cut-over", old_replicas=[*sides.migration.old_replicas, *replicas])
            await _copy_last_changes(sides, target, work, fence)


async def _copy_last_changes(sides: Sides, target: Primaries, work: KeyWork, fence: Fence) -> None:
    started = time.monotonic()
    try:
        blocked = await stop_writes(sides, fence, undo=True)
        copied = await work.run(KeySteps.last_copy, last=True, blocked=blocked)
        await _check_both_sides(sides, target)
        await require_only_keys(sides, scan=False)  # an index can be newer than the question
        if fence.settings:
            await cancel_undo(sides, Run("migrate", "--cut-over"))
    except RedkeepError:
        async with sides.only_warn(tr("the old server might still refuse writes")):
            await allow_writes(sides)
        raise
    pause_ms = None if blocked == "none" else int((time.monotonic() - started) * 1000)
    # From this record on, no command replaces the keys. Applications wait, so the other servers and the files follow later.
    await sides.store(phase="moved", moved_at=time.time(), mark=copied["mark"])
    await asyncio.gather(*(open_server(node.client) for node in target.nodes))
    await sides.lead_proxies()
    sides.emit(Note(tr("The deployment has all keys, and applications can use it from now on.")))
    sides.report(
        keys=compare_result(copied).equal,
        writes_held_ms=pause_ms,
        blocked=blocked,
        follows_changes=bool(copied["follows"]),
    )


async def _check_both_sides(sides: Sides, target: Primaries) -> None:
    """Raises ``RefusedError`` if hash slots or roles have changed, so that the last copy might have missed keys."""
    checks = (check_no_open_slots(sides), check_still_primary(sides), wait_for_new_replicas(sides, target))
    for outcome in await asyncio.gather(*checks, return_exceptions=True):
        if isinstance(outcome, BaseException):
            raise outcome


async def _copy_and_confirm(sides: Sides, target: Primaries, work: KeyWork) -> Fence:
    """Brings the copy up to date, and asks the user. While the question waits, changed keys are only noted.

    Otherwise the copy would lose the keys that are deleted meanwhile, before ``refuse_lost_keys`` can prevent that.
    """
    copied = await work.run(KeySteps.copy)
    await write_to_disk(sides)
    fence = await choose_fence(sides)
    if not sides.migration.settings and await blocked_writes(sides) == "all":
        text = tr(
            "the old server refuses writes already. If another migration did that, its deployment has the newer keys"
        )
        sides.emit(Note(tr("warning: {text}", text=text)))
    repeated = False
    while True:
        asked = time.monotonic()
        await _confirm(sides, fence, copied)
        # After a late first answer, the estimate is out of date, and the rush of writes might be over.
        decided = repeated or time.monotonic() - asked < copied["seconds"]
        await check_still_primary(sides)  # the question might have waited for long
        if fence.blocks == "none":
            await refuse_steady_writes(sides.old_primaries)
        await refuse_lost_keys(sides, target)
        if (decided and copied["falls_behind"]) or not copied["follows"]:
            break  # more rounds would not make the pause shorter
        limit = (copied["seconds"] + 1) * _MUCH_LONGER
        copied = await work.run(KeySteps.copy, follow_below=limit)
        if copied["seconds"] < limit:
            await check_still_primary(sides)  # this can have been another comparison of all keys
            break
        repeated = True
    if fence.blocks == "all" and copied["seconds"] >= 1:  # with --yes, no question has said so
        sides.emit(Note(tr("Writes stop now, for about {seconds:.0f} s.", seconds=copied["seconds"])))
    return fence


async def _confirm(sides: Sides, fence: Fence, copied: Json) -> None:
    seconds = await pause_seconds(sides, copied) + (0 if fence.blocks == "all" else QUIET_SECONDS)
    seconds = max(1, round(seconds))
    if copied["falls_behind"]:
        text = tr(
            "applications write faster than Redkeep copies, so the last copy takes about {seconds} s now, and longer "
            "the later it starts",
            seconds=seconds,
        )
        sides.emit(Note(tr("warning: {text}", text=text)))
    detail = tr("Writes fail for about {seconds} s, until the last changes are copied.", seconds=seconds)
    changes = [tr("they cannot return to the old server, which does not get their new writes")]
    if fence.blocks != "all":
        detail = (
            tr("The last changes are copied in about {seconds} s. ", seconds=seconds)
            if copied["follows"]
            else tr("The last changes are copied. ")
        )
        detail += tr("If a write arrives meanwhile, the primary does not change.")
        changes.insert(0, _UNBLOCKED[fence.blocks])
    if sides.endpoint:
        detail += " " + PROXIES_PAUSE
    changes += await late_user_changes(sides)
    await sides.confirm_cutover(detail, [*await cutover_changes(sides), *changes])


async def fence_again(sides: Sides) -> None:
    """For a repeated --cut-over: sets the fence again if it is gone."""
    await sides.store(
        late_writes=sides.facts.found.late_writes
    )  # behind the new fence, the next command could not tell
    blocked = await blocked_writes(sides)
    if blocked != "all" and (fence := await choose_fence(sides)).blocks not in ("none", blocked):
        blocked = await stop_writes(sides, fence, undo=False)
        await save_fence(sides)
    sides.report(blocked=blocked)
