"""Finds the way to servers that Redkeep does not operate, for ``check``, ``top``, ``keys`` and ``init --from``.

The hosts of ``--ssh``, or of the deployment file, are asked where their servers listen, and all connections go through
the SSH sessions. ``check`` and commands with a file do that only if this computer reaches none of the addresses.
A container is always reached from its host (``containerroutes.py``).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import field, replace
from functools import partial
from typing import Literal

from redkeep.errors import HostError, UsageError, WireError
from redkeep.hosts.base import Host
from redkeep.hosts.containers.stopped import stopped_containers
from redkeep.hosts.facts.listening import Listening, listening
from redkeep.hosts.logs.serverlogs import stopped_units
from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.containers.container import Container, ContainerAddress, ContainerName, behind
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.doctor.checkup import Checkup, Detour, Node, SkippedHost, Vantage, Visit
from redkeep.model.network.privateranges import is_loopback, is_public
from redkeep.model.topology import Address, SocketAddress
from redkeep.model.typed.targets import Access, Target
from redkeep.model.values import Value
from redkeep.observe.containerhosts import ContainerHosts, as_target
from redkeep.observe.containerroutes import ContainerRoute, Neighbours, logins_of
from redkeep.observe.discovery import explore
from redkeep.observe.hostfacts import is_here, units_by_port
from redkeep.observe.ownlogins import own_logins
from redkeep.observe.routes import Visitors
from redkeep.observe.sshhosts import all_addresses
from redkeep.observe.vantages import VantagePoints, visitor_on
from redkeep.observe.visits import TIMEOUT, Visitor, resolve_host, visitor_for
from redkeep.planning.network.networks import LOOPBACK
from redkeep.planning.network.probes import HERE
from redkeep.wire.client import Login, Opener

#: ``denied``: protected mode. ``public``: open, but SSH is the better way, as for a password over the internet.
Knock = Literal["open", "public", "denied", "refused", "silent"]
#: Protected mode sends its refusal unasked, one round trip after the connection.
_DENIED_SECONDS = 0.5


class Way(Value):
    targets: tuple[Target, ...]
    visitor: Visitor
    points: VantagePoints
    #: the host that connects, and that loopback addresses and sockets are on; empty for this computer
    entered: str = ""
    #: whether this computer reaches the servers, and SSH only protects the password
    is_reachable: bool = True
    detours: tuple[Detour, ...] = ()
    listening: tuple[Address, ...] | None = None
    #: address -> the host that has it
    hosts: Mapping[str, Host] = field(default_factory=dict)
    #: the hosts whose containers could not be listed
    skipped_hosts: tuple[SkippedHost, ...] = ()

    async def explore(self, title: str, *, patience: float, brief: bool = False) -> tuple[Checkup, Visitors]:
        """Discovers the nodes. Raises ``UsageError`` if no Sentinel has the name in a target."""
        visitor = replace(self.visitor, patience=patience, brief=brief)
        points = VantagePoints() if self.entered else self.points
        visitors = Visitors(visitor, points.visitors(visitor))
        names = frozenset(t.name for t in self.targets if t.name)
        title = title or ", ".join(map(str, self.targets))
        checkup = await explore(title, [t.address for t in self.targets], visitors, names, points.names)
        watched = {entry.name for _, entry in checkup.monitored}
        if names and checkup.sentinels and not names & watched:
            others = ", ".join(sorted(watched)[:8])
            raise UsageError(
                tr("no Sentinel watches {names}", names=", ".join(names)),
                where=", ".join(n.name for n, _ in checkup.sentinels[:4]),
                next=tr("they watch {primaries}", primaries=others)
                if others
                else tr("they watch no primary"),
            )
        if self.entered:
            checkup = replace(
                checkup,
                nodes=tuple(
                    replace(n, host=self.entered) if is_loopback(n.host) else n for n in checkup.nodes
                ),
                by_vantage={self.entered: Vantage(checkup.visits)},
                entered="" if self.is_reachable else self.points.logins[self.entered],
            )
        nodes = tuple(self._on_its_host(node, checkup.ip_of(node)) for node in checkup.nodes)
        return replace(checkup, nodes=nodes, detours=self.detours, listening=self.listening), visitors

    def _on_its_host(self, node: Node, ip: str) -> Node:
        route, neighbour = self.visitor.containers.get(node.address), self.visitor.neighbours.at(ip)
        if not (found := (route.host, route.container) if route else neighbour):
            return node
        return replace(node, host=LOOPBACK if found[0].is_local else found[0].name, container=found[1])


class _Machine(Value):
    host: Host
    found: Listening
    #: with its name, and its address outside a NAT
    addresses: frozenset[str]
    routes: Sequence[ContainerRoute] = ()
    #: its name in ``docker://HOST/NAME``
    login: str = ""

    @property
    def without_port(self) -> list[Address]:
        """The Unix sockets, and the containers that no port of the host leads to."""
        inner = {container.socket for container in self._containers}
        at_ports = [behind(self._containers, Address(LOOPBACK, port)) for port in self.found.ports]
        at_ports += [behind(self._containers, Address("", port)) for port in self.found.ports]
        return [
            *(SocketAddress(path, 0) for path in self.found.sockets if path not in inner),
            *(route.address for route in self.routes if route.container not in at_ports),
        ]

    @property
    def _containers(self) -> list[Container]:
        return [route.container for route in self.routes if route.container]

    def servers(self, address: str) -> list[Address]:
        return [*(Address(address, port) for port in self.found.ports), *self.without_port]


#: A target with the address at which the hosts reach it, and the host that has it.
_Place = tuple[Target, _Machine | None]


async def find_way(
    targets: Sequence[Target],
    access: Access,
    points: VantagePoints,
    spec: Spec | None = None,
    *,
    diagnoses: bool = False,
    enter: bool = False,
) -> Way:
    """Without targets, finds all servers of the hosts. Raises ``UsageError``, ``HostError`` and ``WireError``.

    A caller that ``diagnoses`` also gets servers that have failed, and no way around protected mode.
    With ``enter``, it connects through SSH even if this computer reaches a target.
    """
    remote = {name: host for name, host in points.to_examine.items() if not host.is_local}
    listing = await ContainerHosts.read(points, remote if access.machines else {})
    routes = await asyncio.gather(*(listing.route_to(target, points) for target in targets))
    named = [(as_target(r, target), r) for target, r in zip(targets, routes, strict=True) if r]
    others = [target for target, route in zip(targets, routes, strict=True) if not route]
    remote |= {route.host.name: route.host for _, route in named}
    try:
        way = await _find_way(
            others, named, access, points, spec, remote, listing, diagnoses=diagnoses, enter=enter
        )
    except WireError as error:  # it is unknown whether a container runs there
        raise next(iter(listing.errors.values()), error) from None
    if not diagnoses:
        for target, route in named:
            await _require_login(way.visitor, target.address, route)
    skipped = (
        SkippedHost(name, "containers", e.what, e.next) for name, e in listing.errors.items() if not targets
    )
    return replace(way, skipped_hosts=tuple(skipped))


async def _require_login(visitor: Visitor, address: Address, route: ContainerRoute) -> None:
    if route.problem:
        route.problem.next = route.problem.next or tr("to see the fix: {check}", check=Run("check", address))
        raise route.problem
    visit = await visitor.visit(address, from_trusted=True)
    if error := container_refusal(address, visit):
        raise error


def container_refusal(address: Address, visit: Visit) -> WireError | None:
    if visit.ping.startswith("DENIED"):
        what = tr("protected mode: without a password, the server accepts only clients in its own container")
        hint = tr("to see the fix: {check}", check=Run("check", address))
        return WireError(what, where=str(address), next=hint, kind="no-login")
    return unknown_password(address) if visit.login != "ok" and visit.ping.startswith("NOAUTH") else None


def unknown_password(address: Address) -> WireError:
    return WireError(
        tr("the server needs a password, and neither its command nor its files have one that it accepts"),
        where=str(address),
        next=tr("give it in the variable REDKEEP_PASSWORD, or with --password-file"),
        kind="no-login",
    )


async def _find_way(
    targets: Sequence[Target],
    named: Sequence[tuple[Target, ContainerRoute]],
    access: Access,
    points: VantagePoints,
    spec: Spec | None,
    remote: Mapping[str, Host],
    listing: ContainerHosts,
    *,
    diagnoses: bool,
    enter: bool,
) -> Way:
    """``named`` has the containers that the user gave, and ``targets`` the other addresses."""
    direct = Way(tuple(targets), visitor_for(targets, access), points)
    are_inner = [is_loopback(target.address.host) for target in targets]
    if not remote:
        if points.errors and access.machines and (not diagnoses or not any(t.address.port for t in targets)):
            raise next(iter(points.errors.values()))
        return await _with_local_socket(direct, access)
    # With --ssh, 127.0.0.1 means that host, unless it is the end of the user's own tunnel.
    means_host = any(are_inner) and not all(is_here(host.peer) for host in remote.values())
    must_enter = (
        bool(named) or not targets or any(isinstance(target.address, SocketAddress) for target in targets)
    )
    enter |= bool(access.machines) and not diagnoses  # the other nodes might have private addresses
    knocks = await _knock_all(direct, access, diagnoses=diagnoses, enter=enter)
    if "open" in knocks.values() and not (must_enter or means_host):
        return direct
    machines = await _machines(remote, spec, listing, points.logins)
    places: list[_Place] = [(target, machines[route.host.name]) for target, route in named]
    detours, is_found = [], bool(named)
    whole_hosts = [Target(Address(name, 0), has_port=False) for name in machines if not named]
    for target in targets or whole_hosts:
        machine, knock = await _owner(target, machines), knocks.get(target.address, "silent")
        found = await _locate(target, machine, knock, direct.visitor, diagnoses=diagnoses) if machine else []
        is_found |= bool(found)
        is_detour = found and targets and not spec and not isinstance(found[0], ContainerAddress)
        if is_detour and knock != "public" and not is_loopback(target.address.host):
            detours.append(Detour(target.address, found[0], points.names or (HERE,), knock == "refused"))
        if not found and target.address.port:
            found = [_inside_nat(target.address, machine)]
        places += [(replace(target, address=address), machine) for address in found]
    way = replace(
        direct, listening=tuple(a for m in machines.values() for a in m.servers(_outer_address(m, spec)))
    )
    if not is_found and ("open" in knocks.values() or ({*knocks.values()} == {"refused"} and not means_host)):
        return way
    way = replace(way, is_reachable="public" in knocks.values(), detours=tuple(detours))
    known = {
        r.address: r for r in (*(r for m in machines.values() for r in m.routes), *(r for _, r in named))
    }
    for target, machine in places:
        if machine and isinstance(target.address, ContainerAddress):  # a stopped container has no route yet
            known.setdefault(target.address, ContainerRoute(machine.host, target.address.name))
    routes = [route for address, route in known.items() if any(address == t.address for t, _ in places)]
    return _through_hosts(way, access, places, machines, routes)


def _inside_nat(address: Address, machine: _Machine | None) -> Address:
    """At its host's own address, no firewall hides that a server has stopped."""
    own = machine.found.addresses if machine and not is_loopback(address.host) else ()
    return Address(own[0], address.port) if own and address.host not in own else address


def _through_hosts(
    way: Way,
    access: Access,
    places: Sequence[_Place],
    machines: Mapping[str, _Machine],
    routes: Sequence[ContainerRoute],
) -> Way:
    if not places:
        hint = tr(
            "if a server should run there, name its port: {check}", check=Run("check", f"{LOOPBACK}:6379")
        )
        raise WireError(
            tr("no server runs on this host"), where=listed(machines), next=hint, kind="no-listener"
        )
    outside = [(t, m) for t, m in places if m and not isinstance(t.address, ContainerAddress)]
    inner = dict.fromkeys(m.host.name for target, m in outside if is_loopback(target.address.host))
    if len(inner) > 1:
        what = tr(
            "the servers of these hosts accept only local connections, so they are no common deployment"
        )
        raise UsageError(what, where=listed(inner), next=tr("run the command for one host at a time"))
    entered, *_ = (*inner, *(m.host.name for _, m in places if m), *machines)
    targets = tuple(target for target, _ in places)
    owners = {address: m for m in (*machines.values(), machines[entered]) for address in m.addresses}
    visitor = visitor_for(targets, access)
    visitor.containers, visitor.neighbours = {r.address: r for r in routes}, Neighbours.of(routes)
    return replace(
        way,
        targets=targets,
        visitor=_through_ssh(visitor, machines[entered], owners, way.points.reads_passwords),
        entered="" if machines[entered].host.is_local else entered,
        hosts={address: machine.host for address, machine in owners.items()},
    )


def choose_one(command: str, servers: Sequence[Address], *option: str) -> UsageError:
    """Returns the error of a command that needs one deployment, and has found several."""
    choices = (Run(command, *option, address).conditional for address in servers[:6])
    return UsageError(
        tr("this host has several servers"),
        where=listed(servers),
        next=tr("name one of them: {choices}", choices=joined("; ", choices)),
    )


async def _with_local_socket(way: Way, access: Access) -> Way:
    """For the file of a server on this computer that has no port."""
    target = way.targets[0] if len(way.targets) == 1 else None
    if (
        target
        and target.socket
        and is_here(target.address.host)
        and await _knock(way.visitor, target.address) == "refused"
    ):
        targets = (Target(SocketAddress(target.socket, 0)),)
        return Way(targets, visitor_for(targets, access), way.points)
    return way


async def _knock(visitor: Visitor, address: Address, *, listens: bool = False) -> Knock:
    """Sends nothing, so that the server counts no error. ``listens`` waits for a refusal by protected mode."""
    result: Knock = "silent"
    for ip in await visitor.resolve(address.host):
        try:
            reader, writer = await asyncio.wait_for(visitor.route(ip, address.port)(), TIMEOUT)
        except (OSError, HostError) as error:
            result = "refused" if isinstance(error, ConnectionRefusedError) else result
            continue
        with contextlib.closing(writer), contextlib.suppress(OSError):
            if listens and (await asyncio.wait_for(reader.read(7), _DENIED_SECONDS)) == b"-DENIED":
                return "denied"
        return "public" if is_public(ip) else "open"
    return result


async def _knock_all(way: Way, access: Access, *, diagnoses: bool, enter: bool) -> dict[Address, Knock]:
    """Ends at the first open address, because another might be silent for seconds."""
    has_password = bool(way.visitor.logins)
    may_send = not has_password or access.allow_clear_text or bool(way.visitor.context or way.points.vantages)

    async def knock(visitor: Visitor, address: Address) -> tuple[Address, Knock]:
        answer = await _knock(visitor, address, listens=not (diagnoses or has_password))
        if enter and answer in ("open", "public") and not is_loopback(address.host):
            return address, "public"
        return address, "open" if answer == "public" and may_send else answer

    visitors = (way.visitor, *way.points.visitors(way.visitor).values())
    tasks = [
        asyncio.create_task(knock(v, t.address)) for v in visitors for t in way.targets if t.address.port
    ]
    knocks: dict[Address, Knock] = {}
    try:
        for task in asyncio.as_completed(tasks):
            address, answer = await task
            knocks[address] = answer
            if answer == "open":
                break
    finally:
        for each in tasks:
            each.cancel()
    return knocks


async def _machines(
    hosts: Mapping[str, Host], spec: Spec | None, listing: ContainerHosts, logins: Mapping[str, str]
) -> dict[str, _Machine]:
    in_file = {host.name: host for host in spec.hosts} if spec else {}
    found = await asyncio.gather(*map(listening, hosts.values()))
    return {
        name: _Machine(
            host,
            own,
            frozenset(all_addresses(name, host, own.addresses, in_file.get(name))),
            listing.routes.get(name, ()),
            logins.get(name, name),
        )
        for (name, host), own in zip(hosts.items(), found, strict=True)
    }


def _outer_address(machine: _Machine, spec: Spec | None) -> str:
    return (
        next(iter(machine.found.addresses), LOOPBACK) if spec or not machine.host.peer else machine.host.peer
    )


async def _owner(target: Target, machines: Mapping[str, _Machine]) -> _Machine | None:
    host, port = target.address
    if is_loopback(host):
        have_it = (m for m in machines.values() if host in m.found.sockets or m.found.addresses_at(port))
        return next(have_it, next(iter(machines.values())))
    is_known = any(host in machine.addresses for machine in machines.values())
    names = {host} if is_known else set(await resolve_host(host))
    return next((machine for machine in machines.values() if names & machine.addresses), None)


async def _locate(
    target: Target, machine: _Machine, knock: Knock, visitor: Visitor, *, diagnoses: bool
) -> list[Address]:
    """Returns the addresses at which the target's own host reaches it. Without a port, it can mean several servers."""
    typed, found = target.address, machine.found
    if isinstance(typed, SocketAddress) or knock == "public":
        return [typed]

    async def at(port: int) -> Address:
        usable = found.addresses_at(port)
        keeps_name = target.tls and not is_loopback(usable[0])  # the certificate might have only that name
        address = Address(typed.host if typed.host in usable or keeps_name else usable[0], port)
        if (
            not visitor.logins
            and not is_loopback(address.host)
            and LOOPBACK in usable
            and await _knock(visitor_on(machine.host, visitor), address, listens=True) == "denied"
        ):
            return Address(LOOPBACK, port)
        return address

    if found.addresses_at(typed.port):
        return [await at(typed.port)]
    if target.has_port:
        return [SocketAddress(target.socket, 0)] if target.socket and found.sockets else []
    running = [*await asyncio.gather(*map(at, found.ports)), *machine.without_port]
    if not diagnoses:  # such a command needs one server, and a container has a name for that
        return [address for address in running if not isinstance(address, ContainerAddress)] or running
    if typed.port and not running:
        return running
    stopped = await _stopped(machine, only_failed=True)
    if not (running or stopped):
        stopped = await _stopped(machine, only_failed=False)
    return list(dict.fromkeys([*running, *stopped]))


async def _stopped(machine: _Machine, *, only_failed: bool) -> list[Address]:
    units, containers = await asyncio.gather(
        _stopped_servers(machine, only_failed=only_failed),
        _stopped_containers(machine, only_failed=only_failed),
    )
    return [*units, *containers]


async def _stopped_containers(machine: _Machine, *, only_failed: bool) -> list[Address]:
    """A container has the name that it has while it runs: its published port, unless another program has that."""
    seen = {route.name.name for route in machine.routes}
    servers = [c for c in await stopped_containers(machine.host) if c.is_server]
    failed = [c for c in servers if c.has_failed]
    own, addresses = next(iter(machine.found.addresses), LOOPBACK), list[Address]()
    for stopped in failed if failed or only_failed else servers:
        if stopped.container.name in seen:
            continue
        port = next(iter(stopped.published), 0)
        is_shared = sum(port in other.published for other in servers) > 1 or port in machine.found.ports
        if port and not is_shared and (stopped.is_restarting or not machine.found.addresses_at(port)):
            addresses.append(Address(own, port))
        else:
            addresses.append(
                ContainerRoute(machine.host, ContainerName(machine.login, stopped.container.name)).address
            )
    return addresses


async def _stopped_servers(machine: _Machine, *, only_failed: bool) -> list[Address]:
    try:
        units = [u for u in await stopped_units(machine.host) if u.config_file]
    except HostError:  # no sudo
        return []
    failed = [unit for unit in units if unit.properties.get("ActiveState") != "inactive"]
    own, places = next(iter(machine.found.addresses), LOOPBACK), dict[str, Address]()
    for place, unit in units_by_port(failed if failed or only_failed else units, None).items():
        if place.startswith("/"):
            places.setdefault(unit.unit, SocketAddress(place, 0))
        elif place.isdecimal() and int(place):
            places.setdefault(unit.unit, Address(own, int(place)))
    return [
        a
        for a in places.values()
        if a.port not in machine.found.ports and a.host not in machine.found.sockets
    ]


def _through_ssh(
    visitor: Visitor, entered: _Machine, owners: Mapping[str, _Machine], reads_passwords: bool
) -> Visitor:
    """An address of one of the hosts is reached from that host, and every other one from ``entered``."""
    inside, neighbours = visitor_on(entered.host, visitor), visitor.neighbours

    async def resolve(name: str) -> list[str]:
        neighbour = neighbours.at(name)
        return [neighbour[1].address.host] if neighbour else await inside.resolve(name)

    async def logins(address: Address, ip: str) -> list[Login]:
        if container := visitor.containers.get(address):
            return await container.logins()
        if neighbour := neighbours.at(ip):
            return await logins_of(*neighbour)
        machine = entered if is_loopback(ip) else owners.get(ip)
        if not (machine and reads_passwords):
            return []
        place = Address(ip, address.port) if address.port else address
        return await own_logins(machine.host, machine.found, place)

    def route(ip: str, port: int) -> Opener:
        if neighbour := neighbours.at(ip):
            return partial(neighbour[0].connect, ip, port, timeout=TIMEOUT)
        machine = entered if is_loopback(ip) else owners.get(ip, entered)
        if ip in owners and not is_loopback(ip) and ip not in machine.found.addresses:  # outside its NAT
            ip = next(iter(machine.found.addresses), ip)
        return partial(machine.host.connect, ip, port, timeout=TIMEOUT)

    tunnelled = frozenset({*owners, *neighbours.known_as, LOOPBACK, "::1"})
    return replace(inside, route=route, resolve=resolve, own_logins=logins, remote=False, tunnelled=tunnelled)
