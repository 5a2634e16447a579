"""Finds out for ``redkeep check`` what fills the memory of each primary, and whether its large keys grow."""

from __future__ import annotations

import asyncio
import time
from dataclasses import replace
from typing import Any

from redkeep.errors import WireError
from redkeep.messages import tr
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.keys.patterns import shown_name
from redkeep.model.memory.contents import KeyTrend, LargeKey, MemoryUse
from redkeep.observe.usage.keysample import Effort
from redkeep.observe.usage.memory import LENGTH, NO_TOUCH, KeySource, measure_keys, process_memory
from redkeep.observe.usage.survey import Connect, with_nodes
from redkeep.wire import replies
from redkeep.wire.client import Client
from redkeep.wire.nodedetails import NAME_CONNECTION

#: Keys with less memory cause no trouble, unless they are a quarter of maxmemory.
_NOTABLE_BYTES = 2 << 20
#: The sample of all primaries together, and the time limit of the search for a large key that it has missed.
_SAMPLE_KEYS, _MIN_KEYS_PER_PRIMARY, _SECONDS = 5000, 500, 3.0
#: The most elements of one key that a server measures, which takes about 5 ms.
_MAX_ELEMENTS = 50_000
#: The length of a key is followed if the key has a tenth of the memory, and is a stream or has this number of elements.
_FOLLOWED_ELEMENTS, _FOLLOWED_SHARE = 5000, 0.1
_READINGS, _READING_PAUSE_S = 4, 0.3
#: A list or stream with a length limit varies by fewer elements. Streams are trimmed in blocks of 100 entries.
_JITTER, _TRIMMED_JITTER = 3, 200


async def with_memory(checkup: Checkup, connect: Connect) -> Checkup:
    """Sets ``details.memory`` on each primary whose keys are worth measuring."""
    nodes = [node for node, _ in checkup.primaries if not node.details.blocked and _has_notable_keys(node)]
    effort = Effort(max(_MIN_KEYS_PER_PRIMARY, _SAMPLE_KEYS // max(1, len(nodes))), _SECONDS, thorough=False)

    async def measured(node: Node) -> Node:
        memory = None
        try:
            async with connect(node) as client:
                memory = await _memory_of(node, client, effort)
            reason = "" if memory.bytes or not memory.keys else "; ".join(memory.not_seen[:1])
        except (WireError, ValueError, TypeError, LookupError) as error:
            reason = error.what if isinstance(error, WireError) else tr("unexpected replies")
        refused = {**node.details.refused, **({"keys": reason} if reason else {})}
        return replace(
            node, details=replace(node.details, memory=None if reason else memory, refused=refused)
        )

    return with_nodes(checkup, await asyncio.gather(*map(measured, nodes)))


def _has_notable_keys(node: Node) -> bool:
    process = process_memory(node.info)
    is_notable = (
        max(process.keys, process.clients // 8) >= _NOTABLE_BYTES
    )  # buffers can hold replies of one key
    return node.keys > 0 and (is_notable or 0 < process.limit <= 4 * process.keys)


async def _memory_of(node: Node, client: Client, effort: Effort) -> MemoryUse:
    *_, reply = await client.pipeline([NAME_CONNECTION, NO_TOUCH, ("INFO",)])
    info = replies.info(reply) if isinstance(reply, bytes) else node.info
    tally = await measure_keys(KeySource(node.name, client, info, client, _MAX_ELEMENTS), effort)
    use = tally.result(process_memory(info))
    names = {(database, shown_name(key)): key for _, database, key, _, _ in tally.heaviest}
    followed = [
        key
        for key in use.largest[:3]
        if (key.type == "stream" or (key.elements or 0) >= _FOLLOWED_ELEMENTS)
        and key.bytes >= use.bytes * _FOLLOWED_SHARE
    ]

    async def ask(key: LargeKey, *words: str) -> Any:
        select = [("SELECT", key.database)] if set(use.databases) != {0} else []
        return (await client.pipeline([*select, (*words, names[key.database, key.key])]))[-1]

    began, lengths = time.monotonic(), {key: [key.elements or 0] for key in followed}
    for _ in range(_READINGS if followed else 0):
        await asyncio.sleep(_READING_PAUSE_S)
        for key in followed:
            lengths[key].append(int(await ask(key, LENGTH[key.type])))
    seconds, trends = time.monotonic() - began, []
    for key, (first, *later) in lengths.items():
        jitter, groups = _JITTER, {}
        if key.type == "stream":
            stream = _fields(await ask(key, "XINFO", "STREAM"))
            jitter = 0 if stream.get(b"entries-added") == stream.get(b"length", -1) else _TRIMMED_JITTER
            reply = await ask(key, "XINFO", "GROUPS")
            groups = {
                shown_name(g[b"name"]): g for g in map(_fields, reply if isinstance(reply, list) else ())
            }
        grows = later[-1] > first + jitter and min(later) >= first and later[-1] >= later[len(later) // 2]
        # The field lag exists since Redis 7.0, and can be nil.
        waiting = {name: (int(g.get(b"lag") or 0), int(g[b"pending"])) for name, g in groups.items()}
        consumers = {name: int(g[b"consumers"]) for name, g in groups.items()}
        trends.append(KeyTrend(key, (later[-1] - first) / seconds if grows else 0.0, waiting, consumers))
    return replace(use, trends=tuple(trends))


def _fields(reply: Any) -> dict[bytes, Any]:
    return dict(zip(reply[::2], reply[1::2], strict=True)) if isinstance(reply, list) else {}
