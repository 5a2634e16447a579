"""What fills the memory of a server or a deployment: the result of ``observe/usage/memory.py``."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import field
from typing import Any

from redkeep.model.values import Value

_PARTS = ("used", "resident", "limit", "keys", "clients", "scripts", "replication", "other", "fragmentation")


class ProcessMemory(Value):
    """The memory of one or more servers in bytes, according to INFO memory."""

    #: ``used_memory``, which ``limit`` (maxmemory, or 0) applies to
    used: int = 0
    #: what the operating system has given to the process
    resident: int = 0
    limit: int = 0
    #: keys and values, with the tables that hold them
    keys: int = 0
    clients: int = 0
    #: cached scripts and functions, and the Lua interpreter, which is not part of ``used``
    scripts: int = 0
    #: the backlog, and the buffers for replicas
    replication: int = 0
    #: an empty server's own needs, the buffer of the append-only file, and the links of a Cluster
    other: int = 0
    #: resident memory that holds nothing
    fragmentation: int = 0

    @classmethod
    def total(cls, servers: Iterable[ProcessMemory]) -> ProcessMemory:
        servers = list(servers)
        sums = {name: sum(getattr(server, name) for server in servers) for name in _PARTS}
        return cls(**(sums if all(server.limit for server in servers) else sums | {"limit": 0}))


class Pattern(Value):
    """The keys whose names differ only in IDs."""

    pattern: str
    keys: int
    bytes: int
    #: the number of keys that never expire, and their bytes; ``None`` if unknown
    without_expiry: int | None
    bytes_without_expiry: int | None
    #: These three describe a few keys of the pattern: their most common type, and medians.
    type: str = ""
    idle_seconds: int | None = None
    ttl_seconds: int | None = None
    #: how most names begin, if that is more than ``pattern`` shows: no separator stands before their ID
    prefix: str = ""


class LargeKey(Value):
    key: str
    type: str
    bytes: int
    database: int = 0
    node: str = ""
    #: the length of a list, hash, set, sorted set or stream
    elements: int | None = None
    #: -1 if the key never expires
    ttl_seconds: int | None = None
    idle_seconds: int | None = None
    #: false if the key has so many elements that the server measured only a part of them
    exact: bool = True


class KeyTrend(Value):
    """How the length of a large key changes."""

    key: LargeKey
    #: new elements per second; 0 unless it grows steadily
    growth: float
    #: for a stream: the name of each consumer group -> the numbers of entries that it has not read, and not acknowledged
    groups: Mapping[str, tuple[int, int]] = field(default_factory=dict)
    #: the name of each consumer group -> its number of consumers
    consumers: Mapping[str, int] = field(default_factory=dict)


class MemoryUse(Value):
    #: the number of all keys, and their bytes as MEMORY USAGE counts them
    keys: int
    bytes: int
    #: whether every key was measured
    exact: bool
    #: the number of keys that were measured
    measured: int
    #: the largest first
    patterns: tuple[Pattern, ...] = ()
    largest: tuple[LargeKey, ...] = ()
    #: database -> its number of keys
    databases: Mapping[int, int] = field(default_factory=dict)
    #: ``None`` for a backup or a file
    process: ProcessMemory | None = None
    #: bytes of keys that a sample does not account for
    unexplained: int = 0
    #: false if rights or shards are missing, so that ``bytes`` leaves keys out
    complete: bool = True
    #: what could not be read, and why
    not_seen: tuple[str, ...] = ()
    #: only ``redkeep check`` reads these
    trends: tuple[KeyTrend, ...] = ()

    @property
    def vanished(self) -> int:
        """Keys that INFO counted but SCAN left out, such as expired ones. 0 unless they are the majority."""
        gone = sum(self.databases.values()) - self.keys
        return gone if self.exact and self.complete and gone > self.keys else 0

    def as_json(self) -> dict[str, Any]:
        return {
            **self.as_dict("keys", "bytes", "exact", "complete", "measured", "unexplained", "process"),
            "databases": {str(number): count for number, count in sorted(self.databases.items())},
            **self.as_dict("patterns", "largest", "not_seen"),
        }


class PatternGrowth(Value):
    pattern: str
    #: the changes
    bytes: int
    keys: int
    bytes_without_expiry: int
    #: its bytes at each of ``Growth.times``
    series: tuple[int, ...]


class Growth(Value):
    """How the patterns changed from the first to the last of some summaries."""

    #: ISO times, the oldest first
    times: tuple[str, ...]
    #: the bytes of all keys at each time
    series: tuple[int, ...]
    #: the largest growth first, and the largest loss last
    patterns: tuple[PatternGrowth, ...]

    def as_json(self) -> dict[str, Any]:
        span = {"from": self.times[0], "to": self.times[-1], "bytes": self.series[-1] - self.series[0]}
        return span | self.as_dict("patterns", "times", "series")


class KeysReport(Value):
    """The result of ``redkeep keys``."""

    #: the deployment, the file or the backup
    title: str
    #: the ISO time that the report describes
    time: str
    use: MemoryUse
    #: the servers whose keys were measured
    read_from: tuple[str, ...] = ()
    #: the ID of the backup that ``use`` describes
    backup: str = ""
    notes: tuple[str, ...] = ()
    growth: Growth | None = None

    def as_json(self) -> dict[str, Any]:
        about = {"target": self.title, "backup": self.backup or None}
        return self.use.as_json() | about | self.as_dict("time", "read_from", "notes", "growth")
