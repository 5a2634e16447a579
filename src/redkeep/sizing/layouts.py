"""Computes which layouts fit the data and the load, and what limits each of them. Does no I/O.

A layout is a number of hosts of one type, in one mode. docs/size.md explains the formulas.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from redkeep.messages import tr, tr_in
from redkeep.model.deploymentfile.spec import Mode
from redkeep.model.grouping import by_key
from redkeep.model.values import Value
from redkeep.planning.hostfiles.redisconf import BACKLOG_BYTES, backlog_bytes
from redkeep.planning.memory.budget import FRAGMENTATION, auto_limit, host_needs, room_for_data
from redkeep.sizing.catalogue import HostType, cloud_key
from redkeep.sizing.measuring import MemoryModel

_MIB = 1 << 20
#: Operations per second of one Redis or Valkey process, which runs all commands on one CPU core. Used for types that
#: were not measured. It is the lower end of what cloud providers state for one shard, and of our measurements.
_CORE_OPERATIONS = 80_000
#: Bytes per second at which a snapshot is written and sent.
SNAPSHOT_RATE = 100e6
#: Bytes per second that one host is assumed to read from the backup store.
STORE_RATE = 100e6
#: Bytes per second at which one host verifies and loads a shard, and the seconds that any restore needs. These are from
#: ``python -m bench.backupspeed`` on two Xeon cores at 2 GHz.
_RESTORE_RATE, _RESTORE_START_SECONDS = 30e6, 5
#: Default hard and soft ``client-output-buffer-limit`` of a replica. Above a limit, a full synchronization restarts.
_HARD_LIMIT_BYTES, _SOFT_LIMIT_BYTES = 256 * _MIB, 64 * _MIB
_DEFAULT_MAXCLIENTS = 10_000
#: Assumed size of the query and reply buffers of one connection.
_CLIENT_BYTES = 40 << 10
#: Fraction of a host's memory that the kernel reserves.
_KERNEL_SHARE = 0.05
#: ``redkeep check`` warns above this fraction of maxmemory.
_MAX_FILL = 0.9
#: The payload size and the header size of one full TCP packet.
_PACKET_BYTES, _HEADER_BYTES = 1448, 66
#: Bytes that one operation sends in addition to its value.
_PROTOCOL_BYTES = 50
_MAX_HOSTS = 60
_MAX_LAYOUTS_PER_MODE = 3


class Demand(Value):
    """The data and the load that the servers must handle."""

    keys: int
    #: memory use in a standalone server
    data: MemoryModel
    #: extra memory in a Cluster, per shard and per key
    cluster: MemoryModel
    #: operations per second
    reads: float
    writes: float
    value_bytes: float
    #: client connections per primary; 0 if unknown
    connections: int = 0

    def bytes_per_node(self, shards: int, *, cluster: bool) -> int:
        """Bytes of data in the fullest server. That server also has the whole of the largest hash slot."""
        extra = self.cluster if cluster else MemoryModel(0, 0, 0)
        even_share = (self.data.per_key + extra.per_key) * math.ceil(self.keys / shards)
        return round(self.data.fixed + extra.fixed + even_share + self.data.largest_slot * (1 - 1 / shards))


class HostLayout(Value):
    """A number of hosts of one type, and how well they fit the demand."""

    type: HostType
    mode: Mode
    hosts: int
    #: bytes of data in the fullest server
    data: int
    maxmemory: int
    #: purpose -> bytes of one host's memory that are used for it
    memory: dict[str, int]
    #: (resource, the factor by which the demand can grow until it exhausts that resource), smallest factor first
    limits: tuple[tuple[str, float], ...]
    #: the server settings that the demand requires
    settings: dict[str, str]

    @property
    def headroom(self) -> float:
        """The factor by which the demand can grow until it reaches the first limit."""
        return self.limits[0][1]

    @property
    def fits(self) -> bool:
        return self.headroom >= 1

    @property
    def disk(self) -> int:
        """Bytes of disk that one host needs when its memory is full, with the file that ``init`` writes."""
        return host_needs(self.maxmemory * (2 if self.mode == "cluster" else 1)).disk

    @property
    def restore_seconds(self) -> float:
        """Estimates a restore into empty servers of the same shape. All shards are restored at the same time."""
        rates = (STORE_RATE, _RESTORE_RATE, *[SNAPSHOT_RATE] * (self.mode != "standalone"))
        return _RESTORE_START_SECONDS + sum(self.data / rate for rate in rates)

    @property
    def price(self) -> float | None:
        return None if self.type.price is None else self.hosts * self.type.price

    @property
    def total_memory(self) -> int:
        return self.hosts * self.type.memory

    @property
    def order(self) -> tuple[float | str, ...]:
        """The sort key: the cheapest layout comes first, and layouts without a price come last.

        After the price, it prefers fewer hosts, then smaller hosts, then Sentinel mode, which more clients support.
        """
        # "~" sorts after every currency code.
        cost = ("~", math.inf) if self.price is None else (self.type.currency, self.price)
        size = (self.hosts, self.type.memory, self.mode == "cluster", self.type.vcpu)
        return *cost, *size, -self.type.packets, -self.type.gbps


def layouts(demand: Demand, types: Sequence[HostType], mode: Mode | None = None) -> list[HostLayout]:
    """Returns the best layouts of each cloud. A cloud's layouts stay together, so that like is compared with like.

    The cheapest cloud comes first. Without prices, the clouds keep the order of ``types``.
    """
    clouds = by_key((cloud_key(type_.provider), type_) for type_ in types)
    groups = [_layouts_of_cloud(demand, own_types, mode) for own_types in clouds.values()]
    groups.sort(key=lambda group: (not group[0].fits, group[0].order[:2]))
    return [layout for group in groups for layout in group]


def _layouts_of_cloud(demand: Demand, types: Sequence[HostType], mode: Mode | None) -> list[HostLayout]:
    """Returns the best layouts of ``mode``. If no mode is given, returns those of Sentinel mode and Cluster mode.

    If no layout of ``mode`` fits, returns the one that comes closest, followed by the layouts of the other modes.
    """
    options = _best_layouts(demand, types, mode) if mode else []
    if not options or not options[0].fits:
        options += [o for m in ("sentinel", "cluster") if m != mode for o in _best_layouts(demand, types, m)]
    if any(layout.fits for layout in options):
        options = [layout for layout in options if layout.fits or layout.mode == mode]
    return sorted(options, key=lambda o: (o.mode != mode, not o.fits, o.order))


def _best_layouts(demand: Demand, types: Sequence[HostType], mode: Mode) -> list[HostLayout]:
    """Returns the best layouts that fit. If none fits, returns the one that comes closest."""
    host_counts = {"standalone": (1,), "sentinel": (3,), "cluster": range(3, _MAX_HOSTS + 1)}[mode]
    tried = []
    for type_ in types:
        for hosts in host_counts:
            layout = _layout(demand, type_, mode, hosts)
            if layout.fits:
                break
        tried.append(layout)
    tried.sort(key=lambda o: o.order)
    fitting: list[HostLayout] = []
    for layout in (o for o in tried if o.fits):
        # If prices are unknown, list a layout with more hosts only if it has less memory in total.
        if layout.price is not None or all(
            layout.total_memory < o.total_memory for o in fitting if o.price is None
        ):
            fitting.append(layout)
    return fitting[:_MAX_LAYOUTS_PER_MODE] or [max(tried, key=lambda o: o.headroom)]


def _layout(demand: Demand, type_: HostType, mode: Mode, hosts: int) -> HostLayout:
    """Computes the memory use and the limits of one layout.

    In a Cluster, each host has one shard's primary and another shard's replica. After a host fails, another host has
    two primaries, so the limits are computed for that case.
    """
    cluster = mode == "cluster"
    shards, servers_per_host = (hosts, 2) if cluster else (1, 1)
    replicas = {"standalone": 0, "sentinel": 2, "cluster": 1}[mode]
    data = demand.bytes_per_node(shards, cluster=cluster)
    share = math.ceil(demand.keys / shards) / demand.keys  # the busiest shard's share of the keys
    writes, operations = demand.writes * share, (demand.reads + demand.writes) * share

    # During a snapshot, each write makes the kernel copy two 4 KiB pages (copy-on-write), but no page twice.
    copied_share = 1 - math.exp(-2 * 4096 * writes / SNAPSHOT_RATE)
    # The primary buffers all writes during a full synchronization.
    buffered_writes = writes * (demand.value_bytes + _PROTOCOL_BYTES) * data / SNAPSHOT_RATE
    replication_bytes = round(BACKLOG_BYTES + buffered_writes) if replicas else 0
    settings = {}
    if replicas and buffered_writes > _SOFT_LIMIT_BYTES:
        buffer_mib = max(_HARD_LIMIT_BYTES, round(2 * buffered_writes)) // _MIB
        settings["client-output-buffer-limit"] = f"replica {buffer_mib}mb 0 0"
    maxclients = max(_DEFAULT_MAXCLIENTS, 2 * demand.connections)
    if maxclients > _DEFAULT_MAXCLIENTS:
        settings["maxclients"] = str(maxclients)
    client_bytes = demand.connections * _CLIENT_BYTES
    kernel_bytes = round(_KERNEL_SHARE * type_.memory)
    remaining = type_.memory - kernel_bytes - servers_per_host * (replication_bytes + client_bytes)
    maxmemory = room_for_data(remaining, copied_share) // servers_per_host // _MIB * _MIB
    # The file that ``init`` writes has ``maxmemory: auto``, and a server counts its backlog towards that.
    maxmemory = min(maxmemory, auto_limit(type_.memory - kernel_bytes, servers_per_host))
    room = max(0, maxmemory * _MAX_FILL - (backlog_bytes(maxmemory) if replicas else 0))

    # An operation needs one packet each way. A longer value needs more packets, and one ACK per three of them.
    packets_per_operation = 1 + math.ceil(demand.value_bytes / _PACKET_BYTES) * 4 / 3 - 1 / 3
    network_operations = servers_per_host * (operations + writes * replicas)
    packets = network_operations * packets_per_operation
    bits = 8 * (network_operations * (demand.value_bytes + _PROTOCOL_BYTES) + packets * _HEADER_BYTES)
    max_operations = (type_.operations or _CORE_OPERATIONS) * min(1, type_.vcpu / servers_per_host)
    limits = {
        tr_in("resource", "memory"): room / data,
        tr("CPU core"): max_operations / operations if operations else math.inf,
        tr_in("resource", "packets"): _headroom(type_.packets, packets),
        tr_in("resource", "bandwidth"): _headroom(type_.gbps * 1e9, bits),
        tr_in("resource", "connections"): _headroom(maxclients, demand.connections),
    }
    memory = {
        tr_in("resource", "data"): servers_per_host * data,
        tr("copy-on-write in a save"): round(servers_per_host * data * copied_share),
        tr("replication buffers"): servers_per_host * replication_bytes,
        tr("connection buffers"): servers_per_host * client_bytes,
        tr_in("resource", "fragmentation"): round(servers_per_host * data * FRAGMENTATION),
        tr_in("resource", "system"): kernel_bytes + host_needs(0).memory,
    }
    tightest_first = tuple(sorted(limits.items(), key=lambda limit: limit[1]))
    return HostLayout(type_, mode, hosts, data, maxmemory, memory, tightest_first, settings)


def _headroom(limit: float, usage: float) -> float:
    """Returns the factor by which the usage can grow. A ``limit`` of 0 means unknown, and gives infinity."""
    return limit / usage if limit and usage else math.inf
