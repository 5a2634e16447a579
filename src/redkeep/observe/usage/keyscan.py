"""Lists and measures the keys of one server. It reads no values, and does not count as a use of the keys."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from redkeep.errors import ReplyError
from redkeep.messages import tr
from redkeep.model.doctor.checkup import number
from redkeep.model.keys.tally import NO_EXPIRY
from redkeep.observe.usage.pacing import Pacer
from redkeep.wire import replies
from redkeep.wire.client import Arg, Client

#: Keys per SCAN, which takes about a millisecond. Larger batches delay clients more, and are no faster.
_BATCH = 500
#: MEMORY USAGE measures this number of a key's elements, and assumes that the others are alike.
_FIRST_ELEMENTS = 128
#: A key with more elements is larger than this. So only a larger key is measured again, with all its elements.
_SURELY_EXACT_BYTES = 2048
#: The bytes of keys that are measured again in one round trip: about two milliseconds of the server's time.
_REMEASURED_BYTES = 1 << 20
#: This much is measured again even after the deadline, which a slow start can use up.
_ALWAYS_REMEASURED_BYTES = 16 << 20
#: A PTTL that stands for any time to live.
_EXPIRES = 1

#: Takes the database, and the names, bytes and PTTLs of some keys.
Add = Callable[[int, Sequence[bytes], Sequence[int], Sequence[int]], None]
_Batch = tuple[list[bytes], list[int], list[int]]


class Database:
    """A line of INFO keyspace, and how far a scan has come."""

    def __init__(self, name: str, counters: str) -> None:
        fields = replies.info_fields(counters)
        self.number, self.keys = int(name[2:]), number(fields.get("keys"))
        self.expires = number(fields.get("expires"), -1)
        self.cursor, self.scanned, self.finished = b"0", 0, False

    def rewind(self) -> None:
        self.cursor, self.scanned, self.finished = b"0", 0, False


def databases_in(info: Mapping[str, str]) -> list[Database]:
    """Returns the databases that have keys, the smallest first."""
    found = [Database(name, text) for name, text in info.items() if name[:2] == "db" and name[2:].isdecimal()]
    return sorted((database for database in found if database.keys > 0), key=lambda database: database.keys)


@dataclass
class KeyScanner:
    client: Client
    #: the most elements of one key that the server measures. It answers no other client during that time.
    max_elements: int
    #: after this monotonic time, large keys are not measured again
    deadline: float = math.inf
    #: command -> the server's error
    refused: dict[str, str] = field(default_factory=dict)
    #: the number of keys whose size the server refused, and whether the deadline left a size inexact
    unmeasured: int = 0
    hurried: bool = False
    _selected: int = 0
    _rights_known: bool = False
    _remeasured_bytes: int = 0

    def __post_init__(self) -> None:
        self._pacer = Pacer(self.client)

    async def select(self, database: int) -> bool:
        if database != self._selected:
            (reply,) = await self.client.pipeline([("SELECT", database)])
            if isinstance(reply, ReplyError):
                self.refused["SELECT"] = reply.what
                return False
            self._selected = database
        return True

    async def scan(
        self,
        database: Database,
        add: Add,
        stop: Callable[[], bool] = lambda: False,
        choose: Callable[[list[bytes]], list[bytes]] = list,
    ) -> None:
        """Continues the scan of a database until it ends or ``stop`` is true. Measures the keys that ``choose`` returns."""
        listed: list[bytes] = []
        chosen: list[bytes] = []
        sent: list[bytes] = []
        large: _Batch = [], [], []
        more, began = not database.finished and await self.select(database.number), time.monotonic()
        # The server must not wait for this loop. So it gets the next request before the last one's replies are read.
        while more or listed or chosen:
            await self._send(database, chosen, ("SCAN", database.cursor, "COUNT", _BATCH) if more else ())
            add(database.number, *_without_large(await self._receive(database, sent), large))
            sent, chosen, listed = chosen, choose(listed), []
            match await self.client.receive(1) if more else None:
                case [[bytes(cursor), list(names)]]:
                    database.cursor, database.finished = cursor, cursor == b"0"
                    database.scanned += len(names)
                    listed = [name for name in names if type(name) is bytes]
                    more = not (database.finished or stop())
                case [reply]:
                    self.refused["SCAN"], more = _error(reply), False
            if self._pacer.is_due or not (more or listed or chosen):
                add(database.number, *_without_large(await self._receive(database, sent), large))
                await self._pacer.rest(time.monotonic() - began)
                await self._measure_again(large)
                add(database.number, *large)
                sent, large, began = [], ([], [], []), time.monotonic()

    async def draw(self, database: Database, add: Add, stop: Callable[[], bool]) -> None:
        """Measures random keys, each only once, until ``stop`` is true."""
        seen: set[bytes] = set()
        allowed = isinstance((await self.client.pipeline([("RANDOMKEY",)]))[0], bytes | None)
        while allowed and await self.select(database.number):
            began = time.monotonic()
            drawn = await self.client.pipeline([("RANDOMKEY",)] * min(_BATCH, 4 * database.keys))
            keys = list({key for key in drawn if isinstance(key, bytes)} - seen)
            seen.update(keys)
            await self._send(database, keys)
            batch = await self._receive(database, keys)
            await self._measure_again(batch)
            add(database.number, *batch)
            if not keys or stop():
                return
            await self._pacer.rest(time.monotonic() - began)

    def _templates(self, database: Database) -> list[tuple[Arg | None, ...]]:
        size = ("MEMORY", "USAGE", None, "SAMPLES", _FIRST_ELEMENTS)
        asks_ttl = database.expires not in (0, database.keys) and "PTTL" not in self.refused
        return [*([] if "MEMORY USAGE" in self.refused else [size]), *([("PTTL", None)] if asks_ttl else [])]

    async def _send(self, database: Database, keys: list[bytes], first: Sequence[Arg] = ()) -> None:
        if keys and not self._rights_known:
            await self._try_rights(keys[0])
        await self.client.send_for_keys(keys, self._templates(database), first)

    async def _receive(self, database: Database, keys: list[bytes]) -> _Batch:
        """Returns the keys that still exist, with their bytes and PTTLs."""
        answers = [await self.client.receive(len(keys)) for _ in self._templates(database) if keys]
        sizes = answers.pop(0) if answers and "MEMORY USAGE" not in self.refused else [0] * len(keys)
        ttls = answers[0] if answers else [_EXPIRES if database.expires else NO_EXPIRY] * len(keys)
        if {*map(type, sizes), *map(type, ttls)} - {int}:
            return self._without_errors(keys, sizes, ttls)
        return keys, sizes, ttls

    async def _try_rights(self, key: bytes) -> None:
        """Each refused command raises the server's error counters, so it is tried with one key instead of thousands."""
        self._rights_known = True
        names = ("MEMORY USAGE", "PTTL", "TYPE", "OBJECT ENCODING")
        answers = await self.client.pipeline([(*name.split(), key) for name in names])
        for name, answer in zip(names, answers, strict=True):
            if isinstance(answer, ReplyError) and _denies_command(answer.what):
                self.refused[name.removesuffix(" ENCODING")] = _error(answer)

    def _without_errors(self, keys: list[bytes], sizes: list[Any], ttls: list[Any]) -> _Batch:
        """Leaves out keys that were deleted or have moved. A key whose size is refused still counts, with 0 bytes."""
        batch: _Batch = [], [], []
        for key, size, ttl in zip(keys, sizes, ttls, strict=True):
            if size is None or (isinstance(size, ReplyError) and size.code in ("MOVED", "ASK")):
                self.unmeasured += size is not None
                continue
            if not isinstance(size, int):
                self.refused["some keys"] = _error(size)
                self.unmeasured += 1
            batch[0].append(key)
            batch[1].append(size if isinstance(size, int) else 0)
            batch[2].append(ttl if isinstance(ttl, int) else _EXPIRES)
        return batch

    async def _measure_again(self, batch: _Batch) -> None:
        """Corrects the sizes of the large keys."""
        keys, sizes, _ = batch
        large = [i for i, size in enumerate(sizes) if size > _SURELY_EXACT_BYTES]
        if large and "TYPE" not in self.refused:
            types, _ = await self.client.for_keys([keys[i] for i in large], [("TYPE", None)])
            large = [i for i, kind in zip(large, types, strict=True) if kind != b"string"]
        for group in _groups(sorted(large, key=lambda i: -sizes[i]), sizes):
            if (
                began := time.monotonic()
            ) > self.deadline and self._remeasured_bytes > _ALWAYS_REMEASURED_BYTES:
                self.hurried = True
                return
            self._remeasured_bytes += sum(sizes[i] for i in group)
            template = ("MEMORY", "USAGE", None, "SAMPLES", self.max_elements)
            exact_sizes, _ = await self.client.for_keys([keys[i] for i in group], [template])
            for i, size in zip(group, exact_sizes, strict=True):
                sizes[i] = size if isinstance(size, int) else sizes[i]
            await self._pacer.rest(time.monotonic() - began)


def _without_large(batch: _Batch, large: _Batch) -> _Batch:
    """Moves the keys that might need a second measurement to ``large``."""
    keys, sizes, ttls = batch
    for index in reversed([i for i, size in enumerate(sizes) if size > _SURELY_EXACT_BYTES]):
        large[0].append(keys.pop(index))
        large[1].append(sizes.pop(index))
        large[2].append(ttls.pop(index))
    return batch


def _groups(indexes: list[int], sizes: list[int]) -> Iterator[list[int]]:
    group, total = [], 0
    for i in indexes:
        group.append(i)
        if (total := total + sizes[i]) >= _REMEASURED_BYTES:
            yield group
            group, total = [], 0
    if group:
        yield group


def _error(reply: Any) -> str:
    return reply.what[:200] if isinstance(reply, ReplyError) else tr("unexpected reply")


def _denies_command(error: str) -> bool:
    """Whether the error is about the command. A user can also lack the right to some keys, and a server can be busy."""
    return not error.startswith(
        ("MOVED", "ASK", "BUSY", "LOADING", "MASTERDOWN", "TRYAGAIN", "CLUSTERDOWN")
    ) and not (error.startswith("NOPERM") and "to access" in error)
