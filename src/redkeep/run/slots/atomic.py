"""Atomic slot migration: CLUSTER MIGRATESLOTS on the source (Valkey 9.0 and later), or CLUSTER MIGRATION IMPORT on
the target (Redis 8.4 and later).

The source forks, sends the keys and then the changes made meanwhile, and pauses writes only while the owner changes.
To pause only once, all ranges move in one migration (valkey.io, "Atomic slot migration"; redis.io,
CLUSTER MIGRATION).
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Literal

from redkeep.errors import EngineError, ReplyError, WireError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.engine.versions import Capability
from redkeep.model.slots import to_ranges
from redkeep.model.values import Value
from redkeep.planning.hostfiles.acl import REPLICATION
from redkeep.run.slots.slotsizes import memory_text, more_memory
from redkeep.run.slots.transfer import MoveNode, open_node, wait_for_cluster_ok
from redkeep.run.waiting import Pending, wait_for, wait_or_fail
from redkeep.wire.replies import flat_map, info, text

if TYPE_CHECKING:
    from redkeep.planning.desired import DesiredNode
    from redkeep.run.context import Context

_POLL_SECONDS = 0.01
#: Seconds to wait for other migrations to the same target.
_TARGET_BUSY_SECONDS = 600.0
#: Seconds to wait until a server lists a migration that it has accepted.
_LISTED_SECONDS = 10.0
#: Seconds to wait until the source also reports the migration as ended, after the target owns the slots.
_SOURCE_ENDED_SECONDS = 60.0
#: Valkey's and Redis's commands that list a node's running and finished migrations.
_VALKEY_STATUS = ("CLUSTER", "GETSLOTMIGRATIONS")
_REDIS_STATUS = ("CLUSTER", "MIGRATION", "STATUS", "ALL")
_DONE = {"success", "completed"}
_ENDED = _DONE | {"failed", "cancelled", "canceled"}


class MigrationJob(Value):
    """One migration as a node reports it. ``direction`` is "in" if the slots move to that node."""

    id: str
    direction: Literal["in", "out"]
    state: str
    error_message: str

    @property
    def ended(self) -> bool:
        return self.state in _ENDED


async def restore_logins(context: Context, names: Iterable[str]) -> None:
    """Undoes what ``move_atomically`` has set. Call it when all moves of these servers have ended."""
    for node in map(context.desired.node, names):
        if (user := node.settings.get("masteruser", REPLICATION)) != REPLICATION:
            with contextlib.suppress(WireError):  # the next plan sets it
                await context.fleet.call(node, "CONFIG", "SET", "masteruser", user)


async def move_atomically(
    context: Context, source: DesiredNode, target: DesiredNode, slots: Sequence[int], stop: asyncio.Event
) -> None:
    """Moves the slots and waits until the target owns them. Setting ``stop`` cancels an unfinished migration.

    Raises ``EngineError`` if the migration fails; the source then still owns the slots.
    """
    async with open_node(context.fleet, source) as sender, open_node(context.fleet, target) as receiver:
        await wait_for_cluster_ok(receiver)
        key_count = sum((await sender.counts(slots)).values())
        ranges = [edge for r in to_ranges(slots) for edge in (r.first, r.last)]
        view = context.observed.views.get(target.name)
        if view and view.engine.supports(Capability.ATOMIC_MIGRATION_TARGET):
            initiator_node, initiator, direction = target, receiver, "in"
            command: tuple[str | int, ...] = ("CLUSTER", "MIGRATION", "IMPORT", *ranges)
        else:
            initiator_node, initiator, direction = source, sender, "out"
            command = ("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *ranges, "NODE", receiver.id)
        earlier_ids = {job.id for job in await _jobs(initiator)}
        # The other shard refuses the user of this one (planning/accounts/shardlogins.py).
        if initiator_node.settings.get("masteruser", REPLICATION) != REPLICATION:
            await initiator.client.call("CONFIG", "SET", "masteruser", REPLICATION)
        job_id = await _start_migration(initiator, command)
        cancelled = False
        deadline = time.monotonic() + _LISTED_SECONDS
        job: MigrationJob | None = None
        measured_at = time.monotonic()

        async def ended() -> bool | Pending:
            nonlocal job, cancelled, measured_at
            # Valkey returns no ID, but a source runs only one migration at a time
            job = await _find_job(initiator, direction, job_id, earlier_ids)
            if job and job.ended:
                return True
            if job is None and time.monotonic() > deadline:
                raise EngineError(
                    tr("the server accepted the migration, but does not list it"),
                    where=initiator.name,
                    next=tr("try again"),
                )
            if stop.is_set() and job is not None and not cancelled:
                cancelled = True
                cancel_on_source: tuple[str, ...] = ("CLUSTER", "CANCELSLOTMIGRATIONS")
                cancel_on_target = ("CLUSTER", "MIGRATION", "CANCEL", "ID", job.id)
                await initiator.client.pipeline(
                    [cancel_on_source if job.direction == "out" else cancel_on_target]
                )
            if time.monotonic() - measured_at < 1:
                return False
            measured_at = time.monotonic()
            # The target hides the keys until it owns their slots, but its memory grows.
            return Pending(progress=(int(info(await receiver.client.call("INFO", "memory"))["used_memory"]),))

        await wait_or_fail(
            tr("the slot migration on {node}", node=initiator.name),
            ended,
            stalled_after=_TARGET_BUSY_SECONDS,
            where=initiator.name,
            next=Run("check"),
            poll=_POLL_SECONDS,
            must_answer=True,
        )
        assert job is not None
        if job.state in _DONE:
            await wait_for_migrations(sender, seconds=_SOURCE_ENDED_SECONDS)
            context.move_state.moved_keys += key_count
            context.move_state.add_moved(len(slots), context.emit)
        elif not cancelled:
            await _raise_if_out_of_memory(sender, receiver, job)
            status_command = " ".join(_REDIS_STATUS if direction == "in" else _VALKEY_STATUS)
            raise EngineError(
                tr(
                    "{source} could not migrate its slots: {error_message}",
                    source=source.name,
                    error_message=job.error_message or job.state,
                ),
                where=tr(
                    "{source} to {target}, {status_command} on {initiator}",
                    source=source.name,
                    target=target.name,
                    status_command=status_command,
                    initiator=initiator.name,
                ),
                next=tr("run the command again. Add --max-pause 10ms to move key by key instead"),
            )


async def _raise_if_out_of_memory(source: MoveNode, target: MoveNode, job: MigrationJob) -> None:
    """The source reports only a lost connection if the target is full. The target's own entry has the reason."""
    with contextlib.suppress(WireError):  # the target is down, so the source's report is right
        reasons = [other.error_message for other in await _jobs(target) if other.id == job.id]
        if any("OOM" in reason or "maxmemory" in reason for reason in (job.error_message, *reasons)):
            raise EngineError(
                tr(
                    "the keys do not fit, and stay on {source}; without them, {memory}",
                    source=source.name,
                    memory=await memory_text(target),
                ),
                where=tr("from {source} to {target}", source=source.name, target=target.name),
                next=more_memory(),
            )


async def _start_migration(initiator: MoveNode, command: Sequence[str | int]) -> str:
    """Starts the migration. Returns its ID (Redis) or OK (Valkey). Raises ``ReplyError`` if the server refuses.

    Redis runs one import at a time ("another ASM task is already in progress"), so that error is retried.
    """
    answer: object = None

    async def is_free() -> bool:
        nonlocal answer
        (answer,) = await initiator.client.pipeline([tuple(command)])
        return not (isinstance(answer, ReplyError) and "already in progress" in answer.what)

    what = tr("the slot migration on {node}", node=initiator.name)
    await wait_for(what, is_free, stalled_after=_TARGET_BUSY_SECONDS, poll=_POLL_SECONDS, must_answer=True)
    if isinstance(answer, ReplyError):
        raise answer
    return text(answer)


async def wait_for_migrations(source: MoveNode, *, seconds: float) -> None:
    """Waits until no migration from this node runs. A migration continues even if Redkeep was killed."""

    async def ended() -> bool:
        return not any(job.direction == "out" and not job.ended for job in await _jobs(source))

    what = tr("the slot migration on {node}", node=source.name)
    if not await wait_for(what, ended, stalled_after=seconds, poll=_POLL_SECONDS, must_answer=True):
        raise EngineError(
            tr("another slot migration is still running there"),
            where=tr(
                "{source}: CLUSTER GETSLOTMIGRATIONS, or CLUSTER MIGRATION STATUS ALL", source=source.name
            ),
            next=tr(
                "wait, or cancel it with CLUSTER CANCELSLOTMIGRATIONS or CLUSTER MIGRATION CANCEL ALL, "
                "then run the command again"
            ),
        )


async def _jobs(node: MoveNode) -> list[MigrationJob]:
    """Returns the node's running and finished migrations. The list is empty if the node lacks atomic migration."""
    result: list[MigrationJob] = []
    for answer in await node.client.pipeline([_VALKEY_STATUS, _REDIS_STATUS]):
        if not isinstance(answer, ReplyError):
            assert isinstance(answer, list)
            result += [_parse_job(flat_map(entry)) for entry in answer]
    return result


def _parse_job(fields: dict[str, str]) -> MigrationJob:
    """Parses one entry of the list of migrations. Valkey and Redis use different field names and values."""
    outgoing = fields.get("operation", "").upper() in ("EXPORT", "MIGRATE")
    return MigrationJob(
        fields.get("id") or fields.get("name", ""),
        "out" if outgoing else "in",
        fields.get("state", ""),
        fields.get("last_error") or fields.get("message", ""),
    )


async def _find_job(
    initiator: MoveNode, direction: str, job_id: str, earlier_ids: set[str]
) -> MigrationJob | None:
    """Returns the migration with this ID, or else the one that is not in ``earlier_ids``."""
    candidates = [job for job in await _jobs(initiator) if job.direction == direction]
    with_id = [job for job in candidates if job.id == job_id]
    new = [job for job in candidates if job.id not in earlier_ids]
    return next(iter(with_id + new), None)
