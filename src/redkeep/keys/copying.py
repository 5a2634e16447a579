"""Copies keys from running servers into a deployment, without losing existing keys or blocking on large ones.

Small values are written with RESTORE if the target accepts the payload. Other values are built in pieces under a
temporary name in the same hash slot, then renamed. RENAMENX and RESTORE without REPLACE keep existing keys.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from redkeep.errors import RedkeepError, RefusedError, ReplyError, WireError
from redkeep.keys.comparing import common_features, differences
from redkeep.keys.primaries import REDIRECTED, Primaries, Primary
from redkeep.keys.scanning import for_each_batch, map_databases, split_by_size
from redkeep.keys.streams import copy_stream
from redkeep.keys.values import READ_COMMANDS, KeyInfo, key_infos, read_values
from redkeep.keys.writing import (
    restore_command,
    temporary_key,
    with_rdb_version,
    write_commands,
    write_pieces,
)
from redkeep.model.engine import Capability
from redkeep.model.events import Emit, ignore
from redkeep.run.progress import ProgressMeter
from redkeep.wire import replies
from redkeep.wire.client import Client

#: Prefixes of the error replies if this user cannot run RESTORE.
_NO_RESTORE = ("NOPERM", "ERR unknown command")
#: Prefixes of the error replies if the server does not support the payload's format.
_BAD_PAYLOAD = ("ERR DUMP payload version", "ERR Bad data format")
#: The highest RDB value type (rdb.h) that means the same in Redis and Valkey.
_LAST_COMMON_TYPE = 21


@dataclass
class CopyResult:
    """Key counts. ``written``: new in the target; ``replaced``: overwritten; ``same``: already equal; ``kept``:
    different in the target and not overwritten; ``gone``: expired at the source during the copy.

    ``pending_lost``: pending entries that were deleted from their stream; no command can recreate them.
    ``restored``: whether RESTORE was used, rather than ordinary write commands.
    """

    written: int = 0
    replaced: int = 0
    same: int = 0
    kept: int = 0
    gone: int = 0
    pending_lost: int = 0
    restored: bool = True


async def copy(
    source: Primaries,
    target: Primaries,
    *,
    match: str = "*",
    databases: Mapping[int, int] | None = None,
    replace: bool = False,
    emit: Emit = ignore,
) -> CopyResult:
    """Copies every key with its value and expiry. Safe to run again after an interruption.

    ``match``: a KEYS pattern. ``databases``: source database -> target database (default: all, same numbers).
    ``replace``: overwrite keys that have a different value in the target.

    Raises ``RefusedError`` before writing if the target lacks a database or memory, and ``WireError`` for failures
    that affect all keys (memory, permissions, a lost connection).
    """
    mapping = await map_databases(source, target, databases)
    total = sum(source.databases.get(d, 0) for d in mapping)
    if match == "*" and not replace:
        require_memory(source.memory * total / max(1, sum(source.databases.values())), target)
    progress = ProgressMeter("copying", total, emit, keys=True)
    copier = _Copier(source, target, replace=replace)

    async def copy_batch(node: Primary, keys: list[bytes]) -> None:
        await copier.copy(node, keys)
        progress.add(len(keys))

    for database, into in mapping.items():
        await source.select(database)
        await target.select(into)
        await for_each_batch(source, copy_batch, match)
    progress.end()
    return copier.copied


async def copy_keys(source: Primaries, target: Primaries, node: Primary, keys: Sequence[bytes]) -> CopyResult:
    """Copies these keys of one node between the currently selected databases."""
    copier = _Copier(source, target, replace=False)
    await copier.copy(node, keys)
    return copier.copied


async def copy_functions(source: Primaries, target: Primaries, *, replace: bool) -> dict[str, str]:
    """Copies every function library to every primary. Returns name -> the target's error, empty on success."""
    codes = {}
    try:
        for node in source.nodes:
            for library in await node.client.call("FUNCTION", "LIST", "WITHCODE"):
                fields = dict(zip(library[::2], library[1::2], strict=True))
                codes[fields[b"library_name"]] = fields[b"library_code"]
    except ReplyError:  # no functions before 7.0
        return {}
    errors = {}
    for name, code in codes.items():
        command = ("FUNCTION", "LOAD", *(["REPLACE"] if replace else []), code)
        answers = [(await node.client.pipeline([command]))[0] for node in target.nodes]
        refused = next((a.what for a in answers if isinstance(a, ReplyError)), "")
        errors[replies.text(name)] = refused
    return errors


def require_memory(memory: float, target: Primaries, *, emptied: bool = False) -> None:
    """Raises ``RefusedError`` if, by a rough estimate, the copy would fail with OOM or evict other keys.

    ``emptied``: the target's keys will be deleted first.
    """
    per_node = memory / len(target.nodes)
    for node in target.nodes:
        limit = int(node.info.get("maxmemory") or 0)
        free = limit - int(node.info.get("used_memory_startup" if emptied else "used_memory") or 0)
        if limit and per_node > free:
            raise RefusedError(
                f"the keys take about {per_node / 2**20:.0f} MiB there, but only {max(0, free) / 2**20:.0f} MiB "
                "are left below maxmemory",
                where=node.name,
                next="raise maxmemory, or use a deployment with more memory",
            )


class _Copier:
    def __init__(self, source: Primaries, target: Primaries, *, replace: bool) -> None:
        self.target, self.replace = target, replace
        self.features = common_features(source, target)
        self.copied = CopyResult()
        self.has_pxat = target.supports(Capability.EXPIRETIME)  # whether SET has the option PXAT

    async def copy(self, node: Primary, keys: Sequence[bytes]) -> None:
        infos = await key_infos(node, keys)
        self.copied.gone += infos.count(None)
        for portion in split_by_size(infos):
            small = [info for info in portion if not info.large]
            remaining = await self._restore(node, small) if self.copied.restored else small
            simple = [info for info in remaining if info.kind in READ_COMMANDS]
            one_by_one = await self._write_by_commands(node, simple)
            one_by_one += [info for info in remaining if info.kind not in READ_COMMANDS]
            one_by_one += [info for info in portion if info.large]
            for info in one_by_one:
                await self._build(node, info)

    async def _restore(self, node: Primary, infos: Sequence[KeyInfo]) -> list[KeyInfo]:
        """Writes keys with RESTORE. Returns the keys that must be written with other commands."""
        if not infos:
            return []
        dumps = await node.client.pipeline([(b"DUMP", info.key) for info in infos])
        payloads = [(info, d) for info, d in zip(infos, dumps, strict=True) if isinstance(d, bytes)]
        refused = [info for info, d in zip(infos, dumps, strict=True) if isinstance(d, ReplyError)]
        self.copied.gone += dumps.count(None)
        limit = min(n.engine.reads_rdb_of(node.engine) for n in self.target.nodes)
        if node.engine.rdb_version > limit:
            refused += [info for info, d in payloads if d[0] > _LAST_COMMON_TYPE]
            payloads = [
                (info, with_rdb_version(d, limit)) for info, d in payloads if d[0] <= _LAST_COMMON_TYPE
            ]
        existing: list[tuple[KeyInfo, bytes]] = []
        for payload, answer in zip(payloads, await self._send(payloads), strict=True):
            if not isinstance(answer, ReplyError):
                self.copied.written += 1
            elif answer.code == "BUSYKEY":
                existing.append(payload)
            else:
                refused.append(self._not_restored(payload[0], answer))
        if not existing:
            return refused
        compared = await differences(node, self.target, [info for info, _ in existing], self.features)
        self.copied.same += compared.count("")
        self.copied.gone += compared.count("gone")
        others = [dump for dump, what in zip(existing, compared, strict=True) if what not in ("", "gone")]
        if not self.replace:
            self.copied.kept += len(others)
            return refused
        for (info, _), answer in zip(others, await self._send(others, "REPLACE"), strict=True):
            if isinstance(answer, ReplyError):
                refused.append(self._not_restored(info, answer))
            else:
                self.copied.replaced += 1
        return refused

    def _not_restored(self, info: KeyInfo, error: ReplyError) -> KeyInfo:
        """Returns ``info`` if other commands can write the key. Raises ``WireError`` otherwise."""
        if error.what.startswith(_NO_RESTORE):
            self.copied.restored = False
        elif not error.what.startswith(_BAD_PAYLOAD):
            raise _write_error(error, info.key)
        return info

    async def _send(self, payloads: Sequence[tuple[KeyInfo, bytes]], *more: str) -> list[Any]:
        """Sends each RESTORE to the node that owns the key, and retries while hash slots move."""
        answers: list[Any] = [None] * len(payloads)
        waiting = list(range(len(payloads)))

        async def send_to(owner: Primary, indexes: list[int]) -> list[Any]:
            return await owner.client.pipeline(
                [restore_command(*payloads[waiting[i]], *more) for i in indexes]
            )

        async def send() -> None:
            batch = await self.target.ask_owners([payloads[i][0].key for i in waiting], send_to)
            for i, answer in zip(waiting, batch, strict=True):
                answers[i] = answer
            waiting[:] = [
                i for i in waiting if isinstance(answers[i], ReplyError) and answers[i].code in REDIRECTED
            ]
            if waiting:
                raise answers[waiting[0]]

        if payloads:
            await self.target.retry_redirects(send)
        return answers

    async def _write_by_commands(self, node: Primary, infos: Sequence[KeyInfo]) -> list[KeyInfo]:
        """Writes small values with pipelined commands. Returns the keys that must be built one by one."""
        if not infos:
            return []
        jobs: list[tuple[KeyInfo, list[tuple[Any, ...]]]] = []
        one_by_one: list[KeyInfo] = []
        for info, value in zip(infos, await read_values(node.client, infos, self.features), strict=True):
            if value is None:
                self.copied.gone += 1
            elif value.fields_expire or (info.kind == "string" and not self.has_pxat):
                one_by_one.append(info)
            else:
                jobs.append((info, write_commands(info, value)))

        async def write_to(owner: Primary, indexes: list[int]) -> None:
            answers = iter(await owner.client.pipeline([c for i in indexes for c in jobs[i][1]]))
            for info, steps in (jobs[i] for i in indexes):
                results = [next(answers) for _ in steps]
                refused = next((a for a in results if isinstance(a, ReplyError)), None)
                if refused is None and results[-1] in (1, b"OK"):
                    self.copied.written += 1
                elif refused is None or refused.code in REDIRECTED or "no such key" in refused.what:
                    one_by_one.append(info)  # the key exists, or its hash slot is moving
                else:
                    raise _write_error(refused, info.key)

        await asyncio.gather(
            *(write_to(n, indexes) for n, indexes in self.target.by_node([info.key for info, _ in jobs]))
        )
        return one_by_one

    async def _build(self, node: Primary, info: KeyInfo) -> None:
        """Builds the value in pieces under a temporary name, then renames it."""
        try:
            await self.target.retry_redirects(
                lambda: self._build_on(node, self.target.node_of(info.key).client, info)
            )
        except ReplyError as error:
            raise _write_error(error, info.key) from None

    async def _build_on(self, node: Primary, target: Client, info: KeyInfo) -> None:
        new = temporary_key(info.key)
        exists, _ = await target.all([("EXISTS", info.key), ("UNLINK", new)])
        if exists:
            if (await differences(node, self.target, [info], self.features)) == [""]:
                self.copied.same += 1
                return
            if not self.replace:
                self.copied.kept += 1
                return
        pending_lost = 0
        if info.kind == "stream":
            pending_lost = await copy_stream(node.client, target, info.key, new, counts=self.features.counts)
        else:
            await write_pieces(node.client, target, info, new, fields_expire=self.features.fields_expire)
        steps: list[tuple[Any, ...]] = [("PEXPIREAT", new, info.expires)] if info.expires >= 0 else []
        steps.append(("RENAME", new, info.key) if exists else ("RENAMENX", new, info.key))
        renamed = (await target.pipeline(steps))[-1]
        if isinstance(renamed, ReplyError):
            if "no such key" not in renamed.what:
                raise renamed
            self.copied.gone += 1  # expired, or deleted at the source
        elif renamed == 0:  # another client created the key meanwhile
            await target.call("UNLINK", new)
            self.copied.kept += 1
        else:
            self.copied.pending_lost += pending_lost
            self.copied.replaced += bool(exists)
            self.copied.written += not exists


def _write_error(error: ReplyError, key: bytes) -> RedkeepError:
    hints = {
        "OOM": "raise maxmemory there, and run it again to resume",
        "READONLY": "the target is a replica now: specify the primary, and run it again",
        "NOPERM": "use an account that may write all keys: --user",
        "NOREPLICAS": "its replicas are behind (min-replicas-to-write): wait for them, and run it again",
        "MISCONF": "the target cannot save its data: check its disk, and run it again",
        "LOADING": "the target is starting: run it again in a moment",
    }
    return WireError(
        f"the target refuses {key[:60]!r}: {error.what}",
        where=error.where or "the target",
        next=hints.get(error.code, "run it again to resume"),
    )
