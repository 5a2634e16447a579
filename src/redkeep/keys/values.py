"""Reads values in a version-independent form, to compare two servers.

DUMP and DEBUG DIGEST both depend on a version's encodings, and most servers forbid DEBUG.

A digest covers the type and the elements. Lists and streams are hashed in order. Other collections use the sum of
their elements' digests, so they can be read in pieces and in any order. Scores are hashed as numbers, not as text.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import AsyncIterator, Iterable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from redkeep.errors import ReplyError
from redkeep.keys.streams import stream_digest

if TYPE_CHECKING:
    from redkeep.keys.primaries import Primary
    from redkeep.wire.client import Client

_MODULUS = 1 << 256
#: Values that use more bytes of memory are read and written in pieces, so that no command blocks a server.
LARGE = 256 << 10
#: Size of a piece: elements of a collection, bytes of a string.
PIECE, STRING_PIECE = 512, 1 << 20
_NEVER = -1


@dataclass(slots=True)  # one for each key; a frozen class is slower to create
class KeyInfo:
    """A key's metadata. ``expires``: milliseconds since 1970, or -1 for never."""

    key: bytes
    kind: str
    expires: int
    memory: int

    @property
    def large(self) -> bool:
        return self.memory > LARGE


@dataclass
class Value:
    """``texts``: the elements, if requested. ``fields_expiring``: number of hash fields with an expiry."""

    head: KeyInfo
    digest: bytes
    elements: int = 0
    fields_expiring: int = 0
    texts: list[bytes] = field(default_factory=list, repr=False)


class ValueFeatures(NamedTuple):
    """Optional parts of a value, read only if all compared servers support them. ``fields_expire``: expiry of hash
    fields. ``counts``: the stream counters added in 7.0. ``replica``: leave out what replication does not transmit.
    """

    fields_expire: bool
    counts: bool
    replica: bool = False


def _hash(*parts: bytes) -> bytes:
    """Hashes the parts with length prefixes, so that their boundaries are unambiguous."""
    return hashlib.sha256(b"".join([word for part in parts for word in (b"%d:" % len(part), part)])).digest()


class ValueHasher:
    """Computes the digest of one value piece by piece. Order matters only for strings and lists."""

    def __init__(self, kind: str) -> None:
        self._kind, self._ordered = kind, kind in ("string", "list")
        self._run = hashlib.sha256(kind.encode())
        self._sum = 0
        self.count = self.fields_expiring = 0

    def add_piece(self, piece: Sequence[bytes], ends: Sequence[int] | None) -> None:
        """Adds a piece from ``pieces``. ``ends``: expiry times of hash fields."""
        if self._kind == "string":
            self._run.update(piece[0])
            self.count = 1
        elif self._kind == "list":
            for element in piece:
                self._run.update(_hash(element))
            self.count += len(piece)
        elif self._kind == "set":
            self._add([(element,) for element in piece])
        elif self._kind == "zset":  # hash scores as numbers
            scores = [struct.pack(">d", float(score) + 0.0) for score in piece[1::2]]
            self._add(zip(piece[::2], scores, strict=True))
        else:
            times = [(b"%d" % end,) if end > 0 else () for end in ends or [_NEVER] * (len(piece) // 2)]
            self.fields_expiring += sum(map(len, times))
            self._add((*pair, *time) for *pair, time in zip(piece[::2], piece[1::2], times, strict=True))

    def _add(self, elements: Iterable[tuple[bytes, ...]]) -> None:
        for parts in elements:
            self.count += 1
            self._sum += int.from_bytes(_hash(*parts), "big")

    def value(self, head: KeyInfo, texts: Sequence[bytes]) -> Value | None:
        """Returns the value, or None if nothing was added because the key no longer exists."""
        if not self.count:
            return None
        total = b"%d" % self.count, (self._sum % _MODULUS).to_bytes(32, "big")
        digest = self._run.digest() if self._ordered else _hash(self._kind.encode(), *total)
        return Value(head, digest, self.count, self.fields_expiring, list(texts))


#: Reads type, expiry and memory of many keys: half the work of three commands per key, for client and server.
_KEY_INFO_SCRIPT = """
local found = {}
for i, key in ipairs(ARGV) do
  found[3 * i - 2] = redis.call('TYPE', key).ok
  found[3 * i - 1] = redis.call('%s', key)
  found[3 * i] = redis.call('MEMORY', 'USAGE', key)
end
return found"""


async def key_infos(node: Primary, keys: Sequence[bytes]) -> list[KeyInfo | None]:
    """Returns each key's metadata, or None if it is missing. Without PEXPIRETIME, expiry may be off by a few ms."""
    if not keys:
        return []
    command, now = await expiry_command(node)
    reply = None
    if node.scripts:
        reply = await run_script(node, _KEY_INFO_SCRIPT % command, keys)
    if reply is None:
        commands = [(*words, k) for k in keys for words in (("TYPE",), (command,), ("MEMORY", "USAGE"))]
        reply = await node.client.all(commands)
    infos: list[KeyInfo | None] = []
    for key, kind, expires, memory in zip(keys, reply[::3], reply[1::3], reply[2::3], strict=True):
        if kind == b"none" or expires == -2 or memory is None:
            infos.append(None)
        else:
            infos.append(
                KeyInfo(key, kind.decode("ascii", "replace"), expires + now if expires >= 0 else -1, memory)
            )
    return infos


async def expiry_command(node: Primary) -> tuple[str, int]:
    """Returns the command that reads a key's expiry, and the offset that turns its reply into ms since 1970."""
    if node.exact_expiry:
        return "PEXPIRETIME", 0
    seconds, micros = await node.client.call("TIME")
    return "PTTL", int(seconds) * 1000 + int(micros) // 1000


async def run_script(node: Primary, script: str, keys: Sequence[bytes]) -> Any:
    """Returns the script's reply, or None if this user may not run scripts or the node's hash slots are moving.

    Keys are passed in ARGV, so they may be in different hash slots as long as this node owns them all.
    """
    try:
        return await node.client.call("EVAL", script, 0, *keys)
    except ReplyError as error:
        if error.code in ("LOADING", "MASTERDOWN", "BUSY"):
            raise
        node.scripts = "non local key" in error.what
        return None


#: Type -> the command that reads a whole value: the words before and after the key.
READ_COMMANDS: dict[str, tuple[tuple[Any, ...], tuple[Any, ...]]] = {
    "string": (("GET",), ()),
    "list": (("LRANGE",), (0, -1)),
    "set": (("SMEMBERS",), ()),
    "zset": (("ZRANGE",), (0, -1, "WITHSCORES")),
    "hash": (("HGETALL",), ()),
}


async def values(
    client: Client, infos: Sequence[KeyInfo], features: ValueFeatures, *, texts: bool = False
) -> list[Value | ReplyError | None]:
    """Returns the values in order: None for a missing key, an error for a key that changed its type or moved to
    another node. Other errors, such as missing permissions, are raised.

    ``texts``: keep the elements (only the first ones of large values).
    """
    small = [h for h in infos if not h.large and h.kind in READ_COMMANDS]
    answers: dict[bytes, Any] = {}
    if small:
        commands = [(*READ_COMMANDS[h.kind][0], h.key, *READ_COMMANDS[h.kind][1]) for h in small]
        answers = dict(zip((h.key for h in small), await client.pipeline(commands), strict=True))
    ends = await _batch_field_expiries(client, small, answers) if features.fields_expire else {}
    result: list[Value | ReplyError | None] = []
    for head in infos:
        answer = answers.get(head.key)
        if head.key not in answers:
            result.append(await _read_in_pieces(client, head, features, texts=texts))
        elif answer is None or isinstance(answer, ReplyError):
            result.append(answer)
        else:
            piece = [answer] if head.kind == "string" else answer
            hasher = ValueHasher(head.kind)
            hasher.add_piece(piece, ends.get(head.key))
            result.append(hasher.value(head, piece if texts else []))
    for value in result:
        if isinstance(value, ReplyError) and value.code not in _CHANGED:
            raise value
    return result


async def _batch_field_expiries(
    client: Client, small: Sequence[KeyInfo], answers: dict[bytes, Any]
) -> dict[bytes, list[int]]:
    hashes = [
        (h.key, answers[h.key][::2]) for h in small if h.kind == "hash" and isinstance(answers[h.key], list)
    ]
    hashes = [(key, names) for key, names in hashes if names]
    commands = [("HPEXPIRETIME", key, "FIELDS", len(names), *names) for key, names in hashes]
    replies = await client.pipeline(commands) if commands else []
    return {key: reply for (key, _), reply in zip(hashes, replies, strict=True) if isinstance(reply, list)}


async def _read_in_pieces(
    client: Client, head: KeyInfo, features: ValueFeatures, *, texts: bool
) -> Value | ReplyError | None:
    try:
        if head.kind == "stream":
            stream = await stream_digest(client, head.key, counts=features.counts, replica=features.replica)
            return Value(head, stream[0], stream[1]) if stream else None
        if head.kind == "vectorset":
            return await _vector_set(client, head)
        # A module type is opaque: hash its payload without the trailing version and checksum.
        if head.kind not in READ_COMMANDS:
            dump = await client.call("DUMP", head.key)
            return Value(head, _hash(dump[:-10]), 1) if dump else None
        # SCAN may return an element twice while the server rehashes the collection. If so, read it again.
        for _ in range(20):
            hasher = ValueHasher(head.kind)
            kept: list[bytes] = []
            async for piece in pieces(client, head):
                timed = head.kind == "hash" and features.fields_expire
                hasher.add_piece(piece, await field_expiries(client, head.key, piece) if timed else None)
                if texts and len(kept) < PIECE:
                    kept += piece
            length = _LENGTHS.get(head.kind)
            if length is None or hasher.count == await client.call(length, head.key):
                break
    except ReplyError as error:
        return error
    return hasher.value(head, kept)  # a value that keeps changing shows as a difference


async def _vector_set(client: Client, head: KeyInfo) -> Value | None:
    """Hashes names, vectors and attributes. DUMP includes the search graph, which each server builds at random."""
    hasher, key = ValueHasher("set"), head.key
    names = await client.call("VRANDMEMBER", key, await client.call("VCARD", key))
    for first in range(0, len(names), PIECE):
        piece = names[first : first + PIECE]
        vectors = await client.all([("VEMB", key, name, "RAW") for name in piece])
        attributes = await client.all([("VGETATTR", key, name) for name in piece])
        hasher.add_piece([repr(row).encode() for row in zip(piece, vectors, attributes, strict=True)], None)
    return hasher.value(head, ())


#: Error codes for a key that changed its type or moved to another node.
_CHANGED = ("WRONGTYPE", "MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN")
_LENGTHS = {"set": "SCARD", "zset": "ZCARD", "hash": "HLEN"}


async def field_expiries(client: Client, key: bytes, piece: Sequence[bytes]) -> list[int]:
    """Returns the expiry of each hash field in the piece: milliseconds since 1970, or -1 for never."""
    names = piece[::2]
    times: list[int] = await client.call("HPEXPIRETIME", key, "FIELDS", len(names), *names) if names else []
    return times


async def pieces(client: Client, head: KeyInfo) -> AsyncIterator[list[bytes]]:
    """Yields a large value in pieces. Fields and values, or members and scores, alternate as in the reply."""
    offset, cursor = 0, b"0"
    while head.kind in ("string", "list"):
        size = STRING_PIECE if head.kind == "string" else PIECE
        answer = await client.call(
            "GETRANGE" if head.kind == "string" else "LRANGE", head.key, offset, offset + size - 1
        )
        if answer:
            yield [answer] if head.kind == "string" else answer
        if len(answer) < size:
            return
        offset += size
    command = {"set": "SSCAN", "hash": "HSCAN", "zset": "ZSCAN"}[head.kind]
    while True:
        cursor, piece = await client.call(command, head.key, cursor, "COUNT", PIECE)
        if piece:
            yield piece
        if cursor == b"0":
            return
