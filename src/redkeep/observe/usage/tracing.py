"""Counts every access to keys for some seconds. This slows a server down, so it runs only if the user asks for it."""

from __future__ import annotations

import asyncio
import re
import time
from collections import Counter

from redkeep.errors import ReplyError
from redkeep.messages import tr
from redkeep.model.doctor.usage import KeyUse
from redkeep.wire.client import Client
from redkeep.wire.commandlog import first_key

#: MONITOR ends early after this number of commands.
_MAX_COMMANDS = 100_000
#: Only the beginning of a command is parsed. Its first key is there, unless a long script precedes it.
_MAX_LINE_BYTES = 8192
_WORD = re.compile(rb'"((?:[^"\\]++|\\.)*+)"')
_SHOWN = 10
#: Commands that look at a key without using it, as another Redkeep process does.
_INSPECTING = (b"object", b"memory", b"type", b"pttl")


async def traced_keys(client: Client, seconds: int) -> tuple[list[KeyUse], str]:
    """Returns the keys that are used most, and why HOTKEYS was not used on a server that has it.

    Raises ``ReplyError``. The connection cannot be used afterwards.
    """
    (stored,) = await client.pipeline([("HOTKEYS", "GET")])
    if stored is None:
        start = ("HOTKEYS", "START", "METRICS", 1, "CPU", "COUNT", _SHOWN, "DURATION", seconds)
        (stored,) = await client.pipeline([start])
        if not isinstance(stored, ReplyError):
            return await _tracked(client, seconds), ""
    obstacle = tr(
        "an earlier result is stored, so MONITOR was used. If it is not needed: HOTKEYS STOP, HOTKEYS RESET"
    )
    if isinstance(stored, ReplyError):
        obstacle = tr("{error}, so MONITOR was used", error=stored.what) if stored.code == "NOPERM" else ""
    return await _monitored(client, seconds), obstacle


async def _tracked(client: Client, seconds: int) -> list[KeyUse]:
    """Waits for the tracking of HOTKEYS (Redis 8.6), which ranks keys by processor time, and removes its result."""
    try:
        await asyncio.sleep(seconds)
    finally:
        _, reply, _ = await client.pipeline([("HOTKEYS", "STOP"), ("HOTKEYS", "GET"), ("HOTKEYS", "RESET")])
    if isinstance(reply, ReplyError):
        raise reply
    fields = reply[0] if len(reply) == 1 else reply
    result = dict(zip(fields[::2], fields[1::2], strict=True))
    ranking, total = result[b"by-cpu-time-us"], result[b"all-commands-all-slots-us"] or 1
    pairs = zip(ranking[::2], ranking[1::2], strict=True)
    return [KeyUse(key, "HOTKEYS", share=min(1.0, micros / total)) for key, micros in pairs]


async def _monitored(client: Client, seconds: int) -> list[KeyUse]:
    await client.call("MONITOR")
    counts: Counter[bytes] = Counter()
    end = time.monotonic() + seconds
    for _ in range(_MAX_COMMANDS):
        if (left := end - time.monotonic()) <= 0 or not (line := await client.message(timeout=left)):
            break
        # 1700000000.000000 [0 10.0.0.7:50000] "GET" "caf\xc3\xa9"
        quoted = _WORD.findall(line, 0, _MAX_LINE_BYTES)[:8]
        words = [w.decode("unicode_escape").encode("latin-1") if b"\\" in w else w for w in quoted]
        if (
            words
            and words[0].lower() not in _INSPECTING
            and (key := first_key(words))
            and not key.startswith(b"redkeep:")
        ):
            counts[key] += 1
    client.close()
    total = counts.total()
    return [KeyUse(key, "MONITOR", share=count / total) for key, count in counts.most_common(_SHOWN)]
