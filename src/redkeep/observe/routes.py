"""Queries nodes from this computer, or through another host if this computer cannot reach them."""

from __future__ import annotations

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field, replace

from redkeep.errors import NodeUnreachable
from redkeep.model.doctor.checkup import Node, Visit
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.topology import Address
from redkeep.observe.visits import PATIENCE, Answer, Visitor
from redkeep.planning.network.probes import HERE
from redkeep.wire.client import Client, Opener


@dataclass
class Visitors:
    """One ``Visitor`` (``visits.py``) for each vantage point, that is, for each place from which Redkeep connects."""

    #: connects from this computer, and is tried first
    here: Visitor
    #: host name -> a visitor that connects from that host; the first one that reaches a node is the fallback
    others: Mapping[str, Visitor] = field(default_factory=dict)
    #: vantage point -> address -> the result of connecting to that address
    visits: dict[str, dict[Address, Visit]] = field(default_factory=lambda: defaultdict(dict))
    #: address -> the host through which it was queried
    routed_via: dict[Address, str] = field(default_factory=dict)
    #: The host that loopback addresses refer to. It is another host only if the user gave a loopback address, and
    #: a server answers at that address on the other host but not on this computer.
    loopback_host: str = HERE

    async def examine(self, address: Address, *, from_trusted: bool, seed: bool) -> Answer:
        """Reads a node from this computer or else from another host. Records in ``visits`` which hosts reach the node.

        ``seed`` is true if the user gave the address. For ``from_trusted``, see ``Visitor.connect``.
        """
        if is_loopback(address.host) and self.loopback_host != HERE:
            return await self._examine_from(self.loopback_host, address, from_trusted)
        (visit, report), other_visits = await asyncio.gather(
            self.here.examine(address, from_trusted=from_trusted),
            asyncio.gather(*(v.visit(address, from_trusted=from_trusted) for v in self.others.values())),
        )
        self.visits[HERE][address] = visit
        for name, other in zip(self.others, other_visits, strict=True):
            self.visits[name][address] = other
        if visit.connects or (is_loopback(address.host) and not seed):
            return visit, report
        name = next((n for n in self.others if self.visits[n][address].connects), "")
        if not name:
            return visit, report
        if is_loopback(address.host):
            self.loopback_host = name
        return await self._examine_from(name, address, from_trusted)

    async def _examine_from(self, name: str, address: Address, from_trusted: bool) -> Answer:
        visitor = self.others[name]
        if is_loopback(address.host):
            visitor.trusted_loopback.add(address)
        self.routed_via[address] = name
        visit, report = await visitor.examine(address, from_trusted=from_trusted)
        self.visits[name][address] = visit
        return visit, report

    def visitor(self, address: Address) -> Visitor:
        """Returns the visitor that queried this address."""
        return self.others[self.routed_via[address]] if address in self.routed_via else self.here

    @contextlib.asynccontextmanager
    async def reconnect(self, node: Node) -> AsyncIterator[Client]:
        """Connects to an examined node again. The node counts as trusted only if it has accepted the password before."""
        logged_in = self.visits[self.routed_via.get(node.address, HERE)][node.address].login == "ok"
        timeout = 3 * PATIENCE if node.details.blocked else PATIENCE
        async with self.visitor(node.address).connect(node.address, logged_in, timeout) as connection:
            if connection.client is None:
                raise NodeUnreachable(connection.visit.detail, where=node.name, kind=connection.visit.kind)
            yield connection.client

    @property
    def combined(self) -> Visitor:
        """A visitor that connects to each address by the route that worked before."""

        def route(ip: str, port: int) -> Opener:
            return self.visitor(Address(ip, port)).route(ip, port)

        return replace(self.here, route=route) if self.routed_via else self.here
