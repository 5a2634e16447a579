"""Measures the memory that the keys of some hash slots use, and checks that a target has room for them.

The average size of a shard's keys is not enough: one large value can be most of a move.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from redkeep.errors import RefusedError, ReplyError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.typed.sizes import human
from redkeep.planning.slots.reshard import data_bytes
from redkeep.run.slots.largekeys import SCAN_LIMIT
from redkeep.run.slots.transfer import MoveNode
from redkeep.wire.replies import info

_SLOTS_PER_PIPELINE = 16
#: Returns the bytes of the first keys of a slot.
_SCRIPT = """
local bytes = 0
for _, key in ipairs(redis.call('CLUSTER', 'GETKEYSINSLOT', ARGV[1], ARGV[2])) do
  bytes = bytes + (redis.call('MEMORY', 'USAGE', key) or 0)
end
return bytes
"""


async def slot_bytes(source: MoveNode, counts: Mapping[int, int], average: float) -> float:
    """``counts`` has the number of keys in each slot. A key that is not measured counts as ``average`` bytes."""
    slots, total = [slot for slot, count in counts.items() if count], 0.0
    for start in range(0, len(slots), _SLOTS_PER_PIPELINE):
        batch = slots[start : start + _SLOTS_PER_PIPELINE]
        answers = await source.client.pipeline([("EVAL", _SCRIPT, 0, slot, SCAN_LIMIT) for slot in batch])
        for slot, answer in zip(batch, answers, strict=True):
            if isinstance(answer, ReplyError):
                total += counts[slot] * average
            else:
                total += answer + max(0, counts[slot] - SCAN_LIMIT) * average
    return total


async def require_room(source: MoveNode, target: MoveNode, slots: Sequence[int]) -> None:
    """Raises ``RefusedError`` if the keys would take a target that evicts nothing beyond its ``maxmemory``."""
    memory, source_memory = [info(await node.client.call("INFO", "memory")) for node in (target, source)]
    limit = int(memory["maxmemory"])
    free = limit - int(memory["used_memory"]) + int(memory.get("mem_not_counted_for_evict", 0))
    if not limit or memory["maxmemory_policy"] != "noeviction" or data_bytes(source_memory) <= free:
        return
    average = data_bytes(source_memory) / max(1, await source.client.call("DBSIZE"))
    needed = await slot_bytes(source, await source.counts(slots), average)
    if needed > max(0, free):
        raise RefusedError(
            tr(
                "the keys would not fit: they need {needed}, and {memory}",
                needed=human(int(needed)),
                memory=await memory_text(target),
            ),
            where=tr("from {source} to {target}", source=source.name, target=target.name),
            next=more_memory(),
        )


async def memory_text(node: MoveNode) -> str:
    """Returns a text such as "sz-1:6379 uses 290.0 MiB of its maxmemory of 300.0 MiB"."""
    memory = info(await node.client.call("INFO", "memory"))
    used, limit = human(int(memory["used_memory"])), human(int(memory["maxmemory"]))
    return tr("{node} uses {used} of its maxmemory of {limit}", node=node.name, used=used, limit=limit)


def more_memory() -> str:
    return tr(
        "raise maxmemory in the deployment file and run {apply}, or move fewer hash slots", apply=Run("apply")
    )
