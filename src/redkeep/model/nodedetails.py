"""What the doctor reads from a node in addition to its ``NodeView``: logs, clients, samples and counters."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field

from redkeep.model.topology import Address
from redkeep.model.values import Value


class SlotOwner(Value):
    """A server in CLUSTER SLOTS."""

    address: Address
    node_id: str
    #: listed without a host, so clients use the host that they are already connected to
    #: (``cluster-preferred-endpoint-type unknown-endpoint``)
    unnamed: bool = False


class Sample(Value):
    """The beginning of a small string value that looks suspicious."""

    key: str
    text: str


class SentinelHello(Value):
    """A Sentinel's announcement on the ``__sentinel__:hello`` channel of a server that it monitors."""

    address: Address
    sentinel_id: str


class AclLogEntry(Value):
    """An ACL LOG entry. ``reason`` is ``auth``, ``command``, ``key`` or ``channel``. ``client`` is the connection's
    name, and ``host`` its source address.
    """

    reason: str
    user: str
    what: str
    client: str
    host: str
    count: int
    seconds_ago: float


#: Commands that delete all keys.
FLUSH = ("FLUSHALL", "FLUSHDB")


class SlowCommand(Value):
    """A SLOWLOG entry."""

    name: str
    host: str
    seconds: float
    seconds_ago: float


class Details(Value):
    """Data about a node in addition to ``NodeView``. ``refused`` maps denied commands to the server's error."""

    slot_owners: tuple[SlotOwner, ...] = ()
    modules: tuple[str, ...] = ()
    samples: tuple[Sample, ...] = ()
    sentinel_id: str = ""
    #: which of the administrative commands that we asked about exist (not renamed or disabled); ``None`` if unknown
    commands: frozenset[str] | None = None
    #: event -> longest stall in milliseconds (LATENCY LATEST)
    stalls: Mapping[str, int] = field(default_factory=dict)
    refused: Mapping[str, str] = field(default_factory=dict)
    #: users that connected Sentinels authenticate as (CLIENT LIST)
    sentinel_users: frozenset[str] = frozenset()
    #: Sentinel user -> missing permissions (ACL DRYRUN, since 7.0)
    missing_sentinel_rights: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    #: the newest first
    acl_log: tuple[AclLogEntry, ...] = ()
    slowlog: tuple[SlowCommand, ...] = ()
    #: number of flushes since the server started, and connected clients whose last command was a flush
    flush_count: int = 0
    recent_flushes: tuple[SlowCommand, ...] = ()
    #: slot -> number of keys, for slots that this node is migrating or importing
    open_slot_keys: Mapping[int, int] = field(default_factory=dict)
    #: a second INFO replication, taken ``sample_seconds`` later, to compute rates; empty if not requested
    second_sample: Mapping[str, str] = field(default_factory=dict)
    sample_seconds: float = 0.0
    #: job queue libraries in use (``BullMQ``); checked only if the server evicts keys
    queues: tuple[str, ...] = ()
    #: CLIENT LIST entries of clients with large buffers, the largest first
    large_clients: tuple[Mapping[str, str], ...] = ()
    #: Sentinel announcements seen on this server; collected only if no Sentinel was known
    hellos: tuple[SentinelHello, ...] = ()


class ServerLog(Value):
    """The last lines of a server's log. For a stopped server also its unit, the unit's systemd ``properties``, its
    configuration file with some ``settings``, and the ``journal`` of its last start.
    ``container`` is the container tool (``docker``) if the server runs in a container, not as a systemd unit.
    """

    file: str
    lines: tuple[str, ...] = ()
    unit: str = ""
    properties: Mapping[str, str] = field(default_factory=dict)
    config_file: str = ""
    settings: Mapping[str, str] = field(default_factory=dict, repr=False)
    journal: tuple[str, ...] = ()
    container: str = ""
