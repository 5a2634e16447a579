"""Writes chosen keys of a kept copy into the deployment, without making a server evict other keys."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Sequence
from itertools import groupby

from redkeep.errors import RefusedError
from redkeep.keys.comparing import Difference
from redkeep.keys.copying import copy_keys
from redkeep.keys.primaries import Primaries
from redkeep.keys.savedvalues import SavedValues
from redkeep.keys.scanning import BATCH_KEYS
from redkeep.keys.values import key_infos
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.events import Emit
from redkeep.model.typed.sizes import human
from redkeep.model.values import Value
from redkeep.run.progress import ProgressMeter

#: MEMORY USAGE is an estimate by another server, and leaves out the hash table and the connection's buffers.
_MEMORY_FACTOR, _BYTES_PER_KEY, _BUFFER_BYTES = 1.5, 64, 256 << 10


class Written(Value):
    restored: int = 0
    replaced: int = 0
    #: the RDB file on this computer that has the overwritten values
    saved_to: str = ""
    undo: Run | None = None
    #: keys that an application has written during the restore, and that stay as they are
    left: int = 0
    #: missing keys that were not written, because they may have been deleted on purpose
    withheld: int = 0


async def require_room(
    copy: Primaries, live: Primaries, keys: Sequence[Difference], *, written: int = 0
) -> None:
    """Raises ``RefusedError`` if the keys might take a server to its ``maxmemory``, where it evicts or refuses."""
    await live.refresh()
    if not any(int(node.info["maxmemory"]) for node in live.nodes):
        return
    needed: Counter[str] = Counter()
    async for batch in batches(keys, copy):
        for info in filter(None, await key_infos(copy.nodes[0], batch)):
            needed[live.node_of(info.key).name] += int(info.memory * _MEMORY_FACTOR) + _BYTES_PER_KEY
    for node in live.nodes:
        limit = int(node.info["maxmemory"])
        free = limit - int(node.info["used_memory"]) + int(node.info.get("mem_not_counted_for_evict", 0))
        if limit and needed[node.name] and (size := needed[node.name] + _BUFFER_BYTES) > free:
            done = (
                tr("{count:,} keys were written before", count=written)
                if written
                else tr("nothing was changed")
            )
            raise RefusedError(
                tr(
                    "the keys need about {size}, but only {free} are left below maxmemory; {done}",
                    size=human(size),
                    free=human(max(0, free)),
                    done=done,
                ),
                where=node.name,
                next=tr(
                    "raise `maxmemory` in the deployment file and run {apply}, or restore fewer keys: --keys "
                    "PATTERN",
                    apply=Run("apply"),
                ),
            )


async def write_back(
    copy: Primaries,
    live: Primaries,
    missing: Sequence[Difference],
    to_replace: Sequence[Difference],
    saved: SavedValues,
    emit: Emit,
) -> Written:
    """A key that an application has written meanwhile stays as it is: only the ``saved`` values are overwritten."""
    progress = ProgressMeter(tr("restoring"), len(missing) + len(to_replace), emit, keys=True)
    restored = replaced = left = 0
    for keys, replace in ((missing, False), (to_replace, True)):
        for start in range(0, len(keys), BATCH_KEYS):
            part = keys[start : start + BATCH_KEYS]
            await require_room(copy, live, part, written=restored + replaced)  # applications write too
            async for batch in batches(part, copy, live):
                result = await copy_keys(copy, live, copy.nodes[0], batch, replace=replace, saved=saved)
                restored, replaced = restored + result.written, replaced + result.replaced
                left += result.kept
            progress.add(len(part))
    progress.end()
    return Written(restored, replaced, left=left)


async def batches(keys: Sequence[Difference], *sides: Primaries) -> AsyncIterator[list[bytes]]:
    """Yields batches of key names, each after selecting its database on all ``sides``."""
    for database, group in groupby(keys, lambda difference: difference.database):
        for side in sides:
            await side.select(database)
        names = [difference.key for difference in group]
        for start in range(0, len(names), BATCH_KEYS):
            yield names[start : start + BATCH_KEYS]
