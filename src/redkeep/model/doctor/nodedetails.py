"""What ``redkeep check`` reads from a node in addition to its ``NodeView``: logs, clients, samples and counters."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from redkeep.model.containers.container import Container
from redkeep.model.doctor.usage import Connection
from redkeep.model.memory.contents import MemoryUse
from redkeep.model.modules.installed import LoadedModule
from redkeep.model.topology import Address
from redkeep.model.values import Value


class SlotOwner(Value):
    """A server in CLUSTER SLOTS."""

    address: Address
    node_id: str
    #: Whether the server is listed without a host (``cluster-preferred-endpoint-type unknown-endpoint``). Clients then
    #: use the host that they are already connected to.
    unnamed: bool = False


class Sample(Value):
    """The beginning of a small string value. Rules search such values for signs of an attack."""

    key: str
    text: str


class SentinelHello(Value):
    """A Sentinel's announcement on the ``__sentinel__:hello`` channel of a server that it monitors."""

    address: Address
    sentinel_id: str


class AclLogEntry(Value):
    """An ACL LOG entry: something that the server denied."""

    #: ``auth``, ``command``, ``key`` or ``channel``
    reason: str
    user: str
    #: the command, key or channel that was denied
    what: str
    #: the name of the connection
    client: str
    #: the source address of the connection
    host: str
    count: int
    seconds_ago: float


FLUSH = ("FLUSHALL", "FLUSHDB")


class SlowCommand(Value):
    """A command that a client ran, usually from SLOWLOG. ``seconds`` is its duration."""

    name: str
    host: str
    seconds: float
    seconds_ago: float
    #: when it ended: Unix time on the server
    at: int = 0
    #: the name of the connection
    client: str = ""
    #: its first key
    key: bytes = b""
    #: its pattern, channel, script or subcommand; never a value
    detail: str = ""
    #: the number of arguments
    arguments: int = 0


class Details(Value):
    slot_owners: tuple[SlotOwner, ...] = ()
    modules: tuple[str, ...] = ()
    #: those that are not built in, with their paths
    module_files: tuple[LoadedModule, ...] = ()
    samples: tuple[Sample, ...] = ()
    sentinel_id: str = ""
    #: the tested administrative commands that exist (not renamed or disabled); ``None`` if unknown
    commands: frozenset[str] | None = None
    #: event -> longest stall in milliseconds (LATENCY LATEST)
    stalls: Mapping[str, int] = field(default_factory=dict)
    #: what Redkeep was not allowed to read -> the server's error
    refused: Mapping[str, str] = field(default_factory=dict)
    #: users that connected Sentinels authenticate as (CLIENT LIST)
    sentinel_users: frozenset[str] = frozenset()
    #: Sentinel user -> missing permissions (ACL DRYRUN, since 7.0)
    missing_sentinel_rights: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    #: the newest entry first
    acl_log: tuple[AclLogEntry, ...] = ()
    slowlog: tuple[SlowCommand, ...] = ()
    #: whether long commands follow each other, so that each question to the server takes seconds
    blocked: bool = False
    #: the fields of INFO commandstats
    commandstats: Mapping[str, str] = field(default_factory=dict, repr=False)
    #: CLIENT LIST, without Redkeep's own connections
    clients: tuple[Connection, ...] = field(default=(), repr=False)
    #: the channels of keyspace events that have subscribers; no command lists the patterns of PSUBSCRIBE
    event_channels: tuple[str, ...] = ()
    #: the number of FLUSHALL and FLUSHDB commands since the server started; 0 if Redkeep sent the last one
    flush_count: int = 0
    #: each FLUSHALL or FLUSHDB that CLIENT LIST shows as a client's last command
    recent_flushes: tuple[SlowCommand, ...] = ()
    #: slot -> number of keys, for slots that this node is migrating or importing
    open_slot_keys: Mapping[int, int] = field(default_factory=dict)
    #: a second reply to INFO replication, read ``sample_seconds`` later to compute rates; empty if not requested
    second_sample: Mapping[str, str] = field(default_factory=dict)
    sample_seconds: float = 0.0
    #: job queue libraries in use (``BullMQ``); checked only if the server evicts keys
    queues: tuple[str, ...] = ()
    #: what fills the memory; measured only on primaries with notable data
    memory: MemoryUse | None = field(default=None, repr=False)
    #: Sentinel announcements seen on this server; collected only if no Sentinel was known
    hellos: tuple[SentinelHello, ...] = ()


class ServerLog(Value):
    """The last lines of a server's log, and other facts that can explain why the server does not start."""

    file: str
    lines: tuple[str, ...] = ()
    unit: str = ""
    #: the properties of the systemd unit, and those that ``hostscripts/logs/services.sh`` derives
    properties: Mapping[str, str] = field(default_factory=dict)
    config_file: str = ""
    #: some of the settings in ``config_file``
    settings: Mapping[str, str] = field(default_factory=dict, repr=False)
    #: the systemd journal of the server's last start
    journal: tuple[str, ...] = ()
    #: the container tool, such as ``docker``, if the server runs in a container and not as a systemd unit
    container: str = ""
    #: that container, if it does not run
    definition: Container | None = None
