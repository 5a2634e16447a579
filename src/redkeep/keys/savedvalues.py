"""Overwrites a key only while it has a value that was saved for an undo. The check and the write are one atomic step.

A small value is known by the hash of its DUMP payload, which a script checks. DUMP would block the server for a large
value. That is known by the digest of ``values.py``, and is read under WATCH.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Iterable, Sequence
from typing import Any

from redkeep.errors import ReplyError
from redkeep.keys.primaries import REDIRECTED, Primaries, Primary
from redkeep.keys.scanning import split_by_size
from redkeep.keys.values import KeyInfo, ValueFeatures, key_infos, read_values, run_script

#: The length of a packed hash.
HASH_DIGITS = 16
_FEATURES = ValueFeatures(
    fields_expire=True, stream_counters=False, target_is_replica=False, members_expire=True
)
#: EXPIRY is replaced. The last ten bytes of a payload are its version and its checksum.
_STATE = """
local function state(key)
  local payload = redis.call('DUMP', key)
  return payload and redis.sha1hex(payload:sub(1, -11)) .. ' ' .. string.format('%.0f', EXPIRY)
end
"""
_READ = "local states = {} for i, key in ipairs(ARGV) do states[i] = state(key) end return states"
_WRITE = "if state(KEYS[1]) ~= ARGV[1] then return false end return redis.pcall(unpack(ARGV, 2))"


def pack(hashes: Iterable[int]) -> str:
    return "".join(f"{each:0{HASH_DIGITS}x}" for each in hashes)


def unpack(text: str) -> set[int]:
    return {int(text[at : at + HASH_DIGITS], 16) for at in range(0, len(text), HASH_DIGITS)}


def key_hash(database: int, key: bytes, state: bytes = b"") -> int:
    text = b"%d %d %b%b" % (database, len(key), key, state)
    return int.from_bytes(hashlib.blake2b(text, digest_size=HASH_DIGITS // 2).digest())


class SavedValues:
    """Each ``node`` is a primary of the deployment, and its selected database counts."""

    def __init__(self) -> None:
        #: the ``key_hash`` of each saved key, with its value and expiry
        self.fingerprints: set[int] = set()
        #: the ``key_hash`` of each key that ``overwrite`` has changed
        self.overwritten: set[int] = set()
        #: WATCH needs a connection that no other task uses.
        self._watching: dict[str, Primary] = {}
        self._lock = asyncio.Lock()

    def add_payload(self, node: Primary, info: KeyInfo, payload: bytes) -> None:
        digest = hashlib.sha1(payload[:-10], usedforsecurity=False).hexdigest().encode()
        self.fingerprints.add(key_hash(node.database, info.key, _state(node, info, digest)))

    async def add_values(self, node: Primary, holder: Primary, keys: Sequence[bytes]) -> None:
        """Adds the values that these keys have on ``holder``, such as the server with their saved copies."""
        for infos in split_by_size(await key_infos(holder, keys)):
            values = await read_values(holder.client, infos, _FEATURES.on(holder))
            for info, value in zip(infos, values, strict=True):
                if value:
                    self.fingerprints.add(key_hash(node.database, info.key, _state(node, info, value.digest)))

    async def add_present(self, node: Primary, keys: Sequence[bytes]) -> None:
        """Adds the values that these keys have now."""
        states = await _small_states(node, keys)
        self.fingerprints.update(key_hash(node.database, key, state) for key, state in states.items())
        await self.add_values(node, node, [key for key in keys if key not in states])

    async def overwrite(self, target: Primaries, writes: Sequence[tuple[bytes, Sequence[Any]]]) -> list[Any]:
        """``writes`` are keys, each with its command. Returns the replies; ``None`` for a key that has changed."""
        answers: dict[int, Any] = {}

        async def write_to(node: Primary, indexes: list[int]) -> None:
            states = await _small_states(node, [writes[i][0] for i in indexes])
            script, commands = _script(node, _WRITE), dict[int, Sequence[Any]]()
            for i in indexes:
                key, command = writes[i]
                if key in states and key_hash(node.database, key, states[key]) in self.fingerprints:
                    commands[i] = ("EVAL", script, 1, key, states[key], *command)
            replies = await node.client.pipeline(list(commands.values())) if commands else []
            for i, reply in zip(commands, replies, strict=True):
                if not (isinstance(reply, ReplyError) and reply.code in REDIRECTED):
                    answers[i] = reply
            for i in indexes:
                if i not in answers:
                    answers[i] = await self._write_watched(node, *writes[i])
                if answers[i] is not None and not isinstance(answers[i], ReplyError):
                    self.overwritten.add(key_hash(node.database, writes[i][0]))

        async def write_rest() -> None:
            rest = [i for i in range(len(writes)) if i not in answers]
            for node, indexes in target.by_node([writes[i][0] for i in rest]):
                await write_to(node, [rest[i] for i in indexes])

        await target.retry_redirects(write_rest)
        return [answers[i] for i in range(len(writes))]

    async def _write_watched(self, node: Primary, key: bytes, command: Sequence[Any]) -> Any:
        async with self._lock:
            own = self._watching.get(node.name)
            if own is None or not await own.client.is_usable():
                assert node.connect_again is not None
                own = self._watching[node.name] = await node.connect_again()
            await Primaries(own.name, [own]).select(node.database)
            await own.client.all([("UNWATCH",), ("WATCH", key)])
            present = SavedValues()
            await present.add_values(node, own, [key])
            if not present.fingerprints & self.fingerprints:
                return None
            _, queued, replies = await own.client.pipeline([("MULTI",), command, ("EXEC",)])
        if isinstance(refusal := queued if isinstance(queued, ReplyError) else replies, ReplyError):
            if refusal.code in REDIRECTED:
                raise refusal
            return refusal
        return replies[0] if isinstance(replies, list) else None


def _state(node: Primary, info: KeyInfo, digest: bytes) -> bytes:
    """Before 7.0, a server tells no exact expiry. Then only its existence counts."""
    return b"%b %d" % (digest, info.expires if node.exact_expiry else min(info.expires, 0))


def _script(node: Primary, body: str) -> str:
    expiry = "redis.call('PEXPIRETIME', key)" if node.exact_expiry else "math.min(redis.call('PTTL', key), 0)"
    return _STATE.replace("EXPIRY", expiry) + body


async def _small_states(node: Primary, keys: Sequence[bytes]) -> dict[bytes, bytes]:
    """Leaves out missing and large keys, and all keys of a server that runs no scripts."""
    states: dict[bytes, bytes] = {}
    for infos in split_by_size(await key_infos(node, keys)):
        small = [info.key for info in infos if not info.large]
        found = await run_script(node, _script(node, _READ), small)
        states |= {key: state for key, state in zip(small, found or (), strict=False) if state}
    return states
