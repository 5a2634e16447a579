"""Discovers all nodes of a deployment from some of its addresses. Read-only.

Discovery starts with the seeds, which are the addresses that the user gave. Each later round queries the addresses that
the nodes of the previous round announced. A vantage point is a host, or this computer, from which Redkeep connects.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from itertools import islice

from redkeep.errors import WireError
from redkeep.model.doctor.checkup import Checkup, Node, Vantage, Visit
from redkeep.model.doctor.nodedetails import SentinelHello
from redkeep.model.network.privateranges import is_loopback, is_public
from redkeep.model.topology import Address, NodeView, SocketAddress
from redkeep.observe.advertised import advertised_addresses, advertised_by
from redkeep.observe.aliases import merge_aliases
from redkeep.observe.guesses import Guesses
from redkeep.observe.routes import Visitors
from redkeep.observe.visits import TIMEOUT, NodeReport, Visitor
from redkeep.planning.network.networks import LOOPBACK
from redkeep.planning.network.probes import HERE
from redkeep.wire.contact import contact_bus
from redkeep.wire.nodedetails import hello_sentinels

#: Maximum number of addresses to query. A broken or hostile server might report any number of invented nodes.
_MAX_NODES = 2000


#: Address -> whether a trusted node announced it. A node is trusted if Redkeep was allowed to send it the password.
TrustByAddress = dict[Address, bool]


@dataclass
class _Discovery:
    """The nodes that were found so far, and the result of connecting to each address."""

    visitors: Visitors
    primary_names: frozenset[str]
    #: true if a seed is a loopback address; announced loopback addresses are then queried too
    allow_loopback: bool
    nodes: dict[Address, Node] = field(default_factory=dict)
    visits: dict[Address, Visit] = field(default_factory=dict)
    guesses: Guesses = field(default_factory=Guesses)

    async def query(
        self, pending: TrustByAddress, *, seed: bool = False, guessed: bool = False
    ) -> TrustByAddress:
        """Queries the addresses and adds their nodes. Returns the addresses that these nodes announce.

        If the addresses are ``guessed`` (see ``guesses.py``), adds only the nodes that belong to the deployment.
        """
        answers = await asyncio.gather(
            *(self.visitors.examine(a, from_trusted=trusted, seed=seed) for a, trusted in pending.items())
        )
        by_trust: dict[bool, list[tuple[Node, NodeView]]] = {False: [], True: []}
        for (address, from_trusted), (visit, report) in zip(pending.items(), answers, strict=True):
            if guessed and not (report and self.guesses.confirms(address, report)):
                continue
            self.visits[address] = visit
            if report := report or self.guesses.unconfirmed.get(address):
                node = self.nodes[address] = self._node(address, report)
                if node.live_view:
                    by_trust[from_trusted and visit.login != "withheld"].append((node, node.live_view))
        announced = {}
        for trusted, views in by_trust.items():  # trusted nodes come last, so their announcements win
            for advertised in advertised_by(views):
                announced[advertised.address] = trusted
                self.guesses.add_guesses(advertised)
        return announced

    def _node(self, address: Address, report: NodeReport) -> Node:
        view = report.view
        if isinstance(view, NodeView):  # keep only the wanted primaries: a Sentinel might monitor others
            wanted = tuple(e for e in view.monitored if e.name in self.primary_names)
            view = replace(view, monitored=wanted) if wanted else view
        return Node(
            str(address),
            address,
            LOOPBACK if isinstance(address, SocketAddress) else address.host,
            view,
            report.details,
        )

    async def next_round(self, announced: TrustByAddress) -> TrustByAddress:
        """Returns the announced addresses that are still to be queried.

        If there are none, queries the guessed addresses, and returns what the nodes at those addresses announce.
        """
        if pending := self._unvisited(announced):
            return pending
        announced = {}
        while guesses := self.guesses.pending(self.nodes.values(), self.visits):
            announced |= await self.query(guesses, guessed=True)
        return self._unvisited(announced)

    def _unvisited(self, announced: TrustByAddress) -> TrustByAddress:
        return {
            a: trusted
            for a, trusted in announced.items()
            if a not in self.visits and _is_usable(a, self.allow_loopback)
            if not self.visitors.here.neighbours.is_ambiguous(a)
        }

    async def find_sentinels(self) -> TrustByAddress:
        """If no Sentinel is known yet, finds Sentinels by the Pub/Sub messages that they publish on the servers."""
        views = [(n, n.view) for n in self.nodes.values() if isinstance(n.view, NodeView)]
        if any(v.role == "sentinel" or v.cluster for _, v in views):
            return {}
        for node, _ in [(n, v) for n, v in views if v.role == "primary"] or views:
            if hellos := await _hellos(node.address, self.visitors.visitor(node.address)):
                self.nodes[node.address] = replace(node, details=replace(node.details, hellos=hellos))
                self.guesses.sentinels |= {(hello.address.port, hello.sentinel_id) for hello in hellos}
                return {hello.address: self.visits[node.address].login != "withheld" for hello in hellos}
        return {}


async def explore(
    target: str,
    seeds: Iterable[Address],
    visitors: Visitors,
    primary_names: frozenset[str] = frozenset(),
    vantages: Sequence[str] = (),
) -> Checkup:
    """Returns all nodes that can be discovered from ``seeds``. ``target`` is only a label for the result.

    If the Sentinels monitor several primaries, ``primary_names`` selects some of them by name. ``vantages`` lists the
    vantage points from which reachability is tested (default: this computer).
    """
    pending = dict.fromkeys(seeds, True)
    state = _Discovery(visitors, primary_names, allow_loopback=any(is_loopback(a.host) for a in pending))
    sentinels_tried, first_round, unqueried = False, True, 0
    while pending and len(state.visits) < _MAX_NODES:
        remaining = _MAX_NODES - len(state.visits)
        unqueried += max(0, len(pending) - remaining)
        announced = await state.query(dict(islice(pending.items(), remaining)), seed=first_round)
        if first_round:  # a host name might resolve to loopback
            state.allow_loopback |= any(v.ip and is_loopback(v.ip) for v in state.visits.values())
        pending, first_round = await state.next_round(announced), False
        if not pending and not sentinels_tried:
            sentinels_tried = True
            pending = await state.next_round(await state.find_sentinels())
    nodes = tuple(_without_loopback_host(n, state.visits, visitors) for n in state.nodes.values())
    checkup = Checkup(target, datetime.now(UTC), nodes, state.visits, unqueried=unqueried + len(pending))
    checkup = merge_aliases(checkup, visitors.here.named)
    by_vantage = {HERE: visitors.here, **visitors.others}
    names = vantages or (HERE,)
    buses = await asyncio.gather(*(_try_bus_ports(checkup, by_vantage[name]) for name in names))
    visits = [visitors.visits[name] if vantages else state.visits for name in names]
    results = [Vantage(*each, is_named=bool(vantages)) for each in zip(visits, buses, strict=True)]
    return replace(checkup, by_vantage=dict(zip(names, results, strict=True)))


def _is_usable(address: Address, allow_loopback: bool) -> bool:
    """Whether to query an announced address. A loopback address normally refers to the host of the announcing node."""
    return bool(address.port) and (allow_loopback or not is_loopback(address.host))


async def _hellos(address: Address, visitor: Visitor) -> tuple[SentinelHello, ...]:
    with contextlib.suppress(WireError, ValueError, TypeError):
        async with visitor.connect(address, from_trusted=True) as connection:
            if connection.client is not None:
                return await hello_sentinels(connection.client)
    return ()


def _without_loopback_host(node: Node, visits: Mapping[Address, Visit], visitors: Visitors) -> Node:
    """If the node's host is a loopback address, replaces it with a name that identifies the host.

    The new name is another address of the same process or, if there is none, the host through which the node was reached.
    """
    if not is_loopback(node.host) or node.live_view is None:
        return node
    run_id = node.live_view.run_id
    hosts = [a.host for a, visit in visits.items() if visit.run_id == run_id and not is_loopback(a.host)]
    return replace(node, host=hosts[0] if hosts else visitors.routed_via.get(node.address, node.host))


async def visit_from_all(checkup: Checkup, visitors: Mapping[str, Visitor]) -> dict[str, Vantage]:
    """Tries to connect to every announced address of the deployment from each vantage point."""
    vantages = await asyncio.gather(*(_visit_from(checkup, visitor) for visitor in visitors.values()))
    return dict(zip(visitors, vantages, strict=True))


async def _visit_from(checkup: Checkup, visitor: Visitor) -> Vantage:
    wanted = {n.address: True for n in checkup.nodes}
    for advertised in advertised_addresses(checkup):
        wanted.setdefault(advertised.address, False)
    local = checkup.spec is not None and (checkup.spec.is_local or checkup.spec.is_on_loopback)
    usable = {address: trusted for address, trusted in wanted.items() if _is_usable(address, local)}
    visits = asyncio.gather(*(visitor.visit(a, from_trusted=trusted) for a, trusted in usable.items()))
    answers, buses = await asyncio.gather(visits, _try_bus_ports(checkup, visitor))
    return Vantage(dict(zip(usable, answers, strict=True)), buses)


async def _try_bus_ports(checkup: Checkup, visitor: Visitor) -> dict[Address, Visit]:
    """Tries the cluster bus ports at public addresses, which an attacker could reach."""
    wanted: dict[Address, None] = {}
    for node, view in checkup.servers:
        if view.cluster:
            public_nodes = [n for n in view.cluster.nodes if n.bus_port and is_public(n.address.host)]
            wanted |= {Address(n.address.host, n.bus_port): None for n in public_nodes}
            if (port := view.cluster.me.bus_port) and is_public(checkup.ip_of(node)):
                # The bus listens at this public address even if the node announces a private one.
                wanted[Address(node.address.host, port)] = None
    answers = await asyncio.gather(*(contact_bus(visitor.route(*bus), timeout=TIMEOUT) for bus in wanted))
    return dict(zip(wanted, answers, strict=True))
