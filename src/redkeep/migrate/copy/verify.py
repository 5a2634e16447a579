"""Compares the deployment with the old server while applications write to it.

A frequently written key differs whenever the servers are read one after the other. So differing keys are compared
again. If they still differ, they are compared while writes to the old server are paused for a few milliseconds.
A large key is read differently for that: see ``largekeys.py``.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial

from redkeep.errors import WireError
from redkeep.keys.comparing import CompareResult, Difference, common_features, compare, differences
from redkeep.keys.copying import copy_keys
from redkeep.keys.digests import same_expiry
from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.scanning import BATCH_KEYS, split_by_size
from redkeep.keys.values import KeyInfo, key_infos
from redkeep.messages import joined, tr
from redkeep.migrate.control import replication_info
from redkeep.migrate.copy.largekeys import WholeKey
from redkeep.migrate.replication.link import sync_failure
from redkeep.model.engine.versions import Capability
from redkeep.model.events import Emit, Note
from redkeep.run.progress import ProgressMeter
from redkeep.run.replication.replicas import wait_for_replica
from redkeep.wire import replies

_MAX_WRITE_PAUSE_MS = 300
_KEYS_PER_PAUSE = 50
#: Maximum number of comparisons of one batch: first while writes continue, then again with writes paused.
_TRIES = 5
#: Maximum number of comparisons if writes cannot be paused (before Redis 6.2).
_TRIES_WITHOUT_PAUSE = 200
#: Maximum number of comparisons of a key that is too large to be read at once.
_TRIES_IN_PIECES = 2
#: Seconds to wait for a replica that receives no data.
_CATCH_UP_SECONDS = 60.0

#: A function (source, target, keys) that checks keys again. Returns key -> difference for the keys that still differ.
Recheck = Callable[[Primaries, Primaries, list[bytes]], Awaitable[dict[bytes, str]]]


async def wait_for_offset(old: Primary, new: Primary) -> float:
    """Waits until the replica has every byte that its primary has now. Returns the milliseconds that it took."""
    loop = asyncio.get_running_loop()
    started = loop.time()
    offset = int((await replication_info(old))["master_repl_offset"])

    async def ask() -> dict[str, str]:
        info = await replication_info(new)
        # The link matters only while bytes are missing.
        if info.pop("master_link_status", "") == "down" and int(info["master_repl_offset"]) < offset:
            raise sync_failure(new, old, tr("broke off"), started=True)
        return info

    if not await wait_for_replica(
        new.name, ask, lambda _: offset, stalled_after=_CATCH_UP_SECONDS, poll=0.001
    ):
        what = tr("the replica is still behind after {seconds:.0f} s", seconds=loop.time() - started)
        raise WireError(what, where=new.name, next=tr("wait until there are fewer writes, then try again"))
    return (loop.time() - started) * 1000


async def skipped_commands(replica: Primary) -> str:
    """Returns the number of its primary's commands that the replica could not run."""
    return replies.info(await replica.client.call("INFO", "stats")).get("unexpected_error_replies", "")


async def compare_all(source: Primaries, target: Primaries, emit: Emit, recheck: Recheck) -> CompareResult:
    """Compares all keys, also in databases that are empty on the old server. Passes differing keys to ``recheck``."""
    await asyncio.gather(source.refresh(), target.refresh())
    databases = {number: number for number in sorted(source.databases | target.databases)}
    first_differences: list[Difference] = []
    result = await compare(
        source, target, databases=databases, retries=0, each=first_differences.append, emit=emit
    )
    remaining: list[Difference] = []
    progress = ProgressMeter(tr("comparing again"), len(first_differences), emit, keys=True)
    for database in sorted({d.database for d in first_differences}):
        await source.select(database)
        await target.select(database)
        keys = [d.key for d in first_differences if d.database == database]
        for first in range(0, len(keys), BATCH_KEYS):
            reasons = await recheck(source, target, keys[first : first + BATCH_KEYS])
            remaining += [Difference(database, key, what) for key, what in reasons.items()]
            progress.add(len(keys[first : first + BATCH_KEYS]))
    if first_differences:
        progress.end()
    return CompareResult(
        result.equal + len(first_differences) - len(remaining), len(remaining), result.gone, remaining
    )


def examples(result: CompareResult) -> str:
    return joined(
        "; ", (d.key.decode(errors="replace") + ": " + d.description for d in result.differences[:10])
    )


async def compare_live(source: Primaries, target: Primaries, emit: Emit) -> CompareResult:
    """Compares a primary with its replica, and rechecks differences that concurrent writes may have caused."""
    await wait_for_offset(source.nodes[0], target.nodes[0])
    return await compare_all(source, target, emit, partial(_recheck, emit=emit))


async def _recheck(source: Primaries, target: Primaries, keys: list[bytes], emit: Emit) -> dict[bytes, str]:
    """Returns the keys that differ in every one of several comparisons."""
    infos = await key_infos(source.nodes[0], keys)
    large = {info.key: info for info in infos if info and info.large and not info.of_module}
    reasons = await _recheck_small(source, target, [key for key in keys if key not in large])
    for key, info in large.items():
        name = repr(key[:80].decode(errors="replace"))
        emit(Note(tr("comparing the large key {key} again: it differs, or is being written", key=name)))
        reasons |= await _recheck_large(source, target, info)
    return reasons


async def _recheck_large(source: Primaries, target: Primaries, info: KeyInfo) -> dict[bytes, str]:
    old, new = source.nodes[0], target.nodes[0]
    whole = WholeKey(info, (old, new), common_features(source, target))
    if await whole.prepare():
        for _ in range(_TRIES):
            await wait_for_offset(old, new)
            async with _writes_paused(old):
                await wait_for_offset(old, new)
                first, second = await whole.read()
            if (what := whole.difference(first, second)) is None:
                break
            if not what or len(first.offsets | second.offsets) == 1:  # no write came between the readings
                return {info.key: what} if what else {}
    for _ in range(_TRIES_IN_PIECES):
        await wait_for_offset(old, new)
        if not (reasons := await diff_keys(source, target, [info.key])):
            break
    return _perhaps_changed(reasons)


@contextlib.asynccontextmanager
async def _writes_paused(primary: Primary) -> AsyncIterator[None]:
    """Pauses writes during the block, if the server can, but at most for ``_MAX_WRITE_PAUSE_MS``."""
    if not primary.engine.supports(Capability.PAUSE_WRITES):
        yield
        return
    started = time.monotonic()
    await primary.client.call("CLIENT", "PAUSE", _MAX_WRITE_PAUSE_MS, "WRITE")
    allowed_before, primary.allows_scripts = primary.allows_scripts, False  # the pause also blocks scripts
    try:
        yield
    finally:
        primary.allows_scripts = allowed_before
        await primary.client.call("CLIENT", "UNPAUSE")
    # lets applications catch up before the next pause
    await asyncio.sleep(min(time.monotonic() - started, _MAX_WRITE_PAUSE_MS / 1000))


async def _recheck_small(source: Primaries, target: Primaries, keys: list[bytes]) -> dict[bytes, str]:
    can_pause = source.supports(Capability.PAUSE_WRITES)
    for _ in range(_TRIES if can_pause else _TRIES_WITHOUT_PAUSE):
        await wait_for_offset(source.nodes[0], target.nodes[0])
        reasons = await diff_keys(source, target, keys)
        if not (keys := list(reasons)):
            break
    if can_pause:
        reasons = {}
        for first in range(0, len(keys), _KEYS_PER_PAUSE):
            reasons |= await _recheck_paused(source, target, keys[first : first + _KEYS_PER_PAUSE])
    return reasons


async def _recheck_paused(source: Primaries, target: Primaries, keys: list[bytes]) -> dict[bytes, str]:
    """Returns the keys that still differ while writes are paused and the replica has caught up."""
    old, new = source.nodes[0], target.nodes[0]
    for _ in range(_TRIES):
        started = time.monotonic()
        async with _writes_paused(old):
            await wait_for_offset(old, new)
            reasons = await diff_keys(source, target, keys)
            seconds = time.monotonic() - started
        if not (keys := list(reasons)) or seconds < _MAX_WRITE_PAUSE_MS / 1000:
            return reasons
    return _perhaps_changed(reasons)


def _perhaps_changed(reasons: dict[bytes, str]) -> dict[bytes, str]:
    return {
        key: tr("{difference}, or it changed while it was read", difference=tr(what))
        for key, what in reasons.items()
    }


async def diff_keys(source: Primaries, target: Primaries, keys: list[bytes]) -> dict[bytes, str]:
    """Returns key -> description of the difference, including keys that only one side has."""
    reasons: dict[bytes, str] = {}
    not_in_source: list[bytes] = []
    for node, indexes in source.by_node(keys):
        batch = [keys[i] for i in indexes]
        infos = await key_infos(node, batch)
        replicated = await _replicated_module_keys(node, target, infos)
        for portion in split_by_size([info for info in infos if info and info.key not in replicated]):
            details = await differences(node, target, portion, common_features(source, target))
            reasons |= {info.key: what for info, what in zip(portion, details, strict=True) if what}
        not_in_source += [key for key, info in zip(batch, infos, strict=True) if info is None]
    for node, indexes in target.by_node(not_in_source):
        batch = [not_in_source[i] for i in indexes]
        replies = await node.client.all([("EXISTS", key) for key in batch])
        reasons |= {key: "only in the target" for key, exists in zip(batch, replies, strict=True) if exists}
    return reasons


async def _replicated_module_keys(
    node: Primary, target: Primaries, infos: Sequence[KeyInfo | None]
) -> set[bytes]:
    """Returns the keys of modules that a replica has with the same type and expiry.

    Only the module can read such a value, and the dumps of equal values can differ. A replica with the same modules
    (``checks/modules.py``) has run the same commands.
    """
    replica, own = target.nodes[0], [info for info in infos if info and info.of_module]
    if not own or target.cluster or replica.info.get("role") != "slave":
        return set()
    exact = node.exact_expiry and replica.exact_expiry
    return {
        info.key
        for info, other in zip(own, await key_infos(replica, [info.key for info in own]), strict=True)
        if other and other.kind == info.kind and same_expiry(info.expires, other.expires, exact=exact)
    }


async def copy_again(source: Primaries, target: Primaries, keys: list[bytes]) -> dict[bytes, str]:
    """Deletes these keys from the target and copies them again. Returns key -> difference for those that still differ."""
    for node, indexes in target.by_node(keys):
        await node.client.all([("UNLINK", keys[i]) for i in indexes])
    with contextlib.ExitStack() as stack:
        for node in source.nodes:
            if (
                node.info.get("role") == "slave"
            ):  # a script on a replica of Redis 4 or 5 still sees expired keys
                stack.callback(setattr, node, "allows_scripts", node.allows_scripts)
                node.allows_scripts = False
        for node, indexes in source.by_node(keys):
            await copy_keys(source, target, node, [keys[i] for i in indexes])
        return await diff_keys(source, target, keys)
