"""Compares small values by reading them from both sides in pipelines.

That takes the servers about half the processor time of a digest in a script (``digests.py``), but sends more bytes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

from redkeep.keys.digests import STREAM_TYPES, same_expiry
from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.values import KeyInfo, expiry_command

#: Type -> the command that reads it, if that is not DUMP. The payloads of equal sets and strings often differ.
_COMMANDS = {"set": "SMEMBERS", "string": "GET"}
#: The first byte of the payload of a set in a hash table, whose order is random (rdb.h: RDB_TYPE_SET).
_UNORDERED_SET = 2


async def equal_small_values(
    source: Primary, target: Primaries, infos: Sequence[KeyInfo | None]
) -> set[bytes]:
    """Returns keys whose value and expiry are equal in the target. The other keys might be equal too."""
    small = [info for info in infos if info and info.small]
    copied = [info for info in small if info.payload and info.payload[0] != _UNORDERED_SET]
    equal = set(await _equal(source, target, "DUMP", copied, [info.payload for info in copied]))
    by_command: dict[str, list[KeyInfo]] = {}
    for info in small:
        if info.key not in equal:
            by_command.setdefault(_COMMANDS.get(info.kind, "DUMP"), []).append(info)
    return equal.union(
        *await asyncio.gather(*(_equal(source, target, *group) for group in by_command.items()))
    )


async def _equal(
    source: Primary, target: Primaries, command: str, infos: list[KeyInfo], ours: Sequence[Any] = ()
) -> list[bytes]:
    """``ours`` are the source's replies to the command, if they are known."""

    async def compare_with(owner: Primary, indexes: list[int]) -> list[bytes]:
        read_expiry, offset_ms = await expiry_command(owner)
        templates = [(command, None), (read_expiry, None)]
        values, expiries, _ = await owner.client.for_keys([keys[i] for i in indexes], templates)
        if offset_ms or set(map(type, expiries)) != {int}:
            expiries = [(at + offset_ms if at >= 0 else at) if isinstance(at, int) else -2 for at in expiries]
        return [
            keys[i]
            for i, theirs, expires in zip(indexes, values, expiries, strict=True)
            if same(ours[i], theirs)
            and (infos[i].expires == expires or same_expiry(infos[i].expires, expires, exact=exact))
        ]

    if not infos:
        return []
    keys, same = [info.key for info in infos], _SAME[command]
    exact = all(node.exact_expiry for node in (source, *target.nodes))
    ours = ours or (await source.client.for_keys(keys, [(command, None)]))[0]
    groups = await asyncio.gather(*(compare_with(*group) for group in target.by_node(keys)))
    return [key for group in groups for key in group]


def _same_string(ours: Any, theirs: Any) -> bool:
    return isinstance(ours, bytes) and ours == theirs


def _same_set(ours: Any, theirs: Any) -> bool:
    return isinstance(ours, list) and isinstance(theirs, list) and set(ours) == set(theirs)


def _same_payload(ours: Any, theirs: Any) -> bool:
    """A payload has a byte for its type, and ends with ten bytes of version and checksum."""
    if not (isinstance(ours, bytes) and isinstance(theirs, bytes)) or ours[1:-10] != theirs[1:-10]:
        return False
    return ours[0] == theirs[0] or (ours[0] in STREAM_TYPES and theirs[0] in STREAM_TYPES)


_SAME = {"GET": _same_string, "SMEMBERS": _same_set, "DUMP": _same_payload}
