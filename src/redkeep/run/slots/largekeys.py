"""Finds keys that are large enough to block the server while they move.

A Lua script on the source server scans one slot at a time and returns only the large keys. In a slot with very many
keys, it scans only the first ``SCAN_LIMIT`` keys. The other keys are checked just before they move.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from redkeep.errors import ReplyError
from redkeep.messages import tr
from redkeep.model.values import Value
from redkeep.run.slots.transfer import MoveNode
from redkeep.wire.replies import text

_LARGE_BYTES = 64 * 1024
#: Maximum number of keys per script call. Each key blocks the server for about a microsecond.
SCAN_LIMIT = 2000
_SLOTS_PER_PIPELINE = 16
#: Seconds that DUMP, the transfer and RESTORE take per element and per byte. Measured with Redis 7.0 on two cores:
#: 1.4 s for a hash with a million fields, and 30 microseconds for a string of 10 KB.
_SECONDS_PER_ELEMENT, _SECONDS_PER_BYTE = 1.4e-6, 3e-9

_SCRIPT = """
local found = {}
for _, key in ipairs(%s) do
  local size = redis.call('MEMORY', 'USAGE', key, 'SAMPLES', '1')
  if size and size >= tonumber(ARGV[1]) then
    local kind = redis.call('TYPE', key)['ok']
    local count = ({hash = 'HLEN', list = 'LLEN', set = 'SCARD', zset = 'ZCARD', stream = 'XLEN'})[kind]
    found[#found + 1] = {key, size, count and redis.call(count, key) or 1, kind}
  end
end
return found
"""
_SLOT_SCRIPT = _SCRIPT % "redis.call('CLUSTER', 'GETKEYSINSLOT', ARGV[2], ARGV[3])"
_KEYS_SCRIPT = _SCRIPT % "KEYS"


class LargeKey(Value):
    key: bytes
    slot: int
    kind: str
    #: bytes in memory
    size: int
    elements: int

    @property
    def pause(self) -> float:
        """The estimated number of seconds for which moving this key blocks the source server."""
        return self.elements * _SECONDS_PER_ELEMENT + self.size * _SECONDS_PER_BYTE

    def __str__(self) -> str:
        shown = repr(self.key)[2:-1]
        name = shown if len(shown) <= 60 else shown[:57] + "..."
        elements = tr(", {elements} elements", elements=self.elements) if self.elements > 1 else ""
        return tr(
            "{name} ({kind}{elements}, {size:.1f} MiB): about {pause:.1f} s",
            name=name,
            kind=self.kind,
            elements=elements,
            size=self.size / 2**20,
            pause=self.pause,
        )


async def find_large_keys(source: MoveNode, counts: Mapping[int, int]) -> list[LargeKey]:
    """Returns the large keys of these slots. ``counts`` has the number of keys in each slot."""
    large: list[LargeKey] = []
    slots = [slot for slot, count in counts.items() if count]
    for start in range(0, len(slots), _SLOTS_PER_PIPELINE):
        batch = slots[start : start + _SLOTS_PER_PIPELINE]
        calls = [
            ("EVAL", _SLOT_SCRIPT, 0, _LARGE_BYTES, slot, min(counts[slot], SCAN_LIMIT)) for slot in batch
        ]
        for slot, answer in zip(batch, await source.client.pipeline(calls), strict=True):
            large += _parse(slot, answer)
    return large


async def filter_large_keys(source: MoveNode, slot: int, keys: Sequence[bytes]) -> list[LargeKey]:
    (answer,) = await source.client.pipeline([("EVAL", _KEYS_SCRIPT, len(keys), *keys, _LARGE_BYTES)])
    return _parse(slot, answer)


def _parse(slot: int, answer: Any) -> list[LargeKey]:
    if isinstance(answer, ReplyError):
        return []  # EVAL is not allowed; throttle.py still limits the batches by their measured duration
    return [LargeKey(key, slot, text(kind), int(size), int(count)) for key, size, count, kind in answer]
