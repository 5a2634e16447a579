"""Copies keys from running servers into a deployment, without losing existing keys or blocking on large ones.

A small value is written with RESTORE if the target accepts its DUMP payload, and so is a large value that no other
command can write. Other values are built in pieces under a temporary name in the same hash slot, and then renamed with
RENAMENX. An existing key is overwritten only if the caller asks for that.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from redkeep.errors import RedkeepError, RefusedError, ReplyError, WireError
from redkeep.keys.comparing import common_features, differences
from redkeep.keys.fitting import require_storable
from redkeep.keys.newer import marked_keys, set_marks
from redkeep.keys.primaries import REDIRECTED, Primaries, Primary
from redkeep.keys.savedvalues import SavedValues
from redkeep.keys.scanning import for_each_batch, map_databases, split_by_size
from redkeep.keys.streams import copy_stream, needs_payload
from redkeep.keys.values import READ_COMMANDS, KeyInfo, key_infos, read_values
from redkeep.keys.writing import (
    BAD_PAYLOAD,
    NO_RESTORE,
    payload_for,
    restore_command,
    temporary_key,
    write_commands,
    write_pieces,
)
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.engine.versions import Capability
from redkeep.model.events import Emit, ignore
from redkeep.model.keys.typedpatterns import Patterns
from redkeep.run.progress import ProgressMeter
from redkeep.wire import replies
from redkeep.wire.client import Client


@dataclass
class CopyResult:
    """The numbers of keys, by what happened to them."""

    written: int = 0  # the target did not have the key
    replaced: int = 0  # the target had a different value, which was overwritten
    same: int = 0  # the target already had the same value
    kept: int = 0  # the target had a different value, and keeps it
    gone: int = 0  # the key expired or was deleted in the source during the copy
    #: Pending entries of streams that could not be recreated, because the source changed during the copy.
    pending_lost: int = 0
    #: If false, ordinary write commands were used instead.
    restore_allowed: bool = True


async def copy(
    source: Primaries,
    target: Primaries,
    *,
    match: Patterns = "*",
    databases: Mapping[int, int] | None = None,
    replace: bool = False,
    then: Callable[[Primary, list[bytes], list[KeyInfo | None]], Awaitable[None]] | None = None,
    rebuilt: set[int] | None = None,
    saved: SavedValues | None = None,
    emit: Emit = ignore,
) -> CopyResult:
    """Copies every key with its value and expiry. Safe to run again after an interruption.

    Only keys that match the glob pattern ``match`` are copied. ``databases`` maps each source database to a target
    database; by default, each database is copied to the database of the same number. If ``replace`` is true, keys
    that have a different value in the target are overwritten. ``then`` is called after each batch, with the source's
    node, the keys, and their ``key_infos``. ``rebuilt`` gets the hash of each key name that RESTORE has not written.
    With ``saved``, only these values are overwritten, and other keys count as kept.

    Raises ``RefusedError`` before writing if the target lacks a database or memory, or cannot store a key. Raises
    ``WireError`` for failures that affect all keys (memory, permissions, a lost connection).
    """
    mapping = await map_databases(source, target, databases)
    await require_storable(source, target, match=match, databases=mapping)
    total = sum(source.databases.get(d, 0) for d in mapping)
    if match == "*" and not replace:
        share_of_keys = total / max(1, sum(source.databases.values()))
        require_memory(source.memory * share_of_keys, target)
    progress = ProgressMeter(tr("copying"), total, emit, keys=True)
    copier = _Copier(source, target, replace=replace, saved=saved)
    copier.rebuilt = rebuilt

    async def copy_batch(node: Primary, keys: list[bytes]) -> None:
        infos = await key_infos(node, keys)
        await copier.copy_described(node, infos)
        if then:
            await then(node, keys, infos)
        progress.add(len(keys))

    for database, target_database in mapping.items():
        await source.select(database)
        await target.select(target_database)
        await for_each_batch(source, copy_batch, match)
    progress.end()
    return copier.result


async def copy_keys(
    source: Primaries,
    target: Primaries,
    node: Primary,
    keys: Sequence[bytes],
    *,
    replace: bool = False,
    saved: SavedValues | None = None,
) -> CopyResult:
    """Copies these keys of the source's ``node``, between the currently selected databases, as ``copy`` does."""
    copier = _Copier(source, target, replace=replace, saved=saved)
    await copier.copy(node, keys)
    return copier.result


async def copy_described(
    source: Primaries, target: Primaries, node: Primary, infos: Sequence[KeyInfo | None]
) -> None:
    """Like ``copy_keys``, for a caller that has the result of ``key_infos``."""
    await _Copier(source, target, replace=False).copy_described(node, infos)


async def save_keys(
    source: Primaries, into: Primaries, node: Primary, keys: Sequence[bytes], saved: SavedValues
) -> int:
    """Copies keys into an empty temporary server, and adds exactly those values to ``saved``. Returns their number."""
    copier, rebuilt = _Copier(source, into, replace=False), set[int]()
    copier.rebuilt, copier.on_payload = rebuilt, partial(saved.add_payload, node)
    await copier.copy(node, keys)
    by_value = [key for key in keys if hash(key) in rebuilt or not node.allows_scripts]
    await saved.add_values(node, into.nodes[0], by_value)
    return copier.result.written


async def copy_functions(source: Primaries, target: Primaries, *, replace: bool) -> dict[str, str]:
    """Copies every function library to every primary. Returns library -> the target's error, or ""."""
    codes = {}
    try:
        for node in source.nodes:
            for library in await node.client.call("FUNCTION", "LIST", "WITHCODE"):
                fields = dict(zip(library[::2], library[1::2], strict=True))
                codes[fields[b"library_name"]] = fields[b"library_code"]
    except ReplyError:  # servers before 7.0 have no functions
        return {}
    errors = {}
    for name, code in codes.items():
        command = ("FUNCTION", "LOAD", *(["REPLACE"] if replace else []), code)
        answers = [(await node.client.pipeline([command]))[0] for node in target.nodes]
        refused = next((a.what for a in answers if isinstance(a, ReplyError)), "")
        errors[replies.text(name)] = refused
    return errors


def require_memory(memory: float, target: Primaries) -> None:
    """Raises ``RefusedError`` if, by a rough estimate, adding ``memory`` bytes would cause OOM errors or evictions."""
    per_node = memory / len(target.nodes)
    for node in target.nodes:
        limit = int(node.info.get("maxmemory") or 0)
        free = limit - int(node.info.get("used_memory") or 0)
        if limit and per_node > free:
            raise RefusedError(
                tr(
                    "the keys need about {needed:.0f} MiB on this server, "
                    "but only {free:.0f} MiB are left below maxmemory",
                    needed=per_node / 2**20,
                    free=max(0, free) / 2**20,
                ),
                where=node.name,
                next=tr("raise maxmemory, or use a deployment with more memory"),
            )


class _Copier:
    """Copies batches of keys, and counts the outcomes in ``result``. A ``node`` parameter is a primary of the source."""

    def __init__(
        self, source: Primaries, target: Primaries, *, replace: bool, saved: SavedValues | None = None
    ) -> None:
        self.target, self.replace, self.saved = target, replace, saved
        #: called for each key that RESTORE has added
        self.on_payload: Callable[[KeyInfo, bytes], None] = lambda info, payload: None
        self.features = common_features(source, target)
        #: Whose elements get their expiry. Without support in the target, the comparison reports such a value.
        self.expiring_kinds = {
            kind
            for kind, capability in (("hash", Capability.FIELD_TTL), ("set", Capability.MEMBER_TTL))
            if self.features.reads_expiries(kind)
            and source.supports(capability)
            and target.supports(capability)
        }
        self.result = CopyResult()
        self.rebuilt: set[int] | None = None
        #: whether SET has the option PXAT; every version with the command PEXPIRETIME has that option
        self.has_pxat = target.supports(Capability.EXPIRETIME)

    async def copy(self, node: Primary, keys: Sequence[bytes]) -> None:
        await self.copy_described(node, await key_infos(node, keys))

    async def copy_described(self, node: Primary, infos: Sequence[KeyInfo | None]) -> None:
        """Tries RESTORE first, then pipelined write commands. Writes the remaining keys one by one, in pieces."""
        self.result.gone += infos.count(None)
        for portion in split_by_size(infos):
            large = [info for info in portion if info.large and await _has_pieces(node, info)]
            whole = [info for info in portion if info not in large] if large else portion
            remaining = await self._restore(node, whole) if self.result.restore_allowed else whole
            if self.rebuilt is not None:
                self.rebuilt.update(hash(info.key) for info in (*remaining, *large))
            simple = [info for info in remaining if info.kind in READ_COMMANDS]
            one_by_one = await self._write_by_commands(node, simple)
            one_by_one += [info for info in remaining if info.kind not in READ_COMMANDS]
            one_by_one += large
            for info in one_by_one:
                await self._copy_in_pieces(node, info)
            if marked := await marked_keys(node, portion):
                await self._mark(marked)

    async def _mark(self, infos: Sequence[KeyInfo]) -> None:
        """Raises ``WireError`` if the target has no such marks. ``fitting.py`` refuses those that exist beforehand."""
        try:
            await set_marks(self.target, infos)
        except ReplyError as error:
            raise _write_error(error, infos[0].key) from None

    async def _restore(self, node: Primary, infos: Sequence[KeyInfo]) -> list[KeyInfo]:
        """Writes keys with RESTORE. Returns the keys that must be written with other commands."""
        if not infos:
            return []
        dumps, _ = await node.client.for_keys([info.key for info in infos], [("DUMP", None)])
        payloads = [(info, d) for info, d in zip(infos, dumps, strict=True) if isinstance(d, bytes)]
        refused = []
        if len(payloads) < len(infos):
            refused = [info for info, d in zip(infos, dumps, strict=True) if isinstance(d, ReplyError)]
            self.result.gone += dumps.count(None)
        source_engine, engines = node.engine, [n.engine for n in self.target.nodes]
        if not all(engine.loads_from(source_engine) for engine in engines):
            converted = [(info, payload_for(d, source_engine, engines)) for info, d in payloads]
            refused += [info for info, d in converted if d is None]
            payloads = [(info, d) for info, d in converted if d is not None]
        existing: list[tuple[KeyInfo, bytes]] = []
        for payload, answer in zip(payloads, await self._send_restores(payloads), strict=True):
            if not isinstance(answer, ReplyError):
                self.result.written += 1
                self.on_payload(*payload)
                if payload[0].small:
                    payload[0].payload = payload[1]
            elif answer.code == "BUSYKEY":
                existing.append(payload)
            else:
                self._handle_restore_error(payload[0], answer)
                refused.append(payload[0])
        if not existing:
            return refused
        compared = await differences(node, self.target, [info for info, _ in existing], self.features)
        self.result.same += compared.count("")
        self.result.gone += compared.count("gone")
        differing = [dump for dump, what in zip(existing, compared, strict=True) if what not in ("", "gone")]
        if not self.replace:
            self.result.kept += len(differing)
            return refused
        if self.saved:
            writes = [(info.key, (*restore_command(info, dump), "REPLACE")) for info, dump in differing]
            answers = await self.saved.overwrite(self.target, writes)
        else:
            answers = await self._send_restores(differing, "REPLACE")
        for (info, _), answer in zip(differing, answers, strict=True):
            if answer is None:
                self.result.kept += 1
            elif isinstance(answer, ReplyError):
                self._handle_restore_error(info, answer)
                refused.append(info)
            else:
                self.result.replaced += 1
        return refused

    def _handle_restore_error(self, info: KeyInfo, error: ReplyError) -> None:
        """Raises ``WireError``, unless commands other than RESTORE can still write the key."""
        if error.what.startswith(NO_RESTORE):
            self.result.restore_allowed = False  # do not try RESTORE again
        elif not error.what.startswith(BAD_PAYLOAD):
            raise _write_error(error, info.key)

    async def _send_restores(self, payloads: Sequence[tuple[KeyInfo, bytes]], *options: str) -> list[Any]:
        """Sends each RESTORE to the node that owns the key, and retries while hash slots move."""
        commands = [restore_command(info, payload) + options for info, payload in payloads]
        answers: list[Any] = [None] * len(payloads)
        waiting = list(range(len(payloads)))

        async def send_to(owner: Primary, indexes: list[int]) -> None:
            batch = await owner.client.pipeline([commands[i] for i in indexes])
            for i, answer in zip(indexes, batch, strict=True):
                answers[i] = answer

        async def send() -> None:
            owners = self.target.by_node([commands[i][1] for i in waiting])
            await asyncio.gather(
                *(send_to(owner, [waiting[i] for i in indexes]) for owner, indexes in owners)
            )
            waiting[:] = [
                i for i in waiting if isinstance(answers[i], ReplyError) and answers[i].code in REDIRECTED
            ]
            if waiting:
                raise answers[waiting[0]]

        if payloads:
            await self.target.retry_redirects(send)
        return answers

    async def _write_by_commands(self, node: Primary, infos: Sequence[KeyInfo]) -> list[KeyInfo]:
        """Writes small values with pipelined commands. Returns the keys that must be written one by one."""
        if not infos:
            return []
        writes: list[tuple[KeyInfo, list[tuple[Any, ...]]]] = []  # each key with the commands that write it
        one_by_one: list[KeyInfo] = []
        values = await read_values(node.client, infos, self.features.on(node))
        for info, value in zip(infos, values, strict=True):
            if value is None:
                self.result.gone += 1
            elif value.fields_expire or (info.kind == "string" and not self.has_pxat):
                one_by_one.append(info)
            else:
                writes.append((info, write_commands(info, value)))

        async def write_to(owner: Primary, indexes: list[int]) -> None:
            own_writes = [writes[i] for i in indexes]
            answers = iter(await owner.client.pipeline([c for _, commands in own_writes for c in commands]))
            for info, commands in own_writes:
                results = [next(answers) for _ in commands]
                refused = next((a for a in results if isinstance(a, ReplyError)), None)
                if refused is None and results[-1] in (1, b"OK"):  # RENAMENX or SET NX has succeeded
                    self.result.written += 1
                elif refused is None or refused.code in REDIRECTED or "no such key" in refused.what:
                    one_by_one.append(info)  # the key exists, or its hash slot is moving
                else:
                    raise _write_error(refused, info.key)

        keys = [info.key for info, _ in writes]
        await asyncio.gather(*(write_to(owner, indexes) for owner, indexes in self.target.by_node(keys)))
        return one_by_one

    async def _copy_in_pieces(self, node: Primary, info: KeyInfo) -> None:
        """Writes the value to a temporary key, then renames that key."""
        try:
            await self.target.retry_redirects(
                lambda: self._copy_in_pieces_to(node, self.target.node_of(info.key).client, info)
            )
        except ReplyError as error:
            raise _write_error(error, info.key) from None

    async def _copy_in_pieces_to(self, node: Primary, target: Client, info: KeyInfo) -> None:
        temporary = temporary_key(info.key)
        exists, _ = await target.all([("EXISTS", info.key), ("UNLINK", temporary)])
        if exists:
            if (await differences(node, self.target, [info], self.features)) == [""]:
                self.result.same += 1
                return
            if not self.replace:
                self.result.kept += 1
                return
        pending_lost = 0
        if info.kind == "stream":
            counters = self.features.stream_counters
            pending_lost = await copy_stream(node.client, target, info.key, temporary, counters=counters)
        else:
            await write_pieces(
                node.client, target, info, temporary, fields_expire=info.kind in self.expiring_kinds
            )
        steps: list[tuple[Any, ...]] = [("PEXPIREAT", temporary, info.expires)] if info.expires >= 0 else []
        rename = ("RENAME" if exists else "RENAMENX", temporary, info.key)
        if exists and self.saved:
            await target.pipeline([("PING",), *steps])
            (renamed,) = await self.saved.overwrite(self.target, [(info.key, rename)])
        else:
            renamed = (await target.pipeline([*steps, rename]))[-1]
        if isinstance(renamed, ReplyError):
            if "no such key" not in renamed.what:
                raise renamed
            self.result.gone += 1  # expired, or deleted at the source
        elif not renamed:  # another client created or changed the key meanwhile
            await target.call("UNLINK", temporary)
            self.result.kept += 1
        else:
            self.result.pending_lost += pending_lost
            self.result.replaced += bool(exists)
            self.result.written += not exists


async def _has_pieces(node: Primary, info: KeyInfo) -> bool:
    """Whether commands other than RESTORE can write all of this value."""
    if info.kind == "stream":
        return not await needs_payload(node.client, info.key)
    return info.kind in READ_COMMANDS


def _write_error(error: ReplyError, key: bytes) -> RedkeepError:
    hints = {
        "OOM": tr("raise maxmemory on the target, and run the command again to resume"),
        "READONLY": tr("the target is a replica now: specify the primary, and run the command again"),
        "NOPERM": tr("use an account that may write all keys: --user"),
        "NOREPLICAS": tr(
            "the target's replicas are behind (min-replicas-to-write): wait, and run the command again"
        ),
        "MISCONF": tr(
            "the target cannot save its data: {check} says why; then run the command again",
            check=Run("check"),
        ),
        "LOADING": tr("the target is starting: run the command again in a moment"),
    }
    return WireError(
        tr("the target refuses the key {key}: {reason}", key=replies.text(key[:60]), reason=error.what),
        where=error.where or tr("the target"),
        next=hints.get(error.code, tr("run the command again to resume")),
    )
