"""Reads and writes streams without DUMP: entries, IDs, groups, consumers and pending entries.

The last delivery time of a pending entry is not compared. It is copied with an error of about 2 ms, because XPENDING
reports only the idle time. Neither is the time at which a consumer was last seen.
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
#: The idle time in XPENDING of an entry that XNACK has released. Such an entry has no consumer.
_RELEASED = -1
#: The consumer that gets the released entries if the target has no XNACK.
RELEASED_CONSUMER = "released"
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


async def _pending_ids(client: Client, key: bytes, stream: Info) -> set[bytes]:
    names = [group[b"name"] for group in stream[b"groups"]]
    return {entry[0] for name in names async for page in _pending(client, key, name) for entry in page}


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

    # A stream from a server before 7.0 has no record of its deletions, but its copy has one for each placeholder that
    # needed XDEL (see ``copy_stream``). So the pending entries stand in for a missing record.
    deleted = stream.get(b"max-deleted-entry-id")
    unrecorded = await _pending_ids(client, key, stream) if counters and deleted == b"0-0" else set()
    async for page in _entries(client, key):
        for entry_id, fields in page:
            add(entry_id, fields)
            unrecorded.discard(entry_id)
    if unrecorded and stream[b"first-entry"]:
        last = max(unrecorded, key=_id_order)
        deleted = last if _id_order(last) > _id_order(stream[b"first-entry"][0]) else deleted
    add(stream[b"length"], stream[b"last-generated-id"])
    if counters:
        add(stream.get(b"entries-added"), deleted)
    for group in stream[b"groups"]:
        add(group[b"name"], group[b"last-delivered-id"])
        if not replica:
            add(group.get(b"entries-read") if counters else None, group[b"consumers"])
        async for pending in _pending(client, key, group[b"name"]):
            for entry_id, consumer, _, deliveries in pending:
                add(entry_id, consumer, None if replica else deliveries)
    return digest.digest()


async def needs_payload(client: Client, key: bytes) -> bool:
    """Whether the stream has state that only its DUMP payload carries.

    No command lists the IDs that idempotent producers have sent (Redis 8.6), or the order of released entries (8.8).
    """
    (answer,) = await client.pipeline([("XINFO", "STREAM", key)])
    if isinstance(answer, ReplyError) or b"iids-tracked" not in (stream := _pairs(answer)):
        return False
    if stream[b"iids-tracked"] or not stream[b"groups"]:
        return bool(stream[b"iids-tracked"])
    (answer,) = await client.pipeline([("XINFO", "STREAM", key, "FULL", "COUNT", 1)])
    groups = [] if isinstance(answer, ReplyError) else _pairs(answer)[b"groups"]
    return any(_pairs(group).get(b"nacked-count") for group in groups)


async def remove_payload_state(client: Client, key: bytes) -> None:
    """Removes what ``needs_payload`` finds. Released entries stay pending, for ``RELEASED_CONSUMER``."""
    stream = await _stream_info(client, key)
    if stream is None:
        return
    # A change of this setting makes the stream forget its producers.
    await client.call("XCFGSET", key, "IDMP-MAXSIZE", 1 if stream[b"idmp-maxsize"] > 1 else 2)
    for group in stream[b"groups"]:
        async for page in _pending(client, key, group[b"name"]):
            released = [entry for entry in page if entry[2] == _RELEASED]
            await client.all([_claim(key, group[b"name"], entry) for entry in released])


def _claim(key: bytes, group: bytes, pending: list[Any]) -> tuple[Any, ...]:
    """Returns the command that creates a pending entry, given as XPENDING lists it."""
    entry_id, consumer, idle, deliveries = pending
    when = ("IDLE", idle)
    if idle == _RELEASED:
        consumer, when = RELEASED_CONSUMER, ("TIME", 1)
    return ("XCLAIM", key, group, consumer, 0, entry_id, *when, "RETRYCOUNT", deliveries, "FORCE", "JUSTID")


def _id_order(entry_id: bytes) -> tuple[int, ...]:
    return tuple(map(int, entry_id.split(b"-")))


async def copy_stream(source: Client, target: Client, key: bytes, temporary: bytes, *, counters: bool) -> int:
    """Copies the stream to the key ``temporary``. Returns the number of pending entries that could not be recreated.

    XCLAIM creates a pending entry only if its message exists. So each deleted message that is still pending gets a
    placeholder, which is removed afterwards.
    """
    stream = await _stream_info(source, key)
    if stream is None:
        return 0
    pending_ids = await _pending_ids(source, key, stream)
    length, deleted_ids = await _copy_entries(source, target, key, temporary, pending_ids)
    lost = 0
    for group in stream[b"groups"]:
        name = group[b"name"]
        await target.call("XGROUP", "CREATE", temporary, name, group[b"last-delivered-id"])
        # XREADGROUP from ID 0 creates the consumer and delivers nothing. It also works before 6.2, which lacks
        # XGROUP CREATECONSUMER. The server replicates the consumer's creation only with the option NOACK.
        from_start = ("NOACK", "STREAMS", temporary, 0)
        await target.all(
            [("XREADGROUP", "GROUP", name, consumer, *from_start) for consumer in group[b"consumers"]]
        )
        async for page in _pending(source, key, name):
            lost += sum(not ids for ids in await target.all([_claim(temporary, name, e) for e in page]))
    for first in range(0, len(deleted_ids), _XPENDING_COUNT):
        await target.call("XDEL", temporary, *deleted_ids[first : first + _XPENDING_COUNT])
    await target.call("XTRIM", temporary, "MAXLEN", length)
    await _copy_counters(target, temporary, stream, counters=counters)
    return lost


async def _copy_entries(
    source: Client, target: Client, key: bytes, temporary: bytes, pending_ids: set[bytes]
) -> tuple[int, list[bytes]]:
    """Adds the entries, and a placeholder for each pending ID that has no entry. An empty stream gets one too.

    Returns the number of entries, and the placeholders that need XDEL. The others come before the first entry, and need
    XTRIM: unlike XDEL, it leaves ``max-deleted-entry-id`` at 0-0, to which XSETID cannot set it back.
    """
    waiting = sorted(pending_ids, key=_id_order, reverse=True)
    length, deleted_ids = 0, list[bytes]()
    commands: list[tuple[Any, ...]] = []

    async def add(entry_id: bytes, *fields: bytes) -> None:
        commands.append(("XADD", temporary, entry_id, *(fields or (b"x", b"x"))))
        if not fields and length:
            deleted_ids.append(entry_id)
        if len(commands) >= _XRANGE_COUNT:
            await target.all(commands)
            commands.clear()

    async for page in _entries(source, key):
        for entry_id, fields in page:
            while waiting and _id_order(waiting[-1]) <= _id_order(entry_id):
                if (pending_id := waiting.pop()) != entry_id:
                    await add(pending_id)
            await add(entry_id, *fields)
            length += 1
    for pending_id in reversed(waiting or ([] if length else [b"0-1"])):
        await add(pending_id)
    await target.all(commands)
    return length, deleted_ids


async def _copy_counters(target: Client, temporary: bytes, stream: Info, *, counters: bool) -> None:
    """Sets the last ID, the counters and the settings, as they were when the copy began."""
    set_id: list[Any] = ["XSETID", temporary, stream[b"last-generated-id"]]
    added, deleted = stream.get(b"entries-added"), stream.get(b"max-deleted-entry-id")
    if counters and added is not None and deleted is not None:
        set_id += ["ENTRIESADDED", added, "MAXDELETEDID", deleted]
    (answer,) = await target.pipeline([set_id])
    # "smaller": entries were added during the copy. The comparison then finds a difference.
    if isinstance(answer, ReplyError) and "smaller" not in answer.what:
        raise answer
    for group in stream[b"groups"]:
        if counters and (read := group.get(b"entries-read")) is not None:
            position = (group[b"name"], group[b"last-delivered-id"])
            await target.call("XGROUP", "SETID", temporary, *position, "ENTRIESREAD", read)
    if b"idmp-duration" in stream:  # a target without idempotent producers needs no settings for them
        limits = ("IDMP-DURATION", stream[b"idmp-duration"], "IDMP-MAXSIZE", stream[b"idmp-maxsize"])
        await target.pipeline([("XCFGSET", temporary, *limits)])
