"""Builds the commands that write a value: either RESTORE, or ordinary write commands on a temporary key."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import Any

from redkeep.errors import WireError
from redkeep.keys.datafiles.checksum import crc64
from redkeep.keys.entrysizes import may_have_such_value
from redkeep.keys.newer import LAST_COMMON_TYPE
from redkeep.keys.values import (
    ELEMENT_EXPIRY,
    READ_COMMANDS,
    HashedValue,
    KeyInfo,
    element_names,
    field_expiries,
    pieces,
)
from redkeep.messages import tr
from redkeep.model.engine.versions import Engine
from redkeep.model.slots import hash_tag, key_slot
from redkeep.wire.client import Client

_TEMPORARY_MARK = b":redkeep-copy:"
#: Prefixes of the error replies if our ACL user cannot run RESTORE.
NO_RESTORE = ("NOPERM", "ERR unknown command")
#: Prefixes of the error replies if the server does not support the payload's format.
BAD_PAYLOAD = ("ERR DUMP payload version", "ERR Bad data format")


def restore_command(info: KeyInfo, payload: bytes) -> tuple[Any, ...]:
    if info.expires < 0:
        return (b"RESTORE", info.key, b"0", payload)
    return (b"RESTORE", info.key, info.expires, payload, b"ABSTTL")


def payload_for(payload: bytes, source: Engine, targets: Sequence[Engine]) -> bytes | None:
    """Returns the DUMP payload in the form to send to these engines, or ``None`` if they cannot read it.

    A server rejects a payload of a newer RDB version. If the payload's type (its first byte) has the same format in
    both versions, it is enough to change the payload's version number.
    """
    if any(target.misreads(source) for target in targets) and may_have_such_value(payload):
        return None
    if all(target.reads_format_of(source) for target in targets):
        return payload
    version = min(target.reads_rdb_of(source) for target in targets)
    return with_rdb_version(payload, version) if payload[0] <= LAST_COMMON_TYPE else None


def with_rdb_version(payload: bytes, version: int) -> bytes:
    """Returns the DUMP payload with another RDB version, and with the matching checksum.

    A payload ends in 2 bytes of version and 8 bytes of checksum (cluster.c: createDumpPayload). CRC-64 is linear, so
    the new checksum is the old checksum XOR the CRC of the changed bits.
    """
    before = int.from_bytes(payload[-10:-8], "little")
    checksum = int.from_bytes(payload[-8:], "little") ^ crc64((before ^ version).to_bytes(2, "little"))
    return payload[:-10] + version.to_bytes(2, "little") + checksum.to_bytes(8, "little")


def write_commands(info: KeyInfo, value: HashedValue) -> list[tuple[Any, ...]]:
    """Returns the commands that write a small value without overwriting an existing key.

    A string needs one SET with NX and PXAT (Redis 6.2 or later). Other types are written to a temporary key first.
    """
    if info.kind == "string":
        expiry = ("PXAT", info.expires) if info.expires >= 0 else ()
        return [("SET", info.key, value.elements[0], "NX", *expiry)]
    temporary = temporary_key(info.key)
    steps = [("UNLINK", temporary), _add_command(info.kind, temporary, value.elements)]
    steps += [("PEXPIREAT", temporary, info.expires)] if info.expires >= 0 else []
    return [*steps, ("RENAMENX", temporary, info.key)]


def _add_command(kind: str, key: bytes, piece: Sequence[bytes]) -> tuple[Any, ...]:
    if kind == "zset":  # replies have the member first, but ZADD takes the score first
        piece = [word for i in range(0, len(piece), 2) for word in (piece[i + 1], piece[i])]
    command = {"string": "APPEND", "list": "RPUSH", "set": "SADD", "zset": "ZADD", "hash": "HSET"}[kind]
    return (command, key, *piece)


def temporary_key(key: bytes) -> bytes:
    """Returns a temporary name in the key's hash slot.

    The name depends only on the key, so that the next run finds what an interrupted run has left behind.
    """
    mark = _TEMPORARY_MARK + hashlib.sha256(key).hexdigest()[:24].encode()
    begin = key.find(b"{")
    end = key.find(b"}", begin + 1) if begin >= 0 else -1
    if end > begin + 1:  # the key has a hash tag
        return b"{" + key[begin + 1 : end] + b"}" + mark
    if b"}" not in key and key:  # the whole key can serve as a hash tag
        return b"{" + key + b"}" + mark
    return b"{" + hash_tag(key_slot(key)).encode() + b"}" + mark


async def write_pieces(
    source: Client, target: Client, info: KeyInfo, temporary: bytes, *, fields_expire: bool
) -> None:
    """Copies a value to the key ``temporary``, piece by piece. ``fields_expire``: also copy the expiry of its elements."""
    if info.kind not in READ_COMMANDS:
        raise WireError(
            tr(
                "the key {key!r} has the type {kind}, which the target does not accept",
                key=info.key[:60],
                kind=info.kind,
            ),
            where=tr("the target"),
            next=tr("load the same module on the target, in the same or a newer version"),
        )
    async for piece in pieces(source, info):
        await target.call(*_add_command(info.kind, temporary, piece))
        if fields_expire:
            _, command, _, word = ELEMENT_EXPIRY[info.kind]
            times = await field_expiries(source, info, piece)
            expiries = zip(element_names(info.kind, piece), times, strict=False)
            # -2 means that the field has expired since it was read. A time in the past deletes it in the target too.
            await target.all([(command, temporary, max(at, 1), word, 1, n) for n, at in expiries if at != -1])
