"""Computes the desired state (``desired.py``) from the deployment file and the facts about the hosts."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import field, replace
from functools import cached_property

from redkeep.hostscripts import script
from redkeep.model.containers.bridges import NO_CONTAINERS
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.doctor.checkup import number
from redkeep.model.engine.serverdefaults import EngineDefaults
from redkeep.model.engine.versions import Engine, EngineRequest, Installed
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.modules.installed import modules_conf
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.network.tlsstage import (
    TLS_OFFSET,
    TWO_PORTS,
    TlsStage,
)
from redkeep.model.topology import Address, HostFacts
from redkeep.model.values import Value
from redkeep.planning.datafiles.datadisk import data_folders
from redkeep.planning.desired import Desired, DesiredHost, DesiredNode
from redkeep.planning.firewall.rules import host_openings, iptables_rules, nftables_rules
from redkeep.planning.growth.forms import is_frozen, starts_plain
from redkeep.planning.hostfiles import acl, redisconf, units
from redkeep.planning.hostfiles.accountacl import account_users
from redkeep.planning.hostfiles.alerts import LookSettings, alerts_settings
from redkeep.planning.hostfiles.events import event_units, has_events, is_watched
from redkeep.planning.hostfiles.gate import GateSettings, gate_acl_rules, gate_env
from redkeep.planning.hostfiles.haproxy import proxy_user
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.hostfiles.managedconf import default_settings, saved_settings, server_file
from redkeep.planning.hostfiles.repository import repository_files
from redkeep.planning.hostfiles.series import series_files
from redkeep.planning.hostfiles.unixsocket import with_socket, with_socket_settings
from redkeep.planning.hostfiles.window import window_files
from redkeep.planning.identity import Identity
from redkeep.planning.memory.maxmemory import memory_limit
from redkeep.planning.memory.reserve import reserve_record
from redkeep.planning.network.addresses import AddressPlan, removed_host_addresses
from redkeep.planning.network.networks import HostAddresses
from redkeep.planning.network.tunnels import tunnel_units
from redkeep.planning.placement.assignment import PlacedNode, Placement
from redkeep.planning.placement.membership import Membership
from redkeep.planning.takeover.sharedlogin import with_all_rights

#: After an update of a library, needrestart would restart the servers of all hosts at about the same time.
_NEEDRESTART = b"""\
# Written by Redkeep. To restart its servers one at a time: redkeep restart
$nrconf{override_rc}{qr(^redkeep-)} = 0;
"""
_BARRIER = "cluster-migration-barrier"
_WITHOUT_TLS = {
    **dict.fromkeys(("tls-port", "cluster-port", "cluster-announce-bus-port"), "0"),
    **dict.fromkeys(("tls-replication", "tls-cluster"), "no"),
    **dict.fromkeys(("tls-cert-file", "tls-key-file", "tls-ca-cert-file"), ""),
    **dict.fromkeys(("tls-auth-clients", "tls-session-caching"), "yes"),
}


class HostCertificate(Value):
    """A host's certificate and key, and the CA's certificate, all as PEM."""

    ca: bytes = field(repr=False)
    certificate: bytes = field(repr=False)
    key: bytes = field(repr=False)
    #: SHA-256 of the host's certificate (DER)
    digest: str


class ComposeInputs(Value):
    """The inputs of ``compose``. The keys of ``installed`` and ``certificates`` are the hosts that have one already."""

    spec: Spec
    membership: Membership
    addresses: AddressPlan
    tls: bool
    secrets: acl.Secrets
    identity: Identity
    layout: Layout
    engine_request: EngineRequest
    #: the engine to assume on hosts where none is installed yet
    expected_engine: Engine
    installed: Mapping[str, Installed]
    certificates: Mapping[str, HostCertificate]
    systemd: bool
    #: the address that the current primary gives to other nodes; ``None``: use the planned primary
    primary: tuple[str, int] | None
    secrets_file: bytes = field(repr=False)
    #: node -> the old version that it still runs after an upgrade of the host's package, until its next restart
    retained_engines: Mapping[str, Engine] = field(default_factory=dict)
    #: node -> the run ID of the process that is to be restarted
    to_restart: Mapping[str, str] = field(default_factory=dict)
    #: hosts that the operator declared permanently lost
    lost_hosts: frozenset[str] = frozenset()
    #: node -> aclfile lines of users that Redkeep did not create
    unmanaged_users: Mapping[str, tuple[str, ...]] = field(default_factory=dict, repr=False)
    #: host -> its current value of net.core.somaxconn
    somaxconn: Mapping[str, int] = field(default_factory=dict)
    #: hosts where nftables works
    nft_hosts: frozenset[str] = frozenset()
    #: hosts with servers that are not taken over yet
    hand_built_hosts: frozenset[str] = frozenset()
    #: hosts where Redkeep's firewall uses iptables
    iptables_hosts: frozenset[str] = frozenset()
    #: whether nodes log in to each other with the applications' password; see ``takeover/sharedlogin.py``
    shared_login: bool = False
    #: the result of ``common_logins``
    common_logins: frozenset[str] = frozenset()
    #: the facts of the reachable hosts
    facts: Mapping[str, HostFacts] = field(default_factory=dict, repr=False)
    #: the answers of the installed engines that this command has asked
    engine_defaults: Mapping[Installed, EngineDefaults] = field(default_factory=dict, repr=False)
    #: the addresses of another deployment that may connect during a migration
    guests: tuple[str, ...] = ()
    tls_goal: TlsStage = ""
    #: the results of ``running_limit`` and ``limit_until_spread``
    running_maxmemory: int = 0
    held_maxmemory: int = 0
    #: the result of ``wanted_series``
    series: Mapping[str, str] = field(default_factory=dict)
    #: ``Migration.locks_out``
    locked_out: bool = False

    @cached_property
    def maxmemory(self) -> int:
        return self.held_maxmemory or memory_limit(
            self.spec, self.membership.placement, self.facts, self.running_maxmemory
        )

    def system(self, host: str) -> units.HostSystem:
        facts = self.facts.get(host)
        if facts is None or "systemd" not in facts.versions:
            return units.CURRENT_SYSTEM
        tunnels = tunnel_units(host, facts, self.addresses)
        return units.HostSystem(facts.versions["systemd"][0], data_folders(facts), tunnels)

    @cached_property
    def all_addresses(self) -> AddressPlan:
        """The addresses of all hosts, including hosts that are being removed."""
        leaving = removed_host_addresses(self.membership.removed_hosts)
        if self.addresses.address_mode == "client-address":
            leaving = {name: replace(host, client_announce=host.public) for name, host in leaving.items()}
        return replace(self.addresses, hosts={**leaving, **self.addresses.hosts})

    @property
    def all_nodes(self) -> Placement:
        """All nodes, including those that are being removed."""
        return Placement(self.membership.nodes)

    def announced(self, node: PlacedNode) -> Address:
        return Address(self.all_addresses[node.host].announce, node.ports[0])


def compose(inputs: ComposeInputs) -> Desired:
    """Returns the desired state. While members or the mode change, ``Desired.final`` is the state after that."""
    membership = inputs.membership
    desired = _desired_state(inputs)
    if not membership.leaving and not membership.joining and inputs.identity.mode == inputs.spec.mode:
        return desired
    identity = replace(
        inputs.identity,
        mode=inputs.spec.mode,
        leaving={},
        joining=frozenset(),
        hosts={h: e for h, e in inputs.identity.hosts.items() if membership.placement.on(h)},
    )
    final = _desired_state(replace(inputs, membership=Membership(membership.placement), identity=identity))
    return replace(desired, final=final)


def _desired_state(inputs: ComposeInputs) -> Desired:
    membership = inputs.membership
    hosts = (*(host.name for host in inputs.spec.hosts), *membership.removed_hosts)
    return Desired(
        inputs.spec,
        hosts={name: _desired_host(inputs, name) for name in hosts},
        nodes=tuple(_desired_node(inputs, placed) for placed in membership.placement.nodes),
        to_restart=inputs.to_restart,
        leaving=tuple(_desired_node(inputs, placed) for placed in membership.leaving),
        joining=membership.joining,
        lost_hosts=inputs.lost_hosts,
        tls_stage=inputs.identity.tls_stage,
        tls_goal=inputs.tls_goal,
        twins=tuple(_twins(inputs)),
        modules=inputs.identity.modules,
    )


def _twins(inputs: ComposeInputs) -> Iterator[DesiredNode]:
    """Yields the Sentinels that exist at the other kind of port. A new host gets none."""
    for placed in inputs.all_nodes.sentinels if inputs.identity.tls_stage else ():
        stage: TlsStage = "added" if inputs.tls else "both"
        host, port = _primary_address(inputs)
        other = replace(
            inputs, tls=not inputs.tls, primary=(host, port + (-TLS_OFFSET if inputs.tls else TLS_OFFSET))
        )
        twin = _desired_node(other, replace(placed, tls_stage=stage), frozen=True)
        facts = inputs.facts.get(placed.host)
        if facts and (twin.paths.data in facts.existing_paths or twin.paths.unit_file in facts.digests):
            yield replace(twin, name=f"{placed.name}-{'tls' if other.tls else 'clear'}")


def _desired_host(inputs: ComposeInputs, name: str) -> DesiredHost:
    layout, installed = inputs.layout, inputs.installed.get(name)
    files = [
        RemoteFile(layout.identity, (inputs.identity.text() + "\n").encode(), 0o600),
        RemoteFile(layout.gate, script("gate").encode(), 0o755),
        RemoteFile(layout.switchover, script("switchover").encode(), 0o755),
        RemoteFile(layout.crashed, script("crashed").encode(), 0o755),
        RemoteFile(layout.keep, script("keep").encode(), 0o755),
        RemoteFile(layout.secrets, inputs.secrets_file, 0o600),
    ]
    if backup := inputs.spec.backup:
        section = backup.model_dump_json(exclude_defaults=True)
        files.append(RemoteFile(layout.backup_section, f"{section}\n".encode(), 0o600))
    if inputs.spec.hosts_alert:
        look = LookSettings(
            inputs.spec,
            layout,
            inputs.identity.id,
            inputs.membership.placement.nodes,
            inputs.all_addresses,
            inputs.secrets.watch,
            cli=installed.cli if installed else None,
            tls=inputs.tls,
            systemd=inputs.systemd,
        )
        files.append(RemoteFile(layout.alerts_script, script("alerts").encode(), 0o755))
        files.append(RemoteFile(layout.alerts_settings, alerts_settings(look, name).encode(), 0o600))
        if inputs.spec.has_window and inputs.systemd:
            system, gate = inputs.system(name), inputs.secrets.gate
            files += window_files(look, name, system, inputs.engine_request, inputs.expected_engine, gate)
    if not inputs.systemd:
        files.append(RemoteFile(layout.supervise, script("supervise").encode(), 0o755))
    else:
        files.append(
            RemoteFile(layout.sysctl, units.sysctl_file(inputs.somaxconn.get(name, 0)).encode(), 0o644)
        )
        files.append(RemoteFile(layout.tmpfiles, units.tmpfiles_file(inputs.system(name)).encode(), 0o644))
        reserve = reserve_record(inputs.spec, inputs.facts.get(name))
        files.append(RemoteFile(layout.memory_reserve, reserve.encode(), 0o600))
        files += _timer_files(inputs, name)
        if name in inputs.facts and inputs.facts[name].family == "apt":
            files.append(RemoteFile(layout.needrestart, _NEEDRESTART, 0o644))
        if series := inputs.series.get(name):
            files += series_files(layout, inputs.facts[name], inputs.engine_request.flavor, series)
            files += repository_files(layout, inputs.engine_request, inputs.facts[name])
    certificate = inputs.certificates.get(name) if inputs.tls or inputs.identity.tls_stage else None
    tls_only = inputs.tls and inputs.identity.tls_stage != "both"
    if certificate:
        files.append(RemoteFile(layout.ca, certificate.ca, 0o644))
        files.append(RemoteFile(layout.certificate, certificate.certificate, 0o644))
        files.append(RemoteFile(layout.key, certificate.key, 0o400, layout.user or "root"))
    former = [address for addresses in inputs.identity.retired.values() for address in addresses]
    former += inputs.guests
    containers = inputs.facts[name].containers if name in inputs.facts else NO_CONTAINERS
    containers = containers.with_named(inputs.spec.bridges)
    rules = nftables_rules(
        inputs.spec,
        inputs.all_nodes,
        inputs.all_addresses,
        name,
        tls=tls_only,
        nft=name in inputs.nft_hosts,
        user=layout.user,
        former=former,
        hand_built=name in inputs.hand_built_hosts,
        containers=containers,
    )
    if name in inputs.iptables_hosts:
        layout = layout.with_iptables
        rules = iptables_rules(
            inputs.spec,
            inputs.all_nodes,
            inputs.all_addresses,
            name,
            layout,
            former=former,
            hand_built=name in inputs.hand_built_hosts,
            containers=containers,
        )
    elif (
        name in inputs.facts
        and not inputs.spec.allow_from
        and (not inputs.facts[name].can_filter or (tls_only and name in inputs.hand_built_hosts))
    ):
        rules = ""  # ``check_firewall`` says whether that is acceptable
    if rules and inputs.systemd:
        files.append(RemoteFile(layout.firewall, rules.encode(), 0o644))
        files.append(RemoteFile(layout.firewall_unit_file, units.firewall_unit(layout).encode(), 0o644))
        files.append(RemoteFile(layout.firewall_drop_in, units.firewall_drop_in(layout).encode(), 0o644))
    return DesiredHost(
        name=name,
        layout=layout,
        engine_request=inputs.engine_request,
        engine=installed.engine if installed else None,
        systemd=inputs.systemd,
        files=tuple(files),
        certificate=certificate.digest if certificate else "",
        openings=host_openings(inputs.spec, inputs.all_nodes, inputs.all_addresses, name, former, containers),
    )


def _timer_files(inputs: ComposeInputs, host: str) -> Iterator[RemoteFile]:
    spec, layout, system = inputs.spec, inputs.layout, inputs.system(host)
    nodes = [
        layout.node(node.port, sentinel=False)
        if node.kind == "server"
        else layout.node(node.ports[0], sentinel=True)
        for node in inputs.all_nodes.on(host)
    ]
    texts = units.keep_units(layout, system, alerts=spec.hosts_alert, events=has_events(spec, nodes))
    yield RemoteFile(layout.events_script, script("events").encode(), 0o755)
    yield RemoteFile(layout.notify_script, script("notify").encode(), 0o755)
    for path, text in (texts | event_units(spec, layout, nodes, system)).items():
        yield RemoteFile(path, text.encode(), 0o644)


def _desired_node(inputs: ComposeInputs, placed: PlacedNode, *, frozen: bool = False) -> DesiredNode:
    spec, layout, secrets = inputs.spec, inputs.layout, inputs.secrets
    sentinel = placed.kind == "sentinel"
    paths = layout.node(placed.ports[0] if sentinel else placed.port, sentinel=sentinel)
    installed = inputs.installed.get(placed.host)
    if installed is None:  # assume a package's paths until the installation shows the real ones
        expected = inputs.expected_engine
        cli = f"/usr/bin/{expected.cli}" if inputs.engine_request.is_packaged else None
        installed = Installed(f"/usr/bin/{expected.server}", cli, expected)
    engine = inputs.retained_engines.get(placed.name) or installed.engine
    host = inputs.all_addresses[placed.host]
    network = redisconf.NodeNetwork(
        placed.ports[0], host.bind, host.announce, host.client_announce, inputs.tls, placed.tls_stage
    )
    saves = bool(spec.updates and spec.updates.outage) and not spec.aof
    gate_rules = gate_acl_rules(engine, spec.mode, sentinel=sentinel, window=spec.has_window, saves=saves)
    modules = [module for module in inputs.identity.modules if placed.host in module.paths and not sentinel]
    settings: dict[str, str] = {}
    defaults: dict[str, str] = {}
    asked = inputs.engine_defaults.get(installed)
    if sentinel:
        passwordless = spec.sentinel_auth == "none"
        users = acl.sentinel_users(
            engine,
            secrets,
            gate_rules=gate_rules,
            passwordless=passwordless,
            default_on=spec.application.enabled,
        )
        initial_config = redisconf.sentinel_file(
            spec,
            network,
            layout,
            paths,
            primary=_primary_address(inputs),
            password=secrets.sentinel,
            shared_password=(secrets.app or "") if inputs.shared_login else None,
            engine=engine,
            frozen=frozen,
        )
    else:
        users = acl.server_users(
            engine,
            secrets,
            mode=spec.mode,
            gate_rules=gate_rules,
            application=spec.application,
            hosts_alert=spec.hosts_alert,
            modules=modules,
        )
        settings = redisconf.server_settings(
            spec,
            network,
            engine,
            layout,
            paths,
            replication_password=secrets.replication,
            maxmemory=inputs.maxmemory,
        )
        settings = with_socket_settings(settings, spec, paths, placed.port, systemd=inputs.systemd)
        if inputs.systemd:  # a saving child would inherit the unit's protection from the kernel's OOM killer
            settings.setdefault("oom-score-adj", "yes")
        if spec.mode == "cluster" and not spec.is_local:
            users += (acl.shard_user_line(engine, secrets, placed.shard or 0),)
            if placed.name not in inputs.common_logins and _BARRIER not in spec.settings:
                # The Cluster must not give a spare replica to another shard, which would refuse its login.
                settings |= {"masteruser": acl.shard_user(placed.shard or 0), _BARRIER: "1000"}
        if inputs.shared_login:
            users = with_all_rights(users)
            settings |= {"masteruser": "", "masterauth": secrets.app or ""}
        saved = saved_settings(inputs.facts.get(placed.host), paths)
        # After the way back from ``tls: both``, the server's own file can still have these.
        settings |= {k: v for k, v in _WITHOUT_TLS.items() if k in saved.values and k not in settings}
        defaults = default_settings(settings, saved, engine, asked)
        settings |= defaults
        initial_config = "# The server's own file: it keeps its replication state here.\n"
        if spec.mode != "cluster" and (primary := _primary_address(inputs)) != inputs.announced(placed):
            initial_config += f"replicaof {primary[0]} {primary[1]}\n"
    owner, locked_out = layout.user or "root", inputs.locked_out and not sentinel
    # This file comes first, because the others can name a module's commands and settings.
    files = [RemoteFile(paths.modules, modules_conf(modules, placed.host).encode(), 0o644)] if modules else []
    if users and spec.endpoint:
        users = (*users, proxy_user(engine, secrets, sentinel=sentinel))
    if users:
        users += account_users(spec, engine, secrets, sentinel=sentinel, modules=modules)
        users = (*users, *inputs.unmanaged_users.get(placed.name, ()))
        files.append(RemoteFile(paths.acl, acl.aclfile(users, closed=locked_out).encode(), 0o400, owner))
    if not sentinel:
        files.append(RemoteFile(paths.managed, server_file(settings, defaults).encode(), 0o400, owner))
        hook_settings = gate_env(_gate_settings(inputs, placed, installed))
        files.append(RemoteFile(paths.gate_env, hook_settings.encode(), 0o600))
    # A Sentinel cannot bind the address of another machine. Only an address behind a NAT needs the gate's test.
    gated = sentinel and inputs.systemd and host.announce not in host.bind and bool(_own_addresses(host))
    if gated:
        hook_settings = gate_env(_sentinel_gate_settings(inputs, placed, installed))
        files.append(RemoteFile(paths.gate_env, hook_settings.encode(), 0o600))
    if inputs.systemd:
        kind = "Sentinel" if sentinel else "server"
        title = f"{inputs.expected_engine.flavor.capitalize()} {kind} {placed.name} of {spec.name}"
        unit = units.node_unit(
            layout,
            paths,
            installed.server,
            title,
            gated=gated,
            system=inputs.system(placed.host),
        )
        unit = with_socket(unit, spec, paths, placed.port)
        files.append(RemoteFile(paths.unit_file, unit.encode(), 0o644))
    plain_files: tuple[RemoteFile, ...] = ()
    if spec.mode == "cluster" and starts_plain(inputs.facts.get(placed.host), paths):
        plain_files = _desired_node(
            replace(inputs, spec=spec.model_copy(update={"mode": "standalone"})), placed
        ).files
    return DesiredNode(
        name=placed.name,
        host=placed.host,
        port=placed.ports[0],
        sentinel=sentinel,
        shard=placed.shard or 0,
        initial_role=placed.initial_role,
        paths=paths,
        network=network,
        engine=engine,
        settings=settings,
        files=tuple(files),
        initial_config=RemoteFile(paths.own_config, initial_config.encode(), 0o600, owner),
        acl=users,
        command=units.start_command(installed.server, paths),
        peer_password=acl.digest(secrets.sentinel) if sentinel and users else "",
        defaulted=frozenset(defaults),
        engine_defaults=asked,
        plain_files=plain_files,
        locked_out=locked_out,
    )


def _primary_address(inputs: ComposeInputs) -> tuple[str, int]:
    planned = (n for n in inputs.membership.placement.servers if n.initial_role == "primary")
    return inputs.primary or inputs.announced(next(planned))


def _gate_settings(inputs: ComposeInputs, placed: PlacedNode, installed: Installed) -> GateSettings:
    spec, host = inputs.spec, inputs.all_addresses[placed.host]
    # A crashed primary must not wait for a failover by Sentinels that do not run yet, or are about to stop.
    mode = "standalone" if inputs.identity.mode == "standalone" or _awaits_sentinels(inputs) else spec.mode
    return GateSettings(
        mode=mode,
        address=host.announce,
        port=placed.ports[0],
        # Sorted, because the order of the servers changes when one moves to another shard, and the file must not change.
        peers=tuple(sorted(inputs.announced(n) for n in inputs.all_nodes.servers if n != placed)),
        server=installed.server,
        aliases=tuple(sorted({host.private, host.public, host.client_announce} - {host.announce, ""})),
        sentinels=tuple(map(inputs.announced, inputs.all_nodes.sentinels)) if mode == "sentinel" else (),
        primary_name=spec.name,
        user="" if inputs.shared_login else acl.GATE,
        password=(inputs.secrets.app or "") if inputs.shared_login else inputs.secrets.gate,
        admin_password=inputs.secrets.admin,
        cli=installed.cli,
        tls=inputs.layout if inputs.tls and installed.cli else None,
        crash_failover=spec.crash_failover,
        persistence=spec.persistence,
        appendfsync=spec.appendfsync,
        clear_ports=tuple(sorted({n.port for n in inputs.all_nodes.servers if n.tls_stage})),
        own_addresses=_own_addresses(host),
        short_stop=bool(spec.updates and spec.updates.outage) and spec.rdb and spec.aof and not spec.replicas,
        # With fewer pings, the replica of an idle primary hears nothing for longer.
        limit_seconds=spec.timing.loss_limit_s + number(spec.settings.get("repl-ping-replica-period"), 1) - 1,
        is_cache=spec.is_cache,
        is_watched=is_watched(spec) and mode != "standalone",
    )


def _sentinel_gate_settings(inputs: ComposeInputs, placed: PlacedNode, installed: Installed) -> GateSettings:
    host = inputs.all_addresses[placed.host]
    elsewhere = sorted(inputs.announced(n) for n in inputs.all_nodes.servers if n.host != placed.host)
    return GateSettings(
        "sentinel",
        host.announce,
        placed.ports[0],
        tuple(elsewhere),
        installed.server,
        own_addresses=_own_addresses(host),
    )


def _own_addresses(host: HostAddresses) -> tuple[str, ...]:
    return tuple(address for address in host.bind if not is_loopback(address))


def _awaits_sentinels(inputs: ComposeInputs) -> bool:
    """Whether the change of TLS is between two sets of Sentinels."""
    sentinels = [
        (inputs.facts[node.host], inputs.layout.node(node.ports[0], sentinel=True))
        for node in inputs.membership.placement.sentinels
        if node.tls_stage in TWO_PORTS and node.host in inputs.facts
    ]
    enabled = any({paths.unit, paths.folder} & facts.enabled_units for facts, paths in sentinels)
    return bool(sentinels) and (not enabled or any(is_frozen(*each) for each in sentinels))
