"""Holds an SSH session to each host of a deployment. The connections to the nodes run through these sessions."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shlex
import ssl
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from redkeep.errors import HostError, HostUnreachable, RedkeepError, WireError
from redkeep.hosts.base import Host
from redkeep.hosts.facts import host as facts
from redkeep.hosts.facts.tcpconnections import connections
from redkeep.hosts.local import LocalHost
from redkeep.hosts.ssh.sessions import HostPending, Sessions
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.doctor.checkup import TOO_MANY_CLIENTS
from redkeep.model.restarts.nextstart import NOT_SETTINGS, NextStart
from redkeep.model.topology import HostFacts, NodeView, Unreachable
from redkeep.planning.desired import DesiredNode
from redkeep.planning.health.clientlimit import client_counts
from redkeep.planning.hostfiles.layout import ROOT_BASE, Layout, service_user
from redkeep.planning.placement.assignment import PlacedNode
from redkeep.planning.restarts.nextstart import defers_unknown_settings
from redkeep.wire.client import Client, Login, Opener
from redkeep.wire.nodeview import observe, unreachable
from redkeep.wire.replies import flat_map, module_list
from redkeep.wire.tls import client_context

#: Seconds a server may take to answer before it counts as unreachable.
NODE_TIMEOUT = 5.0

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class _Unconfirmed(HostUnreachable):
    """See ``Fleet.unconfirmed``."""


def layout_for(spec: Spec, *, base: str | None, systemd: bool) -> Layout:
    """Returns the paths on the hosts. ``base`` overrides the default folder (for the demo).

    Without systemd, servers run as the current user, because only systemd can safely switch the user at every restart.
    """
    user = service_user(spec.name) if systemd else ""
    if base:
        return Layout(base, spec.name, user)
    if spec.is_local and os.geteuid() != 0:
        return Layout(str(Path.home() / ".local/share/redkeep" / spec.name), spec.name, user)
    return Layout(f"{ROOT_BASE}/{spec.name}", spec.name, user)


@dataclass
class Fleet:
    """The sessions to all hosts of a deployment, and one shared connection to each node."""

    layout: Layout
    systemd: bool
    hosts: dict[str, Host] = field(default_factory=dict)
    #: host -> why no session could be opened
    failed: dict[str, RedkeepError] = field(default_factory=dict)
    #: host -> why it returned no facts in the last observation
    fact_errors: dict[str, RedkeepError] = field(default_factory=dict)
    #: the login of Redkeep's admin user
    login: Login | None = None
    #: node -> the login to use while the deployment's own users might not exist yet
    logins: dict[str, Login] = field(default_factory=dict)
    #: node that is not taken over yet -> the address at which its host reaches it
    old_addresses: dict[str, str] = field(default_factory=dict)
    #: a context that trusts the deployment's CA, as applications do
    tls: ssl.SSLContext | None = None
    #: host -> a context that trusts the certificates stored on that host
    host_tls: dict[str, ssl.SSLContext] = field(default_factory=dict)
    #: for the Sentinels that still use TLS on the way back from ``tls: both``
    twin_tls: ssl.SSLContext | None = None
    #: the application hosts of ``endpoint`` (``endpoint.py``)
    proxies: Sessions = field(default_factory=Sessions)
    #: host -> what its last facts say about the next start of its nodes
    _next_starts: dict[str, NextStart] = field(default_factory=dict)
    _trusted: tuple[bytes, dict[str, str], bool] | None = None
    _clients: dict[str, Client] = field(default_factory=dict)
    _preconnected: dict[str, Connection] = field(default_factory=dict)

    @property
    def reachable_hosts(self) -> dict[str, Host]:
        return {name: host for name, host in self.hosts.items() if name not in self.failed}

    @property
    def pending(self) -> list[str]:
        """The hosts that an early view has not waited for (``open_for_look``)."""
        return [name for name, error in self.failed.items() if isinstance(error, HostPending)]

    def add(self, sessions: Sessions) -> None:
        self.hosts |= sessions.hosts
        self.failed |= sessions.failed

    def leave_unconfirmed(self, names: Iterable[str]) -> None:
        reason = tr("not contacted: no deployment file on this computer lists this host")
        self.failed |= {name: _Unconfirmed(reason) for name in names}

    @property
    def unconfirmed(self) -> frozenset[str]:
        """The removed hosts that only the records on other hosts list. Redkeep does not connect to them."""
        return frozenset(name for name, error in self.failed.items() if isinstance(error, _Unconfirmed))

    def log_in_as(self, admin: Login, old: Login, old_addresses: Mapping[str, str]) -> None:
        """``old`` is for the nodes of ``old_addresses``, which are not taken over yet."""
        self.login, self.logins, self.old_addresses = (
            admin,
            dict.fromkeys(old_addresses, old),
            dict(old_addresses),
        )

    def trust(self, ca: bytes, hosts: Mapping[str, HostFacts | Unreachable], *, tls: bool) -> None:
        """Sets the TLS contexts. Each server is verified with the certificate files on its host, read over SSH.

        A server that still uses its previous certificate also passes: that one has the same CA and the same host name.
        """
        files = {
            n: f.certificates for n, f in hosts.items() if tls and isinstance(f, HostFacts) and f.certificates
        }
        if self._trusted == (ca, files, tls):
            return
        self._trusted = ca, files, tls
        self.tls = client_context(ca) if ca and tls else None
        self.twin_tls = client_context(ca) if ca and not tls else None
        self.host_tls = {}
        for name, certificates in files.items():
            # If the files are damaged, the server is verified with the deployment's CA alone.
            with contextlib.suppress(ssl.SSLError, ValueError):
                self.host_tls[name] = client_context(ca + certificates.encode(), check_hostname=True)

    def none_reachable_error(self) -> HostUnreachable:
        """Returns the error for when no host is reachable. The cause is then most likely on this computer."""
        answered = [
            e
            for name, e in self.failed.items()
            if e.next and name in self.hosts and self.hosts[name].has_answered
        ]
        return HostUnreachable(
            tr("this computer reaches none of the {count} hosts", count=len(self.failed))
            if len(self.failed) > 1
            else tr("this computer cannot reach the host"),
            where=listed((error.what for error in self.failed.values()), 3, "; "),
            next=answered[0].next
            if answered
            else tr(
                "check this computer's network (Wi-Fi, VPN) and your SSH keys, and test the login with ssh. "
                "If the hosts are off, start them"
            ),
        )

    async def facts(self, queries: Mapping[str, facts.FactsQuery]) -> dict[str, HostFacts | Unreachable]:
        """Reads memory, ports and other facts of the hosts in ``queries``. Replaces ``fact_errors``."""

        async def read(name: str) -> HostFacts | Unreachable:
            if name in self.failed:
                has_answered = name in self.hosts and self.hosts[name].has_answered
                return Unreachable(
                    self.failed[name].what, advice=self.failed[name].next if has_answered else ""
                )
            try:
                found = await self.hosts[name].ahead.take(facts.gather_facts, self.hosts[name], queries[name])
            except HostError as error:
                self.fact_errors[name] = error
                return Unreachable(error.what)
            self._next_starts[name] = found.next_start
            return found

        self.fact_errors = dict(self.failed)
        return dict(zip(queries, await asyncio.gather(*map(read, queries)), strict=True))

    async def views(self, nodes: Iterable[DesiredNode]) -> dict[str, NodeView | Unreachable]:
        nodes = list(nodes)
        return dict(zip((n.name for n in nodes), await asyncio.gather(*map(self.view, nodes)), strict=True))

    async def view(self, node: DesiredNode, *, retry: bool = True) -> NodeView | Unreachable:
        """Returns what the node reports about itself: its role, its replication state, its settings."""
        try:
            client = await self.client(node)
            view = await observe(client, sentinel_of=self.monitored_by(node))
            # CONFIG GET shows a hidden setting only under its exact name.
            wanted = set(node.settings)
            if defers_unknown_settings(view.engine) and node.host in self._next_starts:
                wanted |= self._next_starts[node.host].names.get(node.paths.name, frozenset()) - NOT_SETTINGS
            if hidden := view.config and wanted - view.config.keys():
                answers = await client.all([("CONFIG", "GET", name) for name in hidden])
                view = replace(
                    view, config={**view.config, **flat_map([word for a in answers for word in a])}
                )
            if view.modules:  # INFO has no paths
                (listed,) = await client.pipeline([("MODULE", "LIST")])
                view = replace(view, modules=module_list(listed)) if isinstance(listed, list) else view
            return view
        except WireError as error:
            self.drop(node)
            failure = unreachable(error)
            closed_by_node = isinstance(
                error.__cause__, ConnectionError | EOFError | ssl.SSLEOFError | ssl.SSLZeroReturnError
            )
            if (
                retry and closed_by_node and not failure.refused
            ):  # a failover disconnects all clients of the replicas
                return await self.view(node, retry=False)
            if failure.refused or not (closed_by_node or failure.reason.startswith(TOO_MANY_CLIENTS)):
                return failure
            # The server might have reached maxclients. If so, report the number of connections per client address.
            clients: tuple[tuple[str, int], ...] = ()
            with contextlib.suppress(HostError):
                sockets = await connections(self.hosts[node.host], f"sport = :{node.port}")
                clients = client_counts(node, failure.reason, (c.address for c in sockets))
            reason = tr("max number of clients reached") if clients else failure.reason
            return replace(failure, reason=reason, client_counts=clients)

    def monitored_by(self, node: DesiredNode) -> str:
        """The name under which a Sentinel should know the primary; empty for a server."""
        return self.layout.name if node.sentinel else ""

    async def preconnect(self, nodes: Iterable[PlacedNode]) -> None:
        """Opens TCP connections in advance, while host facts are read. This saves a round trip."""
        wanted = (n for n in nodes if n.name not in self._clients and n.host not in self.failed)
        await asyncio.gather(*(self.hosts[n.host].ahead.take(self.preconnect_node, n) for n in wanted))

    async def preconnect_node(self, node: PlacedNode) -> None:
        with contextlib.suppress(OSError, HostError):
            self._preconnected[node.name] = await self.hosts[node.host].connect(
                "127.0.0.1", node.port, timeout=NODE_TIMEOUT
            )

    def drop_reads_ahead(self) -> None:
        for host in self.hosts.values():
            host.ahead.drop()

    def close_preconnected(self) -> None:
        while self._preconnected:
            _, (_, writer) = self._preconnected.popitem()
            writer.close()

    async def client(self, node: DesiredNode) -> Client:
        """Returns the shared admin connection to a node, made from the node's own host.

        Raises ``NodeUnreachable`` or ``ReplyError``.
        """
        client = self._clients.get(node.name)
        if client is None or not await client.is_usable():
            self._clients[node.name] = client = await self.new_client(node)
        return client

    async def take_client(self, node: DesiredNode, *, timeout: float) -> Client:
        """Like ``new_client``, but takes the shared connection away if there is one, which saves round trips."""
        client = self._clients.pop(node.name, None)
        if client is None or not await client.is_usable():
            return await self.new_client(node, timeout=timeout)
        client.timeout = timeout
        return client

    def give_back(self, node: DesiredNode, client: Client) -> None:
        """Shares a connection of ``take_client`` again. It must be in database 0, and await no reply."""
        client.timeout = NODE_TIMEOUT
        if self._clients.setdefault(node.name, client) is not client:
            client.close()

    async def new_client(
        self, node: DesiredNode, *, timeout: float = NODE_TIMEOUT, login: Login | None = None
    ) -> Client:
        """Opens a separate connection, which the caller must close. ``login`` overrides the admin user."""

        async def opener() -> Connection:
            if address := self.old_addresses.get(node.name):
                return await self.connect_to_old(node.host, address, node.port)
            if node.name in self._preconnected:
                return self._preconnected.pop(node.name)
            return await self.hosts[node.host].connect("127.0.0.1", node.port, timeout=timeout)

        return await self._open(node, opener, timeout, login)

    async def connect_to_old(self, host: str, address: str, port: int) -> Connection:
        """Connects to a server that is to be taken over. Unlike Redkeep's own servers, it may belong to any user."""
        session = LocalHost() if self.hosts[host].is_local else self.hosts[host]
        return await session.connect(address, port, timeout=NODE_TIMEOUT)

    async def expiring_client(self, node: DesiredNode, seconds: int) -> Client:
        """Opens a connection that the host closes after ``seconds``, so that no delayed command can reach the node."""
        # This script on the host copies bytes between the session and the node for ``seconds``.
        relay = (
            f"exec 3<>/dev/tcp/127.0.0.1/{node.port} || exit; cat <&3 & timeout {seconds} cat >&3; kill $!"
        )

        async def opener() -> tuple[Any, Any]:
            return (await self.hosts[node.host].start(f"exec bash -c {shlex.quote(relay)}")).streams

        return await self._open(node, opener, NODE_TIMEOUT)

    async def _open(
        self, node: DesiredNode, opener: Opener, timeout: float, login: Login | None = None
    ) -> Client:
        if node.host in self.failed:
            raise WireError(self.failed[node.host].what, where=node.host)
        return await Client.open(
            opener,
            where=node.name,
            login=login or self.logins.get(node.name, self.login),
            tls=self.host_tls.get(node.host, self.tls or self.twin_tls) if node.network.tls else None,
            name=node.host,
            timeout=timeout,
        )

    def drop(self, node: DesiredNode) -> None:
        """Closes the shared connection, so that the next call makes a new one."""
        if client := self._clients.pop(node.name, None):
            client.close()

    async def call(self, node: DesiredNode, *command: str | int | bytes) -> object:
        return await (await self.client(node)).call(*command)

    async def close(self) -> None:
        self.drop_reads_ahead()
        self.close_preconnected()
        for client in self._clients.values():
            client.close()
        self._clients.clear()
        await asyncio.gather(
            *(h.close() for h in {*self.hosts.values(), *self.proxies.hosts.values()}), return_exceptions=True
        )
