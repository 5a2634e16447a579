"""Makes servers write their keys to disk, and waits until they have."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

from redkeep.errors import NodeUnreachable, ReplyError, StuckError, WireError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.topology import NodeView
from redkeep.run.replication.replicas import (
    Info,
    saving_seconds,
    wait_for_writes_of,
)
from redkeep.run.waiting import Pending, wait_or_fail
from redkeep.wire.replies import info

if TYPE_CHECKING:
    from redkeep.planning.desired import DesiredNode
    from redkeep.run.context import Context

#: Sends a command to one server, and returns the reply.
Call = Callable[..., Awaitable[object]]

#: A server counts saved keys in steps of 1,024, and shows no progress during a large key or the final fsync.
_STALL_SECONDS = 300.0
#: Number of unanswered requests in a row that are tolerated. A fork blocks the server, and a failover disconnects us.
_MAX_UNANSWERED = 3
#: Number of times that the server may begin a snapshot or a rewrite of its own just before ours.
_MAX_TRIES = 5


async def wait_for_disk(name: str, call: Call) -> Info:
    """Waits for the end of a snapshot or of a rewrite of the append-only file. Returns INFO persistence.

    Raises ``StuckError`` and ``WireError``.
    """
    status: Info = {}
    files, previous, unanswered = 0, -1, 0

    async def idle() -> bool | Pending:
        nonlocal status, files, previous, unanswered
        try:
            status, unanswered = info(await call("INFO", "persistence")), 0
        except NodeUnreachable as error:
            unanswered += 1
            if error.refused or unanswered > _MAX_UNANSWERED:
                raise
            return Pending(error.what)
        # After a failed rewrite, aof_rewrite_scheduled can stay 1 for ever.
        scheduled = status["aof_rewrite_scheduled"] == "1" and status["aof_last_bgrewrite_status"] == "ok"
        if not scheduled and status["rdb_bgsave_in_progress"] == status["aof_rewrite_in_progress"] == "0":
            return True
        done, total = (int(status.get(f"current_save_keys_{word}", 0)) for word in ("processed", "total"))
        seconds = saving_seconds(status)
        files, previous = min(files + (seconds < previous), _MAX_TRIES), seconds
        if not total:  # before Redis 6.2
            return Pending(progress=(files, seconds))
        return Pending(tr("{done} of {total} keys are written", done=done, total=total), (files, done))

    await wait_or_fail(
        tr("{node} to write its keys to disk", node=name),
        idle,
        stalled_after=_STALL_SECONDS,
        where=name,
        next=tr("fix what {status} shows, and run the command again", status=Run("status")),
        must_answer=True,
    )
    return status


async def save_snapshot(name: str, call: Call) -> bool:
    """Returns whether the server has saved all its keys. Raises ``StuckError`` and ``WireError``."""
    for _ in range(_MAX_TRIES):
        await wait_for_disk(name, call)  # a snapshot that is under way lacks the last writes
        try:
            await call("BGSAVE")
        except ReplyError as error:
            if "child process" in error.what or "AOF" in error.what:
                continue
            if error.code == "NOPERM" or "unknown command" in error.what:
                raise
            if "already in progress" not in error.what:  # that one has begun just now
                return False
        return (await wait_for_disk(name, call))["rdb_last_bgsave_status"] == "ok"
    return False


async def save_moved_keys(context: Context, receivers: set[str], givers: set[str]) -> None:
    """Saves on these primaries and their replicas, where snapshots are the only files. A failure is only a warning.

    Until then, the moved keys are on no disk of their shard, however old they are. And a giver that starts with its old
    snapshot has keys of slots that it does not own, which Redis 7.0 marks as importing.
    """
    if context.spec.aof or not context.spec.rdb:
        return
    fleet, desired, views = context.fleet, context.desired, context.observed.views
    lines = {name: view.cluster.me for name, view in views.items() if view.cluster}

    async def save(node: DesiredNode, primary: DesiredNode) -> bool:
        with contextlib.suppress(WireError, StuckError):
            if primary.name not in givers and not info(await fleet.call(primary, "INFO", "keyspace")):
                return True
            if await wait_for_writes_of(context, primary, node) and await save_snapshot(
                node.name, partial(fleet.call, node)
            ):
                return True
        if primary.name in receivers:
            warning = tr(
                "warning  {node} has not saved the moved keys, so a crash of its shard can lose them. To save "
                "them: {cli}",
                node=node.name,
                cli=Run("cli", node.name, "BGSAVE"),
            )
            context.note(warning)
        return False

    async def save_shards(names: set[str]) -> bool:
        primaries = {lines[name].id: desired.node(name) for name in names}
        followed = [(n, lines[n.name].primary_id) for n in desired.all_servers if n.name in lines]
        # One group after the other, because a host can have both, and each snapshot needs memory.
        saved = await asyncio.gather(*(save(node, node) for node in primaries.values()))
        await asyncio.gather(*(save(node, primaries[id_]) for node, id_ in followed if id_ in primaries))
        return all(saved)

    if await save_shards(receivers):  # otherwise only the givers' old snapshots have the keys
        # A giver without slots becomes a replica of another shard, and copies that.
        after = await fleet.views(map(desired.node, givers - receivers))
        await save_shards(
            {n for n, v in after.items() if isinstance(v, NodeView) and v.cluster and v.cluster.me.slots}
        )
