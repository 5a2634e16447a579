"""Checks that keys fit below ``maxmemory`` before they are written. A full server evicts other keys without an error."""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field

from redkeep.errors import RefusedError, WireError
from redkeep.keys.comparing import common_features
from redkeep.keys.digests import digest_mismatches
from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.scanning import for_each_batch, map_databases
from redkeep.keys.values import LARGE_VALUE_BYTES, KeyInfo, key_infos
from redkeep.messages import tr
from redkeep.model.keys.typedpatterns import Patterns
from redkeep.model.typed.sizes import human
from redkeep.run.waiting import Pending, wait_for

#: MEMORY USAGE is an estimate by another server, and leaves out the hash table and the connection's buffers.
_FACTOR, _BYTES_PER_KEY, _BUFFER_BYTES = 1.25, 64, 256 << 10
#: What ``extra_room`` adds for the batches that are on their way, and for the replication backlog.
_EXTRA_BYTES = 64 << 20


@dataclass
class Demand:
    """The memory that keys need, in bytes by the name of the target's primary. It can add up several sources."""

    #: whether all keys of the target are deleted first
    flushed: bool = False
    #: the size of the keys, without those that the target has with the same value
    written: Counter[str] = field(default_factory=Counter)
    #: by how much they are larger than the keys that they overwrite
    growth: Counter[str] = field(default_factory=Counter)
    #: the largest overwritten value, which exists twice until its copy is complete
    largest: Counter[str] = field(default_factory=Counter)

    async def add(
        self,
        source: Primaries,
        target: Primaries,
        match: Patterns = "*",
        databases: Mapping[int, int] | None = None,
    ) -> None:
        """Adds the keys of a temporary server that match. Reads nothing if the target has no limit."""
        mapping = await map_databases(source, target, databases)
        if not any(map(_limit, target.nodes)):
            return
        features = common_features(source, target)

        async def measure(node: Primary, keys: list[bytes]) -> None:
            if not self.flushed:
                keys = await digest_mismatches(node, target, keys, features)
            if not keys:
                return
            # By default, MEMORY USAGE looks at only five elements of a collection.
            sizes = await node.client.all([("MEMORY", "USAGE", key, "SAMPLES", 0) for key in keys])
            present: list[KeyInfo | None] = [None] * len(keys)
            if not self.flushed:
                present = await target.ask_owners(keys, lambda to, at: key_infos(to, [keys[i] for i in at]))
            for key, size, old in zip(keys, sizes, present, strict=True):
                name, size = target.node_of(key).name, size or 0
                self.written[name] += size
                self.growth[name] += max(0, size - old.memory) if old else size + _BYTES_PER_KEY
                if old and size > LARGE_VALUE_BYTES:
                    self.largest[name] = max(self.largest[name], min(size, old.memory))

        for database, target_database in mapping.items():
            await source.select(database)
            await target.select(target_database)
            await for_each_batch(source, measure, match)

    def add_whole(self, source: Primaries, primary: str) -> None:
        """Takes the place of ``add`` for all sources, if ``flushed`` is true and each goes to only one primary."""
        self.written[primary] += source.memory

    async def require_room(self, target: Primaries, *, next: str) -> None:
        """Raises ``RefusedError`` unless the keys fit beside those that the target has."""
        await target.refresh()
        for node in target.nodes:
            if not (_limit(node) and self.written[node.name]):
                continue
            needed = int(self.growth[node.name] * _FACTOR) + self.largest[node.name] + _BUFFER_BYTES
            needed += min(self.written[node.name], _unused_backlog(node))
            _require(node, needed, _limit(node) - _counted(node), next)

    async def require_room_when_empty(
        self, target: Primaries, memory: int, limit: int | None = None, *, next: str
    ) -> None:
        """Raises ``RefusedError`` unless the keys fit after a flush. ``memory`` is what they use in their sources.

        This adds no margin, because the backup of a cache that is always full must fit into that cache.
        ``limit`` takes the place of the servers' present maxmemory.
        """
        await target.refresh()
        for node in target.nodes:
            share = self.written[node.name] / max(1, self.written.total())
            if room := _limit(node) if limit is None else limit:
                _require(node, int(memory * share), room - int(node.info["used_memory_startup"]), next)


@contextlib.asynccontextmanager
async def extra_room(target: Primaries) -> AsyncIterator[None]:
    """Raises maxmemory during the block, because buffers count for it: keys that filled a server would not fit again."""
    await target.refresh()
    limits = [(node, limit) for node in target.nodes if (limit := _limit(node))]
    try:
        for node, limit in limits:
            await node.client.call("CONFIG", "SET", "maxmemory", int(limit * _FACTOR) + _EXTRA_BYTES)
        yield
    finally:
        for node, limit in limits:
            with contextlib.suppress(WireError):  # redkeep status reports such a server
                await node.client.call("CONFIG", "SET", "maxmemory", limit)


async def evicted_keys(target: Primaries) -> int:
    """Returns how many keys the primaries have evicted since they started."""
    await target.refresh()
    return sum(int(node.info.get("evicted_keys", 0)) for node in target.nodes)


async def full_primaries(target: Primaries) -> list[str]:
    """Returns those that stay above maxmemory, and so refuse writes. Waits while they evict keys."""
    full: list[str] = []

    async def all_fit() -> bool | Pending:
        evicted = await evicted_keys(target)
        full[:] = [node.name for node in target.nodes if 0 < _limit(node) < _counted(node)]
        return not full or Pending(progress=(evicted,))

    await wait_for(tr("the primaries to get below maxmemory"), all_fit, stalled_after=1, poll=0.1)
    evicting = (node.name for node in target.nodes if node.info["maxmemory_policy"].startswith("allkeys"))
    return sorted(set(full) - set(evicting))


def _counted(node: Primary) -> int:
    return int(node.info["used_memory"]) - int(node.info.get("mem_not_counted_for_evict", 0))


def _limit(node: Primary) -> int:
    return int(node.info.get("maxmemory") or 0)


def _unused_backlog(node: Primary) -> int:
    """Since Redis 7, the replication backlog takes its memory only as it fills. That memory counts for maxmemory."""
    if node.info.get("repl_backlog_active") != "1":
        return 0
    return max(0, int(node.info["repl_backlog_size"]) - int(node.info.get("mem_replication_backlog", 0)))


def _require(node: Primary, needed: int, free: int, next: str) -> None:
    if needed > free:
        raise RefusedError(
            tr(
                "the keys need about {needed} on this server, but only {free} are left below "
                "maxmemory; nothing was changed",
                needed=human(needed),
                free=human(max(0, free)),
            ),
            where=node.name,
            next=next,
        )
