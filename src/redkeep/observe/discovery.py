"""Discovers all nodes of a deployment from some of its addresses. Read-only.

Each round queries the addresses that the nodes of the previous round announced.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from itertools import islice

from redkeep.errors import WireError
from redkeep.model.checkup import Checkup, Node, SentinelHello, Vantage, Visit
from redkeep.model.topology import Address, NodeView
from redkeep.observe.guesses import Guesses
from redkeep.observe.routes import Visitors
from redkeep.observe.visits import NodeReport, Visitor
from redkeep.planning.analysis.advertised import advertised_addresses, advertised_by
from redkeep.planning.analysis.aliases import merge_aliases
from redkeep.planning.analysis.trust import is_loopback, is_public
from redkeep.planning.placing.probes import HERE
from redkeep.wire.contact import contact_bus
from redkeep.wire.examine import hello_sentinels, hello_subscribers

#: Protects against a server that reports invented nodes.
_MAX_NODES = 2000


@dataclass
class _Discovery:
    """The results so far."""

    primary_names: frozenset[str] = frozenset()
    nodes: dict[Address, Node] = field(default_factory=dict)
    visits: dict[Address, Visit] = field(default_factory=dict)
    guesses: Guesses = field(default_factory=Guesses)


async def explore(
    target: str,
    seeds: Iterable[Address],
    visitors: Visitors,
    primary_names: frozenset[str] = frozenset(),
    vantages: Sequence[str] = (),
) -> Checkup:
    """Returns all nodes that can be discovered from ``seeds``.

    ``primary_names`` selects primaries by name if Sentinels monitor several. Reachability is tested from ``vantages``
    (default: this machine).
    """
    state = _Discovery(primary_names)
    named = tuple(seeds)
    pending = dict.fromkeys(named, True)
    local = any(is_loopback(a.host) for a in pending)
    sentinels_tried, seed, unasked = False, True, 0
    while pending and len(state.visits) < _MAX_NODES:
        room = _MAX_NODES - len(state.visits)
        pending, unasked = dict(islice(pending.items(), room)), unasked + max(0, len(pending) - room)
        announced = await _query_round(pending, state, visitors, seed)
        if seed:  # a host name may resolve to loopback
            local = local or any(v.ip and is_loopback(v.ip) for v in state.visits.values())
        pending, seed = _unvisited(announced, state, local), False
        pending = pending or _unvisited(await _guess(state, visitors), state, local)
        if not pending and not sentinels_tried:
            sentinels_tried = True
            pending = _unvisited(await _find_sentinels(state, visitors), state, local)
            pending = pending or _unvisited(await _guess(state, visitors), state, local)
    unasked += len(pending)
    nodes = tuple(_with_real_host(n, state.visits, visitors) for n in state.nodes.values())
    checkup = Checkup(target, datetime.now(UTC), nodes, state.visits, unqueried=unasked)
    checkup = merge_aliases(checkup, visitors.here.named)
    by_place = {HERE: visitors.here, **visitors.others}
    names = vantages or (HERE,)
    buses = await asyncio.gather(*(_probe_buses(checkup, by_place[name]) for name in names))
    visits = [visitors.visits[name] if vantages else state.visits for name in names]
    return replace(checkup, by_vantage=dict(zip(names, map(Vantage, visits, buses), strict=True)))


async def _query_round(
    pending: Mapping[Address, bool], state: _Discovery, visitors: Visitors, seed: bool
) -> dict[Address, bool]:
    """Queries the addresses. Returns the addresses they announce, each with whether a trusted node announced it."""
    answers = await asyncio.gather(*(visitors.ask(a, from_trusted=v, seed=seed) for a, v in pending.items()))
    trusted: dict[bool, list[tuple[Node, NodeView]]] = {True: [], False: []}
    for (address, from_trusted), (visit, report) in zip(pending.items(), answers, strict=True):
        state.visits[address] = visit
        if report := report or state.guesses.unconfirmed.get(address):
            _add_node(address, visit, report, state, trusted[from_trusted and visit.login != "withheld"])
    return _announced(trusted, state)


def _add_node(
    address: Address, visit: Visit, report: NodeReport, state: _Discovery, group: list[tuple[Node, NodeView]]
) -> None:
    state.visits[address] = visit
    view = report.view
    if isinstance(view, NodeView) and (
        wanted := tuple(e for e in view.monitored if e.name in state.primary_names)
    ):
        view = replace(view, monitored=wanted)  # a Sentinel may monitor several deployments
    node = Node(str(address), address, address.host, view, report.details)
    state.nodes[address] = node
    if isinstance(view, NodeView):
        group.append((node, view))


def _announced(trusted: Mapping[bool, list[tuple[Node, NodeView]]], state: _Discovery) -> dict[Address, bool]:
    """Maps each announced address to whether it is trusted: only if the announcing node was sent the password."""
    announced: dict[Address, bool] = {}
    for is_trusted in (False, True):
        for advertised in advertised_by(trusted[is_trusted]):
            announced[advertised.address] = is_trusted
            state.guesses.add_guesses(advertised)
    return announced


async def _guess(state: _Discovery, visitors: Visitors) -> dict[Address, bool]:
    """Tries guessed addresses and adds the nodes that belong to the deployment. Returns the addresses they announce."""
    announced: dict[Address, bool] = {}
    while pending := state.guesses.pending(state.nodes.values(), state.visits):
        answers = await asyncio.gather(
            *(visitors.ask(a, from_trusted=v, seed=False) for a, v in pending.items())
        )
        trusted: dict[bool, list[tuple[Node, NodeView]]] = {True: [], False: []}
        for (address, from_trusted), (visit, report) in zip(pending.items(), answers, strict=True):
            if report and state.guesses.confirms(address, report):
                _add_node(address, visit, report, state, trusted[from_trusted and visit.login != "withheld"])
        announced |= _announced(trusted, state)
    return announced


def _unvisited(announced: Mapping[Address, bool], state: _Discovery, local: bool) -> dict[Address, bool]:
    return {a: v for a, v in announced.items() if a not in state.visits and _is_usable(a, local)}


def _is_usable(address: Address, local: bool) -> bool:
    """An announced loopback address refers to the server's own machine, so it is useful only if that is ``local``."""
    return bool(address.port) and (local or not is_loopback(address.host))


async def _find_sentinels(state: _Discovery, visitors: Visitors) -> dict[Address, bool]:
    """If no Sentinel is known yet, finds them by their hello messages on a primary, or else on a replica."""
    views = [(n, n.view) for n in state.nodes.values() if isinstance(n.view, NodeView)]
    if any(v.role == "sentinel" or v.cluster for _, v in views):
        return {}
    for node, _ in [pair for pair in views if pair[1].role == "primary"] or views:
        hellos = await _hellos(node.address, visitors.visitor(node.address))
        if hellos:
            details = replace(node.details, hellos=hellos)
            state.nodes[node.address] = replace(node, details=details)
            state.guesses.sentinels |= {(g.address.port, g.sentinel_id) for g in hellos}
            from_trusted = state.visits[node.address].login != "withheld"
            return {g.address: from_trusted for g in hellos}
    return {}


async def _hellos(address: Address, visitor: Visitor) -> tuple[SentinelHello, ...]:
    with contextlib.suppress(WireError, ValueError, TypeError):
        async with visitor.at(address, from_trusted=True) as connection:
            if connection.client is not None and (count := await hello_subscribers(connection.client)):
                return await hello_sentinels(connection.client, count)
    return ()


def _with_real_host(node: Node, visits: Mapping[Address, Visit], visitors: Visitors) -> Node:
    """Replaces a loopback host by the address that other nodes use, or by the host the node was reached through."""
    if not is_loopback(node.host) or node.live_view is None:
        return node
    known = [
        a.host for a, v in visits.items() if v.run_id == node.live_view.run_id and not is_loopback(a.host)
    ]
    return replace(node, host=known[0] if known else visitors.routed_via.get(node.address, node.host))


async def visit_from_all(checkup: Checkup, visitors: Mapping[str, Visitor]) -> dict[str, Vantage]:
    """Tries the announced addresses of a known deployment from each vantage point."""
    return dict(
        zip(
            visitors, await asyncio.gather(*(_visit_from(checkup, v) for v in visitors.values())), strict=True
        )
    )


async def _visit_from(checkup: Checkup, visitor: Visitor) -> Vantage:
    wanted = {n.address: True for n in checkup.nodes}
    for advertised in advertised_addresses(checkup):
        wanted.setdefault(advertised.address, False)
    local = checkup.spec is not None and checkup.spec.is_local
    todo = {a: v for a, v in wanted.items() if _is_usable(a, local)}
    visits = asyncio.gather(*(visitor.visit(a, from_trusted=v) for a, v in todo.items()))
    answers, buses = await asyncio.gather(visits, _probe_buses(checkup, visitor))
    return Vantage(dict(zip(todo, answers, strict=True)), buses)


async def _probe_buses(checkup: Checkup, visitor: Visitor) -> dict[Address, Visit]:
    """Tries the cluster bus ports at public addresses, which an attacker could reach."""
    wanted: dict[Address, None] = {}
    for node, view in checkup.servers:
        if view.cluster:
            lines = [n for n in view.cluster.nodes if n.bus_port and is_public(n.address.host)]
            wanted |= {Address(n.address.host, n.bus_port): None for n in lines}
            if (port := view.cluster.me.bus_port) and is_public(checkup.ip_of(node)):
                wanted[Address(node.address.host, port)] = None  # whatever it announces

    async def probe(bus: Address) -> Visit:
        return await contact_bus(visitor.route(bus.host, bus.port), timeout=visitor.timeout)

    answers = await asyncio.gather(*map(probe, wanted))
    return dict(zip(wanted, answers, strict=True))
