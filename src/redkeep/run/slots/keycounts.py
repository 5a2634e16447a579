"""Counts the keys in each hash slot, with pipelines of CLUSTER COUNTKEYSINSLOT (a fast command)."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace

from redkeep.model.slots import SLOTS, in_ranges
from redkeep.model.topology import ClusterView, Observed
from redkeep.planning.desired import Desired
from redkeep.planning.slots.reshard import Shard
from redkeep.run.fleet import Fleet

#: Commands per pipeline; a batch takes the server less than a millisecond.
_BATCH_SIZE = 1024


async def with_key_counts(fleet: Fleet, desired: Desired, shards: Sequence[Shard]) -> tuple[Shard, ...]:
    """Returns the shards with ``sizes`` set to the number of keys in each slot."""

    async def count(shard: Shard) -> Shard:
        if not shard.keys:
            return shard
        return replace(shard, sizes=await _keys_by_slot(fleet, desired, shard.name, in_ranges(shard.slots)))

    return tuple(await asyncio.gather(*map(count, shards)))


async def stray_slots(fleet: Fleet, desired: Desired, observed: Observed) -> tuple[int, ...]:
    """Returns the slots in which a primary has stray keys, that is, keys of a slot that the primary does not own."""

    async def strays_on(name: str, cluster: ClusterView) -> set[int]:
        owned = set(in_ranges(cluster.me.slots))
        counts = await _keys_by_slot(fleet, desired, name, [s for s in range(SLOTS) if s not in owned])
        return {slot for slot, count in counts.items() if count}

    queries = [
        strays_on(n.name, view.cluster)
        for n in desired.all_servers
        if (view := observed.views.get(n.name)) and view.keys and view.cluster and view.cluster.me.is_primary
    ]
    return tuple(sorted(set[int]().union(*await asyncio.gather(*queries))))


async def _keys_by_slot(fleet: Fleet, desired: Desired, name: str, slots: Sequence[int]) -> dict[int, float]:
    client = await fleet.client(desired.node(name))
    counts: dict[int, float] = {}
    for start in range(0, len(slots), _BATCH_SIZE):
        batch = slots[start : start + _BATCH_SIZE]
        answers = await client.pipeline([("CLUSTER", "COUNTKEYSINSLOT", s) for s in batch])
        counts.update(zip(batch, map(float, answers), strict=True))
    return counts
