"""The steps of a restore, in their order: examine, check, stop writes, save the keys, delete them, copy, compare, record.

They run on the hosts (``places/job.py``) or on the operator's computer (``places/here.py``). Each of the two is a
``Place``.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any, Protocol

from redkeep.backup.backups import Backup
from redkeep.backup.expired import KeyCounts
from redkeep.backup.owners import Owner
from redkeep.backup.restore.closing import (
    close_deployment,
    closed_primaries,
    is_closed,
    open_deployment_again,
    reset_settings,
    stays_closed,
    wait_for_replicas,
)
from redkeep.backup.restore.guards import MORE_MEMORY_TO_CONTINUE, Examination, Guards
from redkeep.backup.restore.request import Copied, Restored, RestorePlan, SavedFile
from redkeep.errors import RedkeepError, RefusedError, WireError
from redkeep.keys.activity import write_commands, writes_between
from redkeep.keys.flushing import flush_all
from redkeep.keys.moduledata import modules_of
from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.room import evicted_keys, extra_room, full_primaries
from redkeep.keys.saving import save_snapshots
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.events import Approval, Emit, Note
from redkeep.model.keys.typedpatterns import patterns_text
from redkeep.model.state.requests import RestoreRequest
from redkeep.planning.backup.restore import filled_fields
from redkeep.run.waiting import Pending, wait_or_fail

#: Seconds after which servers that free no memory count as stuck.
_FREEING_SECONDS = 60.0


class Records(Protocol):
    """What the steps after the stage "filled" need."""

    async def put_request(self, request: dict[str, Any] | None) -> None:
        """Records on all hosts that a restore is unfinished, or that none is."""

    async def close_files(self, closed: bool) -> None:
        """``close_files`` of ``keys/lockout.py`` on all hosts."""

    async def record_owner(self, owner: Owner) -> None:
        """Stores this record of the owner on the hosts and in the store, with the time of the restore."""

    def journal(self, text: str) -> None: ...


class Place(Records, Protocol):
    """What the steps need from the machines on which they run."""

    async def examine(self) -> Examination:
        """``Part.examine`` for all snapshots."""

    async def approve(self, approval: Approval) -> bool: ...

    async def reopen_if_abandoned(self) -> None:
        """``reopen_if_abandoned`` of ``keys/lockout.py`` on all hosts."""

    async def back_up(self) -> Backup:
        """Takes a backup of the target's keys."""

    async def save_to_file(self) -> SavedFile:
        """Saves the keys that the restore replaces on the operator's computer. Raises ``RefusedError``."""

    def begin(self) -> None:
        """Called before the first change of the deployment. No question and no ``save_to_file`` may follow."""

    async def leave_behind(self) -> None:
        """Records on the other hosts that the absent ones miss this restore, and calls ``start_guard`` there."""

    async def copy(self) -> Copied:
        """``Part.copy`` for all snapshots."""

    async def copy_over(self, saved: SavedFile) -> Copied:
        """Like ``copy``, but overwrites only values that this file has. It then loses all other keys."""

    async def stage(self) -> bool:
        """Gives each primary a file to load, and changes nothing else. Returns false if the keys have to be copied."""

    async def load(self) -> tuple[Copied, KeyCounts]:
        """Restarts the primaries with those files, and connects to them again. Also returns what the files had."""

    async def end_load(self) -> bool:
        """Waits until the nodes trust the primaries again, and allows failovers. Returns whether all have saved the keys."""


async def run_steps(plan: RestorePlan, target: Primaries, place: Place, emit: Emit) -> Restored:
    """Nothing is changed until every snapshot has been examined, all guards have passed, and the current keys are saved."""
    options, chosen = plan.options, plan.backup
    result = Restored(chosen.id, chosen.time)
    found = await place.examine()
    limit = plan.settings.get("maxmemory")
    guards = Guards(target, chosen, options, found, int(limit) if limit else None)
    await guards.check(writes_between(plan.writes_before, await write_commands(target)), place.approve, emit)

    matching_before = 0
    if options.replaces_all:
        copied, record = await _replace_all(plan, target, place, found, result, emit)
    else:
        saved = await place.save_to_file() if options.saves_matching_keys else None
        place.begin()
        if plan.left_behind:
            await place.leave_behind()
        evicted_before = await evicted_keys(target)
        copied = await (place.copy_over(saved) if saved else place.copy())
        result.evicted = max(0, await evicted_keys(target) - evicted_before)
        if saved:
            result.replaced_keys_copy = saved.path if copied.overwritten else ""
            result.server, matching_before = saved.server, saved.keys

    for name, refused in copied.refused_libraries.items():
        warning = tr(
            "warning  the function library {name} was not restored: {reason}", name=name, reason=refused
        )
        emit(Note(warning))
    result.keys, result.different = copied.keys, copied.different
    result.differences, result.refused_libraries = list(copied.differences), list(copied.refused_libraries)
    result.left_alone = max(0, matching_before - copied.existing)
    result.expired = max(0, found.counts.stored - result.keys)  # some expire during the restore
    result.revived = found.counts.expired - guards.left_out
    if options.replaces_all:
        await place.put_request(
            record
            | filled_fields({node.name: node.info for node in target.nodes}, on_disk=copied.on_disk)
            | {
                "contents": options.contents(chosen),
                "result": result.as_record(),
                "owner": plan.owner and plan.owner.as_json(),
            }
        )
        await end_filled(target, place, result, plan.owner, emit, on_disk=copied.on_disk)
    elif not options.out:
        await save_snapshots(target, emit)
        place.journal(_journal_line(result, patterns_text(options.pattern)))
    return result


async def end_filled(
    target: Primaries, place: Records, result: Restored, owner: Owner | None, emit: Emit, *, on_disk: bool
) -> None:
    """Lets applications in, saves the keys, and ends the record. Changes no key, so it can be repeated."""
    try:
        await place.close_files(False)
    except RedkeepError as error:
        warning = tr(
            "warning  a server that restarts might refuse applications: {reason}. Run: {apply}",
            reason=error.what,
            apply=Run("apply"),
        )
        emit(Note(warning))
    try:
        await open_deployment_again(target, emit)
    except WireError as error:
        error.next = tr("when {status} reaches all servers, run the same command again", status=Run("status"))
        raise
    if not on_disk:
        await save_snapshots(target, emit)
    place.journal(_journal_line(result, "*"))
    if owner:
        try:
            await place.record_owner(owner)
        except RedkeepError as error:
            emit(not_recorded(error))
    await place.put_request(None)


def _journal_line(result: Restored, pattern: str) -> str:
    line = tr(
        "restored {count:,} keys ({pattern}) from {backup}",
        count=result.keys,
        pattern=pattern,
        backup=result.id,
    )
    return line + ("; " + tr("{count:,} differ", count=result.different) if result.different else "")


def not_recorded(error: RedkeepError) -> Note:
    return Note(
        tr(
            "warning  this restore is not recorded: {reason}. Later, run: {backup_claim}",
            reason=error.what,
            backup_claim=Run("backup claim"),
        )
    )


@contextlib.asynccontextmanager
async def _writes_stopped(target: Primaries, place: Place, emit: Emit) -> AsyncIterator[bool]:
    """Applications can only read. They can write again if the block fails, unless an earlier restore keeps them out.

    Yields whether all primaries were closed already.
    """
    closed = await closed_primaries(target)
    try:
        if not closed:
            await place.reopen_if_abandoned()
        await close_deployment(target, may_read=True)
        yield closed == len(target.nodes)
    except BaseException:
        if not closed:
            with contextlib.suppress(RedkeepError):  # then the hosts do it
                await open_deployment_again(target, emit)
                await place.close_files(False)
        raise


async def _replace_all(
    plan: RestorePlan, target: Primaries, place: Place, found: Examination, result: Restored, emit: Emit
) -> tuple[Copied, dict[str, Any]]:
    """Leaves the servers closed. Also returns the record that it has stored.

    After an interrupted restore, its copy stays the one that undoes it. What was written since gets a second copy.
    """
    result.loaded_files = await place.stage()
    async with _writes_stopped(target, place, emit) as was_closed:
        await target.refresh()
        writes_before = await write_commands(target)
        saved = await _save_all_keys(plan, target, place, result, emit) if plan.options.safety_copy else ""
        later = list(plan.later_copies or ())
        if plan.later_copies is None:
            result.replaced_keys_copy = saved
        else:
            if saved and not was_closed:
                later.append(saved)
            result.replaced_keys_copy = plan.earlier_copy
            result.later_keys_copies = later or [saved] * bool(saved)
        place.begin()
        request = RestoreRequest(tuple(plan.arguments), plan.origin).record(plan.target, released="id")
        record = {**request, "stage": "filling", "kept": result.replaced_keys_copy, "later": later}
        record["files"] = result.loaded_files
        await place.put_request(record)
        if plan.left_behind:
            await place.leave_behind()
        await place.close_files(True)
        if not await is_closed(target):  # a host has lost its lock, and has taken this restore for dead
            raise RedkeepError(
                tr("applications could write again while their keys were saved; no key was changed"),
                where=target.title,
                next=tr("run the same command again"),
            )
    try:
        replicas = await close_deployment(target)
        closed = await write_commands(
            target
        )  # the deletion counts as changes, which would make polls look like writes
        await _flush(target)
        await reset_settings(target, plan.settings)
        result.unsaved_writes = writes_between(writes_before, closed) + writes_between(
            closed, await write_commands(target), polls=False
        )
        place.journal(tr("deleted all keys, to restore {backup}", backup=plan.backup.id))
        if result.loaded_files:
            copied, found.counts = await place.load()
            evicted_before = 0
        else:
            evicted_before = await evicted_keys(target)
            async with extra_room(target):
                copied = await place.copy()
        if full := await full_primaries(target):
            warning = tr(
                "warning  {nodes}: the restored keys fill maxmemory, so new keys are refused. Raise it, or delete keys",
                nodes=", ".join(full),
            )
            emit(Note(warning))
        result.evicted = max(0, await evicted_keys(target) - evicted_before)
        await wait_for_replicas(target, replicas, emit)
        if result.loaded_files:
            copied = replace(copied, on_disk=await place.end_load())
    except BaseException as error:
        if isinstance(error, WireError) and "OOM command" in error.what:
            error.next = MORE_MEMORY_TO_CONTINUE
        elif isinstance(error, WireError) and "again" not in error.next:
            error.next = tr(
                "when {status} reaches all servers, run the same command again", status=Run("status")
            )
        emit(Note(stays_closed()))
        raise
    return copied, record


async def _flush(target: Primaries) -> None:
    for node in target.nodes:
        await flush_all(node.client, "ASYNC")
        if _has_functions(node):
            await node.client.call("FUNCTION", "FLUSH")

    async def is_freed() -> bool | Pending:
        if any(node.client.closed for node in target.nodes):
            return True  # the next command reports it
        await target.refresh()
        pending = sum(int(node.info.get("lazyfree_pending_objects", 0)) for node in target.nodes)
        return not pending or Pending(progress=(-pending, -target.memory))

    # A full server would refuse new keys.
    await wait_or_fail(
        tr("the primaries to free the memory of the deleted keys"),
        is_freed,
        stalled_after=_FREEING_SECONDS,
        where=target.title,
        next=tr("run the same command again"),
        poll=0.1,
    )


async def _save_all_keys(
    plan: RestorePlan, target: Primaries, place: Place, result: Restored, emit: Emit
) -> str:
    """Returns the ID of a verified backup, or the path of an RDB file if the store is missing or does not work.

    The result is empty if there is nothing to save. Raises ``RefusedError`` if there is no copy.
    """
    modules = await modules_of(target)  # they can have indexes without any key
    if not (target.databases or any(map(_has_functions, target.nodes)) or (modules and plan.has_store)):
        if modules:
            note = tr(
                "the deployment has no keys and no backup store. Any indexes are replaced without a copy"
            )
            emit(Note(note))
        return ""
    emit(Note(tr("backing up the current keys first")))
    if plan.has_store:
        try:
            backup = await place.back_up()
        except RefusedError:
            raise
        except RedkeepError as error:
            problem = error.what
        else:
            # Without memory to load it, a snapshot with modules was read back and checked, but has no proof.
            is_whole = all(each.keys is not None or each.modules for each in backup.snapshots)
            if is_whole and not (backup.has_duplicate_slots or backup.damaged):
                note = tr("to get them back: {restore}", restore=Run("restore", backup.id).conditional)
                emit(Note(note))
                return backup.id
            problem = tr("their backup could not be verified")
        emit(
            Note(tr("warning  saving the current keys on this computer instead: {problem}", problem=problem))
        )
    saved = await place.save_to_file()
    result.server = saved.server
    return saved.path


def _has_functions(node: Primary) -> bool:
    return node.info.get("number_of_libraries", "0") != "0"
