"""Open sessions with all hosts of a deployment, and connections to all of its nodes through them."""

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
from redkeep.hosts import facts
from redkeep.hosts.base import Host
from redkeep.hosts.connections import connections
from redkeep.hosts.sessions import Sessions
from redkeep.model.checkup import TOO_MANY_CLIENTS
from redkeep.model.finding import listed
from redkeep.model.spec import Spec
from redkeep.model.topology import HostFacts, NodeView, Unreachable
from redkeep.planning.clientlimit import holders
from redkeep.planning.desired import DesiredNode
from redkeep.planning.hostfiles.layout import ROOT_BASE, Layout, service_user
from redkeep.planning.placing.placement import PlacedNode
from redkeep.wire.client import Client, Login, Opener
from redkeep.wire.observe import observe, unreachable

#: Seconds a server may take to answer before it counts as unreachable.
NODE_TIMEOUT = 5.0

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


def layout_for(spec: Spec, *, base: str | None, systemd: bool) -> Layout:
    """Paths on every host of a deployment. ``base`` is another folder than the usual one (the demo's).

    Without systemd, servers run as the current user, since nothing could change users safely at every restart.
    """
    user = service_user(spec.name) if systemd else ""
    if base:
        return Layout(base, spec.name, user)
    if spec.is_local and os.geteuid() != 0:
        return Layout(str(Path.home() / ".local/share/redkeep" / spec.name), spec.name, user)
    return Layout(f"{ROOT_BASE}/{spec.name}", spec.name, user)


@dataclass
class Fleet:
    """Sessions that are open. ``failed`` holds the hosts that could not be reached, with the reason; ``silent`` those
    that gave no facts at the last look."""

    spec: Spec
    layout: Layout
    systemd: bool
    hosts: dict[str, Host] = field(default_factory=dict)
    failed: dict[str, RedkeepError] = field(default_factory=dict)
    silent: dict[str, RedkeepError] = field(default_factory=dict)
    login: Login | None = None
    #: node -> how to log in where the deployment's own users may not exist yet
    logins: dict[str, Login] = field(default_factory=dict)
    #: for looking at servers as clients do: trusts the deployment's CA
    tls: ssl.SSLContext | None = None
    #: by host: trusts what the certificates say that lie there
    own_tls: dict[str, ssl.SSLContext] = field(default_factory=dict)
    _clients: dict[str, Client] = field(default_factory=dict)
    _dialed: dict[str, Connection] = field(default_factory=dict)

    @property
    def answering(self) -> dict[str, Host]:
        """The hosts that could be reached."""
        return {name: host for name, host in self.hosts.items() if name not in self.failed}

    def unreachable(self) -> HostUnreachable:
        """Where no host answers: the cause is most likely on this side."""
        return HostUnreachable(
            f"this computer reaches none of the {len(self.failed)} hosts"
            if len(self.failed) > 1
            else "this computer cannot reach the host",
            where=listed((error.what for error in self.failed.values()), 3, "; "),
            next="check its network (Wi-Fi, VPN) and your SSH keys, until ssh logs in to these hosts",
        )

    def join(self, sessions: Sessions) -> None:
        """Further hosts. Those that could not be reached are kept as that."""
        self.hosts |= sessions.hosts
        self.failed |= sessions.failed

    async def facts(self, wanted: Mapping[str, facts.Look]) -> dict[str, HostFacts | Unreachable]:
        """One look at every host, at the same time."""

        async def one(name: str) -> HostFacts | Unreachable:
            if name in self.failed:
                return Unreachable(self.failed[name].what)
            try:
                return await facts.look(self.hosts[name], wanted[name])
            except HostError as error:
                self.silent[name] = error
                return Unreachable(error.what)

        self.silent = dict(self.failed)
        names = list(wanted)
        return dict(zip(names, await asyncio.gather(*map(one, names)), strict=True))

    async def views(self, nodes: Iterable[DesiredNode]) -> dict[str, NodeView | Unreachable]:
        """Every node's own view, asked at the same time."""
        wanted = list(nodes)
        return dict(zip((n.name for n in wanted), await asyncio.gather(*map(self.view, wanted)), strict=True))

    async def view(self, node: DesiredNode) -> NodeView | Unreachable:
        try:
            return await observe(await self.client(node))
        except WireError as error:
            self.drop(node)
            found = unreachable(error)
            hung_up = isinstance(error.__cause__, ConnectionError | EOFError | ssl.SSLEOFError)
            if found.refused or not (hung_up or found.reason.startswith(TOO_MANY_CLIENTS)):
                return found
            clients = await self._holders(node, found.reason)
            reason = "max number of clients reached" if clients else found.reason
            return replace(found, reason=reason, holders=clients)

    async def _holders(self, node: DesiredNode, reason: str) -> tuple[tuple[str, int], ...]:
        """The clients that hold a server's connections, where it is full and accepts no more."""
        with contextlib.suppress(HostError):
            open_ones = await connections(self.hosts[node.host], f"sport = :{node.port}")
            return holders(node, reason, (c.address for c in open_ones))
        return ()

    async def dial(self, nodes: Iterable[PlacedNode]) -> None:
        """Opens connections before it is known what to say there: with facts asked meanwhile, a round trip less."""

        async def one(node: PlacedNode) -> None:
            if node.name in self._clients or node.host in self.failed:
                return
            with contextlib.suppress(OSError, HostError):
                self._dialed[node.name] = await self.hosts[node.host].connect(
                    "127.0.0.1", node.port, timeout=NODE_TIMEOUT
                )

        await asyncio.gather(*map(one, nodes))

    def hang_up(self) -> None:
        """Closes what was dialed and not used."""
        while self._dialed:
            self._dialed.popitem()[1][1].close()

    async def client(self, node: DesiredNode, *, timeout: float = NODE_TIMEOUT) -> Client:
        """The connection to a node, logged in as administration; it starts on the node's own host.

        Raises ``NodeUnreachable`` or ``ReplyError``.
        """
        known = self._clients.get(node.name)
        if known is not None and not known.closed:
            return known
        self._clients[node.name] = client = await self.another(node, timeout=timeout)
        return client

    async def another(
        self, node: DesiredNode, *, timeout: float = NODE_TIMEOUT, login: Login | None = None
    ) -> Client:
        """A connection of its own, which does not wait for other commands; the caller closes it. ``login``: another user."""

        async def opener() -> Connection:
            dialed = self._dialed.pop(node.name, None)
            return dialed or await self.hosts[node.host].connect("127.0.0.1", node.port, timeout=timeout)

        return await self._open(node, opener, timeout, login)

    async def expiring(self, node: DesiredNode, seconds: int) -> Client:
        """A connection that its host ends after so many seconds: what we send later, or what the network delivers later,
        does not reach the node."""
        relay = (
            f"exec 3<>/dev/tcp/127.0.0.1/{node.port} || exit; cat <&3 & timeout {seconds} cat >&3; kill $!"
        )

        async def opener() -> tuple[Any, Any]:
            return (await self.hosts[node.host].session(f"exec bash -c {shlex.quote(relay)}")).streams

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
            tls=self.own_tls.get(node.host, self.tls),
            name=node.host,
            timeout=timeout,
        )

    def drop(self, node: DesiredNode) -> None:
        """Forgets a connection, so that the next call makes a new one."""
        if client := self._clients.pop(node.name, None):
            client.close()

    async def call(self, node: DesiredNode, *command: str | int | bytes) -> object:
        return await (await self.client(node)).call(*command)

    async def close(self) -> None:
        self.hang_up()
        for client in self._clients.values():
            client.close()
        self._clients.clear()
        await asyncio.gather(*(h.close() for h in self.hosts.values()), return_exceptions=True)
