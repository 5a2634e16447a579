"""Scans all keys of a database in concurrent batches of limited size."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence

from redkeep.errors import RefusedError
from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.values import KeyInfo
from redkeep.messages import tr
from redkeep.model.keys.typedpatterns import Patterns, each_pattern, pattern_bytes

#: Batch size, in keys and in bytes of memory.
BATCH_KEYS, BATCH_BYTES = 500, 4 << 20
#: A server answers other clients in the middle of a pipeline, but not of a script. So a pipeline can have more keys.
_PIPELINE_KEYS = 2000
#: Concurrent batches per node, so that the source and the target can work at the same time.
_CONCURRENCY = 3


async def for_each_batch(
    source: Primaries,
    work: Callable[[Primary, list[bytes]], Awaitable[None]],
    match: Patterns = "*",
    *,
    kind: str = "",
) -> None:
    """Calls ``work`` with each batch of matching keys in the selected database, and the node that has them.

    A key appears once, unless it is written during the scan. SCAN repeats keys when the server shrinks its hash table,
    but only keys near the cursor (dict.c: dictScan). So remembering the recent keys is enough to skip repeats.
    """
    size = _PIPELINE_KEYS if all(node.pipelined for node in source.nodes) else BATCH_KEYS
    patterns = each_pattern(match)

    def options_for(pattern: str) -> tuple[str | bytes | int, ...]:
        if (
            kind
        ):  # only keys of this type (Redis 6.0 or later). The server looks each key up, which takes longer.
            return "MATCH", pattern_bytes(pattern), "TYPE", kind, "COUNT", 2000
        # A pattern might match few keys, so use a higher COUNT. A server checks 10,000 keys in about a millisecond.
        return ("COUNT", size) if pattern == "*" else ("MATCH", pattern_bytes(pattern), "COUNT", 10_000)

    async def process(node: Primary, keys: list[bytes], semaphore: asyncio.Semaphore) -> None:
        try:
            await work(node, keys)
        finally:
            semaphore.release()

    async def scan(node: Primary) -> None:
        semaphore = asyncio.Semaphore(_CONCURRENCY)
        earlier: set[bytes] = set()  # the keys of earlier patterns, which a later one can match too
        for pattern in patterns:
            await scan_pattern(node, pattern, earlier, semaphore)

    async def scan_pattern(
        node: Primary, pattern: str, earlier: set[bytes], semaphore: asyncio.Semaphore
    ) -> None:
        options = options_for(pattern)
        recent: dict[bytes, None] = {}  # an ordered set of the most recent keys
        batch: list[bytes] = []
        cursor = b"0"
        while True:
            cursor, keys = await node.client.call("SCAN", cursor, *options)
            new_keys = [key for key in dict.fromkeys(keys) if key not in recent and key not in earlier]
            if pattern != patterns[-1]:
                earlier.update(new_keys)
            recent |= dict.fromkeys(new_keys)
            if len(recent) > 8 * size:
                recent = dict.fromkeys(list(recent)[-2 * size :])
            batch += new_keys
            while batch and (len(batch) >= size or cursor == b"0"):
                await semaphore.acquire()
                # SCAN often returns a few more keys than requested. Keep them in the same batch.
                tasks.create_task(process(node, batch[: 2 * size], semaphore))
                batch = batch[2 * size :]
            if cursor == b"0":
                return

    try:
        async with asyncio.TaskGroup() as tasks:
            for node in source.nodes:
                tasks.create_task(scan(node))
    except BaseExceptionGroup as failed:
        raise failed.exceptions[0] from None


def split_by_size(infos: Sequence[KeyInfo | None]) -> Iterator[list[KeyInfo]]:
    """Yields groups of at most ``BATCH_BYTES``. A larger key is a group of its own. Skips ``None`` (a deleted key)."""
    group: list[KeyInfo] = []
    size = 0
    for info in filter(None, infos):
        if group and size + info.memory > BATCH_BYTES:
            yield group
            group, size = [], 0
        group.append(info)
        size += info.memory
    if group:
        yield group


async def map_databases(
    source: Primaries, target: Primaries, databases: Mapping[int, int] | None
) -> dict[int, int]:
    """Returns source database -> target database. By default, every non-empty database maps to the same number.

    Raises ``RefusedError`` if the target lacks one of them.
    """
    await source.refresh()
    await target.refresh()
    mapping = dict(databases) if databases is not None else {d: d for d in sorted(source.databases)}
    for source_database, database in mapping.items():
        try:
            await target.select(database)
        except RefusedError as error:
            await source.select(source_database)
            answers = [(await node.client.pipeline([("RANDOMKEY",)]))[0] for node in source.nodes]
            if key := next((answer for answer in answers if isinstance(answer, bytes)), None):
                error.where += tr("; one such key is {key}", key=key[:60].decode(errors="backslashreplace"))
            raise
    return mapping
