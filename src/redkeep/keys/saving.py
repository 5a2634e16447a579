"""Makes servers save the keys that a command has written. Otherwise a crash before the next snapshot loses them."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable

from redkeep.errors import EngineError, RedkeepError
from redkeep.keys.primaries import Primaries, Primary
from redkeep.messages import tr
from redkeep.model.events import Emit, Note
from redkeep.run.replication.replicas import Info, wait_for_replica
from redkeep.run.snapshots import save_snapshot
from redkeep.run.waiting import Pending, wait_for
from redkeep.wire import replies

#: Seconds to wait for a replica that receives no data.
_STALL_SECONDS = 30.0
_POLL_SECONDS = 0.05
#: One second, and two runs of the server's timer.
_FSYNC_SECONDS = 1.2


async def save_snapshots(target: Primaries, emit: Emit) -> None:
    """Returns when each primary and replica that has files has the keys on its disk. A failure is only a warning."""
    offsets: dict[str, int] = {}

    async def save_primary(node: Primary) -> None:
        offsets.update(await written_offsets(Primaries(node.name, [node])))
        if await _has_files(node):
            await _save(node)

    async def save_replica(connecting: Awaitable[Primary]) -> None:
        node = await connecting
        if await _has_files(node):
            await catch_up(node, target, offsets)
            await _save(node)

    async def or_warn(name: str, work: Awaitable[None]) -> None:
        try:
            await work
        except RedkeepError as error:
            emit(not_saved(name, error))

    # One group after the other, because a host can have both, and each snapshot needs memory.
    await asyncio.gather(*(or_warn(node.name, save_primary(node)) for node in target.nodes))
    replicas = target.connect_replicas(target.nodes) if target.connect_replicas else {}
    await asyncio.gather(*(or_warn(name, save_replica(each)) for name, each in replicas.items()))


def not_saved(name: str, error: RedkeepError) -> Note:
    return Note(
        tr(
            "warning  {node} has not saved the new keys to disk: {reason}. "
            "A crash before its next snapshot can lose them. To save them, run BGSAVE there as an administrator",
            node=name,
            reason=error.what,
        )
    )


async def _has_files(node: Primary) -> bool:
    if node.info.get("aof_enabled") == "1":
        return True
    return bool(replies.flat_map(await node.client.call("CONFIG", "GET", "save")).get("save"))


async def written_offsets(target: Primaries) -> dict[str, int]:
    """Returns replication ID -> the offset that includes all keys that were written to this primary so far."""
    await target.refresh()
    return {n.info.get("master_replid", ""): int(n.info.get("master_repl_offset", 0)) for n in target.nodes}


async def catch_up(replica: Primary, target: Primaries, offsets: dict[str, int]) -> bool:
    """Waits until the replica has reached its offset. Returns false if it is a primary, and raises if it stalls."""
    info: Info = {}

    async def ask() -> Info:
        nonlocal info
        info = replies.info(await replica.client.call("INFO"))
        if info.get("master_link_status") == "up" and info.get("master_replid") not in offsets:
            # A primary takes a new replication ID when its first replica connects (syncCommand in replication.c).
            offsets.update(await written_offsets(target) | offsets)
        return info

    def goal(info: Info) -> int | None:
        return 0 if info.get("role") == "master" else offsets.get(info.get("master_replid", ""))

    if not await wait_for_replica(replica.name, ask, goal, stalled_after=_STALL_SECONDS, poll=_POLL_SECONDS):
        raise EngineError(tr("it has not received them from its primary yet"), where=replica.name)
    return info.get("role") != "master"


async def _wait_for_fsync(node: Primary) -> None:
    """No command of Redis 7.0 asks for an fsync. But with ``appendfsync everysec``, one begins within a second."""
    begun = time.monotonic() + _FSYNC_SECONDS

    async def is_synced() -> bool | Pending:
        info = replies.info(await node.client.call("INFO", "persistence"))
        # After a full sync, a replica has no usable file until its rewrite ends.
        waits = ["aof_pending_bio_fsync"]
        waits += ["aof_rewrite_scheduled", "aof_rewrite_in_progress"] * (node.info.get("role") == "slave")
        idle = time.monotonic() > begun and all(info.get(name, "0") == "0" for name in waits)
        return idle or Pending(progress=(int(info.get("current_save_keys_processed", 0)),))

    what = tr("{node} to sync its append-only file", node=node.name)
    if not await wait_for(what, is_synced, stalled_after=_STALL_SECONDS, poll=_POLL_SECONDS):
        raise EngineError(tr("its disk is too slow"), where=node.name)


async def _save(node: Primary) -> None:
    if node.info.get("aof_enabled") == "1":
        await _wait_for_fsync(node)
    elif not await save_snapshot(node.name, node.client.call):
        raise EngineError(tr("the snapshot failed, and the server's log says why"), where=node.name)
