"""A simulated deployment: the effect of each plan step, and the resulting observation.

    setup = Setup.of(spec)
    world = bare(setup)
    for step in plan_of(setup, world): world = run_step(setup, world, step)
    assert not plan_of(setup, world)

A World models only what planners use: a server's files, process, settings, primary, hash slots and known nodes.
Replication is instant, elections succeed, and nothing fails unless a test makes it fail.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from unittest.mock import patch

from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.versions import Engine, EngineRequest, Installed, Version
from redkeep.model.plan import Plan, Step
from redkeep.model.slots import SLOTS, SlotRange, in_ranges, to_ranges
from redkeep.model.topology import (
    BUS_OFFSET,
    Address,
    ClusterNode,
    ClusterView,
    HostFacts,
    NodeView,
    Observed,
    SentinelEntry,
    Unreachable,
)
from redkeep.planning import planner
from redkeep.planning.cluster import in_creation
from redkeep.planning.compose import ComposeInputs, HostCertificate, compose
from redkeep.planning.derive import State, derive
from redkeep.planning.desired import Desired, DesiredHost, DesiredNode
from redkeep.planning.hostfiles.acl import Secrets
from redkeep.planning.hostfiles.layout import Layout, NodePaths
from redkeep.planning.hostfiles.redisconf import creation_settings, sentinel_settings
from redkeep.planning.observation import Credentials, Observation
from redkeep.planning.placement.assignment import Placement, host_of, place
from redkeep.planning.request import Request
from redkeep.run.steps import ACTIONS

SECRETS = Secrets("app-pw", "admin-pw", "replication-pw", "sentinel-pw", "gate-pw", "watch-pw")
REDIS_7 = Engine("redis", Version(7, 0, 15))

_UNTUNED = {"vm.overcommit_memory": "0", "transparent_hugepage": "always", "net.core.somaxconn": "128"}
_TUNED = {"vm.overcommit_memory": "1", "transparent_hugepage": "madvise", "net.core.somaxconn": "4096"}


@dataclass(frozen=True)
class Setup:
    """A deployment file, and the engine that its source installs."""

    spec: Spec
    placement: Placement
    engine: Engine = REDIS_7
    secrets: Secrets = SECRETS
    #: serial number of the hosts' certificates; increase it to simulate a renewal
    certificate: int = 1
    request: Request = field(default_factory=Request)
    _composed: dict[str, list] = field(default_factory=dict, init=False, repr=False, compare=False)

    def __repr__(self) -> str:
        return f"Setup({self.spec.model_dump(exclude_defaults=True)}, {self.engine})"

    @classmethod
    def of(cls, spec: Spec, engine: Engine = REDIS_7) -> Setup:
        return cls(spec, place(spec), engine)

    def compose(self, inputs: ComposeInputs) -> Desired:
        """Remembers the results of the real function, because the tests derive after every step.

        The facts that it reads do not change on a simulated host. Samples check that.
        """
        entry = self._composed.setdefault(repr((inputs, [*inputs.facts], inputs.unmanaged_users)), [0, None])
        if entry[0] % 64 == 0:
            desired = compose(inputs)
            assert entry[1] in (None, desired), "compose reads more of the facts than this cache knows"
            entry[1] = desired
        entry[0] += 1
        return entry[1]

    @property
    def systemd(self) -> bool:
        return not self.spec.is_local

    @property
    def layout(self) -> Layout:
        if self.systemd:
            return Layout(f"/var/lib/redkeep/{self.spec.name}", self.spec.name)
        return Layout(f"/home/u/.local/share/redkeep/{self.spec.name}", self.spec.name, "")


@dataclass(frozen=True)
class Machine:
    """A host: its engine, the files that its nodes share, and the other results of ``prepare-host``."""

    engine: Engine | None = None
    files: Mapping[str, str] = field(default_factory=dict)
    folders: frozenset[str] = frozenset()
    kernel: Mapping[str, str] = field(default_factory=lambda: _UNTUNED)
    tools: frozenset[str] = frozenset({"bash", "nft", "ss"})
    firewall: bool = False
    identity: str = ""
    certificate: str = ""
    #: unreachable, with no running process
    dead: bool = False


@dataclass(frozen=True)
class Server:
    """A node: its disk, and its process while it runs."""

    # State on the disk, which survives a stop
    paths: NodePaths | None = None
    sentinel: bool = False
    announced: Address | None = None
    has_config: bool = False
    started_once: bool = False
    files: Mapping[str, str] = field(default_factory=dict)
    file_settings: Mapping[str, str] = field(default_factory=dict)
    file_acl: tuple[str, ...] = ()
    primary: tuple[str, int] | None = None
    id: str = ""
    slots: tuple[SlotRange, ...] = ()
    follows: str = ""  # Cluster only: the ID of this node's primary
    epoch: int = 0
    known_ids: frozenset[str] = frozenset()
    watched: tuple[str, int] | None = None  # Sentinels only: the monitored primary
    watch_settings: Mapping[str, str] = field(default_factory=dict)
    #: Sentinels only: addresses of removed nodes that are still listed
    stale_addresses: frozenset[tuple[str, int]] = frozenset()
    peer_password: str = ""
    # State of the running process
    runs: bool = False
    enabled: bool = False
    config: Mapping[str, str] = field(default_factory=dict)
    acl: tuple[str, ...] = ()
    engine: Engine | None = None
    certificate: str = ""


@dataclass(frozen=True)
class World:
    machines: Mapping[str, Machine]
    servers: Mapping[str, Server]
    #: stale node entries: node ID -> the address that other nodes list for it
    stale_entries: Mapping[str, Address] = field(default_factory=dict)
    #: the cache of ``state_of``
    derived: dict = field(default_factory=dict, init=False, repr=False, compare=False)

    def with_server(self, name: str, **changes: object) -> World:
        changed = replace(self.servers[name], **changes)  # type: ignore[arg-type]
        return replace(self, servers={**self.servers, name: changed})

    def with_machine(self, name: str, **changes: object) -> World:
        changed = replace(self.machines[name], **changes)  # type: ignore[arg-type]
        return replace(self, machines={**self.machines, name: changed})


def bare(setup: Setup) -> World:
    """Returns a world of empty hosts."""
    return World(
        {h.name: Machine() for h in setup.spec.hosts}, {n.name: Server() for n in setup.placement.nodes}
    )


def with_new_nodes(setup: Setup, world: World) -> World:
    """Returns the world plus the empty hosts and nodes that this deployment file adds."""
    machines = {h.name: Machine() for h in setup.spec.hosts} | dict(world.machines)
    world = replace(world, machines=machines)
    servers = {n.name: Server() for n in desired_of(setup, world).all_nodes} | dict(world.servers)
    return replace(world, servers=servers)


# Observation ------------------------------------------------------------------------------------------------


def state_of(setup: Setup, world: World) -> State:
    """Observes the world, and lets Redkeep derive the desired state."""
    if world.derived.get("setup") is not setup:
        spec, secrets = setup.spec, setup.secrets
        credentials = Credentials(
            "d-1",
            secrets,
            repr(sorted(vars(secrets).items(), key=str)).encode(),
            {host.name: _certificate(host.name, setup.certificate) for host in spec.hosts},
        )
        with patch("redkeep.planning.derive.compose", setup.compose):
            state = derive(spec, setup.request, credentials, _observation(setup, world))
        world.derived.update(setup=setup, state=state)
    return world.derived["state"]


def desired_of(setup: Setup, world: World) -> Desired:
    return state_of(setup, world).desired


def observe(setup: Setup, world: World) -> Observed:
    return state_of(setup, world).observed


def _observation(setup: Setup, world: World) -> Observation:
    engine, machines = setup.spec.engine, world.machines.items()
    return Observation(
        setup.layout,
        setup.systemd,
        {name: Unreachable("no route") if m.dead else _facts(setup, world, name) for name, m in machines},
        EngineRequest(engine.flavor, engine.source, engine.version),
        {
            name: Installed(f"/usr/bin/{m.engine.server}", f"/usr/bin/{m.engine.cli}", m.engine)
            for name, m in machines
            if m.engine is not None and _matches_pinned_version(setup, m.engine)
        },
        _expected_engine(setup),
        {name: _node_view(setup, world, server) for name, server in world.servers.items()},
    )


def _matches_pinned_version(setup: Setup, engine: Engine) -> bool:
    pinned = setup.spec.engine.version
    return pinned is None or engine.version == Version.parse(pinned)


def _expected_engine(setup: Setup) -> Engine:
    pinned = setup.spec.engine.version
    if pinned:
        return Engine(setup.engine.flavor, Version.parse(pinned), setup.engine.tls)
    oldest = Version(7, 0) if setup.engine.flavor == "redis" else Version(7, 2)
    return Engine(setup.engine.flavor, oldest, setup.engine.tls)


def _certificate(host: str, number: int) -> HostCertificate:
    return HostCertificate(b"ca", f"{host} {number}".encode(), b"key", _digest(f"{host} {number}"))


def _facts(setup: Setup, world: World, name: str) -> HostFacts:
    machine = world.machines[name]
    servers = [(s, s.paths) for node, s in world.servers.items() if host_of(node) == name and s.paths]
    present, services, enabled = set(machine.folders), {}, set()
    digests = dict(machine.files)
    for server, paths in servers:
        digests |= server.files
        present |= {paths.own_config} if server.has_config else set()
        if server.started_once and setup.spec.mode == "cluster":
            present.add(paths.nodes_conf)
        key = paths.unit if setup.systemd else paths.folder
        if server.runs:
            services[key] = "active"
        elif setup.systemd:
            services[key] = "inactive"
        if server.enabled or (server.runs and not setup.systemd):
            enabled.add(key)
    if machine.firewall:
        services[setup.layout.firewall_unit] = "active"
        enabled.add(setup.layout.firewall_unit)
    return HostFacts(
        system="debian",
        system_version="12",
        family="apt",
        architecture="x86_64",
        libc="glibc 2.36",
        systemd=setup.systemd,
        root=setup.systemd,
        memory=4 * 1024**3,
        disk_free=40 * 1024**3,
        clock_offset=0.0,
        clock_uncertainty=0.01,
        addresses=(),
        outgoing_address="",
        kernel=machine.kernel,
        listeners=(),
        tools=machine.tools,
        digests=digests,
        existing_paths=frozenset(present),
        services=services,
        enabled_units=frozenset(enabled),
        identity=machine.identity,
        started_folders=frozenset(paths.name for server, paths in servers if server.has_config),
        saved_primaries={
            paths.name: " ".join(map(str, server.primary or ()))
            for server, paths in servers
            if server.has_config and not server.sentinel
        },
    )


def _node_view(setup: Setup, world: World, server: Server) -> NodeView | Unreachable:
    if not server.runs or server.engine is None:
        return Unreachable("no server listens there (connection refused)", refused=True)
    if server.sentinel:
        return NodeView(
            "sentinel",
            server.engine,
            server.id,
            {},
            {},
            monitored=_monitored(setup, world, server),
            acl=server.acl,
            certificate=server.certificate,
            peer_password=server.peer_password,
        )
    cluster = _cluster_view(world, server) if setup.spec.mode == "cluster" else None
    follows = server.follows if cluster else server.primary
    return NodeView(
        "replica" if follows else "primary",
        server.engine,
        server.id,
        {},
        server.config,
        primary=_primary_address(world, server) if follows else None,
        cluster=cluster,
        acl=server.acl,
        keys=1,
        certificate=server.certificate,
    )


def _primary_address(world: World, server: Server) -> Address | None:
    if server.primary:
        return Address(*server.primary)
    return next((s.announced for s in world.servers.values() if s.id == server.follows), None)


def _monitored(setup: Setup, world: World, server: Server) -> tuple[SentinelEntry, ...]:
    if server.watched is None:
        return ()
    others = tuple(
        s.announced for s in world.servers.values() if s.sentinel and s.runs and s.id != server.id
    ) + tuple(Address(*a) for a in server.stale_addresses)
    settings = dict(server.watch_settings)
    quorum = int(settings.get("quorum", "0"))
    replicas = tuple(
        s.announced
        for s in world.servers.values()
        if s.has_config and not s.sentinel and s.announced != server.watched
    )
    entry = SentinelEntry(
        setup.spec.name,
        Address(*server.watched),
        frozenset({"master"}),
        quorum,
        0,
        replicas,
        others,
        settings,
    )
    return (entry,)


def _cluster_view(world: World, server: Server) -> ClusterView:
    entries = [_entry(world, server.id, "myself", server)]
    for other in world.servers.values():
        if other.id and other.id in server.known_ids and other.id != server.id:
            entries.append(_entry(world, other.id, "" if other.runs else "fail", other, other.announced))
    for stale_id, address in world.stale_entries.items():
        if stale_id in server.known_ids:
            # A node that answers with a new ID takes the address from the old entry (Redis 7.0, Valkey 9.1).
            taken = any(s.runs and s.announced == address for s in world.servers.values())
            entries.append(
                _entry(world, stale_id, "noaddr" if taken else "fail", Server(), None if taken else address)
            )
    owned = sum(entry.slot_count for entry in entries)
    return ClusterView(server.id, owned == SLOTS, owned, 1, tuple(entries))


def _entry(
    world: World, node_id: str, flag: str, server: Server, address: Address | None = None
) -> ClusterNode:
    flags = {flag, "slave" if server.follows else "master"} - {""}
    if flag == "noaddr":
        flags.add("fail")
    listed_address = address or Address("", 0)
    return ClusterNode(
        id=node_id,
        address=listed_address,
        bus_port=listed_address.port + BUS_OFFSET,
        flags=frozenset(flags),
        primary_id=server.follows,
        config_epoch=server.epoch,
        link_up="fail" not in flags,
        slots=server.slots,
    )


# Effects of steps -------------------------------------------------------------------------------------------


def plan_of(setup: Setup, world: World) -> Plan:
    plan = planner.plan(desired_of(setup, world), observe(setup, world))
    assert len(list(plan)) == len(plan.ids), "two steps of one plan have the same identifier"
    return plan


def run_step(setup: Setup, world: World, step: Step) -> World:
    assert step.action in ACTIONS, "the planner uses an action that run/steps does not implement"
    return _ACTIONS[step.action](setup, world, desired_of(setup, world), step)


def apply_all(setup: Setup, world: World) -> World:
    """Plans and runs the first stage, like ``redkeep apply``. Repeats this until the plan is empty."""
    for _ in range(20):
        plan = plan_of(setup, world)
        if not plan:
            return world
        for step in plan.stages[0].steps:
            world = run_step(setup, world, step)
    raise AssertionError(f"the plan does not become empty: {sorted(plan.ids)}")


def _install_engine(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    return world.with_machine(step.host, engine=setup.engine)


def _prepare_host(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    host: DesiredHost = desired.hosts[step.host]
    machine = world.machines[step.host]
    paths = {f.path for f in host.files}
    leftovers = {} if host.layout.firewall in paths else _firewall_files(host)
    leftovers = {*leftovers, host.layout.series_hold, host.layout.series_record}
    files = {p: d for p, d in machine.files.items() if p not in leftovers}
    return world.with_machine(
        step.host,
        files=files | {f.path: f.digest for f in host.files},
        folders=machine.folders | {n.paths.data for n in desired.on(step.host)},
        kernel=_TUNED if host.systemd else machine.kernel,
        firewall=host.layout.firewall in paths,
        identity=next(f.content.decode() for f in host.files if f.path == host.layout.identity),
        certificate=host.certificate,
    )


def _firewall_files(host: DesiredHost) -> set[str]:
    return {host.layout.firewall, f"/etc/systemd/system/{host.layout.firewall_unit}"}


def _write_files(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    node, server = desired.node(step.node), world.servers[step.node]
    assert node.paths.data in world.machines[node.host].folders, "the node's folder does not exist yet"
    changes: dict[str, object] = {
        "files": {f.path: f.digest for f in node.files},
        "file_settings": dict(node.settings),
        "file_acl": node.acl,
        "paths": node.paths,
        "sentinel": node.sentinel,
        "announced": Address(*node.announced),
    }
    if not server.has_config:
        changes["has_config"] = True
        initial_config = node.initial_config.content.decode()
        if node.sentinel:
            match = re.search(r"^sentinel monitor \S+ (\S+) (\d+)", initial_config, re.MULTILINE)
            script = re.findall(r'^sentinel (notification-script) \S+ "(.*)"', initial_config, re.MULTILINE)
            changes["watch_settings"] = sentinel_settings(setup.spec) | dict(script)
            changes["peer_password"] = node.peer_password
        else:
            match = re.search(r"^replicaof (\S+) (\d+)", initial_config, re.MULTILINE)
        if match:
            changes["watched" if node.sentinel else "primary"] = (match[1], int(match[2]))
    return world.with_server(step.node, **changes)


def _start(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    node, server = desired.node(step.node), world.servers[step.node]
    machine = world.machines[node.host]
    assert server.has_config, "the server has no configuration file"
    assert machine.engine, "the host has no engine"
    new_id = _digest(f"{node.name} {len(world.stale_entries)}")[:40]
    return world.with_server(
        node.name,
        runs=True,
        enabled=True,
        started_once=True,
        id=server.id or new_id,
        known_ids=server.known_ids | {server.id or new_id},
        config=server.file_settings,
        acl=server.file_acl,
        engine=machine.engine,
        certificate=machine.certificate,
    )


def _restart(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    world = _write_files(setup, world.with_server(step.node, runs=False), desired, step)
    return _start(setup, world, desired, step)


def _assign_slots(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    server = world.servers[step.node]
    assert server.runs, "the server is not running"
    slots = step.args["slots"]
    owned = {slot for s in world.servers.values() for r in s.slots for slot in r}
    assert not owned & {slot for r in slots for slot in r}, "the slots already have an owner"
    return world.with_server(step.node, slots=server.slots + slots, epoch=int(step.args["epoch"]))


def _meet(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    members = [*desired.servers, *(n for n in desired.leaving if world.servers[n.name].runs)]
    member_ids = frozenset(world.servers[n.name].id for n in members)
    known = frozenset(i for n in members for i in world.servers[n.name].known_ids) | member_ids
    is_new_cluster = in_creation(desired, observe(setup, world))
    for node in members:
        server = world.servers[node.name]
        assert server.runs, "the server is not running"
        short_timeouts = creation_settings(node.settings, len(desired.servers)) if is_new_cluster else {}
        world = world.with_server(node.name, known_ids=known, config={**server.config, **short_timeouts})
    return world


def _replicate(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    primary = step.args["primary"]
    assert world.servers[step.node].runs
    assert world.servers[primary].runs
    if setup.spec.mode != "cluster":
        return world.with_server(step.node, primary=desired.node(primary).announced)
    assert not world.servers[step.node].slots, "a node that owns slots cannot become a replica"
    shard_is_new = desired.node(primary).shard in desired.joining
    assert world.servers[primary].slots or shard_is_new, "the primary owns no slots"
    assert world.servers[primary].id in world.servers[step.node].known_ids, "the nodes have not met"
    return world.with_server(step.node, follows=world.servers[primary].id)


def _set_config(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    node, server = desired.node(step.node), world.servers[step.node]
    wanted = {name: node.settings[name] for name in step.args["settings"]}
    return world.with_server(step.node, config={**server.config, **wanted})


def _set_users(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    return world.with_server(step.node, acl=desired.node(step.node).acl)


def _reload_tls(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    node = desired.node(step.node)
    assert "tls-cert-file" in node.settings, "a Sentinel cannot reload its certificate"
    return world.with_server(step.node, certificate=world.machines[node.host].certificate)


def _monitor(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    primary = desired.node(step.args["primary"]).announced
    return world.with_server(step.node, watched=primary, watch_settings=sentinel_settings(setup.spec))


def _watch_again(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    """All Sentinels drop their state and monitor the primary at its new address."""
    for node in desired.all_nodes:
        if node.sentinel and world.servers[node.name].runs and step.node in ("", node.name):
            world = _monitor(setup, world, desired, replace(step, node=node.name))
            world = world.with_server(node.name, stale_addresses=frozenset())
    return world


def _set_sentinel_script(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    script = {"notification-script": desired.hosts[step.host].layout.notify_script}
    return world.with_server(step.node, watch_settings={**world.servers[step.node].watch_settings, **script})


def _set_sentinel(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    wanted = sentinel_settings(setup.spec)
    changed = {name: wanted[name] for name in step.args["settings"]}
    return world.with_server(step.node, watch_settings={**world.servers[step.node].watch_settings, **changed})


def _set_sentinel_password(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    return world.with_server(step.node, peer_password=desired.node(step.node).peer_password)


def _forget(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    for name, server in world.servers.items():
        world = world.with_server(name, known_ids=server.known_ids - {step.args["id"]})
    return world


def _move_slots(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    """A primary that loses its last slot replicates from the new owner, as do its replicas (Redis and Valkey)."""
    source, target = step.args["from"], step.args["to"]
    moved = set(in_ranges(step.args["slots"]))
    source_slots, target_slots = (
        set(in_ranges(world.servers[source].slots)),
        set(in_ranges(world.servers[target].slots)),
    )
    assert moved <= source_slots, "the source does not own the slots"
    assert world.servers[target].runs
    assert not world.servers[target].follows, "the target is a replica"
    assert world.servers[target].id in world.servers[source].known_ids
    epoch = max(s.epoch for s in world.servers.values()) + 1
    source_id, target_id = world.servers[source].id, world.servers[target].id
    world = world.with_server(
        source, slots=to_ranges(source_slots - moved), follows="" if source_slots - moved else target_id
    )
    world = world.with_server(target, slots=to_ranges(target_slots | moved), epoch=epoch)
    for name, server in world.servers.items():
        if server.follows == source_id and not source_slots - moved:
            world = world.with_server(name, follows=target_id)
    return world


def _switchover(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    old, new = step.args["from"], step.args["to"]
    assert world.servers[old].runs
    assert world.servers[new].runs
    if setup.spec.mode == "cluster":
        assert world.servers[new].follows == world.servers[old].id, "the successor is not a replica"
        return switch_over(world, old, new)
    assert world.servers[new].primary == desired.node(old).announced, "the successor is not a replica"
    return _promote(world, desired, new)


def _remove_node(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    node, server = desired.node(step.node), world.servers[step.node]
    assert not server.slots, "the node still owns slots"
    assert not (
        server.id and any(s.follows == server.id for s in world.servers.values() if s.runs and s.slots)
    )
    if not node.sentinel and setup.spec.mode != "cluster":
        assert server.primary or not server.runs, "the node is still the primary"
    stale_entries = dict(world.stale_entries)
    if server.id and setup.spec.mode == "cluster":
        stale_entries[server.id] = Address(*node.announced)
    world = replace(world, servers={**world.servers, step.node: Server()}, stale_entries=stale_entries)
    for name, other in world.servers.items():
        if other.watched:
            world = world.with_server(name, stale_addresses=other.stale_addresses | {node.announced})
    folders = world.machines[node.host].folders - {node.paths.data}
    return world.with_machine(node.host, folders=folders)


def _reset_sentinel(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    return world.with_server(step.node, stale_addresses=frozenset())


def _clean_host(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    remaining = [n for n in desired.all_nodes if n.host == step.host and world.servers[n.name].has_config]
    assert not remaining, "the host still has nodes"
    return world.with_machine(step.host, files={}, identity="", firewall=False)


def _tidy(setup: Setup, world: World, desired: Desired, step: Step) -> World:
    final = desired.final
    assert final
    assert not [
        n for n in desired.leaving if world.servers[n.name].has_config and not _host_is_dead(world, n)
    ]
    for node in final.on(step.host):
        world = world.with_server(node.name, files={f.path: f.digest for f in node.files})
    return _prepare_host(setup, world, final, step)


def _host_is_dead(world: World, node: DesiredNode) -> bool:
    return world.machines[node.host].dead


_ACTIONS: dict[str, Callable[[Setup, World, Desired, Step], World]] = {
    "install-engine": _install_engine,
    "prepare-host": _prepare_host,
    "write-files": _write_files,
    "start": _start,
    "restart": _restart,
    "assign-slots": _assign_slots,
    "meet": _meet,
    "replicate": _replicate,
    "set": _set_config,
    "set-users": _set_users,
    "reload-tls": _reload_tls,
    "monitor": _monitor,
    "watch-again": _watch_again,
    "set-sentinel": _set_sentinel,
    "set-sentinel-script": _set_sentinel_script,
    "set-sentinel-password": _set_sentinel_password,
    "forget": _forget,
    "move-slots": _move_slots,
    "switchover": _switchover,
    "remove-node": _remove_node,
    "reset-sentinel": _reset_sentinel,
    "clean-host": _clean_host,
    "tidy": _tidy,
}


# Events outside of plans ------------------------------------------------------------------------------------


def switch_over(world: World, name: str, to: str = "") -> World:
    """Swaps a Cluster primary with ``to`` or its first running replica. Does nothing if it has no replica."""
    server = world.servers[name]
    successors = [n for n, s in world.servers.items() if s.runs and s.follows == server.id and server.slots]
    if not successors:
        return world
    successor, *others = sorted(successors, key=lambda n: n != to)
    successor_id = world.servers[successor].id
    epoch = max(s.epoch for s in world.servers.values()) + 1
    world = world.with_server(successor, slots=server.slots, follows="", epoch=epoch)
    for other in others:
        world = world.with_server(other, follows=successor_id)
    return world.with_server(name, slots=(), follows=successor_id)


def fail_over(setup: Setup, world: World, name: str) -> World:
    """Promotes a replica of the primary ``name``. The old primary becomes a replica."""
    if setup.spec.mode == "cluster":
        return switch_over(world, name)
    desired = desired_of(setup, world)
    old = desired.node(name)
    successor = next(n for n in desired.servers if world.servers[n.name].primary == old.announced)
    return _promote(world, desired, successor.name)


def _promote(world: World, desired: Desired, name: str) -> World:
    """Makes ``name`` the primary: the other servers replicate from it, and the Sentinels monitor it."""
    successor = desired.node(name)
    for node in desired.all_nodes:
        server = world.servers[node.name]
        if node.sentinel and server.watched:
            world = world.with_server(node.name, watched=successor.announced)
        if not node.sentinel and server.has_config:
            world = world.with_server(node.name, primary=None if node == successor else successor.announced)
    return world


def stop(world: World, name: str) -> World:
    """Stops the process and keeps its disk."""
    return world.with_server(name, runs=False)


def lose_disk(setup: Setup, world: World, name: str) -> World:
    """Deletes the node's folder, including its Cluster identity."""
    desired = desired_of(setup, world)
    node, server = desired.node(name), world.servers[name]
    machine = world.machines[node.host]
    stale_entries = dict(world.stale_entries)
    if server.id and setup.spec.mode == "cluster":
        stale_entries[server.id] = Address(*node.announced)
    world = replace(world, servers={**world.servers, name: Server()}, stale_entries=stale_entries)
    return world.with_machine(node.host, folders=machine.folders - {node.paths.data})


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
