"""Measures how often small counters are used. Their idle times do not show that.

Up to Redis 8.0, all keys with the same number below 10,000 share one value, unless an LRU or LFU policy is in force.
The idle time belongs to that value, so a counter gets another one with each step.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Sequence
from itertools import pairwise

from redkeep.errors import ReplyError
from redkeep.model.doctor.usage import Usage
from redkeep.observe.usage.servertime import application_commands
from redkeep.wire.client import Client

_COUNTING = ("incr", "decr", "incrby", "decrby")
#: The number of looks at the counters, and the seconds between two looks.
_LOOKS, _PAUSE_S = 5, 0.25
_BATCH = 1000
#: The digits of a 64-bit number. If a key has got a longer value since it was found, no more than this is read.
_MAX_DIGITS = 20


def counting_rate(usage: Usage) -> float:
    """Returns the calls per second of the commands that change a counter."""
    return sum(c.calls_per_second for c in application_commands(usage) if c.name in _COUNTING)


async def counter_rates(client: Client, keys: Sequence[bytes], limit: float) -> dict[bytes, float]:
    """Returns key -> changes per second, for those of these keys whose number changes.

    INCRBY counts more than one step at a time, so the rates are scaled down to ``limit`` in total.
    """
    looks: list[dict[bytes, int]] = []
    times: list[float] = []
    while keys and len(looks) < _LOOKS:
        await asyncio.sleep(_PAUSE_S if looks else 0)
        times.append(time.monotonic())
        looks.append(await _numbers(client, keys))
        if len(looks) == 2 and len(keys) > _BATCH:
            keys = [key for key in keys if looks[0].get(key) != looks[1].get(key)]
    steps: Counter[bytes] = Counter()
    for key in keys:
        changes = sorted(abs(b[key] - a[key]) for a, b in pairwise(looks) if key in a and key in b)
        # The median ignores a counter's return to 0.
        steps[key] = changes[len(changes) // 2] if changes else 0
    if not steps.total():
        return {}
    scale = min((len(times) - 1) / (times[-1] - times[0]), limit / steps.total())
    return {key: count * scale for key, count in steps.most_common() if count}


async def _numbers(client: Client, keys: Sequence[bytes]) -> dict[bytes, int]:
    answers = []
    for start in range(0, len(keys), _BATCH):
        batch = keys[start : start + _BATCH]
        answers += await client.pipeline([("GETRANGE", key, 0, _MAX_DIGITS - 1) for key in batch])
    if all(isinstance(answer, ReplyError) for answer in answers):
        raise answers[0]
    pairs = zip(keys, answers, strict=True)
    return {key: int(text) for key, text in pairs if isinstance(text, bytes) and text.isdigit()}
