"""Reads and writes streams without DUMP: entries, IDs, groups, consumers and pending entries.

The last delivery time of a pending entry is not compared. It is copied with an error of about 2 ms, because XPENDING
reports only the idle time. Pending entries that were deleted from their stream cannot be copied, and are only counted.
"""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator
from operator import itemgetter
from typing import Any

from redkeep.errors import ReplyError
from redkeep.wire.client import Client

#: The number of entries that one XRANGE reads, and that one XPENDING reads.
_XRANGE_COUNT, _XPENDING_COUNT = 256, 1000
#: A reply of XINFO. Before 7.0 it lacks ``entries-added``, ``max-deleted-entry-id`` and ``entries-read``.
Info = dict[bytes, Any]


async def _stream_info(client: Client, key: bytes) -> Info | None:
    """Returns the reply to XINFO STREAM, or None if the key does not exist.

    The field ``groups`` is replaced with the sorted XINFO GROUPS, and each group's ``consumers`` with their sorted names.
    """
    try:
        stream = _pairs(await client.call("XINFO", "STREAM", key))
    except ReplyError as error:
        if "no such key" in error.what:
            return None
        raise
    groups = sorted(map(_pairs, await client.call("XINFO", "GROUPS", key)), key=itemgetter(b"name"))
    for group in groups:
        consumers = await client.call("XINFO", "CONSUMERS", key, group[b"name"])
        group[b"consumers"] = sorted(_pairs(consumer)[b"name"] for consumer in consumers)
    return stream | {b"groups": groups}


def _pairs(answer: list[Any]) -> Info:
    return dict(zip(answer[::2], answer[1::2], strict=True))


async def _entries(client: Client, key: bytes) -> AsyncIterator[list[tuple[bytes, list[bytes]]]]:
    """Yields pages of entries: ID and fields."""
    start_id = b"-"
    while page := await client.call("XRANGE", key, start_id, "+", "COUNT", _XRANGE_COUNT):
        yield [(entry_id, fields or []) for entry_id, fields in page]
        if len(page) < _XRANGE_COUNT:
            return
        start_id = _next_id(page[-1][0])


async def _pending(client: Client, key: bytes, group: bytes) -> AsyncIterator[list[list[Any]]]:
    """Yields pages of pending entries: ID, consumer, idle time and number of deliveries."""
    start_id = b"-"
    while page := await client.call("XPENDING", key, group, start_id, "+", _XPENDING_COUNT):
        yield page
        if len(page) < _XPENDING_COUNT:
            return
        start_id = _next_id(page[-1][0])


def _next_id(entry_id: bytes) -> bytes:
    """Returns the next possible ID after this one. It is needed because servers before 6.2 lack exclusive ranges."""
    ms, _, sequence = entry_id.partition(b"-")
    if int(sequence) == (1 << 64) - 1:
        return b"%d-0" % (int(ms) + 1)
    return b"%s-%d" % (ms, int(sequence) + 1)


async def stream_digest(client: Client, key: bytes, *, counters: bool, replica: bool) -> bytes | None:
    """Returns the stream's digest, or None if the key does not exist.

    If ``counters`` is true, the digest includes the stream counters that version 7.0 added. If ``replica`` is true, the
    digest leaves out what XREADGROUP changes only on a primary: consumers without pending entries, and the numbers of
    reads and deliveries.
    """
    stream = await _stream_info(client, key)
    if stream is None:
        return None
    digest = hashlib.sha256(b"stream")

    def add(*parts: Any) -> None:
        digest.update(repr(parts).encode())

    async for page in _entries(client, key):
        for entry_id, fields in page:
            add(entry_id, fields)
    add(stream[b"length"], stream[b"last-generated-id"])
    if counters:
        add(stream.get(b"entries-added"), stream.get(b"max-deleted-entry-id"))
    for group in stream[b"groups"]:
        add(group[b"name"], group[b"last-delivered-id"])
        if not replica:
            add(group.get(b"entries-read") if counters else None, group[b"consumers"])
        async for pending in _pending(client, key, group[b"name"]):
            for entry_id, consumer, _, deliveries in pending:
                add(entry_id, consumer, None if replica else deliveries)
    return digest.digest()


async def copy_stream(source: Client, target: Client, key: bytes, temporary: bytes, *, counters: bool) -> int:
    """Copies the stream to the key ``temporary``. Returns the number of pending entries that could not be recreated."""
    stream = await _stream_info(source, key)
    if stream is None:
        return 0
    if stream[b"length"] == 0:  # create an empty stream: add an entry and remove it
        await target.call("XADD", temporary, "0-1", "x", "x")
        await target.call("XTRIM", temporary, "MAXLEN", 0)
    async for page in _entries(source, key):
        await target.all([("XADD", temporary, entry_id, *fields) for entry_id, fields in page])
    set_id = ["XSETID", temporary, stream[b"last-generated-id"]]
    added, deleted = stream.get(b"entries-added"), stream.get(b"max-deleted-entry-id")
    if counters and added is not None and deleted is not None:
        set_id += ["ENTRIESADDED", added, "MAXDELETEDID", deleted]
    await target.call(*set_id)
    lost = 0
    for group in stream[b"groups"]:
        name = group[b"name"]
        create = ["XGROUP", "CREATE", temporary, name, group[b"last-delivered-id"]]
        if counters and group.get(b"entries-read") is not None:
            create += ["ENTRIESREAD", group[b"entries-read"]]
        await target.call(*create)
        # XREADGROUP from ID 0 creates the consumer and delivers nothing. It also works before 6.2, which lacks
        # XGROUP CREATECONSUMER. The server replicates the consumer's creation only with the option NOACK.
        from_start = ("NOACK", "STREAMS", temporary, 0)
        await target.all(
            [("XREADGROUP", "GROUP", name, consumer, *from_start) for consumer in group[b"consumers"]]
        )
        async for pending in _pending(source, key, name):
            claims = []
            for entry_id, consumer, idle, deliveries in pending:
                options = ("IDLE", idle, "RETRYCOUNT", deliveries, "FORCE", "JUSTID")
                claims.append(("XCLAIM", temporary, name, consumer, 0, entry_id, *options))
            lost += sum(not ids for ids in await target.all(claims))
    return lost
