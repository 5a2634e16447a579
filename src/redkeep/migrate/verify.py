"""Compares the deployment with the old server while applications write to it.

A frequently written key differs whenever the servers are read one after the other. Such keys are compared again while
writes to the old server are paused for some milliseconds.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from redkeep.errors import WireError
from redkeep.keys.comparing import CompareResult, Difference, common_features, compare, differences
from redkeep.keys.values import key_infos
from redkeep.migrate.migration import replication
from redkeep.model.engine import Capability

if TYPE_CHECKING:
    from redkeep.keys.primaries import Primaries, Primary
    from redkeep.model.events import Emit

#: Maximum pause in milliseconds, and number of keys compared per pause.
_PAUSE_MS, _BATCH = 300, 50
#: Maximum number of pauses for one batch: a busy machine may need more than one.
_TRIES = 5
#: Maximum number of comparisons if writes cannot be paused (before Redis 6.2).
_MAX_RECHECKS = 200
#: Seconds that the replica may take to catch up.
_CATCH_UP_SECONDS = 60.0


async def wait_for_offset(old: Primary, new: Primary, *, seconds: float = _CATCH_UP_SECONDS) -> float:
    """Waits until the replica has every byte that its primary has now. Returns the milliseconds that it took."""
    loop = asyncio.get_running_loop()
    started = loop.time()
    offset = int((await replication(old))["master_repl_offset"])
    while int((await replication(new))["master_repl_offset"]) < offset:
        if loop.time() - started > seconds:
            what = f"it is still behind after {seconds:.0f} s"
            raise WireError(what, where=new.name, next="wait until there are fewer writes, then try again")
        await asyncio.sleep(0.001)
    return (loop.time() - started) * 1000


async def compare_live(source: Primaries, target: Primaries, emit: Emit) -> CompareResult:
    """Compares all keys, and rechecks differences that concurrent writes may have caused."""
    await wait_for_offset(source.nodes[0], target.nodes[0])
    result = await compare(source, target, emit=emit)
    if not result.different or result.different > len(result.differences):
        return result
    remaining: list[Difference] = []
    for database in {d.database for d in result.differences}:
        await source.select(database)
        await target.select(database)
        suspects = [d for d in result.differences if d.database == database]
        for i in range(0, len(suspects), _BATCH):
            remaining += await _recheck_paused(source, target, suspects[i : i + _BATCH])
    equal = result.equal + result.different - len(remaining)
    return CompareResult(equal, len(remaining), result.gone, remaining)


async def _recheck_paused(
    source: Primaries, target: Primaries, suspects: list[Difference]
) -> list[Difference]:
    """Returns the keys that still differ while writes are paused and the replica has caught up."""
    old, new = source.nodes[0], target.nodes[0]
    loop = asyncio.get_running_loop()
    if not old.engine.supports(Capability.PAUSE_WRITES):
        return await _recheck_repeatedly(source, target, suspects)
    for _ in range(_TRIES):
        started = loop.time()
        await old.client.call("CLIENT", "PAUSE", _PAUSE_MS, "WRITE")
        scripts, old.scripts = old.scripts, False  # CLIENT PAUSE WRITE also blocks scripts
        try:
            await wait_for_offset(old, new)
            reasons = await diff_keys(source, target, [d.key for d in suspects])
            in_time = loop.time() - started < _PAUSE_MS / 1000
        finally:
            old.scripts = scripts
            await old.client.call("CLIENT", "UNPAUSE")
        suspects = [Difference(d.database, d.key, reasons[d.key]) for d in suspects if d.key in reasons]
        if not suspects or in_time:
            break
    return suspects


async def _recheck_repeatedly(
    source: Primaries, target: Primaries, suspects: list[Difference]
) -> list[Difference]:
    """Returns the keys that differ in every one of many comparisons. For servers that cannot pause writes."""
    for _ in range(_MAX_RECHECKS):
        reasons = await diff_keys(source, target, [d.key for d in suspects])
        suspects = [Difference(d.database, d.key, reasons[d.key]) for d in suspects if d.key in reasons]
        if not suspects:
            break
    return suspects


async def diff_keys(source: Primaries, target: Primaries, keys: list[bytes]) -> dict[bytes, str]:
    """Returns key -> description of the difference, including keys that only one side has."""
    reasons: dict[bytes, str] = {}
    gone: list[bytes] = []
    for node, indexes in source.by_node(keys):
        batch = [keys[i] for i in indexes]
        metadata = await key_infos(node, batch)
        present = [head for head in metadata if head]
        details = await differences(node, target, present, common_features(source, target)) if present else []
        reasons |= {head.key: what for head, what in zip(present, details, strict=True) if what}
        gone += [key for key, head in zip(batch, metadata, strict=True) if head is None]
    for node, indexes in target.by_node(gone):
        batch = [gone[i] for i in indexes]
        exist = await node.client.all([("EXISTS", key) for key in batch])
        reasons |= {key: "only in the target" for key, exists in zip(batch, exist, strict=True) if exists}
    return reasons
