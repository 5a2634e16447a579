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
from redkeep.planning.hostfiles import acl, config, units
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
from redkeep.planning.placing.membership import Lineup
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
    lineup: Lineup
    addresses: AddressPlan
    tls: bool
    secrets: acl.Secrets
    identity: Identity
    layout: Layout
    want: EngineRequest
    expected: Engine
    installed: Mapping[str, Installed]
    certificates: Mapping[str, HostCertificate]
    systemd: bool
    #: announced host and port of the current primary; before the first start, of the planned primary
    primary: tuple[str, int] | None
    secrets_file: bytes = field(repr=False)
    #: node -> the engine that it keeps running for now, although another one is installed
    running: Mapping[str, Engine] = field(default_factory=dict)
    #: node -> the run ID of the process that is to be restarted
    renew: Mapping[str, str] = field(default_factory=dict)
    #: hosts that the operator declared permanently lost
    lost: frozenset[str] = frozenset()
    #: node -> aclfile lines of users that Redkeep did not create
    others: Mapping[str, tuple[str, ...]] = field(default_factory=dict, repr=False)
    #: host -> net.core.somaxconn now
    backlog: Mapping[str, int] = field(default_factory=dict)
    #: hosts where nftables works
    nft: frozenset[str] = frozenset()

    @property
    def placement(self) -> Placement:
        return self.lineup.placement

    @cached_property
    def all_addresses(self) -> AddressPlan:
        """The addresses of all hosts, including hosts that are being removed."""
        leaving = removed_host_addresses(self.lineup.entries)
        return replace(self.addresses, hosts={**leaving, **self.addresses.hosts})

    @property
    def present(self) -> Placement:
        """All nodes, including those that are being removed."""
        return Placement(self.lineup.nodes)


def compose(parts: ComposeInputs) -> Desired:
    """Returns the desired state. While nodes leave or shards join, its ``settled`` is the state after that change."""
    lineup = parts.lineup
    desired = _desired_state(parts)
    if not lineup.leaving and not lineup.joining:
        return desired
    identity = replace(
        parts.identity,
        leaving={},
        joining=frozenset(),
        hosts={h: e for h, e in parts.identity.hosts.items() if lineup.placement.on(h)},
    )
    settled = _desired_state(replace(parts, lineup=Lineup(lineup.placement), identity=identity))
    return replace(desired, settled=settled)


def _desired_state(parts: ComposeInputs) -> Desired:
    hosts = {h: _host(parts, h) for h in (*(h.name for h in parts.spec.hosts), *parts.lineup.entries)}
    nodes = tuple(_node(parts, placed) for placed in parts.lineup.placement.nodes)
    leaving = tuple(_node(parts, placed) for placed in parts.lineup.leaving)
    return Desired(parts.spec, hosts, nodes, parts.renew, leaving, parts.lineup.joining, lost=parts.lost)


def _host(parts: ComposeInputs, name: str) -> DesiredHost:
    layout, installed = parts.layout, parts.installed.get(name)
    owner = layout.user or "root"
    files = [
        RemoteFile(layout.identity, (parts.identity.text() + "\n").encode(), 0o600),
        RemoteFile(layout.gate, hook("gate").encode(), 0o755),
        RemoteFile(layout.leave, hook("leave").encode(), 0o755),
        RemoteFile(layout.crashed, hook("crashed").encode(), 0o755),
        RemoteFile(layout.secrets, parts.secrets_file, 0o600),
    ]
    if not parts.systemd:
        files.append(RemoteFile(layout.supervise, hook("supervise").encode(), 0o755))
    else:
        files.append(RemoteFile(layout.sysctl, units.sysctl(parts.backlog.get(name, 0)).encode(), 0o644))
        files.append(RemoteFile(layout.tmpfiles, units.TMPFILES.encode(), 0o644))
        files.append(RemoteFile(layout.logrotate, units.logrotate(layout).encode(), 0o644))
    certificate = parts.certificates.get(name) if parts.tls else None
    if certificate:
        files.append(RemoteFile(layout.ca, certificate.ca, 0o644))
        files.append(RemoteFile(layout.certificate, certificate.certificate, 0o644))
        files.append(RemoteFile(layout.key, certificate.key, 0o400, owner))
    rules = firewall(
        parts.spec,
        parts.present,
        parts.all_addresses,
        name,
        tls=parts.tls,
        nft=name in parts.nft,
        user=layout.user,
        former=[address for addresses in parts.identity.retired.values() for address in addresses],
    )
    if rules and parts.systemd:
        files.append(RemoteFile(layout.firewall, rules.encode(), 0o644))
        files.append(
            RemoteFile(
                f"/etc/systemd/system/{layout.firewall_unit}", units.firewall_unit(layout).encode(), 0o644
            )
        )
    return DesiredHost(
        name=name,
        layout=layout,
        want=parts.want,
        engine=installed.engine if installed else None,
        systemd=parts.systemd,
        files=tuple(files),
        certificate=certificate.digest if certificate else "",
    )


def _node(parts: ComposeInputs, placed: PlacedNode) -> DesiredNode:
    sentinel = placed.kind == "sentinel"
    paths = parts.layout.node(placed.port, sentinel=sentinel)
    installed = parts.installed.get(placed.host)
    if installed is None and parts.want.source == "package":  # a package's paths are predictable
        installed = Installed(
            f"/usr/bin/{parts.expected.server}", f"/usr/bin/{parts.expected.cli}", parts.expected
        )
    engine = parts.running.get(placed.name) or (installed.engine if installed else parts.expected)
    host = parts.all_addresses[placed.host]
    wire = config.NodeNetwork(placed.port, host.bind, host.announce, host.client_announce, parts.tls)
    server = installed.server if installed else f"/usr/bin/{engine.server}"
    if sentinel:
        users = acl.sentinel_users(
            engine,
            parts.secrets,
            gate_rules=gate_acl_rules(engine, parts.spec.mode, sentinel=True),
            open_to_all=parts.spec.sentinel_auth == "none",
        )
        settings: dict[str, str] = {}
        seed = config.sentinel_file(
            parts.spec,
            wire,
            parts.layout,
            paths,
            primary=parts.primary or _placed_primary(parts),
            server_password=parts.secrets.sentinel,
            peer_password=parts.secrets.sentinel,
            engine=engine,
        )
    else:
        users = acl.server_users(
            engine,
            parts.secrets,
            mode=parts.spec.mode,
            gate_rules=gate_acl_rules(engine, parts.spec.mode),
            application=parts.spec.application,
        )
        settings = config.server_settings(
            parts.spec, wire, engine, parts.layout, paths, replication_password=parts.secrets.replication
        )
        seed = _server_seed(parts, placed)
    if users:
        users = (*users, *parts.others.get(placed.name, ()))
    owner = parts.layout.user or "root"
    return DesiredNode(
        name=placed.name,
        host=placed.host,
        port=placed.port,
        sentinel=sentinel,
        shard=placed.shard or 0,
        initial_role=placed.initial_role,
        paths=paths,
        wire=wire,
        engine=engine,
        settings=settings,
        files=tuple(_node_files(parts, placed, paths, installed, settings, users, server, owner)),
        seed=RemoteFile(paths.own, seed.encode(), 0o600, owner),
        acl=users,
        command=units.command(server, paths),
        peer_password=acl.digest(parts.secrets.sentinel) if sentinel and users else "",
    )


def _node_files(
    parts: ComposeInputs,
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
        files.append(RemoteFile(paths.managed, config.server_file(settings).encode(), 0o400, owner))
        files.append(RemoteFile(paths.gate_env, gate_env(_gate(parts, placed, installed)).encode(), 0o600))
    if parts.systemd:
        kind = "Sentinel" if placed.kind == "sentinel" else "server"
        title = f"{parts.expected.flavor.capitalize()} {kind} {placed.name} of {parts.spec.name}"
        unit = units.node_unit(parts.layout, paths, server, title, cluster=parts.spec.mode == "cluster")
        files.append(RemoteFile(paths.unit_file, unit.encode(), 0o644))
    return files


def _server_seed(parts: ComposeInputs, placed: PlacedNode) -> str:
    """Returns the initial node.conf, which only names the primary. The server owns this file afterwards."""
    first = "# The server's own file: it keeps its replication state here.\n"
    if parts.spec.mode == "cluster":
        return first
    primary = parts.primary or _placed_primary(parts)
    mine = (parts.all_addresses[placed.host].announce, placed.port)
    return first if mine == primary else f"{first}replicaof {primary[0]} {primary[1]}\n"


def _placed_primary(parts: ComposeInputs) -> tuple[str, int]:
    placed = next(n for n in parts.placement.servers if n.initial_role == "primary")
    return parts.addresses[placed.host].announce, placed.port


def _gate(parts: ComposeInputs, placed: PlacedNode, installed: Installed | None) -> GateSettings:
    spec, layout = parts.spec, parts.layout

    def announced(nodes: Iterable[PlacedNode]) -> tuple[Address, ...]:
        return tuple(Address(parts.all_addresses[n.host].announce, n.port) for n in nodes)

    cli = installed.cli if installed else None
    tls = TlsFiles(layout.ca, layout.certificate, layout.key) if parts.tls and cli else None
    me = parts.all_addresses[placed.host]
    names = {me.private, me.public, me.client_announce} - {me.announce, ""}
    return GateSettings(
        mode=spec.mode,
        address=me.announce,
        port=placed.port,
        # Sorted, because the placement order changes when a node turns out to be in another shard.
        peers=tuple(
            sorted(announced(n for n in parts.present.servers if n != placed), key=attrgetter("host", "port"))
        ),
        server=installed.server if installed else f"/usr/bin/{parts.expected.server}",
        aliases=tuple(sorted(names)),
        sentinels=announced(parts.present.sentinels),
        primary_name=spec.name,
        user=acl.GATE,
        password=parts.secrets.gate,
        cli=cli,
        tls=tls,
        crash_failover=spec.crash_failover,
        persistence=spec.persistence,
        appendfsync=spec.appendfsync,
    )
