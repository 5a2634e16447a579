"""Follows a restore that the hosts run, from any computer: shows its progress, answers its questions, or stops it."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Sequence
from itertools import zip_longest
from pathlib import Path
from typing import Any

from redkeep.backup.backups import local_time
from redkeep.backup.restore.closing import stays_closed
from redkeep.backup.restore.request import OVERWRITTEN, Restored, RestoreOptions
from redkeep.backup.safetycopy import keep_only_overwritten, save_to_file
from redkeep.errors import HostError, RedkeepError, RefusedError, UsageError
from redkeep.keys.primaries import primaries_of_deployment
from redkeep.keys.savedvalues import unpack
from redkeep.messages import joined, tr
from redkeep.messages.recognition import recognized
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, Emit, Note, confirm, question
from redkeep.model.state.formats import MALFORMED
from redkeep.model.state.requests import RestoreRequest
from redkeep.model.typed.sizes import iso_time
from redkeep.model.values import Value
from redkeep.planning.backup.restore import REQUEST_KEY, Facts, Next, is_filled, next_step
from redkeep.run.jobs.job import Job, JobView
from redkeep.run.jobs.records import JOB, RESTORE_JOB, HostUnfit, JobDied, JobStopped, error_as_json
from redkeep.run.observing import current_state
from redkeep.run.opening import open_deployment
from redkeep.run.session import Session
from redkeep.run.waiting import wait_for, wait_or_fail
from redkeep.state.unfinished import restore_status
from redkeep.tasks import in_background

#: Seconds between two signs to a job that waits for an answer.
_SIGN_SECONDS = 20.0
#: Seconds to wait for the jobs to end after the leader has ended, or has been asked to.
_END_SECONDS = 20.0
#: Seconds after which jobs without a leader have given up.
_LEADERLESS_SECONDS = 300.0


class Interrupted(RedkeepError):
    """Takes the place of the usual advice after Ctrl-C, to run the command again: that would restore a second time."""

    exit_status = 130


async def follow(
    deployment: Session,
    leader: Job,
    options: RestoreOptions,
    approve: Approve,
    emit: Emit,
    others: Sequence[Job] = (),
) -> Restored:
    """Returns the restore's result, or raises its error. Cancelling this function does not stop the restore.

    ``others`` are the other jobs, if this command has started them.
    """
    journal, last, answered, noted = deployment.journal("restore"), JobView(), 0, 0
    try:
        async for last in leader.watch(emit):
            state = last.state or {}
            if not last.seen:
                # The job of an earlier release has no times.
                entries = zip_longest(state.get("journal", ()), state.get("journal_times", ()))
                for text, second in list(entries)[noted:]:
                    journal.note(str(text), second)
                    noted += 1
            if last.running and (asked := state.get("question")) and asked["number"] > answered:
                answered = int(asked["number"])
                answer = await _answer(deployment, leader, asked, options, approve, emit)
                await leader.tell(f"answer-{answered}", answer)
        await _end(deployment, leader, others, failed=last.error is not None)
    except HostError as error:
        error.what = tr("{what}; the hosts might still be restoring", what=error.what)
        error.next = tr("when the host answers again: {command}", command=follow_command(deployment))
        raise
    if last.error:
        if isinstance(last.error, HostUnfit | JobDied) and not _has_begun(last):
            last.error.next = tr(
                "nothing was changed. Run the restore again; with --here, this computer does the work"
            )
        elif step := await _step_if_filled(deployment):
            last.error.next = step.text
        elif not last.ended and (last.state or {}).get("complete"):
            last.error.next = tr(
                "all keys had been restored, and applications may have written since. Another restore would "
                "replace those writes, so first see: {status}",
                status=Run("status"),
            )
        elif not last.ended and options.replaces_all:  # a job that was killed could not say this
            emit(Note(stays_closed()))
        raise last.error
    try:
        result = Restored.from_record(last.result)
        if options.match and result.replaced_keys_copy:
            hashes = await leader.host.read(f"{leader.folder}/work/{OVERWRITTEN}") or b""
            await keep_only_overwritten(
                deployment, result.replaced_keys_copy, unpack(hashes.decode()), None, emit
            )
        return result
    except MALFORMED:
        raise JOB.damaged(tr("host {host}: {folder}", host=leader.host.name, folder=leader.folder)) from None


async def _step_if_filled(deployment: Session) -> Next | None:
    with contextlib.suppress(RedkeepError):
        await deployment.unfinished.read()
        if is_filled(deployment.unfinished.requests):
            return next_step(deployment.unfinished.requests, Facts())
    return None


async def _answer(
    deployment: Session,
    job: Job,
    asked: dict[str, Any],
    options: RestoreOptions,
    approve: Approve,
    emit: Emit,
) -> dict[str, Any]:
    async def show_presence() -> None:
        while True:
            await asyncio.sleep(_SIGN_SECONDS)
            with contextlib.suppress(HostError):
                await job.tell("present", time.time())

    try:
        async with in_background(show_presence()):
            if "text" in asked:
                return {"result": await approve(question(recognized(str(asked["text"]))))}
            async with primaries_of_deployment(deployment, await current_state(deployment)) as target:
                return {"result": (await save_to_file(deployment, target, options, emit)).as_json()}
    except RedkeepError as error:
        return {"error": error_as_json(error)}


async def cancel_unless_begun(deployment: Session, leader: Job, others: Sequence[Job]) -> Interrupted:
    """After Ctrl-C: ends a restore that has changed nothing yet. A later one continues, because keys are missing."""
    with contextlib.suppress(RedkeepError):
        view = await _ask_to_cancel(leader)
        if not (view.running or _has_begun(view)):
            await _end(deployment, leader, others, failed=True)
            return Interrupted(tr("the restore is cancelled; nothing was changed"))
    return Interrupted(
        tr("the hosts continue the restore"),
        next=tr("to see its end: {command}", command=follow_command(deployment)),
    )


async def _ask_to_cancel(leader: Job) -> JobView:
    """The job agrees only before its first change. Returns when it has ended, has begun, or does not react."""
    await leader.tell("cancel", True)

    async def has_reacted() -> bool:
        view = await leader.look(wait=0.2)
        return _has_begun(view) or not view.running

    await wait_for(tr("the hosts to cancel the restore"), has_reacted, stalled_after=_END_SECONDS)
    return await leader.look()


def _has_begun(view: JobView) -> bool:
    return bool(view.state and view.state.get("begun"))


def _command_of(deployment: Session, view: JobView) -> Run:
    """Returns the command that repeats the restore of this leader."""
    return RestoreRequest.read(view.about, released="arguments").command(deployment.file)


def follow_command(deployment: Session) -> str:
    return Run("restore", "--follow", file=deployment.file)


async def last_restore(deployment: Session) -> tuple[Job, JobView] | None:
    """Returns the leader of the restore that runs, or else of the last one."""
    jobs = _jobs(deployment)
    views = await asyncio.gather(*(job.look() for job in jobs))
    led = [(job, view) for job, view in zip(jobs, views, strict=True) if view.about]
    return max(led, key=lambda each: (each[1].running, each[1].about["started"]), default=None)


async def forget_last_restore(deployment: Session) -> None:
    """Before a restore through the operator's computer, so that the result of an earlier one is not taken for its own."""
    await asyncio.gather(*(job.remove() for job in _jobs(deployment)))


async def follow_last(
    spec: Spec, file: Path, *, approve: Approve, emit: Emit
) -> tuple[Restored, RestoreOptions]:
    """``redkeep restore --follow``"""
    async with open_deployment(spec, file, save_state=True, approve=approve) as deployment:
        leader, view = await _require_restore(deployment)
        options = RestoreOptions.from_json(view.about["options"])
        if not view.running:
            note = tr(
                "this restore began at {time}, and has ended",
                time=local_time(iso_time(int(view.about["started"]))),
            )
            emit(Note(note))
        try:
            return await follow(deployment, leader, options, approve, emit), options
        except HostError:
            raise
        except RedkeepError as error:  # its advice is meant for the command that has started the restore
            command = _command_of(deployment, view)
            if isinstance(error, JobStopped) and not is_filled(deployment.unfinished.requests):
                error.what = tr("the restore was stopped before it changed a key")
                if _has_begun(await leader.look()):
                    error.what = tr("the restore was stopped after it had begun to change keys")
                else:
                    command = command.conditional
                error.next = tr("to restore: {command}", command=command)
            elif not (error.run or _has_begun(await leader.look())):
                error.next = joined(
                    "; ",
                    [
                        error.next,
                        tr("the command of this restore was: {command}", command=command.conditional),
                    ],
                )
            else:
                emit(Note(tr("the command of this restore was: {command}", command=command)))
            raise


class Stopped(Value):
    """The result of ``redkeep restore --cancel``."""

    #: whether the restore has changed keys, and whether it has reached its end all the same
    changed: bool
    completed: bool
    #: whether this or an earlier restore of all keys is unfinished
    keys_missing: bool
    #: the command that repeats the restore; empty if it is unknown or not needed
    command: str
    #: whether that command only finishes the restore, because all keys are back
    filled: bool


async def stop(spec: Spec, file: Path, *, approve: Approve) -> Stopped:
    """``redkeep restore --cancel``. Asks again if the restore begins to change keys while the question waits."""
    async with open_deployment(spec, file, save_state=False, approve=approve) as deployment:
        jobs = _jobs(deployment)
        if not any(view.running for view in await asyncio.gather(*(job.look() for job in jobs))):
            hint = await _unfinished_text(deployment) or Run("status")
            raise UsageError(tr("the hosts run no restore"), where=str(file), next=hint)
        leader, view = await last_restore(deployment) or (None, JobView())
        if not view.running:  # the result of an earlier restore; the leader's host might be down
            leader, view = None, JobView()

        async def ask(detail: str) -> None:
            text = tr("stop the restore of {deployment}?", deployment=spec.name)
            await confirm(approve, question(text, detail), next=follow_command(deployment))

        if leader is None:
            await ask(
                tr("If it has deleted the current keys already, keys are missing until you restore again.")
            )
        else:
            if not _has_begun(view):
                await ask(tr("It has changed no key so far."))
                view = await _ask_to_cancel(leader)
            if view.running and (view.state or {}).get("complete"):
                await ask(tr("All keys are back, and stopping it deletes nothing."))
            elif view.running and _has_begun(view):
                await ask(
                    tr(
                        "It has begun to change keys. If you stop it, keys may be missing until you restore again."
                    )
                )
            await leader.stop()
            await leader.mark_seen()
            view = await leader.look()
        await asyncio.gather(*(job.stop() for job in jobs))
        await mark_all_seen(deployment)
        await deployment.unfinished.read()
        step, completed = next_step(deployment.unfinished.requests, Facts()), view.result is not None
        filled = is_filled(deployment.unfinished.requests)
        # The job can be stopped between the end of its record and its result.
        completed = completed or (not step and bool((view.state or {}).get("complete")))
        command: str = step.command if step else ""
        if leader and not (completed or filled):
            command = _command_of(deployment, view)
        return Stopped(
            leader is None or _has_begun(view), completed, bool(step) and not filled, command, filled
        )


async def _unfinished_text(deployment: Session) -> str:
    """Returns what ``status`` says about an unfinished restore."""
    if not deployment.unfinished.requests.get(REQUEST_KEY):
        return ""
    return restore_status(deployment.unfinished, (await current_state(deployment)).observed)[0]


async def _require_restore(deployment: Session) -> tuple[Job, JobView]:
    """The host that does not answer might have led a later restore than the others know of."""

    async def is_led_or_over() -> bool:
        """The other jobs start before their leader, and outlive one that has died."""
        views = await asyncio.gather(*(job.look() for job in _jobs(deployment)))
        running = [view for view in views if view.running]
        return not running or any(view.about for view in running) or bool(deployment.fleet.failed)

    await wait_or_fail(
        tr("the restore to begin or to end on all hosts"),
        is_led_or_over,
        stalled_after=_LEADERLESS_SECONDS,
        where=str(deployment.file),
        next=Run("restore", "--cancel"),
        poll=1.0,
    )
    found = await last_restore(deployment)
    if not deployment.fleet.reachable_hosts:
        raise next(iter(deployment.fleet.failed.values()))
    if not found:
        views = await asyncio.gather(*(job.look() for job in _jobs(deployment)))
        if error := next((view.error for view in views if view.is_given_up), None):
            await mark_all_seen(deployment)
            error.what = tr("the hosts have given up the restore: {reason}", reason=error.what)
            error.next = tr("to see whether a restore is unfinished: {status}", status=Run("status"))
            raise error
    unknown = deployment.fleet.failed.keys() - set(found[1].about.get("absent", ()) if found else ())
    if unknown and not (found and found[1].running):
        raise RefusedError(
            tr(
                "{hosts} cannot be reached, and might have the result of the last restore",
                hosts=", ".join(sorted(unknown)),
            ),
            where=deployment.fleet.failed[min(unknown)].what,
            next=tr("to see whether a restore is unfinished: {status}", status=Run("status")),
        )
    if found is None:
        raise UsageError(
            tr(
                "the hosts have no result of a restore: none has run, or the keys of the last one passed through a computer"
            ),
            where=str(deployment.file),
            next=await _unfinished_text(deployment) or tr("on that computer: {log}", log=Run("log")),
        )
    return found


def _jobs(deployment: Session) -> list[Job]:
    return [Job(host, deployment.layout, RESTORE_JOB) for host in deployment.fleet.reachable_hosts.values()]


async def _end(deployment: Session, leader: Job, others: Sequence[Job], *, failed: bool) -> None:
    """Waits for the jobs, which end just after the leader. Until then, their locks would refuse the next command."""
    # If the leader has failed at its start, the others are still waiting for it.
    endings = [job.stop() if failed else job.look(wait=_END_SECONDS) for job in others]
    endings = endings or [job.look(wait=_END_SECONDS) for job in _jobs(deployment) if job != leader]
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_END_SECONDS):
            await asyncio.gather(leader.mark_seen(), *endings, return_exceptions=True)
            if failed:
                await mark_all_seen(deployment)


async def mark_all_seen(deployment: Session) -> None:
    """Jobs that have lost their leader report that too."""
    await asyncio.gather(*(job.mark_seen() for job in _jobs(deployment)), return_exceptions=True)
