"""Finds streams that an atomic migration would change: those with a pending entry whose message is deleted.

An atomic migration sends a stream as the commands of an append-only file (``rewriteStreamObject`` in aof.c), and XCLAIM
ignores a deleted message. MIGRATE sends the DUMP payload, which has all pending entries.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection

from redkeep.errors import RefusedError, ReplyError
from redkeep.messages import tr
from redkeep.model.slots import key_slot
from redkeep.run.slots.transfer import MoveNode
from redkeep.wire import replies
from redkeep.wire.client import Client

#: Checks 500 pending entries of the group ARGV[1], from the ID ARGV[2] on. Returns 1 if the message of one is deleted,
#: 0 at the end of the list, and otherwise where to continue.
_SCRIPT = """
local pending = redis.call('XPENDING', KEYS[1], ARGV[1], ARGV[2], '+', 500)
for _, entry in ipairs(pending) do
  if #redis.call('XRANGE', KEYS[1], entry[1], entry[1]) == 0 then return 1 end
end
return #pending == 500 and '(' .. pending[500][1] or 0"""


async def slots_to_move_by_key(source: MoveNode, slots: Collection[int]) -> set[int]:
    """Returns those of the slots that have such a stream.

    Raises ``RefusedError`` if the Cluster also has several databases, because MIGRATE moves only one of them.
    """
    client, wanted, found = source.client, set(slots), set[int]()
    setting = replies.flat_map(await client.call("CONFIG", "GET", "cluster-databases"))
    several_databases = int(setting.get("cluster-databases", 1)) > 1
    keyspace = replies.info(await client.call("INFO", "keyspace")) if wanted else {}
    try:
        for database in (name.removeprefix("db") for name in keyspace if name.startswith("db")):
            await client.call("SELECT", database)
            async for key in _streams(client, wanted):
                if not await _has_deleted_pending(client, key):
                    continue
                if several_databases:
                    raise RefusedError(
                        tr(
                            "the stream {key} has pending entries of deleted messages, "
                            "which a Cluster with several databases loses when their hash slot moves",
                            key=replies.text(key[:60]),
                        ),
                        where=tr("{source}, database {database}", source=source.name, database=database),
                        next=tr("remove those entries with XACK or XAUTOCLAIM, then run the command again"),
                    )
                found.add(key_slot(key))
    finally:
        if several_databases and not client.closed:
            await client.call("SELECT", 0)
    return found


async def _streams(client: Client, slots: set[int]) -> AsyncIterator[bytes]:
    cursor = None
    while cursor != b"0":
        cursor, keys = await client.call("SCAN", cursor or 0, "COUNT", 5000, "TYPE", "stream")
        for key in keys:
            if key_slot(key) in slots:
                yield key


async def _has_deleted_pending(client: Client, key: bytes) -> bool:
    try:
        for listed in await client.call("XINFO", "GROUPS", key):
            group = dict(zip(listed[::2], listed[1::2], strict=True))
            answer = b"-" if group[b"pending"] else 0
            while isinstance(answer, bytes):
                answer = await client.call("EVAL_RO", _SCRIPT, 1, key, group[b"name"], answer)
            if answer:
                return True
    except ReplyError as error:
        # The application might have deleted the group or the key meanwhile.
        if not any(word in error.what for word in ("no such key", "NOGROUP", "WRONGTYPE")):
            raise
    return False
