"""The desired state of a deployment: every host and node with its files and settings."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from typing import Any

from redkeep.errors import UsageError
from redkeep.messages import tr
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine.serverdefaults import EngineDefaults
from redkeep.model.engine.versions import Engine, EngineRequest
from redkeep.model.firewall import Opening
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.modules.installed import Module
from redkeep.model.network.tlsstage import (
    FROZEN_QUORUM,
    TlsStage,
)
from redkeep.model.plan import Step
from redkeep.model.topology import BUS_OFFSET, Address, NodeView, Observed, Role, SentinelEntry, Unreachable
from redkeep.model.values import Value
from redkeep.planning.hostfiles.layout import Layout, NodePaths, ProxyLayout
from redkeep.planning.hostfiles.redisconf import NodeNetwork


class DesiredNode(Value):
    name: str
    host: str
    port: int
    sentinel: bool
    shard: int
    #: the role at its first start; a failover or switchover might have changed it since
    initial_role: Role
    paths: NodePaths
    network: NodeNetwork
    engine: Engine
    settings: Mapping[str, str]
    #: the files that Redkeep keeps up to date
    files: tuple[RemoteFile, ...]
    #: the configuration file that the node rewrites itself; Redkeep writes it only before the first start
    initial_config: RemoteFile
    #: the lines of the node's ACL file
    acl: tuple[str, ...]
    #: the command line that starts the node
    command: tuple[str, ...]
    #: SHA-256 of the password that a Sentinel sends to servers and to other Sentinels
    peer_password: str = ""
    #: the names in ``settings`` that have the engine's default (``hostfiles/managedconf.py``)
    defaulted: frozenset[str] = frozenset()
    #: ``None`` unless this command has asked the engine
    engine_defaults: EngineDefaults | None = field(default=None, repr=False)
    #: the files of a server that is still to restart in Cluster mode (``growth/tocluster.py``)
    plain_files: tuple[RemoteFile, ...] = ()
    #: whether a migration keeps applications from writing. ``acl`` has the rights that they get afterwards.
    locked_out: bool = False

    def step(self, stage: str, action: str, why: str, **args: Any) -> Step:
        return Step(stage, action, self.host, self.name, why, args=args)

    @property
    def number(self) -> int:
        """The port in the node's name. It differs from ``port`` in a deployment that got TLS later."""
        return self.network.number

    @property
    def bus_port(self) -> int:
        return self.number + BUS_OFFSET

    @property
    def announced(self) -> Address:
        return Address(self.network.announce, self.port)


class DesiredHost(Value):
    """One host: its folders, its engine (``None`` if not installed yet) and the files that its nodes share."""

    name: str
    layout: Layout
    engine_request: EngineRequest
    engine: Engine | None
    systemd: bool
    files: tuple[RemoteFile, ...]
    certificate: str  # SHA-256 of the certificate (DER) that servers should present; empty without TLS
    #: what the firewall of the host's owner must let in
    openings: tuple[Opening, ...] = ()


class DesiredProxy(Value):
    """The proxy on an application host. One that is to be removed has no files."""

    host: str
    layout: ProxyLayout
    files: tuple[RemoteFile, ...] = ()
    #: what the proxy reports once it has loaded these files
    version: str = ""
    #: with ``endpoint.containers``: the paths of its filter, and what the owner's firewall must let in
    filter: Layout | None = None
    openings: tuple[Opening, ...] = ()
    #: with ``bridges``: its port at ``PROXY_ADDRESS`` (model/containers/bridges.py)
    bridges_port: int = 0


class Desired(Value):
    """The desired state of the whole deployment. Node names are unique, and nodes are in placement order.

    While nodes are being removed or shards added, ``final`` is the state after that change: its files mention no
    removed node. A file on a host is up to date if it matches this state or ``final``.
    """

    spec: Spec
    hosts: Mapping[str, DesiredHost]
    nodes: tuple[DesiredNode, ...]
    #: node -> the run ID of the process that is to be restarted; for a reboot, host -> its boot ID
    to_restart: Mapping[str, str] = field(default_factory=dict)
    #: nodes that still exist and are to be removed
    leaving: tuple[DesiredNode, ...] = ()
    #: new shards that still need their share of the hash slots
    joining: frozenset[int] = frozenset()
    final: Desired | None = None
    #: hosts that the operator declared permanently lost (``apply --lost``)
    lost_hosts: frozenset[str] = frozenset()
    #: one for each entry of ``Observed.proxies``
    proxies: tuple[DesiredProxy, ...] = ()
    deployment_id: str = ""
    #: the form that this state has, and the one that the deployment file asks for (``growth/tls.py``)
    tls_stage: TlsStage = ""
    tls_goal: TlsStage = ""
    #: the frozen Sentinels at the ports that the nodes do not use, for the applications that still do
    twins: tuple[DesiredNode, ...] = ()
    #: as in ``Request``, without the hosts that have their package
    packages: Mapping[str, str] = field(default_factory=dict)
    renews_proxies: bool = False
    modules: tuple[Module, ...] = ()

    @property
    def servers(self) -> tuple[DesiredNode, ...]:
        return tuple(n for n in self.nodes if not n.sentinel)

    @property
    def sentinels(self) -> tuple[DesiredNode, ...]:
        return tuple(n for n in self.nodes if n.sentinel)

    @property
    def all_nodes(self) -> tuple[DesiredNode, ...]:
        """All nodes, including those that are being removed."""
        return (*self.nodes, *self.leaving)

    @property
    def all_servers(self) -> tuple[DesiredNode, ...]:
        """All servers, including those that are being removed."""
        return tuple(n for n in self.all_nodes if not n.sentinel)

    def shard_title(self, shard: int) -> str:
        """Only a Cluster has shards for its users. Elsewhere, the one shard is the whole deployment."""
        return tr("shard {shard}", shard=shard + 1) if self.spec.mode == "cluster" else self.spec.name

    def node(self, name: str) -> DesiredNode:
        return next(n for n in (*self.all_nodes, *self.twins) if n.name == name)

    def server(self, name: str, where: str) -> DesiredNode:
        """Returns the server with this name, or the only server on the host with this name.

        Raises ``UsageError`` if there is no such server, or more than one. ``where`` is the command to show in that error.
        """
        matches = [n for n in self.servers if name in (n.name, n.host)]
        if len(matches) == 1:
            return matches[0]
        names = ", ".join(n.name for n in (matches or self.servers)[:6])
        what = (
            tr("{name} has {count} servers", name=name, count=len(matches))
            if matches
            else tr("no such node: {name}", name=name)
        )
        raise UsageError(what, where=where, next=tr("choose one of: {names}", names=names))

    def on(self, host: str) -> tuple[DesiredNode, ...]:
        return tuple(n for n in self.nodes if n.host == host)

    def at(self, address: Address | None) -> DesiredNode | None:
        """Returns the node that announces this address to peers or clients. Includes nodes that are being removed."""
        if address is None:
            return None
        host, port = address
        matches = (
            n
            for n in self.all_nodes
            if host in (n.network.announce, n.network.client_announce)
            and (n.port == port or (self.tls_stage and port in n.network.ports))
        )
        return next(matches, None)

    def answering_servers(self, observed: Observed) -> list[tuple[DesiredNode, NodeView]]:
        """Returns each reachable server with its view, including servers that are being removed."""
        return [(n, view) for n in self.all_servers if (view := observed.views.get(n.name))]

    def sentinel_entries(self, views: Mapping[str, NodeView | Unreachable]) -> dict[str, SentinelEntry]:
        """Maps each Sentinel to its SENTINEL MASTERS entry for this deployment. Omits removed and unreachable ones."""
        return {
            node.name: entry
            for node in self.sentinels
            if isinstance(view := views.get(node.name), NodeView)
            for entry in view.monitored
            if entry.name == self.spec.name and not (self.tls_stage and entry.quorum == FROZEN_QUORUM)
        }
