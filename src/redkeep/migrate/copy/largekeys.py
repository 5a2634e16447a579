"""Compares a large key that applications keep writing, on a primary and on its replica.

Read in pieces, such a key changes during every reading. So each server returns it with one command. Only those two
commands need to run while writes pause: the replies are compared afterwards.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any, NamedTuple

from redkeep.errors import ReplyError
from redkeep.keys.digests import same_expiry
from redkeep.keys.primaries import Primary
from redkeep.keys.values import LENGTH_COMMANDS, READ_COMMANDS, KeyInfo, ValueFeatures, expiry_command, pieces
from redkeep.model.engine.versions import Capability, Version
from redkeep.wire import replies
from redkeep.wire.client import Arg

#: The command blocks a server for all clients, and must end long before a Sentinel would call it down.
_MAX_BYTES, _MAX_ELEMENTS = 64 << 20, 500_000
_OFFSET = ("INFO", "replication")


class Reading(NamedTuple):
    """One server's replies for a key."""

    #: the replication offsets just before and after
    offsets: frozenset[str]
    #: in milliseconds since 1970; negative for never
    expires: int
    #: the reply with the value, and for a hash perhaps that with the expiries of its fields
    answers: Sequence[Any]


class WholeKey:
    """Reads one key at once from two servers."""

    def __init__(self, info: KeyInfo, nodes: Sequence[Primary], features: ValueFeatures) -> None:
        self._info, self._nodes, self._features = info, nodes, features
        #: the fields of a hash whose expiries are compared
        self._fields: list[bytes] = []

    async def prepare(self) -> bool:
        """Returns whether the key can be read at once."""
        info, client = self._info, self._nodes[0].client
        has_command = info.kind in READ_COMMANDS or (
            info.kind == "stream" and all(node.engine.version >= Version(6) for node in self._nodes)
        )
        if not has_command or info.memory > _MAX_BYTES:
            return False
        try:
            length = info.kind != "string" and LENGTH_COMMANDS.get(info.kind)  # a string is one element
            if length and await client.call(length, info.key) > _MAX_ELEMENTS:
                return False
            if info.kind == "set" and self._features.members_expire:
                return False
            if info.kind == "hash" and self._features.fields_expire:
                self._fields = [name async for piece in pieces(client, info) for name in piece[::2]]
        except ReplyError as error:
            if error.code != "WRONGTYPE":
                raise
            return False
        return True

    async def read(self) -> Sequence[Reading]:
        return await asyncio.gather(*map(self._read, self._nodes))

    async def _read(self, node: Primary) -> Reading:
        key, kind = self._info.key, self._info.kind
        commands: list[Sequence[Arg]] = [("XINFO", "STREAM", key, "FULL", "COUNT", 0)]
        if kind != "stream":
            commands = [(READ_COMMANDS[kind][0], key, *READ_COMMANDS[kind][1])]
        if self._fields and node.engine.supports(Capability.FIELD_TTL):
            commands.append(("HPEXPIRETIME", key, "FIELDS", len(self._fields), *self._fields))
        expiry, now = await expiry_command(node)
        before, expires, *answers, after = await node.client.pipeline(
            [_OFFSET, (expiry, key), *commands, _OFFSET]
        )
        for answer in (before, expires, after):
            if isinstance(answer, ReplyError):
                raise answer
        offsets = frozenset(replies.info(answer)["master_repl_offset"] for answer in (before, after))
        return Reading(offsets, expires + now if expires >= 0 else -1, answers)

    def difference(self, first: Reading, second: Reading) -> str | None:
        """Returns a ``Difference.what``, or an empty string. ``None`` if a server lacks the key, or has another type."""
        if any(not r.answers[0] or isinstance(r.answers[0], ReplyError) for r in (first, second)):
            return None
        if self._value(*first.answers) != self._value(*second.answers):
            return "another value"
        exact = all(node.exact_expiry for node in self._nodes)
        return "" if same_expiry(first.expires, second.expires, exact=exact) else "another expiry"

    def _value(self, reply: Any, expiries: Any = None) -> object:
        """Returns the value in a form that does not depend on the server's version or encoding."""
        match self._info.kind:
            case "set":
                return set(reply)
            case "zset":
                return reply[::2], list(map(float, reply[1::2]))
            case "hash":
                times = zip(self._fields, expiries if isinstance(expiries, list) else (), strict=False)
                return _pairs(reply), {name: at for name, at in times if at > 0}
            case "stream":
                return _stream(_pairs(reply), counters=self._features.stream_counters)
        return reply


def _pairs(reply: Sequence[Any]) -> dict[bytes, Any]:
    return dict(zip(reply[::2], reply[1::2], strict=True))


def _stream(stream: dict[bytes, Any], *, counters: bool) -> object:
    """Leaves out what a replica does not get, as ``stream_digest`` does."""
    names = [
        b"entries",
        b"last-generated-id",
        *([b"entries-added", b"max-deleted-entry-id"] if counters else []),
    ]
    groups = {
        group[b"name"]: (group[b"last-delivered-id"], sorted(entry[:2] for entry in group[b"pending"]))
        for group in map(_pairs, stream[b"groups"])
    }
    return [stream[name] for name in names], groups
