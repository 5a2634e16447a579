"""Makes servers save the keys that a command has written. Otherwise a crash before the next snapshot loses them."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable

from redkeep.errors import EngineError, RedkeepError, ReplyError
from redkeep.keys.primaries import Primaries, Primary
from redkeep.messages import tr
from redkeep.model.events import Emit, Note
from redkeep.wire import replies

#: Seconds to wait for a replica that receives no data.
_STALL_SECONDS = 30.0
_POLL_SECONDS = 0.05


async def save_snapshots(target: Primaries, emit: Emit) -> None:
    """Saves on each primary and replica that has snapshots and no append-only file. A failure is only a warning."""
    offsets: dict[str, int] = {}

    async def save_primary(node: Primary) -> None:
        offsets.update(await written_offsets(Primaries(node.name, [node])))
        if await _relies_on_snapshots(node):
            await _save(node)

    async def save_replica(connecting: Awaitable[Primary]) -> None:
        node = await connecting
        if await _relies_on_snapshots(node):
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


async def _info(node: Primary) -> dict[str, str]:
    return replies.info(await node.client.call("INFO"))


async def _relies_on_snapshots(node: Primary) -> bool:
    if node.info.get("aof_enabled") == "1":
        return False
    return bool(replies.flat_map(await node.client.call("CONFIG", "GET", "save")).get("save"))


async def written_offsets(target: Primaries) -> dict[str, int]:
    """Returns replication ID -> the offset that includes all keys that were written to this primary so far."""
    await target.refresh()
    return {n.info.get("master_replid", ""): int(n.info.get("master_repl_offset", 0)) for n in target.nodes}


async def catch_up(replica: Primary, target: Primaries, offsets: dict[str, int]) -> bool:
    """Waits until the replica has reached its offset. Returns false if it is a primary, and raises if it stalls."""
    furthest, deadline = [0, 0, 0], time.monotonic() + _STALL_SECONDS
    while True:
        info = await _info(replica)
        if info.get("role") == "master":
            return False
        if info.get("master_link_status") == "up" and info.get("master_replid") not in offsets:
            # A primary takes a new replication ID when its first replica connects (syncCommand in replication.c).
            offsets |= await written_offsets(target) | offsets
        offset, needed = int(info.get("master_repl_offset", 0)), offsets.get(info.get("master_replid", ""))
        if needed is not None and offset >= needed and info.get("master_link_status") == "up":
            return True
        # Only new maximums count, because a full synchronization that fails begins again.
        received, loaded = (int(info.get(f, 0)) for f in ("master_sync_read_bytes", "loading_loaded_bytes"))
        reached = list(map(max, furthest, (0 if needed is None else offset, received, loaded)))
        if reached != furthest:
            furthest, deadline = reached, time.monotonic() + _STALL_SECONDS
        elif time.monotonic() > deadline:
            raise EngineError(tr("it has not received them from its primary yet"), where=replica.name)
        await asyncio.sleep(_POLL_SECONDS)


async def _save(node: Primary) -> None:
    # A snapshot that is already in progress can lack the last keys, so wait until a new one starts.
    while isinstance(reply := (await node.client.pipeline([("BGSAVE",)]))[0], ReplyError):
        if "in progress" not in reply.what and "child process" not in reply.what:
            raise reply
        await asyncio.sleep(10 * _POLL_SECONDS)
    info = await _info(node)
    while info.get("rdb_bgsave_in_progress") == "1":
        await asyncio.sleep(_POLL_SECONDS)
        info = await _info(node)
    if info.get("rdb_last_bgsave_status") == "err":
        raise EngineError(tr("the snapshot failed, and the server's log says why"), where=node.name)
