"""Computes the desired state from the deployment file and the host facts. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import field, replace
from functools import cached_property
from operator import attrgetter

from redkeep.model.engine import Engine, EngineRequest, Installed
from redkeep.model.files import RemoteFile
from redkeep.model.spec import Spec
from redkeep.model.topology import Address
from redkeep.model.values import Value
from redkeep.planning.desired import Desired, DesiredHost, DesiredNode
from redkeep.planning.hostfiles import acl, redisconf, units
from redkeep.planning.hostfiles.gate import (
    GateSettings,
    TlsFiles,
    gate_acl_rules,
    gate_env,
    hook,
)
from redkeep.planning.hostfiles.layout import Layout, NodePaths
from redkeep.planning.identity import Identity
from redkeep.planning.placing.addresses import AddressPlan, removed_host_addresses
from redkeep.planning.placing.membership import Membership
from redkeep.planning.placing.placement import PlacedNode, Placement
from redkeep.planning.placing.secgroup import firewall


class HostCertificate(Value):
    """A host's certificate and key with the CA's certificate, all PEM, and the certificate's SHA-256 (DER)."""

    ca: bytes = field(repr=False)
    certificate: bytes = field(repr=False)
    key: bytes = field(repr=False)
    digest: str


class ComposeInputs(Value):
    """The inputs of ``compose``. ``installed`` and ``certificates`` are by host, and omit hosts that have none yet."""

    spec: Spec
    membership: Membership
    addresses: AddressPlan
    tls: bool
    secrets: acl.Secrets
    identity: Identity
    layout: Layout
    engine_request: EngineRequest
    expected_engine: Engine
    installed: Mapping[str, Installed]
    certificates: Mapping[str, HostCertificate]
    systemd: bool
    #: announced host and port of the current primary; before the first start, of the planned primary
    primary: tuple[str, int] | None
    secrets_file: bytes = field(repr=False)
    #: node -> the engine that it keeps running for now, although another one is installed
    retained_engines: Mapping[str, Engine] = field(default_factory=dict)
    #: node -> the run ID of the process that is to be restarted
    to_restart: Mapping[str, str] = field(default_factory=dict)
    #: hosts that the operator declared permanently lost
    lost_hosts: frozenset[str] = frozenset()
    #: node -> aclfile lines of users that Redkeep did not create
    unmanaged_users: Mapping[str, tuple[str, ...]] = field(default_factory=dict, repr=False)
    #: host -> net.core.somaxconn now
    somaxconn: Mapping[str, int] = field(default_factory=dict)
    #: hosts where nftables works
    nft_hosts: frozenset[str] = frozenset()

    @property
    def placement(self) -> Placement:
        return self.membership.placement

    @cached_property
    def all_addresses(self) -> AddressPlan:
        """The addresses of all hosts, including hosts that are being removed."""
        leaving = removed_host_addresses(self.membership.removed_hosts)
        return replace(self.addresses, hosts={**leaving, **self.addresses.hosts})

    @property
    def all_nodes(self) -> Placement:
        """All nodes, including those that are being removed."""
        return Placement(self.membership.nodes)


def compose(inputs: ComposeInputs) -> Desired:
    """Returns the desired state. While nodes leave or shards join, its ``final`` is the state after that change."""
    membership = inputs.membership
    desired = _desired_state(inputs)
    if not membership.leaving and not membership.joining:
        return desired
    identity = replace(
        inputs.identity,
        leaving={},
        joining=frozenset(),
        hosts={h: e for h, e in inputs.identity.hosts.items() if membership.placement.on(h)},
    )
    settled = _desired_state(replace(inputs, membership=Membership(membership.placement), identity=identity))
    return replace(desired, final=settled)


def _desired_state(inputs: ComposeInputs) -> Desired:
    hosts = {
        h: _host(inputs, h) for h in (*(h.name for h in inputs.spec.hosts), *inputs.membership.removed_hosts)
    }
    nodes = tuple(_node(inputs, placed) for placed in inputs.membership.placement.nodes)
    leaving = tuple(_node(inputs, placed) for placed in inputs.membership.leaving)
    return Desired(
        inputs.spec,
        hosts,
        nodes,
        inputs.to_restart,
        leaving,
        inputs.membership.joining,
        lost_hosts=inputs.lost_hosts,
    )


def _host(inputs: ComposeInputs, name: str) -> DesiredHost:
    layout, installed = inputs.layout, inputs.installed.get(name)
    owner = layout.user or "root"
    files = [
        RemoteFile(layout.identity, (inputs.identity.text() + "\n").encode(), 0o600),
        RemoteFile(layout.gate, hook("gate").encode(), 0o755),
        RemoteFile(layout.switchover, hook("switchover").encode(), 0o755),
        RemoteFile(layout.crashed, hook("crashed").encode(), 0o755),
        RemoteFile(layout.secrets, inputs.secrets_file, 0o600),
    ]
    if not inputs.systemd:
        files.append(RemoteFile(layout.supervise, hook("supervise").encode(), 0o755))
    else:
        files.append(RemoteFile(layout.sysctl, units.sysctl(inputs.somaxconn.get(name, 0)).encode(), 0o644))
        files.append(RemoteFile(layout.tmpfiles, units.TMPFILES.encode(), 0o644))
        files.append(RemoteFile(layout.logrotate, units.logrotate(layout).encode(), 0o644))
    certificate = inputs.certificates.get(name) if inputs.tls else None
    if certificate:
        files.append(RemoteFile(layout.ca, certificate.ca, 0o644))
        files.append(RemoteFile(layout.certificate, certificate.certificate, 0o644))
        files.append(RemoteFile(layout.key, certificate.key, 0o400, owner))
    rules = firewall(
        inputs.spec,
        inputs.all_nodes,
        inputs.all_addresses,
        name,
        tls=inputs.tls,
        nft=name in inputs.nft_hosts,
        user=layout.user,
        former=[address for addresses in inputs.identity.retired.values() for address in addresses],
    )
    if rules and inputs.systemd:
        files.append(RemoteFile(layout.firewall, rules.encode(), 0o644))
        files.append(
            RemoteFile(
                f"/etc/systemd/system/{layout.firewall_unit}", units.firewall_unit(layout).encode(), 0o644
            )
        )
    return DesiredHost(
        name=name,
        layout=layout,
        engine_request=inputs.engine_request,
        engine=installed.engine if installed else None,
        systemd=inputs.systemd,
        files=tuple(files),
        certificate=certificate.digest if certificate else "",
    )


def _node(inputs: ComposeInputs, placed: PlacedNode) -> DesiredNode:
    sentinel = placed.kind == "sentinel"
    paths = inputs.layout.node(placed.port, sentinel=sentinel)
    installed = inputs.installed.get(placed.host)
    if installed is None and inputs.engine_request.source == "package":  # a package's paths are predictable
        installed = Installed(
            f"/usr/bin/{inputs.expected_engine.server}",
            f"/usr/bin/{inputs.expected_engine.cli}",
            inputs.expected_engine,
        )
    engine = inputs.retained_engines.get(placed.name) or (
        installed.engine if installed else inputs.expected_engine
    )
    host = inputs.all_addresses[placed.host]
    network = redisconf.NodeNetwork(placed.port, host.bind, host.announce, host.client_announce, inputs.tls)
    server = installed.server if installed else f"/usr/bin/{engine.server}"
    if sentinel:
        users = acl.sentinel_users(
            engine,
            inputs.secrets,
            gate_rules=gate_acl_rules(engine, inputs.spec.mode, sentinel=True),
            open_to_all=inputs.spec.sentinel_auth == "none",
        )
        settings: dict[str, str] = {}
        initial_config = redisconf.sentinel_file(
            inputs.spec,
            network,
            inputs.layout,
            paths,
            primary=inputs.primary or _placed_primary(inputs),
            server_password=inputs.secrets.sentinel,
            peer_password=inputs.secrets.sentinel,
            engine=engine,
        )
    else:
        users = acl.server_users(
            engine,
            inputs.secrets,
            mode=inputs.spec.mode,
            gate_rules=gate_acl_rules(engine, inputs.spec.mode),
            application=inputs.spec.application,
        )
        settings = redisconf.server_settings(
            inputs.spec,
            network,
            engine,
            inputs.layout,
            paths,
            replication_password=inputs.secrets.replication,
        )
        initial_config = _initial_node_conf(inputs, placed)
    if users:
        users = (*users, *inputs.unmanaged_users.get(placed.name, ()))
    owner = inputs.layout.user or "root"
    return DesiredNode(
        name=placed.name,
        host=placed.host,
        port=placed.port,
        sentinel=sentinel,
        shard=placed.shard or 0,
        initial_role=placed.initial_role,
        paths=paths,
        network=network,
        engine=engine,
        settings=settings,
        files=tuple(_node_files(inputs, placed, paths, installed, settings, users, server, owner)),
        initial_config=RemoteFile(paths.own_config, initial_config.encode(), 0o600, owner),
        acl=users,
        command=units.command(server, paths),
        peer_password=acl.digest(inputs.secrets.sentinel) if sentinel and users else "",
    )


def _node_files(
    inputs: ComposeInputs,
    placed: PlacedNode,
    paths: NodePaths,
    installed: Installed | None,
    settings: Mapping[str, str],
    users: tuple[str, ...],
    server: str,
    owner: str,
) -> list[RemoteFile]:
    files = []
    if users:
        files.append(RemoteFile(paths.acl, acl.aclfile(users).encode(), 0o400, owner))
    if placed.kind == "server":
        files.append(RemoteFile(paths.managed, redisconf.server_file(settings).encode(), 0o400, owner))
        files.append(RemoteFile(paths.gate_env, gate_env(_gate(inputs, placed, installed)).encode(), 0o600))
    if inputs.systemd:
        kind = "Sentinel" if placed.kind == "sentinel" else "server"
        title = f"{inputs.expected_engine.flavor.capitalize()} {kind} {placed.name} of {inputs.spec.name}"
        unit = units.node_unit(inputs.layout, paths, server, title, cluster=inputs.spec.mode == "cluster")
        files.append(RemoteFile(paths.unit_file, unit.encode(), 0o644))
    return files


def _initial_node_conf(inputs: ComposeInputs, placed: PlacedNode) -> str:
    """Returns the initial node.conf, which only names the primary. The server owns this file afterwards."""
    first = "# The server's own file: it keeps its replication state here.\n"
    if inputs.spec.mode == "cluster":
        return first
    primary = inputs.primary or _placed_primary(inputs)
    mine = (inputs.all_addresses[placed.host].announce, placed.port)
    return first if mine == primary else f"{first}replicaof {primary[0]} {primary[1]}\n"


def _placed_primary(inputs: ComposeInputs) -> tuple[str, int]:
    placed = next(n for n in inputs.placement.servers if n.initial_role == "primary")
    return inputs.addresses[placed.host].announce, placed.port


def _gate(inputs: ComposeInputs, placed: PlacedNode, installed: Installed | None) -> GateSettings:
    spec, layout = inputs.spec, inputs.layout

    def announced(nodes: Iterable[PlacedNode]) -> tuple[Address, ...]:
        return tuple(Address(inputs.all_addresses[n.host].announce, n.port) for n in nodes)

    cli = installed.cli if installed else None
    tls = TlsFiles(layout.ca, layout.certificate, layout.key) if inputs.tls and cli else None
    me = inputs.all_addresses[placed.host]
    names = {me.private, me.public, me.client_announce} - {me.announce, ""}
    return GateSettings(
        mode=spec.mode,
        address=me.announce,
        port=placed.port,
        # Sorted, because the placement order changes when a node turns out to be in another shard.
        peers=tuple(
            sorted(
                announced(n for n in inputs.all_nodes.servers if n != placed), key=attrgetter("host", "port")
            )
        ),
        server=installed.server if installed else f"/usr/bin/{inputs.expected_engine.server}",
        aliases=tuple(sorted(names)),
        sentinels=announced(inputs.all_nodes.sentinels),
        primary_name=spec.name,
        user=acl.GATE,
        password=inputs.secrets.gate,
        cli=cli,
        tls=tls,
        crash_failover=spec.crash_failover,
        persistence=spec.persistence,
        appendfsync=spec.appendfsync,
    )
