"""The observed state: facts about hosts, and each server's view of itself and the other servers.

Views are never merged, because nodes can disagree. A host or node that did not answer is never omitted: it is
``Unreachable``, with a reason.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import field
from functools import cached_property
from typing import Literal, NamedTuple

from redkeep.errors import ErrorKind
from redkeep.model.containers.bridges import Containers
from redkeep.model.copies.comparison import Copy, read_copy
from redkeep.model.copies.dataage import Heard
from redkeep.model.copies.kept import KeptCopy, oldest_first, with_missed_restores, with_valid_forks
from redkeep.model.copies.stale import Stale
from redkeep.model.datafiles.datadisk import DataDir, DataPlace
from redkeep.model.endpoint import ProxyReport
from redkeep.model.engine.process import ProcessFacts
from redkeep.model.engine.versions import Engine
from redkeep.model.failover.rule import NO_MAJORITY
from redkeep.model.firewall import HostFirewall
from redkeep.model.memory.otherdeployments import Neighbour
from redkeep.model.memory.otherprograms import Programs
from redkeep.model.modules.installed import LoadedModule
from redkeep.model.network.tunnel import Tunnels
from redkeep.model.restarts.nextstart import NextStart
from redkeep.model.slots import SlotRange
from redkeep.model.updates.hostseries import HostSeries
from redkeep.model.values import Value
from redkeep.model.window.ownupdater import OwnReboot

Role = Literal["primary", "replica", "sentinel"]

_FAILING_FLAGS = frozenset({"fail", "fail?"})

#: Maximum number of digits of a 64-bit number.
_MAX_DIGITS = 20

#: Cluster bus port = the node's port + this offset.
BUS_OFFSET = 10_000

#: The file in a data folder that makes a new server the primary of a shard without a copy (``planning/backup/refill.py``).
REFILL_MARK = ".redkeep-refill"


class Address(NamedTuple):
    """An IP address (or host name) and a port, as announced to clients or other nodes."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class SocketAddress(Address):
    """A Unix socket: ``host`` is its absolute path, and ``port`` is 0. No server's reply is ever read as one."""

    __slots__ = ()

    def __str__(self) -> str:
        return self.host


class Unreachable(Value):
    """A host or a node that did not answer, and why."""

    reason: str
    #: whether the connection was refused, which shows that the process is down
    refused: bool = False
    #: for a server at ``maxclients``: (client address, number of connections), highest number first
    client_counts: tuple[tuple[str, int], ...] = ()
    kind: ErrorKind = field(default="failed", compare=False)
    #: for a host that answers, but gives no session: what to do about that
    advice: str = field(default="", compare=False)


class ClusterNode(Value):
    """One line of a node's CLUSTER NODES."""

    id: str
    address: Address
    bus_port: int
    flags: frozenset[str]
    primary_id: str
    config_epoch: int
    link_up: bool
    slots: tuple[SlotRange, ...]
    #: slot -> ID of the target (``migrating``) or source (``importing``); only in a node's own line
    migrating: Mapping[int, str] = field(default_factory=dict)
    importing: Mapping[int, str] = field(default_factory=dict)
    hostname: str = ""

    @property
    def is_primary(self) -> bool:
        return "master" in self.flags

    @property
    def slot_count(self) -> int:
        return sum(r.size for r in self.slots)


class ClusterView(Value):
    """A cluster as one of its nodes sees it."""

    my_id: str
    state_ok: bool
    slots_assigned: int
    current_epoch: int
    nodes: tuple[ClusterNode, ...]

    @cached_property
    def me(self) -> ClusterNode:
        return next(n for n in self.nodes if n.id == self.my_id)

    @cached_property
    def _by_id(self) -> Mapping[str, ClusterNode]:
        return {n.id: n for n in reversed(self.nodes)}

    @cached_property
    def down(self) -> frozenset[str]:
        """IDs of the nodes that this node marks as failing."""
        return frozenset(n.id for n in self.nodes if n.flags & _FAILING_FLAGS)

    def by_id(self, node_id: str) -> ClusterNode | None:
        return self._by_id.get(node_id)


class ReplicaLine(Value):
    """A replica as its primary lists it in INFO: address, state (``online``), acknowledged offset, lag in seconds."""

    address: Address
    state: str
    offset: int
    lag: int


class SentinelPeer(Value):
    """A replica or another Sentinel as a Sentinel lists it. ``fields`` has the complete entry."""

    address: Address
    run_id: str
    flags: frozenset[str]
    fields: Mapping[str, str]


class SentinelEntry(Value):
    """One primary as a Sentinel sees it."""

    name: str
    address: Address
    flags: frozenset[str]
    quorum: int
    config_epoch: int
    replicas: tuple[Address, ...]
    sentinels: tuple[Address, ...]
    settings: Mapping[str, str]  # down-after-milliseconds, failover-timeout, parallel-syncs, ... as text
    replica_details: tuple[SentinelPeer, ...] = ()
    sentinel_details: tuple[SentinelPeer, ...] = ()

    @property
    def down_sentinels(self) -> list[Address]:
        """The other Sentinels that do not answer this one."""
        return [peer.address for peer in self.sentinel_details if peer.flags & {"s_down", "o_down"}]


#: The settings with which a host keeps its replica out of elections (``hostscripts/bar/``).
BAR = {"replica-priority": "0", "cluster-replica-no-failover": "yes"}


class NodeView(Value):
    """A server or Sentinel as it sees itself."""

    role: Role
    engine: Engine
    run_id: str
    #: all fields of INFO, as text
    info: Mapping[str, str]
    #: the reply to CONFIG GET; empty if the server refused the command
    config: Mapping[str, str]
    #: the replication offset
    offset: int = 0
    #: for a replica, the address that it replicates from
    primary: Address | None = None
    link_up: bool = True
    syncing: bool = False
    replicas: tuple[ReplicaLine, ...] = ()
    cluster: ClusterView | None = None
    #: for a Sentinel, the primaries that it monitors
    monitored: tuple[SentinelEntry, ...] = ()
    #: the address that a Sentinel announces; empty if it is not set or not reported
    announce: str = ""
    #: the lines of ACL LIST, in which passwords are SHA-256 digests
    acl: tuple[str, ...] = ()
    keys: int = 0
    certificate: str = ""  # SHA-256 of the certificate (DER) that the node presented; empty without TLS
    peer_password: str = ""  # SHA-256 of a Sentinel's sentinel-pass; empty if the Sentinel reports none
    #: without the engine's built-in ones
    modules: tuple[LoadedModule, ...] = ()
    #: for a restarted replica, the line of CLIENT LIST in which its gate describes its files
    description: str = ""

    @cached_property
    def copy(self) -> Copy:
        return read_copy(self.info, self.keys, self.offset, self.description)

    @property
    def is_barred_by_host(self) -> bool:
        """Whether its host keeps it out of elections until it is in sync (``model/failover/rule.py``)."""
        return BAR.items() <= self.config.items()

    @property
    def refuses_without_majority(self) -> bool:
        """Whether its host makes it refuse writes, because the other hosts can replace it."""
        return self.config.get("min-replicas-to-write") == str(NO_MAJORITY)

    @property
    def module_names(self) -> frozenset[str]:
        return frozenset(module.name for module in self.modules)

    @property
    def monitored_addresses(self) -> dict[str, Address]:
        """For a Sentinel: name -> address of each primary that it monitors.

        This reads INFO, so it works even if the Sentinel denies us the SENTINEL command.
        """
        lines = (re.match(r"name=(\S+),status=\w+,address=([^,]+):(\d{1,5}),", v) for v in self.info.values())
        return {line[1]: Address(line[2], int(line[3])) for line in lines if line}

    @property
    def cluster_hidden(self) -> bool:
        """Whether the node is in Cluster mode, but denies our user access to the Cluster's state."""
        return self.cluster is None and self.info.get("cluster_enabled") == "1"

    @property
    def used_databases(self) -> list[int]:
        """The numbers of the databases that have keys."""
        return [int(key[2:]) for key in self.info if key[:2] == "db" and key[2:].isdecimal()]

    @property
    def memory(self) -> int:
        """``used_memory`` in bytes, or 0 if it is missing or invalid."""
        text = self.info.get("used_memory", "")
        return int(text) if text.isascii() and text.isdigit() and len(text) < _MAX_DIGITS else 0


class Listener(Value):
    """A listening TCP port on a host, and its process if known."""

    address: str
    port: int
    process: str = ""
    pid: int = 0


class HostFacts(Value):
    """Facts about one host, from one read-only inspection. Sizes are in bytes, times in seconds."""

    system: str  # ID in /etc/os-release: debian, ubuntu, rocky, ...
    system_version: str  # VERSION_ID in /etc/os-release
    family: str  # apt | dnf | other
    architecture: str  # x86_64, aarch64
    libc: str  # glibc 2.36 | musl | ""
    systemd: bool  # whether systemd is running and Redkeep is allowed to use it
    root: bool  # whether Redkeep can run commands as root
    memory: int
    disk_free: int  # on the file system of the servers' data
    clock_offset: float  # seconds that the host's clock is ahead of ours
    clock_uncertainty: float  # the maximum error of clock_offset: half of the time that the query took
    addresses: tuple[str, ...]  # interface addresses, except loopback and container bridges
    outgoing_address: str  # the source address of its default route
    #: kernel setting -> its value; has an additional key "NAME:read-only" if Redkeep cannot change the setting NAME
    kernel: Mapping[str, str]
    listeners: tuple[Listener, ...]
    tools: frozenset[str]  # which of the programs that Redkeep might need are installed
    digests: Mapping[str, str]  # absolute path -> SHA-256, of the files that Redkeep writes
    existing_paths: frozenset[str]  # the paths that the servers write to, if they exist already
    #: Redkeep's systemd units (without systemd: its node folders) -> active | inactive | activating | failed
    services: Mapping[str, str]
    enabled_units: frozenset[str]  # Redkeep's units that start at boot
    #: the text of the file ``identity`` in the deployment's folder: see planning/identity.py
    identity: str = ""
    #: the operator who is changing the deployment now: "USER@COMPUTER since TIME (COMMAND)"
    lock_holder: str = ""
    #: the node folders (``6379``, ``sentinel-26379``) whose nodes have been started at least once
    started_folders: frozenset[str] = frozenset()
    #: the node folders whose data folder has neither data nor a record of a start
    blank_folders: frozenset[str] = frozenset()
    #: those that have one of them. A data folder that cannot be read is in neither set.
    used_folders: frozenset[str] = frozenset()
    #: node folder -> "ADDRESS PORT" that the server will replicate from after its next start; empty for a primary
    saved_primaries: Mapping[str, str] = field(default_factory=dict)
    unknown_files: tuple[str, ...] = ()  # files in the data folders of nodes that were never started
    #: the folders of former primaries that the start script gate/main.sh holds back until most hosts answer, because
    #: another server might be the primary now
    awaiting_majority: frozenset[str] = frozenset()
    #: those among them that have the newest copy of all servers that answer, so that the owner can promote them,
    #: each with the Unix time of its last write
    awaiting_promotion: Mapping[str, int] = field(default_factory=dict)
    #: server folder -> the writes that this replica may lack
    stale: Mapping[str, Stale] = field(default_factory=dict)
    #: ``bash``, and ``systemd`` if we use it -> its version as (major, minor)
    versions: Mapping[str, tuple[int, int]] = field(default_factory=dict)
    #: "missing" if the deployment's firewall rules are not loaded, "changed" if other rules are, and otherwise empty
    firewall_fault: str = ""
    #: the firewalls that the host's owner runs
    firewalls: tuple[HostFirewall, ...] = ()
    #: path -> (mode, owner), of the files in ``digests`` and of the nodes' data folders
    permissions: Mapping[str, tuple[int, str]] = field(default_factory=dict)
    #: the node folders (``6379``) whose process still works in a data folder that was deleted or moved
    displaced_folders: frozenset[str] = frozenset()
    #: the path of a Sentinel's folder -> the settings in its file (``doctor/sentinelfile.py``)
    sentinel_settings: Mapping[str, Mapping[str, str]] = field(default_factory=dict, repr=False)
    #: server folder (``6379``) -> where its data is; without ``data_dir``, only if a link leads there
    data_places: Mapping[str, DataPlace] = field(default_factory=dict)
    data_dir: DataDir | None = None
    boot_id: str = ""
    #: the file type of a program -> the domain in which an enforcing SELinux policy would confine it
    confined: Mapping[str, str] = field(default_factory=dict)
    acl_lines: tuple[str, ...] = field(default=(), repr=False)  # lines of the nodes' aclfiles: PATH:user ...
    #: the path of a server's managed.conf -> its text, without the password
    managed_files: Mapping[str, str] = field(default_factory=dict, repr=False)
    certificates: str = ""  # the CA certificate and the servers' certificate on the host, as PEM text
    kept: tuple[KeptCopy, ...] = ()
    #: another host, and the time of a restore that it has missed
    missed_restores: tuple[tuple[str, int], ...] = ()
    #: the name of the host for which this disk's nodes were set up; empty if unknown
    installed_as: str = ""
    #: the folders of the nodes that do not start, because their address does not lead to this machine (gate/address.sh)
    awaiting_address: frozenset[str] = frozenset()
    #: server folder -> the node ID in its nodes.conf
    cluster_ids: Mapping[str, str] = field(default_factory=dict)
    #: server folder -> the hash slots in its ``REFILL_MARK``, as text
    refills: Mapping[str, str] = field(default_factory=dict)
    #: the path of a Sentinel's folder -> the addresses that it binds at its next start
    sentinel_binds: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    next_start: NextStart = field(default_factory=NextStart)
    #: node folder, or a proxy's unit -> the names of the program and libraries that were replaced while it runs
    replaced_files: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    #: the other deployments of Redkeep on this host
    neighbours: tuple[Neighbour, ...] = ()
    tunnels: Tunnels = field(default_factory=Tunnels)
    programs: Programs = field(default_factory=Programs)
    #: the text of the record of ``planning/memory/reserve.py``
    memory_reserve: str = ""
    containers: Containers = field(default_factory=Containers)
    #: server folder -> the offsets that its primary had
    heard: Mapping[str, Heard] = field(default_factory=dict, repr=False)
    #: the size that belongs to ``disk_free``; and the free space and size of the disk with the deployment's folder
    disk_size: int = 0
    system_disk: tuple[int, int] = (0, 0)
    #: the words of each line of the host's last look for trouble (``hostscripts/alerts``), if that is recent
    last_look: tuple[tuple[str, ...], ...] = ()
    #: set if the host's own updater reboots it
    own_reboot: OwnReboot | None = None
    series: HostSeries = field(default_factory=HostSeries)

    def saved_users(self, aclfile: str) -> list[str]:
        return [line.partition(":")[2] for line in self.acl_lines if line.startswith(f"{aclfile}:")]

    @property
    def can_filter(self) -> bool:
        """Whether a program for Redkeep's firewall works there."""
        return not self.tools.isdisjoint(("nft", "iptables"))


class ProxyView(Value):
    """An application host of ``endpoint``, and its proxy."""

    facts: HostFacts
    #: the path of HAProxy and its version as (major, minor); empty if it is not installed
    program: str = ""
    version: tuple[int, ...] = ()
    running: bool = False
    #: the port in the configuration file on the host; 0 without that file
    port: int = 0
    #: the ID of the deployment that wrote that file
    owner: str = ""
    #: ``None`` if the proxy does not answer
    report: ProxyReport | None = None


class Observed(Value):
    """One observation of a deployment, keyed by host name and node name."""

    hosts: Mapping[str, HostFacts | Unreachable]
    nodes: Mapping[str, NodeView | Unreachable]
    #: processes of nodes that were set up without Redkeep, and are not taken over yet (``planning/takeover/plan.py``)
    adopted: Mapping[str, ProcessFacts] = field(default_factory=dict)
    #: application host -> its proxy; empty for commands that do not connect to those hosts
    proxies: Mapping[str, ProxyView | Unreachable] = field(default_factory=dict)
    #: the unreachable hosts that this ``apply`` works without (``run/leftout.py``)
    left_out: frozenset[str] = frozenset()
    #: the server that this computer has promoted last, if nothing shows a later change (``state/promotion.py``)
    promoted: str = ""
    #: the views of ``Desired.twins``
    twins: Mapping[str, NodeView | Unreachable] = field(default_factory=dict)

    @cached_property
    def facts(self) -> dict[str, HostFacts]:
        """Facts of the reachable hosts."""
        return {name: host for name, host in self.hosts.items() if isinstance(host, HostFacts)}

    @cached_property
    def views(self) -> dict[str, NodeView]:
        """Views of the reachable nodes."""
        return {name: view for name, view in self.nodes.items() if isinstance(view, NodeView)}

    def has_rpm(self, host: str) -> bool:
        """Whether the packages of this host, or application host, are RPMs."""
        proxy = self.proxies.get(host)
        facts = proxy.facts if isinstance(proxy, ProxyView) else self.facts.get(host)
        return facts is not None and facts.family != "apt" and "apt-get" not in facts.tools

    @property
    def kept(self) -> tuple[KeptCopy, ...]:
        """The kept copies on the reachable hosts, oldest first."""
        copies = with_valid_forks([copy for facts in self.facts.values() for copy in facts.kept])
        missed = [each for facts in self.facts.values() for each in facts.missed_restores]
        return oldest_first(with_missed_restores(copies, missed))
