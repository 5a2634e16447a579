"""Finds the values that some releases cannot read from each other (``model/engine/entrylayouts.py``)."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator

from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.scanning import for_each_batch
from redkeep.keys.values import KeyInfo, key_infos, pieces
from redkeep.model.engine.entrylayouts import VALUE_SIZES
from redkeep.wire.client import Client

#: The value types below this one (rdb.h) have no listpacks.
_FIRST_LISTPACK_TYPE = 15
#: How a payload states that a string has 16 KiB to 16 MiB, also if it is compressed. Other bytes can look the same.
_LONG_STRING = re.compile(rb"\x80\x00(?:\x00[\x40-\xff]|[\x01-\xff])")
#: LZF compresses at most 88 times, so a smaller payload has no string of more than 16 MiB.
_LONG_PAYLOAD_BYTES = 180_000
#: The replies to OBJECT ENCODING for values that have listpacks.
_ENCODINGS = (b"stream", b"quicklist", b"listpack", b"listpackex")
_STREAM_PAGE = 500


def may_have_such_value(payload: bytes) -> bool:
    """Judges a reply to DUMP. ``False`` is certain."""
    has_long_string = len(payload) > _LONG_PAYLOAD_BYTES or bool(_LONG_STRING.search(payload))
    return payload[0] >= _FIRST_LISTPACK_TYPE and has_long_string


async def key_with_such_value(side: Primaries) -> bytes | None:
    """Returns one such key. Reads only the values that have listpacks, and enough memory for such an entry."""
    found: list[bytes] = []
    (depth,) = await side.nodes[0].client.pipeline([("CONFIG", "GET", "list-compress-depth")])
    least_bytes = min(VALUE_SIZES) if depth == [b"list-compress-depth", b"0"] else 0

    async def look(node: Primary, keys: list[bytes]) -> None:
        encodings, _ = await node.client.for_keys(keys, [("OBJECT", "ENCODING", None)])
        # An error in place of a reply excludes no key.
        keys = [
            k for k, e in zip(keys, encodings, strict=True) if e in _ENCODINGS or not isinstance(e, bytes)
        ]
        if found or not keys:
            return
        sizes, _ = await node.client.for_keys(keys, [("MEMORY", "USAGE", None, "SAMPLES", "0")])
        keys = [k for k, n in zip(keys, sizes, strict=True) if not isinstance(n, int) or n >= least_bytes]
        for info in filter(None, await key_infos(node, keys)):
            async for elements in _elements(node.client, info):
                if any(len(element) in VALUE_SIZES for element in elements):
                    found.append(info.key)
                    return

    for database in side.databases:
        await side.select(database)
        await for_each_batch(side, look)
    return next(iter(found), None)


async def _elements(client: Client, info: KeyInfo) -> AsyncIterator[list[bytes]]:
    if info.kind in ("list", "hash", "set", "zset"):
        async for piece in pieces(client, info):
            yield piece
    start = b"-"
    while info.kind == "stream":
        # Redis 5 has no exclusive ranges, so each page repeats the last entry of the one before.
        entries = await client.call("XRANGE", info.key, start, "+", "COUNT", _STREAM_PAGE)
        yield [element for _, fields in entries for element in fields]
        if len(entries) < _STREAM_PAGE:
            return
        start = entries[-1][0]
