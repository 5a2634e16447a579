"""Reads values in a version-independent form, to compare two servers.

DUMP and DEBUG DIGEST are not suitable: both depend on a version's encodings, and most servers forbid DEBUG.

So Redkeep computes its own digest of a value's type and elements. Lists and streams are hashed in order. The digest of
any other collection is the sum of its elements' digests, so the collection can be read in pieces and in any order.
Scores are hashed as numbers, not as text.
"""

from __future__ import annotations

import hashlib
import itertools
import struct
from collections.abc import AsyncIterator, Iterable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from redkeep.errors import ReplyError
from redkeep.keys.streams import stream_digest
from redkeep.model.engine.versions import Capability
from redkeep.model.modules.installed import BUILT_IN

if TYPE_CHECKING:
    from redkeep.keys.primaries import Primary
    from redkeep.wire.client import Client

_MODULUS = 1 << 256
#: The name of every type of a module has this length (``moduleTypeEncodeId`` in module.c), and no other type's has.
_MODULE_TYPE_LENGTH = 9
#: A value that uses more memory than this is read and written in pieces, so that no command blocks a server.
LARGE_VALUE_BYTES = 256 << 10
_SMALL_VALUE_BYTES = 1 << 10
LENGTH_COMMANDS = {
    "string": "STRLEN",
    "list": "LLEN",
    "set": "SCARD",
    "zset": "ZCARD",
    "hash": "HLEN",
    "stream": "XLEN",
}
#: High, so that a collection of unknown size is read in pieces from about a thousand elements.
_ASSUMED_ELEMENT_BYTES = 256
#: The size of one piece of a collection, and of one piece of a string.
_PIECE_ELEMENTS, _PIECE_BYTES = 512, 1 << 20
#: Error codes for a key that changed its type or moved to another node.
_KEY_CHANGED_CODES = ("WRONGTYPE", "MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN")


@dataclass(slots=True)  # not frozen, because there is one for each key and a frozen class is slower to create
class KeyInfo:
    key: bytes
    kind: str  # the reply to TYPE
    expires: int  # in milliseconds since 1970, or -1 for never
    memory: int  # in bytes
    #: The reply to DUMP that a copy has just written, for a small value. Comparing then needs no second read.
    payload: bytes = field(default=b"", compare=False)

    @property
    def large(self) -> bool:
        return self.memory > LARGE_VALUE_BYTES

    @property
    def small(self) -> bool:
        """A stream reserves 4 KB for its next entries."""
        return self.memory <= _SMALL_VALUE_BYTES or (self.kind == "stream" and self.memory <= 6 << 10)

    @property
    def of_module(self) -> bool:
        return len(self.kind) == _MODULE_TYPE_LENGTH and self.kind not in BUILT_IN


class HashedValue(NamedTuple):
    digest: bytes
    #: the server's reply, which is kept only for a small value
    elements: Sequence[bytes] = ()
    #: whether the value has a field or a member that expires
    fields_expire: bool = False


class ValueFeatures(NamedTuple):
    """Which optional parts of a value are read."""

    #: read the expiry of hash fields, on each server that supports it (see ``on``)
    fields_expire: bool
    #: read the stream counters that version 7.0 added; true only if both sides have them
    stream_counters: bool
    #: if true, skip the parts of a consumer group's state that replication does not transmit
    target_is_replica: bool
    #: If false, all values of a module's type count as equal. The dumps of equal values can differ.
    module_values: bool = True
    #: read the expiry of the members of sets, on each server that supports it
    members_expire: bool = False

    def on(self, node: Primary) -> ValueFeatures:
        """Returns the features to read on this node. A hash that lost the expiry of its fields is another value."""
        return self._replace(
            fields_expire=self.fields_expire and node.engine.supports(Capability.FIELD_TTL),
            members_expire=self.members_expire and node.engine.supports(Capability.MEMBER_TTL),
        )

    def reads_expiries(self, kind: str) -> bool:
        return (kind == "hash" and self.fields_expire) or (kind == "set" and self.members_expire)


def _hash(*parts: bytes) -> bytes:
    """Hashes the parts with length prefixes, so that their boundaries are unambiguous."""
    return hashlib.sha256(b"".join([word for part in parts for word in (b"%d:" % len(part), part)])).digest()


class ValueHasher:
    """Computes the digest of one value piece by piece. Order matters only for strings and lists."""

    def __init__(self, kind: str) -> None:
        self._kind = kind
        self._ordered = hashlib.sha256(kind.encode())
        self._sum = self.count = 0
        self._fields_expire = False

    def add_piece(self, piece: Sequence[bytes], expiries: Sequence[int] | None = None) -> None:
        """Adds a piece from ``pieces``. For a hash or a set, ``expiries`` is the result of ``field_expiries``."""
        if self._kind == "string":
            self._ordered.update(piece[0])
            self.count = 1
        elif self._kind == "list":
            for element in piece:
                self._ordered.update(_hash(element))
            self.count += len(piece)
        elif self._kind == "set":
            expiries = expiries or [-1] * len(piece)
            self._fields_expire |= any(at > 0 for at in expiries)
            self._add([(e, b"%d" % at) if at > 0 else (e,) for e, at in zip(piece, expiries, strict=True)])
        elif self._kind == "zset":  # adding 0.0 turns -0.0 into 0.0
            scores = [struct.pack(">d", float(score) + 0.0) for score in piece[1::2]]
            self._add(zip(piece[::2], scores, strict=True))
        else:  # a hash: each element is a field, its value, and its expiry if it has one
            expiries = expiries or [-1] * (len(piece) // 2)
            self._fields_expire |= any(at > 0 for at in expiries)
            self._add(
                (name, value, b"%d" % at) if at > 0 else (name, value)
                for name, value, at in zip(piece[::2], piece[1::2], expiries, strict=True)
            )

    def _add(self, elements: Iterable[tuple[bytes, ...]]) -> None:
        for parts in elements:
            self.count += 1
            self._sum += int.from_bytes(_hash(*parts), "big")

    def value(self, elements: Sequence[bytes] = ()) -> HashedValue | None:
        """Returns the digest with ``elements``, or None if nothing was added because the key no longer exists."""
        if not self.count:
            return None
        if self._kind in ("string", "list"):
            return HashedValue(self._ordered.digest(), elements)
        digest = _hash(self._kind.encode(), b"%d" % self.count, (self._sum % _MODULUS).to_bytes(32, "big"))
        return HashedValue(digest, elements, self._fields_expire)


#: Reads the type, expiry and memory of many keys. It sends each name only once.
_KEY_INFO_SCRIPT = """
local call, results = redis.call, {}
for i, key in ipairs(ARGV) do
  results[3 * i - 2] = call('TYPE', key).ok
  results[3 * i - 1] = call('%s', key)
  results[3 * i] = call('MEMORY', 'USAGE', key)
end
return results"""


async def key_infos(node: Primary, keys: Sequence[bytes]) -> list[KeyInfo | None]:
    """Returns each key's metadata, or None for a missing key. Without PEXPIRETIME, an expiry can be a few ms wrong."""
    if not keys:
        return []
    command, offset_ms = await expiry_command(node)
    by_script = node.allows_scripts and not node.pipelined
    if reply := await run_script(node, _KEY_INFO_SCRIPT % command, keys) if by_script else None:
        columns = [reply[::3], reply[1::3], reply[2::3]]
    else:
        templates = [("TYPE", None), (command, None), ("MEMORY", "USAGE", None)]
        columns = (await node.client.for_keys(keys, templates))[:3]
        for column in columns[:2]:
            if ReplyError in (types := list(map(type, column))):
                error = column[types.index(ReplyError)]
                error.where = node.name
                raise error
    if set(map(type, columns[2])) != {int}:
        columns[2] = await _with_estimates(node, keys, columns[0], columns[2])
    kinds = {kind: kind.decode("ascii", "replace") for kind in set(columns[0]) - {b"none"}}
    return [
        KeyInfo(key, kinds[kind], expires + offset_ms if expires >= 0 else -1, memory)
        if kind in kinds and expires != -2
        else None
        for key, kind, expires, memory in zip(keys, *columns, strict=True)
    ]


async def _with_estimates(
    node: Primary, keys: Sequence[bytes], kinds: Sequence[bytes], sizes: Sequence[Any]
) -> list[int]:
    """Estimates from its length the size of each key for which a proxy or an old server has no MEMORY USAGE."""
    commands = {
        at: (LENGTH_COMMANDS[name], keys[at])
        for at, (kind, size) in enumerate(zip(kinds, sizes, strict=True))
        if not isinstance(size, int) and (name := kind.decode("ascii", "replace")) in LENGTH_COMMANDS
    }
    result = [size if isinstance(size, int) else LARGE_VALUE_BYTES for size in sizes]
    for at, length in zip(
        commands, await node.client.pipeline(list(commands.values())) if commands else (), strict=True
    ):
        if isinstance(length, int):
            result[at] = length * (1 if kinds[at] == b"string" else _ASSUMED_ELEMENT_BYTES) + len(keys[at])
        elif length.code != "WRONGTYPE":  # that key was replaced meanwhile
            raise length
    return result


async def expiry_command(node: Primary) -> tuple[str, int]:
    """Returns the command that reads a key's expiry, and the offset that turns its reply into ms since 1970."""
    if node.exact_expiry:
        return "PEXPIRETIME", 0
    seconds, micros = await node.client.call("TIME")
    return "PTTL", int(seconds) * 1000 + int(micros) // 1000


async def run_script(node: Primary, script: str, keys: Sequence[bytes]) -> Any:
    """Returns the script's reply, or None if our ACL user may not run scripts or the node's hash slots are moving.

    Keys are passed in ARGV, so they may be in different hash slots as long as this node owns them all.
    """
    try:
        return await node.client.call("EVAL", script, 0, *keys)
    except ReplyError as error:
        if error.code in ("LOADING", "MASTERDOWN", "BUSY"):
            raise
        # "non local key" only means that a hash slot has moved. After any other error, stop using scripts on this node.
        node.allows_scripts = "non local key" in error.what
        return None


#: Type -> the command that reads a whole value, and its arguments after the key.
READ_COMMANDS: dict[str, tuple[str, tuple[Any, ...]]] = {
    "string": ("GET", ()),
    "list": ("LRANGE", (0, -1)),
    "set": ("SMEMBERS", ()),
    "zset": ("ZRANGE", (0, -1, "WITHSCORES")),
    "hash": ("HGETALL", ()),
}


async def read_values(
    client: Client, infos: Sequence[KeyInfo], features: ValueFeatures
) -> list[HashedValue | None]:
    """Returns the values in order. A value is None if its key is missing, changed its type or moved to another node.

    Any other error reply, such as a missing permission, is raised.
    """
    small = [info for info in infos if not info.large and info.kind in READ_COMMANDS]
    commands = [(READ_COMMANDS[info.kind][0], info.key, *READ_COMMANDS[info.kind][1]) for info in small]
    answers = await _pipeline_by_key(client, commands)
    expiries: dict[bytes, list[int]] = {}
    if features.fields_expire or features.members_expire:
        expiring = [info for info in small if features.reads_expiries(info.kind) and answers[info.key]]
        commands = [_expiry_query(info, answers[info.key]) for info in expiring]
        expiries = {key: reply for key, reply in (await _pipeline_by_key(client, commands)).items() if reply}
    values: list[HashedValue | None] = []
    for info in infos:
        if info.key not in answers:
            values.append(await _read_in_pieces(client, info, features))
        elif answers[info.key] is None:
            values.append(None)
        else:
            piece = [answers[info.key]] if info.kind == "string" else answers[info.key]
            hasher = ValueHasher(info.kind)
            hasher.add_piece(piece, expiries.get(info.key))
            values.append(hasher.value(piece))
    return values


async def _pipeline_by_key(client: Client, commands: Sequence[tuple[Any, ...]]) -> dict[bytes, Any]:
    """Returns key -> reply. The reply is None if the key changed its type or moved to another node."""
    answers = {}
    for command, answer in zip(commands, await client.pipeline(commands) if commands else [], strict=True):
        if isinstance(answer, ReplyError) and answer.code not in _KEY_CHANGED_CODES:
            raise answer
        answers[command[1]] = None if isinstance(answer, ReplyError) else answer
    return answers


async def _read_in_pieces(client: Client, info: KeyInfo, features: ValueFeatures) -> HashedValue | None:
    try:
        if info.kind == "stream":
            digest = await stream_digest(
                client, info.key, counters=features.stream_counters, replica=features.target_is_replica
            )
            return HashedValue(digest) if digest else None
        if info.kind == "vectorset":
            return await _hash_vector_set(client, info.key)
        if info.of_module and not features.module_values:
            return HashedValue(b"")
        # A module type is opaque: hash its payload without the trailing version and checksum.
        if info.kind not in READ_COMMANDS:
            dump = await client.call("DUMP", info.key)
            return HashedValue(_hash(dump[:-10])) if dump else None
        length_command = {"set": "SCARD", "zset": "ZCARD", "hash": "HLEN"}.get(info.kind)
        expiring = features.reads_expiries(info.kind)
        # SCAN might return an element twice while the server rehashes the collection. If so, read the collection again.
        for _ in range(20):
            hasher = ValueHasher(info.kind)
            before = await client.call(length_command, info.key) if length_command else 0
            async for piece in pieces(client, info):
                hasher.add_piece(piece, await field_expiries(client, info, piece) if expiring else None)
            if length_command is None or hasher.count == before:
                break
            if (
                await client.call(length_command, info.key) != before
            ):  # it is being written, and would differ again
                break
        return hasher.value()  # a value that keeps changing is later reported as different
    except ReplyError as error:
        if error.code not in _KEY_CHANGED_CODES:
            raise
        return None


async def _hash_vector_set(client: Client, key: bytes) -> HashedValue | None:
    """Hashes the names, vectors and attributes of a vector set.

    Its DUMP payload is not suitable, because it includes the search graph, which each server builds at random.
    """
    hasher = ValueHasher("set")
    names = await client.call("VRANDMEMBER", key, await client.call("VCARD", key))
    for first in range(0, len(names), _PIECE_ELEMENTS):
        piece = names[first : first + _PIECE_ELEMENTS]
        vectors = await client.all([("VEMB", key, name, "RAW") for name in piece])
        attributes = await client.all([("VGETATTR", key, name) for name in piece])
        hasher.add_piece([repr(row).encode() for row in zip(piece, vectors, attributes, strict=True)])
    return hasher.value()


#: Type -> the commands that read, set and remove the expiry of its elements, and the word before their names.
ELEMENT_EXPIRY = {
    "hash": ("HPEXPIRETIME", "HPEXPIREAT", "HPERSIST", "FIELDS"),
    "set": ("SPEXPIRETIME", "SPEXPIREAT", "SPERSIST", "MEMBERS"),
}


def element_names(kind: str, piece: Sequence[bytes]) -> Sequence[bytes]:
    return piece[::2] if kind == "hash" else piece


def _expiry_query(info: KeyInfo, piece: Sequence[bytes]) -> tuple[Any, ...]:
    (command, _, _, word), names = ELEMENT_EXPIRY[info.kind], element_names(info.kind, piece)
    return command, info.key, word, len(names), *names


async def field_expiries(client: Client, info: KeyInfo, piece: Sequence[bytes]) -> list[int]:
    """Returns the expiry of each field or member in the piece: milliseconds since 1970, or -1 for never."""
    times: list[int] = await client.call(*_expiry_query(info, piece)) if piece else []
    return times


async def pieces(client: Client, info: KeyInfo) -> AsyncIterator[list[bytes]]:
    """Yields a large value in pieces. Fields and values, or members and scores, alternate as in the reply."""
    if info.kind in ("string", "list"):
        command, size = ("GETRANGE", _PIECE_BYTES) if info.kind == "string" else ("LRANGE", _PIECE_ELEMENTS)
        for offset in itertools.count(0, size):
            answer = await client.call(command, info.key, offset, offset + size - 1)
            if answer or (info.kind == "string" and not offset and await client.call("EXISTS", info.key)):
                yield [answer] if info.kind == "string" else answer
            if len(answer) < size:
                return
    command = {"set": "SSCAN", "hash": "HSCAN", "zset": "ZSCAN"}[info.kind]
    cursor = b"0"
    while True:
        cursor, piece = await client.call(command, info.key, cursor, "COUNT", _PIECE_ELEMENTS)
        if piece:
            yield piece
        if cursor == b"0":
            return
