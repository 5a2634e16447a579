"""Computes which server layouts fit the demand, and their bottlenecks. Does no I/O. docs/size.md has the formulas."""

from __future__ import annotations

import math
from collections.abc import Sequence

from redkeep.model.deploymentfile.spec import Mode
from redkeep.model.values import Value
from redkeep.planning.hostfiles.redisconf import BACKLOG
from redkeep.planning.placing.preflight import LEAST_DISK, MEMORY_SHARE
from redkeep.sizing.catalogue import ServerType
from redkeep.sizing.measuring import MemoryModel

_MIB = 1 << 20
#: Operations per second of one Redis or Valkey process, which runs all commands on one CPU core. Used for types that
#: were not measured. It is the lower end of what cloud providers state for one shard, and of our measurements.
_CORE_OPERATIONS = 80_000
#: Bytes per second at which a snapshot is written and sent.
SNAPSHOT_RATE = 100e6
#: Default hard and soft ``client-output-buffer-limit`` of a replica. Above a limit, a full synchronization restarts.
_HARD_BUFFER, _SOFT_BUFFER = 256 * _MIB, 64 * _MIB
#: Default ``maxclients``, and assumed bytes for the query and reply buffers of one connection.
_MAX_CLIENTS, _CLIENT_BYTES = 10_000, 40 << 10
#: Allocator overhead, as a fraction of the data.
_FRAGMENTATION = 0.1
#: Fraction of a host's memory reserved by the kernel, and bytes used by system services.
_KERNEL, _SERVICES = 0.05, 300 * _MIB
#: ``redkeep check`` warns above this fraction of maxmemory.
_MAX_FILL = 0.9
#: Bytes: payload per packet, headers per packet, protocol overhead per operation.
_PACKET, _HEADERS, _COMMAND = 1448, 66, 50
_MAX_SERVERS = 60
#: Number of layouts shown per mode.
_MAX_OPTIONS = 3


class Demand(Value):
    """The data and the load that the servers must handle."""

    keys: int
    #: memory use in a standalone server
    data: MemoryModel
    #: extra memory in a Cluster, per shard and per key
    cluster: MemoryModel
    #: operations per second, and the size of one value in bytes
    reads: float
    writes: float
    size: float
    #: client connections per primary; 0 if unknown
    connections: int = 0

    def bytes_per_node(self, shards: int, *, cluster: bool) -> int:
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
        """Bytes that one host needs when its memory is full: two snapshots per server, the old and the new."""
        return LEAST_DISK + 2 * self.maxmemory * (2 if self.mode == "cluster" else 1)

    @property
    def price(self) -> float | None:
        return None if self.type.price is None else self.servers * self.type.price

    @property
    def total_memory(self) -> int:
        return self.servers * self.type.memory

    @property
    def order(self) -> tuple[float | str, ...]:
        """Cheapest first. Without a price: fewest servers, then the smallest; then the mode that all clients can use."""
        cost = ("~", math.inf) if self.price is None else (self.type.currency, self.price)
        size = (self.servers, self.type.memory, self.mode == "cluster", self.type.vcpu)
        return *cost, *size, -self.type.packets, -self.type.gbps


def layouts(demand: Demand, types: Sequence[ServerType], mode: Mode | None = None) -> list[ServerLayout]:
    """Returns the best layouts of ``mode``, by default of Sentinel and Cluster.

    If no layout of ``mode`` fits, returns its closest layout, followed by those of the other modes.
    """
    options = _best(demand, types, mode) if mode else []
    if not options or not options[0].fits:
        options += [o for m in ("sentinel", "cluster") if m != mode for o in _best(demand, types, m)]
    if any(layout.fits for layout in options):
        options = [layout for layout in options if layout.fits or layout.mode == mode]
    return sorted(options, key=lambda o: (o.mode != mode, not o.fits, o.order))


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
        if layout.price is not None or all(
            layout.total_memory < o.total_memory for o in enough if o.price is None
        ):
            enough.append(layout)
    return enough[:_MAX_OPTIONS] or [max(tried, key=lambda o: o.limits[0][1])]


def _layout(demand: Demand, type_: ServerType, mode: Mode, servers: int) -> ServerLayout:
    """In a Cluster, each host has one shard's primary and another shard's replica.

    After a host fails, another host has two primaries.
    """
    cluster = mode == "cluster"
    shards, nodes = (servers, 2) if cluster else (1, 1)
    replicas = {"standalone": 0, "sentinel": 2, "cluster": 1}[mode]
    data = demand.bytes_per_node(shards, cluster=cluster)
    share = math.ceil(demand.keys / shards) / demand.keys  # the busiest shard's share of the keys
    writes, operations = demand.writes * share, (demand.reads + demand.writes) * share

    # During a snapshot, each write copies two 4 KiB pages, unless they were copied before.
    copied_share = 1 - math.exp(-2 * 4096 * writes / SNAPSHOT_RATE)
    # The primary buffers all writes during a full synchronization.
    buffered_writes = writes * (demand.size + _COMMAND) * data / SNAPSHOT_RATE
    replication = round(BACKLOG + buffered_writes) if replicas else 0
    settings = {}
    if replicas and buffered_writes > _SOFT_BUFFER:
        buffer_mib = max(_HARD_BUFFER, round(2 * buffered_writes)) // _MIB
        settings["client-output-buffer-limit"] = f"replica {buffer_mib}mb 0 0"
    maxclients = max(_MAX_CLIENTS, 2 * demand.connections)
    if maxclients > _MAX_CLIENTS:
        settings["maxclients"] = str(maxclients)
    clients = demand.connections * _CLIENT_BYTES
    system = round(_KERNEL * type_.memory) + _SERVICES
    for_data = max(0, type_.memory - system - nodes * (replication + clients))
    available = for_data / (nodes * (1 + copied_share + _FRAGMENTATION))
    maxmemory = int(min(available, (1 - _KERNEL) * type_.memory * MEMORY_SHARE / nodes) / _MIB) * _MIB

    # One packet each way; for larger values, every third packet is acknowledged.
    packets_per_operation = 1 + math.ceil(demand.size / _PACKET) * 4 / 3 - 1 / 3
    network_operations = nodes * (operations + writes * replicas)
    packets = network_operations * packets_per_operation
    bits = 8 * (network_operations * (demand.size + _COMMAND) + packets * _HEADERS)
    max_operations = (type_.operations or _CORE_OPERATIONS) * min(1, type_.vcpu / nodes)
    limits = {
        "memory": maxmemory * _MAX_FILL / data,
        "CPU core": max_operations / operations if operations else math.inf,
        "packets": _headroom(type_.packets, packets),
        "bandwidth": _headroom(type_.gbps * 1e9, bits),
        "connections": _headroom(maxclients, demand.connections),
    }
    memory = {
        "data": nodes * data,
        "copy-on-write in a save": round(nodes * data * copied_share),
        "replication buffers": nodes * replication,
        "connection buffers": nodes * clients,
        "fragmentation": round(nodes * data * _FRAGMENTATION),
        "system": system,
    }
    tightest_first = tuple(sorted(limits.items(), key=lambda limit: limit[1]))
    return ServerLayout(type_, mode, servers, data, maxmemory, memory, tightest_first, settings)


def _headroom(limit: float, usage: float) -> float:
    """Returns the factor by which the usage can grow. A limit of 0 is unknown."""
    return limit / usage if limit and usage else math.inf
