"""Finds the keys that clients use most, from the time of last use or the LFU counter that a server keeps for each key.

SCAN, TYPE, OBJECT and MEMORY USAGE do not count as a use. The idle time of a key is in whole seconds, and rises for all
keys at the same moment. A hot key is used again at once, so its idle time is 0 at every look. Small counters are the
exception: see ``counters.py``.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from redkeep.errors import ReplyError
from redkeep.model.doctor.usage import KeyUse, Usage
from redkeep.model.values import Value
from redkeep.observe.usage.counters import counter_rates, counting_rate
from redkeep.observe.usage.servertime import application_commands, categories
from redkeep.wire import replies
from redkeep.wire.client import Arg, Client

#: Keys per SCAN call, which takes the server about a millisecond, and the limits of one search.
_BATCH, _MAX_KEYS, _SCAN_S = 1000, 500_000, 3.0
#: The maximum numbers of keys whose idle time is watched, and whose size is read.
_MAX_WATCHED, _MAX_SIZED = 30_000, 3000
#: Seconds between two looks at the idle times, and the time in which all idle times rise two or three times.
_LOOK_S, _WATCH_S = 0.05, (2.2, 3.2)
#: An application can send its commands in bursts. Among this number of keys, a key may be idle for these seconds.
_MAX_IN_BURSTS, _PAUSE_S = 2000, 0.6
#: If more keys than this are always in use, the load is spread, and no key is hot.
_MAX_HOT = 20
#: Up to this number of hot keys, their share of the accesses can be estimated.
_FEW_HOT = 5
#: With the default lfu-log-factor, a key reaches this counter after about 3,000 uses. A new key has 5.
_HOT_COUNTER, _NEW_COUNTER = 30, 5
#: A key that INCR or DECR changes is hot from this fraction of the accesses.
_HOT_SHARE = 0.05


class KeysInUse(Value):
    hot: tuple[KeyUse, ...] = ()
    #: the largest first
    large: tuple[KeyUse, ...] = ()
    #: the keys that were used in the last two seconds
    recent: tuple[bytes, ...] = ()
    #: the fraction of the database that was searched
    searched: float = 1.0
    #: why small counters could not be measured
    counters_refused: str = ""


async def keys_in_use(client: Client, usage: Usage, total: int, key_type: str = "") -> KeysInUse:
    """Searches the selected database, which has ``total`` keys. Raises ``ReplyError`` if a command is denied.

    ``key_type`` limits the search to keys of one type, which is much faster in a large database.
    """
    lfu = "lfu" in usage.second.get("maxmemory_policy", "")
    question = "FREQ" if lfu else "IDLETIME"
    filtered = ("TYPE", key_type) if key_type else ()
    values: dict[bytes, int] = {}
    calls = sum(
        c.calls_per_second for c in application_commands(usage) if categories(c.name) & {"read", "write"}
    )
    counts_much = not (lfu or filtered) and counting_rate(usage) > calls * _HOT_SHARE
    shared: list[bytes] = []
    counters: list[KeyUse] = []
    refused = ""
    cursor, visited, end = b"0", 0, time.monotonic() + _SCAN_S
    while True:
        count = _BATCH * (5 if filtered else 1)
        cursor, keys = await client.call("SCAN", cursor, "COUNT", count, *filtered)
        found = await _ask(client, question, keys)
        if counts_much and len(shared) < _MAX_WATCHED:
            numbers = [key for key, n in (await _ask(client, "REFCOUNT", keys)).items() if n > 1]
            shared += numbers
            found = {key: found[key] for key in found.keys() - numbers}
        values |= {key: n for key, n in found.items() if (n > _NEW_COUNTER if lfu else n <= 1)}
        visited += count
        if cursor == b"0" or time.monotonic() > end or visited >= _MAX_KEYS * (5 if filtered else 1):
            break
    searched = 1.0 if cursor == b"0" else min(0.99, visited / max(1, total))
    recent = sorted(values, key=values.__getitem__, reverse=lfu)
    if lfu:
        hot = _most_counted(values)
    else:
        hot, in_bursts = await _always_in_use(client, recent[:_MAX_WATCHED])
        share = _share_of_few_keys(usage, calls, (len(recent) - len(hot)) / searched, total)
        try:
            rates = await counter_rates(client, shared, counting_rate(usage))
            counted = sum(rates.values())
        except ReplyError as error:
            rates, counted, refused = {}, counting_rate(usage), error.what
        counters = [
            KeyUse(key, "OBJECT REFCOUNT", share=rate / calls)
            for key, rate in rates.items()
            if rate >= calls * _HOT_SHARE
        ]
        share -= counted / calls if counted else 0
        if share < (0.6 if in_bursts else 0.2) and not filtered:
            hot = []  # the other keys explain the load, so these keys were in use by chance
        elif hot and len(hot) <= _FEW_HOT and searched > 0.9 and not filtered:
            hot = await _with_shares(client, hot, share, (counting_rate(usage) - counted) / calls)
    if counters:
        hot = sorted([*counters, *hot], key=lambda key: -(key.share or 0))
    sized = await with_sizes(client, [*hot, *(KeyUse(k, f"OBJECT {question}") for k in recent[:_MAX_SIZED])])
    large = sorted((k for k in sized[len(hot) :] if (k.size or 0) >= 10 * 1024), key=lambda k: -(k.size or 0))
    return KeysInUse(
        tuple(sized[: len(hot)][:10]), tuple(large[:5]), tuple(recent[:_MAX_SIZED]), searched, refused
    )


async def _with_shares(client: Client, hot: Sequence[KeyUse], share: float, counting: float) -> list[KeyUse]:
    """Divides ``share`` among the keys. The part ``counting`` of all accesses can only belong to numbers."""
    encodings = await client.pipeline([("OBJECT", "ENCODING", key.name) for key in hot])
    numbers = {key.name for key, encoding in zip(hot, encodings, strict=True) if encoding == b"int"}
    counting = min(share, max(0.0, counting)) if numbers else 0.0
    shares = [
        replace(
            key, share=(share - counting) / len(hot) + (counting / len(numbers) if key.name in numbers else 0)
        )
        for key in hot
    ]
    return sorted(shares, key=lambda key: -(key.share or 0))


async def _ask(client: Client, question: str, keys: Sequence[bytes]) -> dict[bytes, int]:
    """Sends OBJECT for each key. Leaves out keys that are gone, and those that this user may not see."""
    answers = []
    for start in range(0, len(keys), _BATCH):
        answers += await client.pipeline([("OBJECT", question, key) for key in keys[start : start + _BATCH]])
    if answers and all(isinstance(a, ReplyError) for a in answers):
        raise answers[0]
    return {key: n for key, n in zip(keys, answers, strict=True) if isinstance(n, int)}


def _most_counted(counters: dict[bytes, int]) -> list[KeyUse]:
    """The number of uses grows with the square of an LFU counter."""
    uses = Counter({key: (n - _NEW_COUNTER) ** 2 for key, n in counters.items()})
    total = uses.total()
    return [
        KeyUse(key, "OBJECT FREQ", share=n / total)
        for key, n in uses.most_common(10)
        if counters[key] >= _HOT_COUNTER and n >= total / 100
    ]


async def _always_in_use(client: Client, keys: Sequence[bytes]) -> tuple[list[KeyUse], bool]:
    """Returns the keys that are never idle at two looks in a row, those that were never idle first.

    If there are none, returns the keys that are idle only briefly, and true.
    """
    missed: Counter[bytes] = Counter()
    idle_since: dict[bytes, float] = {}
    paused: set[bytes] = set()
    started = time.monotonic()
    while keys and time.monotonic() - started < _WATCH_S[len(keys) > _FEW_HOT]:
        times, now = await _ask(client, "IDLETIME", keys), time.monotonic()
        # A key that is gone at a look is kept once too: locks and queues come and go.
        idle = [key for key in keys if times.get(key, 1) > 0]
        missed.update(idle)
        paused.update(key for key in idle if key in idle_since)
        idle_since = {key: idle_since.get(key, now) for key in idle}
        pause_s = _PAUSE_S if len(keys) <= _MAX_IN_BURSTS else 0
        keys = [key for key in keys if key not in paused or now - idle_since.get(key, now) < pause_s]
        await asyncio.sleep(_LOOK_S)
    steady = [key for key in keys if key not in paused]
    keys = steady or keys
    # Keys with the same small integer share one value, and so its idle time.
    shared = {key for key, n in (await _ask(client, "REFCOUNT", keys)).items() if n > 1}
    if len(shared) > _FEW_HOT:
        keys = [key for key in keys if key not in shared]
    if len(keys) > _MAX_HOT:
        keys = [key for key in keys if not missed[key]]
    ranked = sorted(keys, key=missed.__getitem__) if len(keys) <= _MAX_HOT else []
    return [KeyUse(key, "OBJECT IDLETIME") for key in ranked], not steady


def _share_of_few_keys(usage: Usage, calls: float, others_used: float, total: int) -> float:
    """Estimates the fraction of the ``calls`` per second that the other keys do not explain.

    ``others_used`` of them were used within about 1.5 s. Random accesses reach that many of ``total`` keys after
    -total * ln(1 - others_used / total) accesses.
    """
    others = -total * math.log(1 - min(0.99, others_used / max(1, total))) / 1.5
    return max(0.0, 1 - (others + usage.rate("keyspace_misses")) / calls) if calls else 0.0


async def with_sizes(client: Client, keys: Sequence[KeyUse]) -> list[KeyUse]:
    """Adds the type and the estimated size to each key that exists, if the server allows the questions."""
    result = []
    for start in range(0, len(keys), _BATCH // 2):
        batch = keys[start : start + _BATCH // 2]
        commands: list[tuple[Arg, ...]] = []
        for key in batch:
            commands += [("TYPE", key.name), ("MEMORY", "USAGE", key.name)]
        answers = await client.pipeline(commands)
        for key, kind, size in zip(batch, answers[::2], answers[1::2], strict=True):
            known = isinstance(kind, bytes) and kind != b"none"
            measured = size if isinstance(size, int) else None
            result.append(replace(key, type=replies.text(kind), size=key.size or measured) if known else key)
    return result
