"""Everything that ``redkeep check`` observed about a deployment: the input of the rules in ``doctor/rules``. No I/O.

A *view* is what one node reports about itself and the other nodes. A *visit* is one attempt to connect to an address.
A *vantage point* is a machine from which addresses are visited.

Views of different nodes are never merged. Missing data is explicit: a view is ``Unreachable`` with a reason, an
unreadable setting is ``None``, and ``Checkup.hosts`` omits hosts that we are not allowed to inspect.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import field
from datetime import datetime
from functools import cached_property
from typing import TYPE_CHECKING, Any, Literal

from redkeep.errors import ErrorKind
from redkeep.messages import tr
from redkeep.model.backup.running import RunningBackup
from redkeep.model.containers.bridges import BlockedNetwork
from redkeep.model.containers.container import Container
from redkeep.model.copies.kept import KeptCopy
from redkeep.model.doctor.clientside import ClientSide
from redkeep.model.doctor.nodedetails import Details, ServerLog
from redkeep.model.doctor.usage import Usage
from redkeep.model.engine.process import Disk, ProcessFacts
from redkeep.model.failover.remedy import Remedy
from redkeep.model.grouping import by_key
from redkeep.model.health import Advice, Health, as_text
from redkeep.model.logs.serverlog import LogEvent
from redkeep.model.plan import Step
from redkeep.model.topology import Address, ClusterView, HostFacts, NodeView, Role, SentinelEntry, Unreachable
from redkeep.model.updates.fixes import Updates
from redkeep.model.values import Value
from redkeep.model.window.ownupdater import RebootsTogether

if TYPE_CHECKING:
    from redkeep.model.deploymentfile.spec import Spec


#: Result of a TCP connection attempt.
Outcome = Literal["open", "refused", "timeout", "unreachable", "untried"]

#: Result of authentication. ``none``: the server asked for no password. ``withheld``: we did not send the password, and
#: ``Visit.login_detail`` has the reason.
LoginState = Literal["none", "ok", "refused", "withheld"]


#: ``Visit.detail`` if the server, or another program on this port, does not answer.
SILENT = tr("accepts connections but does not answer")
#: Start of ``Visit.detail`` if a host name cannot be resolved. The name follows this text.
UNKNOWN_NAME = tr("no address is known for the name")
#: ``Visit.detail`` if a program answers, but not like a server.
STOPS_ANSWERING, NOT_THIS_PROTOCOL = tr("disconnects in the middle of its answers"), tr("not this protocol")
#: Start of the error that Redis and Valkey send before they disconnect at `maxclients` (acceptCommonHandler in
#: networking.c). With TLS, servers disconnect without sending this error.
TOO_MANY_CLIENTS = "ERR max number of clients"


class Certificate(Value):
    """The TLS certificate that a server presented."""

    names: tuple[str, ...]
    not_after: datetime
    issuer: str
    sha256: str
    #: whether the user's CA or a system CA verifies the certificate for the name that we connected to
    trusted: bool = False


class Visit(Value):
    """The result of connecting to an address from one vantage point."""

    outcome: Outcome
    detail: str = ""
    #: empty if the server did not report its run ID
    run_id: str = ""
    tls: bool = False
    certificate: Certificate | None = None
    #: the reply to PING before authentication: ``PONG`` or an error
    ping: str = ""
    #: whether INFO succeeded before authentication
    anonymous_info: bool = False
    login: LoginState = "none"
    login_detail: str = ""
    #: the user that logged in; empty for ``default``
    user: str = ""
    #: whether the password came from the server's own command or files, and whether it has refused that of the user
    own_login: bool = False
    given_refused: bool = False
    #: why the accepted password is weak, such as ``6 characters long``
    weakness: str = ""
    #: the resolved IP address, if the node has a host name
    ip: str = ""
    #: the kind of ``detail``
    kind: ErrorKind = "failed"

    @property
    def connects(self) -> bool:
        return self.outcome == "open"

    @property
    def silent(self) -> bool:
        return self.kind == "silent"

    @property
    def allows_anonymous(self) -> bool:
        """Whether PING or INFO works without a password. We try both, because PING might be renamed or denied."""
        return self.ping == "PONG" or self.anonymous_info


class Node(Value):
    """One server or Sentinel."""

    #: the name from the deployment file, or else the address
    name: str
    #: the address that we queried, or the address that the node announces to clients
    address: Address
    #: a key of ``Checkup.hosts`` if the host is known, or else the address without the port
    host: str
    view: NodeView | Unreachable
    details: Details = field(default_factory=Details)
    process: ProcessFacts | None = None
    #: the settings that the deployment file asks for
    desired_settings: Mapping[str, str] | None = field(default=None, repr=False)
    #: the log is fetched only if the node has a problem
    log: ServerLog | None = None
    #: the units and init scripts for its port or socket; only if Redkeep does not operate it
    services: tuple[ServerLog, ...] = ()
    #: what the server is busy with; ``None`` if it was not measured, as for most Sentinels
    usage: Usage | None = None
    #: what the logs on its host say about it, oldest first; ``None`` if none was read
    events: tuple[LogEvent, ...] | None = field(default=None, repr=False)
    #: set only if its host was inspected
    container: Container | None = None

    @property
    def live_view(self) -> NodeView | None:
        return self.view if isinstance(self.view, NodeView) else None

    @property
    def role(self) -> Role | None:
        return self.view.role if isinstance(self.view, NodeView) else None

    @property
    def info(self) -> Mapping[str, str]:
        """The node's INFO; empty if it did not answer."""
        return self.view.info if isinstance(self.view, NodeView) else {}

    @property
    def keys(self) -> int:
        """The number of keys; 0 if the node did not answer."""
        return self.view.keys if isinstance(self.view, NodeView) else 0

    @property
    def databases(self) -> list[int]:
        """The numbers of the databases that have keys."""
        return [int(name[2:]) for name in self.info if name[:2] == "db" and name[2:].isdecimal()]

    @property
    def cluster(self) -> ClusterView | None:
        return self.view.cluster if isinstance(self.view, NodeView) else None

    def setting(self, name: str) -> str | None:
        """Returns a live setting, or ``None`` if it is unreadable or this version lacks it."""
        return self.view.config.get(name) if isinstance(self.view, NodeView) else None

    @property
    def disk(self) -> Disk | None:
        return self.process.disk if self.process else None

    @property
    def persists(self) -> bool:
        """Whether the server is known to write snapshots or an append-only file."""
        return bool(self.setting("save")) or self.setting("appendonly") == "yes"

    @property
    def counts_no_errors(self) -> bool:
        """Before 6.2, INFO has neither errorstats nor the failures of each command."""
        version = self.view.engine.version if isinstance(self.view, NodeView) else None
        return version is not None and (version.major, version.minor) < (6, 2)

    def error_count(self, code: str) -> int:
        """Returns how often the server has replied with this error since its start (INFO errorstats)."""
        return number(self.info.get(f"errorstat_{code}", "").removeprefix("count="))

    def file_values(self, directive: str) -> tuple[str, ...]:
        """Returns all values of this directive in the node's configuration file; empty if the file is unreadable."""
        return self.process.settings.get(directive, ()) if self.process and self.process.settings else ()

    def __str__(self) -> str:
        return self.name


class HostView(Value):
    facts: HostFacts | Unreachable
    #: the zone of the host in the deployment file
    zone: str = ""
    #: whether the host is the operator's computer
    here: bool = False
    #: the SSH login with which the host was inspected, if the user gave one for this check
    login: str = ""
    #: for servers that Redkeep does not operate: the whole login, as typed or as in their file
    ssh: str = ""
    #: the address at which SSH has reached it
    peer: str = ""
    #: the units and init scripts of all its servers, except Redkeep's own
    services: tuple[ServerLog, ...] = ()

    @property
    def live_facts(self) -> HostFacts | None:
        return self.facts if isinstance(self.facts, HostFacts) else None


class Origin(Value):
    """Where the connections of a vantage point to one address come from."""

    #: the source address that the server sees; empty if unknown
    address: str = ""
    #: the vantage point's own address, if a NAT replaces it on the way
    behind_nat: str = ""
    #: whether the server's address is private, and the source is in none of the hosts' networks
    is_outside: bool = False
    #: whether the source is an address of one of the deployment's hosts
    is_member: bool = False


class Vantage(Value):
    """The results of connecting to the nodes from one vantage point."""

    visits: Mapping[Address, Visit] = field(default_factory=dict)
    #: address of a Cluster bus port -> the result of connecting to it, including whether it uses TLS
    buses: Mapping[Address, Visit] = field(default_factory=dict)
    #: whether the user has named it with ``--from``
    is_named: bool = False
    #: by the IP addresses to which it could not connect, or whose Cluster bus it has reached
    origins: Mapping[str, Origin] = field(default_factory=dict)


class Detour(Value):
    """An address that the user gave, and that was reached only through SSH."""

    typed: Address
    #: where the server listens, as its own host sees it
    found: Address
    #: the vantage points that did not reach it, and whether one of them got "connection refused"
    places: tuple[str, ...]
    is_refused: bool


class NameLookup(Value):
    """Where a ``dns`` name of the deployment file leads."""

    name: str
    #: the hosts that have this name -> their addresses, that for applications first
    hosts: Mapping[str, tuple[str, ...]]
    #: vantage point -> the addresses that it gets, or ``None`` if its resolver does not answer
    answers: Mapping[str, tuple[str, ...] | None]


class SkippedHost(Value):
    """A host that the user specified, but that could not be inspected or used as a vantage point."""

    name: str
    purpose: Literal["vantage", "host", "containers"]
    reason: str
    #: what the user can do about it
    next: str


class MigrationStatus(Value):
    """A migration (``redkeep migrate``) that is not finished."""

    text: str
    #: the command that continues the migration
    next: str
    #: whether applications can write, and the copy of the data is up to date
    healthy: bool = True
    #: whether the servers' roles differ from the deployment file because of the migration
    reshaped: bool = True
    #: a name from ``planning/migrate/states.py``
    state: str = ""
    #: all ways to continue, if the user must choose
    choices: tuple[Advice, ...] = ()
    #: how far the first step has copied the keys, unless ``line`` says that
    progress: str = ""

    @property
    def advice(self) -> tuple[Advice, ...]:
        return self.choices or (Advice(tr("To continue"), self.next),)

    @property
    def line(self) -> str:
        return as_text(self.text, self.advice)


class BackupTimes(Value):
    """How recent the scheduled backups are. All times are Unix times."""

    #: the time of the newest verified snapshot; 0 if there is none
    snapshot: int
    #: the store has every write of every shard up to this time; ``None`` if that is unknown, or only snapshots are stored
    writes: int | None = None
    #: writes after this time are backed up, but not verified yet
    unverified_since: int | None = None
    #: why the last upload or verification failed on a host
    problem: str = ""
    #: when the timers were first enabled; ``None`` if that is unknown
    scheduled_since: int | None = None
    #: the hosts whose records could not be read
    unreadable: tuple[str, ...] = ()
    #: the hosts whose script has another store or key than the deployment
    other_store: tuple[str, ...] = ()
    #: true if neither systemd nor another scheduler runs the script
    unscheduled: bool = False
    #: false if the script's output goes to no journal, because systemd does not run it
    journal: bool = True
    #: the server whose timestamps are in the future, if that is the ``problem``
    node_ahead: str = ""
    #: when a host last saw that snapshot in the store; ``None`` with the scripts of 0.2.0
    looked: int | None = None
    #: when a host noticed that the store had lost a verified backup
    lost: int | None = None
    #: host -> a program that its timers need, and that is gone
    missing_programs: Mapping[str, str] = field(default_factory=dict)
    #: false if no host with backups answers, so that nothing is known
    is_known: bool = True
    #: if the hosts that answer have stored no writes of some shard: the time since which they should have
    writes_awaited_since: int | None = None
    #: manual and scheduled snapshots that are under way
    running: tuple[RunningBackup, ...] = ()
    #: false if the records of some host with backups were not read
    is_complete: bool = True
    #: whether the ``problem`` was that of a server that was ahead, and that server has restarted since
    is_recovering: bool = False
    #: whether the ``problem`` is that the store refuses the access key
    is_key_refused: bool = False
    #: whether that key is the hosts' SSH key, which ``apply`` replaces
    is_ssh_key: bool = False

    @property
    def snapshot_known(self) -> bool:
        """The host that has verified a backup has the only record of it, until the others look at the store."""
        return bool(self.snapshot) or (self.is_known and self.is_complete)

    @property
    def stores_writes(self) -> bool:
        return bool(self.writes or self.writes_awaited_since)

    def as_json(self) -> dict[str, Any]:
        return self.as_dict("snapshot", "writes", "looked", "snapshot_known")


class Unreplayable(Value):
    """What a server has, and would not load correctly at its next start."""

    #: the highest database that is used and that the server would lack; 0 if there is none
    database: int = 0
    #: the commands in transactions of the append-only file that the user default may not run
    commands: tuple[str, ...] = ()
    #: why the append-only file could not be read
    unread: str = ""


class Checkup(Value):
    """One observation of a whole deployment."""

    #: the path of the deployment file, or the address that the user gave
    target: str
    time: datetime
    nodes: tuple[Node, ...]
    #: the results of connecting from the operator's computer
    visits: Mapping[Address, Visit] = field(default_factory=dict)
    #: name of a vantage point -> its results; if this is empty, the rules use ``visits``
    by_vantage: Mapping[str, Vantage] = field(default_factory=dict)
    #: the ranges that the hosts' filters let in: ``allow_from``, the proxies and the hosts; empty without a filter
    admitted: tuple[str, ...] = ()
    #: application host -> the addresses from which its proxy connects
    proxy_addresses: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    #: (host name, node name) -> result of connecting from that host to the node's Cluster bus port
    bus_paths: Mapping[tuple[str, str], Visit] = field(default_factory=dict)
    hosts: Mapping[str, HostView] = field(default_factory=dict)
    spec: Spec | None = None
    #: the names of the modules that the deployment file loads, as in MODULE LIST
    modules: frozenset[str] = frozenset()
    #: address that was not queried -> the name of the node that other nodes list at this address
    aliases: Mapping[Address, str] = field(default_factory=dict)
    skipped_hosts: tuple[SkippedHost, ...] = ()
    #: redis-cli options for the TLS files that the user gave: ``--cacert FILE``
    tls_options: tuple[str, ...] = ()
    #: ssh options for the file of accepted host keys
    ssh_options: tuple[str, ...] = ()
    #: number of discovered addresses that were not queried
    unqueried: int = 0
    #: ``None`` if the hosts take no scheduled backups
    backup: BackupTimes | None = None
    migration: MigrationStatus | None = None
    #: what ``redkeep status`` says; ``None`` if Redkeep did not create the deployment
    health: Health | None = None
    #: ``None`` if Redkeep did not create the deployment
    updates: Updates | None = None
    #: rewrites a text so that it advises no command that would be refused now (``run/health/postponed.py``)
    postponed: Callable[[str], str] = field(default=lambda text: text, repr=False, compare=False)
    #: what ``redkeep apply`` would do
    steps: tuple[Step, ...] = ()
    #: why ``redkeep apply`` could make no plan, so that ``steps`` is unknown
    plan_error: str = ""
    #: during a turn in the update window: says so, and how long to wait
    window_turn: tuple[str, str] | None = None
    #: the host that has that turn
    turn_host: str = ""
    #: name of a primary that is down -> how to replace it by a replica
    promotions: Mapping[str, Remedy] = field(default_factory=dict)
    #: name of a server that cannot load its files -> what to do
    load_remedies: Mapping[str, Remedy] = field(default_factory=dict)
    #: says so if the deployment file is older than the one that a colleague has applied
    older_file: str = ""
    #: the keys of the deployment file whose edit waits for ``apply``; the check is about the applied file
    edited_keys: tuple[str, ...] = ()
    #: by node name, for servers that Redkeep manages
    unreplayable: Mapping[str, Unreplayable] = field(default_factory=dict)
    #: node name -> its data folder, if that folder was deleted or emptied
    missing_folders: Mapping[str, str] = field(default_factory=dict)
    #: host name -> its servers' addresses, for hosts that were removed from the deployment file but still run servers
    returned_hosts: Mapping[str, tuple[Address, ...]] = field(default_factory=dict)
    #: the addresses of nodes that have left the deployment file, and that ``apply`` has not removed yet
    leaving: frozenset[Address] = frozenset()
    #: the kept copies which say that writes may be missing
    possible_losses: tuple[KeptCopy, ...] = ()
    blocked_networks: tuple[BlockedNetwork, ...] = ()
    #: by the names of ``hosts``
    client_side: Mapping[str, ClientSide] = field(default_factory=dict, repr=False)
    #: the hosts that cannot send alerts
    cannot_send: tuple[str, ...] = ()
    reboots_together: RebootsTogether | None = None
    #: the events of hosts: their starts, drills, and turns in the update window
    events: tuple[LogEvent, ...] = ()
    name_lookups: tuple[NameLookup, ...] = ()
    #: the login of the host from which the nodes were reached, if this computer reaches none (``observe/waysin.py``)
    entered: str = ""
    detours: tuple[Detour, ...] = ()
    #: where servers listen on the hosts of ``--ssh``; ``None`` if those were not asked
    listening: tuple[Address, ...] | None = None

    @cached_property
    def vantages(self) -> Mapping[str, Vantage]:
        return self.by_vantage or {"here": Vantage(self.visits)}

    @cached_property
    def _derived(self) -> dict[Callable[[Checkup], Any], Any]:
        return {}

    def cached[T](self, derive: Callable[[Checkup], T]) -> T:
        """Returns ``derive(self)``, cached so that several rules can share the result."""
        if derive not in self._derived:
            self._derived[derive] = derive(self)
        result: T = self._derived[derive]
        return result

    @cached_property
    def answering(self) -> tuple[tuple[Node, NodeView], ...]:
        """The nodes that answered, with their views."""
        return tuple((n, n.view) for n in self.nodes if isinstance(n.view, NodeView))

    @cached_property
    def servers(self) -> tuple[tuple[Node, NodeView], ...]:
        return tuple((n, v) for n, v in self.answering if v.role != "sentinel")

    @cached_property
    def sentinels(self) -> tuple[tuple[Node, NodeView], ...]:
        return tuple((n, v) for n, v in self.answering if v.role == "sentinel")

    @cached_property
    def primaries(self) -> tuple[tuple[Node, NodeView], ...]:
        return tuple((n, v) for n, v in self.servers if v.role == "primary")

    @cached_property
    def replicas(self) -> tuple[tuple[Node, NodeView], ...]:
        return tuple((n, v) for n, v in self.servers if v.role == "replica")

    @cached_property
    def monitored(self) -> tuple[tuple[Node, SentinelEntry], ...]:
        """Each Sentinel that answered, with each of its entries in SENTINEL MASTERS."""
        return tuple((node, entry) for node, view in self.sentinels for entry in view.monitored)

    def sentinels_of(self, primary: Node) -> list[tuple[Node, SentinelEntry]]:
        return [(node, entry) for node, entry in self.monitored if self.at(entry.address) is primary]

    @cached_property
    def by_name(self) -> Mapping[str, Node]:
        return {node.name: node for node in self.nodes}

    @cached_property
    def _by_id(self) -> Mapping[str, Node]:
        nodes: dict[str, Node] = {}
        for node, view in self.answering:
            cluster_id = view.cluster.my_id if view.cluster else ""
            for node_id in (view.run_id, cluster_id, node.details.sentinel_id):
                if node_id:
                    nodes.setdefault(node_id, node)
        return nodes

    def by_id(self, node_id: str) -> Node | None:
        """The node with this run ID, Cluster node ID or Sentinel ID."""
        return self._by_id.get(node_id)

    @cached_property
    def _by_address(self) -> Mapping[Address, Node]:
        return {node.address: node for node in reversed(self.nodes)}

    def at(self, address: Address) -> Node | None:
        """Returns the node that has this address, even if we queried the node at another address."""
        if node := self._by_address.get(address):
            return node
        visit, name = self.visits.get(address), self.aliases.get(address)
        match = self.by_id(visit.run_id) if visit else None
        return match or next((n for n in self.nodes if n.name == name), None)

    def visit(self, node: Node) -> Visit | None:
        return self.visits.get(node.address)

    def connection_failed_at(self, address: Address) -> bool:
        """Whether the address was visited, and no connection was made."""
        return address in self.visits and not self.visits[address].connects

    def error_reply(self, node: Node, *prefixes: str) -> str:
        """Returns the error that the node sent us, if it starts with one of the prefixes. Otherwise empty."""
        visit = self.visit(node)
        replies = (
            node.view.reason if isinstance(node.view, Unreachable) else "",
            visit.ping if visit else "",
        )
        return next((reply for reply in replies if reply.startswith(prefixes)), "")

    def facts_of(self, node: Node) -> HostFacts | None:
        return self.hosts[node.host].live_facts if node.host in self.hosts else None

    def ip_of(self, node: Node) -> str:
        """Returns the IP address at which the node was queried, or its host name if the IP address is unknown."""
        visit = self.visit(node)
        return (visit.ip if visit else "") or node.address.host

    def primary_of(self, node: Node) -> Node | None:
        """Returns the node that a replica replicates from, if that node was discovered."""
        view = node.live_view
        if view is None or view.primary is None:
            return None
        if view.cluster and (me := view.cluster.by_id(view.cluster.my_id)) and me.primary_id:
            return self.by_id(me.primary_id)
        replid = view.info.get("master_replid", "")
        primary = self.at(view.primary)
        if primary is None and view.link_up and replid:
            # The replica uses an address that we do not know. It has the same replication ID as its primary.
            matches = [n for n, v in self.primaries if v.info.get("master_replid") == replid]
            primary = matches[0] if len(matches) == 1 else None
        return primary

    @cached_property
    def _replicas_by_primary(self) -> Mapping[str, list[tuple[Node, NodeView]]]:
        return by_key((p.name, (node, view)) for node, view in self.replicas if (p := self.primary_of(node)))

    def replicas_of(self, node: Node) -> Sequence[tuple[Node, NodeView]]:
        return self._replicas_by_primary.get(node.name, ())

    def has_replicas(self, primary: Node) -> bool:
        """Whether the primary lists a replica, or a replica that answered replicates from it."""
        return bool((primary.live_view and primary.live_view.replicas) or self.replicas_of(primary))

    def shard_of(self, primary: Node) -> list[Node]:
        """Returns the primary, followed by its replicas."""
        return [primary, *(node for node, _ in self.replicas_of(primary))]


#: Redis counters have 64 bits; larger numbers are invalid.
_TOO_LARGE = 1 << 64


def number(text: str | None, default: int = 0) -> int:
    """Parses a number in a server's reply. Returns ``default`` if it is missing, invalid or too large."""
    try:
        value = int(text) if text else default
    except ValueError:
        return default
    return value if abs(value) < _TOO_LARGE else default
