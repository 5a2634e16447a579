"""Finds out what fills the memory of one server: first the whole process, then its keys by pattern."""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from redkeep.messages import tr, trn
from redkeep.model.doctor.checkup import number
from redkeep.model.grouping import by_key
from redkeep.model.keys.patterns import shown_name
from redkeep.model.keys.tally import LARGEST, NO_EXPIRY, Row, Tally
from redkeep.model.memory.contents import LargeKey, ProcessMemory
from redkeep.observe.usage.keysample import Effort, sample_keys
from redkeep.observe.usage.keyscan import KeyScanner, databases_in
from redkeep.wire import replies
from redkeep.wire.client import Client

#: Type -> the command that returns the number of elements.
LENGTH = {"list": "LLEN", "hash": "HLEN", "set": "SCARD", "zset": "ZCARD", "stream": "XLEN"}
#: Keeps those commands from changing the idle time of a key. Servers before Redis 7.2 refuse it.
NO_TOUCH = ("CLIENT", "NO-TOUCH", "ON")
#: Before Redis 7.2, those commands count as a use of the key. So they are sent only for keys of this size.
_LENGTH_FROM_BYTES = 64 << 10
#: A list or stream is measured in blocks of about this number of elements.
_BLOCK_ELEMENTS = 100
#: The number of patterns whose type and idle time are looked up, and the number of keys for each.
_DESCRIBED_PATTERNS, _DESCRIBED_KEYS = 30, 15

_CONSEQUENCES = {
    "SCAN": tr("the list of all keys"),
    "SELECT": tr("databases other than 0"),
    "MEMORY USAGE": tr("the sizes of keys"),
    "PTTL": tr("which keys expire"),
    "TYPE": tr("the types of keys"),
    "OBJECT": tr("idle times"),
}


def process_memory(info: Mapping[str, str]) -> ProcessMemory:
    def total(*names: str) -> int:
        return sum(max(0, number(info.get(name))) for name in names)

    used, resident, clients = total("used_memory"), total("used_memory_rss"), total("mem_clients_normal")
    scripts, interpreter = (
        total("used_memory_scripts"),
        total("used_memory_vm_total") or total("used_memory_lua"),
    )
    replication = total("mem_replication_backlog", "mem_clients_slaves")
    other = total("used_memory_startup", "mem_aof_buffer", "mem_cluster_links")
    return ProcessMemory(
        used=used,
        resident=resident,
        limit=total("maxmemory"),
        keys=max(0, used - clients - scripts - replication - other),
        clients=clients,
        scripts=scripts + interpreter,
        replication=replication,
        other=other,
        fragmentation=max(0, resident - used - interpreter),
    )


@dataclass
class KeySource:
    """A server whose keys are measured."""

    #: the name of the primary, or of the file
    name: str
    client: Client
    info: Mapping[str, str]
    #: a connection to the server that applications use, for idle times; ``None`` if no application does
    in_use: Client | None
    #: the most elements of one key that the server measures; 0 means all
    max_elements: int


async def measure_keys(
    source: KeySource, effort: Effort | None, progress: Callable[[int], object] = lambda count: None
) -> Tally:
    """Measures a sample, or every key if ``effort`` is ``None``. Raises ``WireError`` if the connection is lost.

    Afterwards, database 0 is selected again.
    """
    scanner, databases = KeyScanner(source.client, source.max_elements), databases_in(source.info)
    cluster = source.info.get("cluster_enabled") == "1"
    if cluster and source.info.get("role") == "slave":
        await source.client.pipeline([("READONLY",)])
    if effort:
        tally = await sample_keys(
            scanner, databases, process_memory(source.info).keys, effort, cluster=cluster
        )
    else:
        tally = Tally()

        def add(database: int, keys: Sequence[bytes], sizes: Sequence[int], ttls: Sequence[int]) -> None:
            tally.add(database, keys, sizes, ttls)
            progress(len(keys))

        for database in databases:
            await scanner.scan(database, add)
        tally.exact = all(database.finished for database in databases)
    tally.databases = Counter({database.number: database.keys for database in databases})
    tally.exact &= not (scanner.unmeasured or scanner.hurried or "MEMORY USAGE" in scanner.refused)
    unlisted = "SCAN" in scanner.refused and not tally.rows
    tally.complete = not (scanner.unmeasured or unlisted or "SELECT" in scanner.refused)
    tally.knows_expiry = "PTTL" not in scanner.refused
    await _describe(source, scanner, tally)
    await scanner.select(0)
    if scanner.unmeasured:
        reason = scanner.refused.get("some keys", tr("their hash slots moved"))
        keys = trn("{count:,} key", "{count:,} keys", scanner.unmeasured)
        tally.not_seen.append(
            tr("size and expiry of {keys} of {node}: {reason}", keys=keys, node=source.name, reason=reason)
        )
    refused = [(_CONSEQUENCES.get(command), command, error) for command, error in scanner.refused.items()]
    tally.not_seen += [f"{what} ({command}): {error}" for what, command, error in refused if what]
    return tally


async def _describe(source: KeySource, scanner: KeyScanner, tally: Tally) -> None:
    """Looks up the types, lengths and idle times of the largest keys, and of a few keys of the largest patterns."""
    examples: dict[tuple[int, bytes], Row] = {}
    for rows in list(tally.by_pattern().values())[:_DESCRIBED_PATTERNS]:
        keys = [(key, row) for row in sorted(rows, key=lambda row: -row.seen) for key in row.examples]
        examples.update(keys[:_DESCRIBED_KEYS])
    sizes = {
        (database, key): size for size, database, key, _, _ in heapq.nlargest(LARGEST, tally.heaviest) if size
    }
    in_use = KeyScanner(source.in_use, 0) if source.in_use and source.in_use is not source.client else scanner
    for database, names in by_key(dict.fromkeys([*sizes, *examples])).items():
        if not (await scanner.select(database) and await in_use.select(database)):
            continue
        types = await _ask(scanner, scanner.client, names, "TYPE")
        ttls = await _ask(scanner, scanner.client, names, "PTTL")
        knows_idle = source.in_use and "lfu" not in source.info.get("maxmemory_policy", "")
        idle = await _idle_times(scanner, in_use.client, names) if knows_idle else [None] * len(names)
        kinds = [
            replies.text(kind)[:40] if isinstance(kind, bytes) and kind != b"none" else "" for kind in types
        ]
        counted = {
            name: LENGTH[kind]
            for name, kind in zip(names, kinds, strict=True)
            if kind in LENGTH and sizes.get((database, name), 0) >= _LENGTH_FROM_BYTES
        }
        commands = [(command, name) for name, command in counted.items()]
        lengths = dict(zip(counted, await scanner.client.pipeline(commands) if counted else [], strict=True))
        for name, kind, ttl, idle_s in zip(
            names, kinds, map(_integer, ttls), map(_integer, idle), strict=True
        ):
            # The remaining time of a key in a snapshot says nothing.
            ttl_s = (
                ttl // 1000
                if ttl is not None and (ttl == NO_EXPIRY or (source.in_use and ttl >= 0))
                else None
            )
            if row := examples.get((database, name)):
                row.types += [kind] if kind else []
                row.idle_seconds += [] if idle_s is None else [idle_s]
                row.ttl_seconds += [] if ttl_s in (None, NO_EXPIRY) else [ttl_s or 0]
            if size := sizes.get((database, name)):
                length = _integer(lengths.get(name))
                measurable = source.max_elements * (_BLOCK_ELEMENTS if kind in ("list", "stream") else 1)
                exact = not measurable or (length or 0) <= measurable
                tally.largest.append(
                    LargeKey(
                        shown_name(name),
                        kind or "unknown",
                        size,
                        database,
                        source.name,
                        length,
                        ttl_s,
                        idle_s,
                        exact,
                    )
                )
    tally.largest.sort(key=lambda key: -key.bytes)
    if source.in_use and tally.rows and "lfu" in source.info.get("maxmemory_policy", ""):
        tally.not_seen.append(tr("idle times: a server with an LFU policy does not keep them"))


async def _idle_times(scanner: KeyScanner, client: Client, names: list[bytes]) -> list[Any]:
    """The idle time of a shared value says nothing about its keys (``counters.py``)."""
    times = await _ask(scanner, client, names, "OBJECT", "IDLETIME")
    users = await _ask(scanner, client, names, "OBJECT", "REFCOUNT")
    return [None if (_integer(n) or 0) > 1 else idle for idle, n in zip(times, users, strict=True)]


async def _ask(scanner: KeyScanner, client: Client, names: list[bytes], *command: str) -> list[Any]:
    if command[0] in scanner.refused:
        return [None] * len(names)
    return (await client.for_keys(names, [(*command, None)]))[0]


def _integer(reply: Any) -> int | None:
    return reply if isinstance(reply, int) else None
