"""Computes which server layouts fit the demand, and their bottlenecks. Pure; docs/size.md has the formulas."""

from __future__ import annotations

import math
from collections.abc import Sequence

from redkeep.model.spec import Mode
from redkeep.model.values import Value
from redkeep.planning.hostfiles.redisconf import BACKLOG
from redkeep.planning.placing.preflight import LEAST_DISK, MEMORY_SHARE
from redkeep.sizing.catalogue import ServerType
from redkeep.sizing.measuring import MemoryModel

_MIB = 1 << 20
#: Operations a second of one server thread, if the type was not measured: the lower end of what clouds state for one shard,
#: and of what we measured.
THREAD_OPS = 80_000
#: Bytes per second at which a snapshot is written and sent.
SNAPSHOT_RATE = 100e6
#: Default hard and soft ``client-output-buffer-limit`` of a replica. Above it, a full synchronization starts again.
_HARD_BUFFER, _SOFT_BUFFER = 256 * _MIB, 64 * _MIB
#: Default ``maxclients``, and assumed bytes for the query and reply buffers of one connection.
_MAX_CLIENTS, _CLIENT_BYTES = 10_000, 40 << 10
#: Allocator overhead, as a fraction of the data.
_FRAGMENTATION = 0.1
#: Fraction of a host's memory reserved by the kernel, and bytes used by system services.
_KERNEL, _SERVICES = 0.05, 300 * _MIB
#: From 90 % of maxmemory on, ``redkeep check`` warns.
_MAX_FILL = 0.9
#: Bytes: payload per packet, headers per packet, protocol overhead per operation.
_PACKET, _HEADERS, _COMMAND = 1448, 66, 50
_MAX_SERVERS = 60
#: Number of layouts shown per mode.
_MAX_OPTIONS = 3


class Demand(Value):
    """``data``: memory use in a standalone server. ``cluster``: extra memory in a Cluster, per shard and per key.
    ``reads``, ``writes``: per second. ``size``: value bytes per operation. ``connections``: per primary; 0 if unknown.
    """

    keys: int
    data: MemoryModel
    cluster: MemoryModel
    reads: float
    writes: float
    size: float
    connections: int = 0

    def node(self, shards: int, *, cluster: bool) -> int:
        """Bytes of data in the fullest server. A key or a hash slot cannot be split over shards."""
        extra = self.cluster if cluster else MemoryModel(0, 0, 0)
        even = (self.data.per_key + extra.per_key) * math.ceil(self.keys / shards)
        return round(self.data.fixed + extra.fixed + even + self.data.largest_slot * (1 - 1 / shards))


class ServerLayout(Value):
    """``servers`` hosts of one type. ``memory``: one host's memory use by purpose. ``limits``: for each resource, the
    factor by which the demand can grow, smallest first. ``settings``: server settings that the demand requires.
    """

    type: ServerType
    mode: Mode
    servers: int
    data: int
    maxmemory: int
    memory: dict[str, int]
    limits: tuple[tuple[str, float], ...]
    settings: dict[str, str]

    @property
    def fits(self) -> bool:
        return self.limits[0][1] >= 1

    @property
    def disk(self) -> int:
        """Bytes that one host needs when its memory is full: each server's snapshot, and the next one beside it."""
        return LEAST_DISK + 2 * self.maxmemory * (2 if self.mode == "cluster" else 1)

    @property
    def price(self) -> float | None:
        return None if self.type.price is None else self.servers * self.type.price

    @property
    def total(self) -> int:
        """Memory of all servers."""
        return self.servers * self.type.memory

    @property
    def order(self) -> tuple[float | str, ...]:
        """Cheapest first. Without a price: fewest servers, then the smallest; then the mode that all clients can use."""
        price = math.inf if self.price is None else self.price
        currency = "~" if self.price is None else self.type.currency
        type_ = self.type
        return (
            currency,
            price,
            self.servers,
            type_.memory,
            self.mode == "cluster",
            type_.vcpu,
            -type_.packets,
            -type_.gbps,
        )


def layouts(demand: Demand, types: Sequence[ServerType], mode: Mode | None = None) -> list[ServerLayout]:
    """Returns the best layouts of each mode. If none fits in the requested mode: its closest, then those of other
    modes.
    """
    modes: Sequence[Mode] = (mode,) if mode else ("sentinel", "cluster")
    options = [layout for m in modes for layout in _best(demand, types, m)]
    if mode and not options[0].fits:
        options = options[:1] + [
            o for m in ("sentinel", "cluster") if m != mode for o in _best(demand, types, m)
        ]
    if any(layout.fits for layout in options):
        options = [layout for layout in options if layout.fits or layout.mode == mode]
    return sorted(options, key=lambda o: (o.mode != mode if mode else False, not o.fits, o.order))


def _best(demand: Demand, types: Sequence[ServerType], mode: Mode) -> list[ServerLayout]:
    """Returns the best layouts that fit, or the closest one."""
    counts = {"standalone": (1,), "sentinel": (3,), "cluster": range(3, _MAX_SERVERS + 1)}[mode]
    tried = []
    for type_ in types:
        for servers in counts:
            layout = _layout(demand, type_, mode, servers)
            if layout.fits:
                break
        tried.append(layout)
    tried.sort(key=lambda o: o.order)
    enough: list[ServerLayout] = []
    for layout in (o for o in tried if o.fits):
        # Without a price, list more servers only if they have less memory in total.
        if layout.price is not None or all(layout.total < o.total for o in enough if o.price is None):
            enough.append(layout)
    return enough[:_MAX_OPTIONS] or [max(tried, key=lambda o: o.limits[0][1])]


def _layout(demand: Demand, type_: ServerType, mode: Mode, servers: int) -> ServerLayout:
    """In a Cluster, each host has a primary and the replica of another; when a host fails, one has two primaries."""
    cluster = mode == "cluster"
    shards, nodes = (servers, 2) if cluster else (1, 1)
    replicas = {"standalone": 0, "sentinel": 2, "cluster": 1}[mode]
    data = demand.node(shards, cluster=cluster)
    share = math.ceil(demand.keys / shards) / demand.keys  # of the busiest shard: one key is on one shard
    writes, operations = demand.writes * share, (demand.reads + demand.writes) * share

    # During a snapshot, each write copies two 4 KiB pages, unless they were copied before.
    copied = 1 - math.exp(-2 * 4096 * writes / SNAPSHOT_RATE)
    # The primary buffers all writes during a full synchronization.
    buffered_writes = writes * (demand.size + _COMMAND) * data / SNAPSHOT_RATE
    replication = round(BACKLOG + buffered_writes) if replicas else 0
    settings = {}
    if replicas and buffered_writes > _SOFT_BUFFER:
        settings["client-output-buffer-limit"] = (
            f"replica {max(_HARD_BUFFER, round(2 * buffered_writes)) // _MIB}mb 0 0"
        )
    maxclients = max(_MAX_CLIENTS, 2 * demand.connections)
    if maxclients > _MAX_CLIENTS:
        settings["maxclients"] = str(maxclients)
    clients = demand.connections * _CLIENT_BYTES
    system = round(_KERNEL * type_.memory) + _SERVICES
    available = max(0, type_.memory - system - nodes * (replication + clients)) / (
        nodes * (1 + copied + _FRAGMENTATION)
    )
    maxmemory = int(min(available, (1 - _KERNEL) * type_.memory * MEMORY_SHARE / nodes) / _MIB) * _MIB

    # One packet each way; for larger values, every third packet is acknowledged.
    packets = 1 + math.ceil(demand.size / _PACKET) * 4 / 3 - 1 / 3
    per_second = nodes * (operations + writes * replicas) * packets
    bits = 8 * (nodes * (operations + writes * replicas) * (demand.size + _COMMAND) + per_second * _HEADERS)
    thread = (type_.operations or THREAD_OPS) * min(1, type_.vcpu / nodes)
    limits = {
        "memory": maxmemory * _MAX_FILL / data,
        "server thread": thread / operations if operations else math.inf,
        "packets": type_.packets / per_second if type_.packets and per_second else math.inf,
        "bandwidth": type_.gbps * 1e9 / bits if type_.gbps and bits else math.inf,
        "connections": maxclients / demand.connections if demand.connections else math.inf,
    }
    memory = {
        "data": nodes * data,
        "copy-on-write in a save": round(nodes * data * copied),
        "replication buffers": nodes * replication,
        "connection buffers": nodes * clients,
        "fragmentation": round(nodes * data * _FRAGMENTATION),
        "system": system,
    }
    return ServerLayout(
        type_,
        mode,
        servers,
        data,
        maxmemory,
        memory,
        tuple(sorted(limits.items(), key=lambda i: i[1])),
        settings,
    )
