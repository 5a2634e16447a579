"""Finds the addresses in the environment of an application's container that cannot lead to a server of its host."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from redkeep.doctor.registry import Fix
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.containers.bridges import HOST_NAME
from redkeep.model.containers.container import Container
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.topology import Address, HostFacts
from redkeep.wire.commandlog import without_port

_USUAL_PORT = 6379
_HOST_AND_PORT = r"(\[[0-9a-f:]+\]|[\w.-]{1,253})(?::(\d{1,5}))?"
#: The login ends at the last @, so no part of a password is taken for the host.
_URL = re.compile(rf"(?:redis|valkey)s?://(?:.*@)?{_HOST_AND_PORT}(?:[/?][^@]*)?", re.ASCII)
_HOST_VARIABLE = re.compile(r"(\w*(?:REDIS|VALKEY)\w*?_)(?:HOST|HOSTNAME|ADDR|ADDRESS|SERVER)", re.IGNORECASE)


class Obstacle(NamedTuple):
    reason: str
    fix: Fix


def configured_addresses(container: Container) -> Iterator[tuple[str, Address]]:
    """Yields each variable that names a server, with the address."""
    for name, value in container.environment.items():
        port = _USUAL_PORT
        if variable := _HOST_VARIABLE.fullmatch(name):
            port = number(container.environment.get(f"{variable[1]}PORT"), port)
        if found := _URL.fullmatch(value) or (variable and re.fullmatch(_HOST_AND_PORT, value, re.ASCII)):
            yield name, Address(found[1].strip("[]"), number(found[2], port))


def applications(nodes: Sequence[Node], containers: Sequence[Container]) -> Iterator[Container]:
    """Yields the containers with a network of their own that have no server, and no connection to one of ``nodes``."""
    taken = {without_port(client.get("addr", "")) for node in nodes for client in node.details.clients}
    taken |= {
        address for container in containers if container.pid for address in container.addresses.values()
    }
    for container in containers:
        if (
            container.addresses
            and container.network_mode != "host"
            and taken.isdisjoint(container.addresses.values())
        ):
            yield container


def obstacle(
    checkup: Checkup, nodes: Sequence[Node], containers: Sequence[Container], app: Container, to: Address
) -> Obstacle | None:
    """``nodes`` and ``containers`` are those of the application's host."""
    facts, servers = checkup.facts_of(nodes[0]), [c for c in containers if _runs_one_of(c, nodes)]
    ports = {_USUAL_PORT, *(node.address.port for node in nodes)}
    ports |= {checkup.spec.endpoint.port} if checkup.spec and checkup.spec.endpoint else set()
    ports |= {address.port for server in servers for address in server.published.get(server.port, ())}
    if is_loopback(to.host):
        reason = tr("In a container, that address is the container itself")
        return Obstacle(reason, _right_address(checkup, app, servers)) if to.port in ports else None
    is_mapped = any(re.split("[:=]", entry)[0] == to.host for entry in app.extra_hosts)
    if to.host == HOST_NAME and not is_mapped and app.tool == "docker" and to.port in ports:
        fix = tr("add this line to its service: {line}", line=f'extra_hosts: ["{HOST_NAME}:host-gateway"]')
        return Obstacle(tr("On Linux, Docker does not know that name by itself"), fix)
    if facts and to.port in ports and _is_the_host(to.host, facts):
        return _only_on_loopback(checkup, facts, app, servers, to.port)
    return None if is_mapped else _by_name(app, containers, servers, to)


def _runs_one_of(container: Container, nodes: Sequence[Node]) -> bool:
    published = {address.port for address in container.published.get(container.port, ())}
    return bool(container.pid) and any(
        (node.process and node.process.pid == container.pid)
        or node.address.port in published
        or (node.address.host in container.addresses.values() and node.address.port == container.port)
        for node in nodes
    )


def _is_the_host(host: str, facts: HostFacts) -> bool:
    return host in (HOST_NAME, *facts.addresses, *(bridge.address for bridge in facts.containers.bridges))


def _only_on_loopback(
    checkup: Checkup, facts: HostFacts, app: Container, servers: Sequence[Container], port: int
) -> Obstacle | None:
    bound = [listener.address for listener in facts.listeners if listener.port == port]
    if not bound or not all(address.startswith(("127.", "::1", "::ffff:127.")) for address in bound):
        return None
    reason = tr("On the host, port {port} listens only at {addresses}", port=port, addresses=listed(bound))
    if checkup.spec or servers:
        return Obstacle(reason, _right_address(checkup, app, servers))
    fix = tr(
        "give the server a password, add {address} to its setting bind, and restart it. At a boot, it must then start "
        "after Docker",
        address=facts.containers.gateway,
    )
    return Obstacle(reason, fix)


def _by_name(
    app: Container, containers: Sequence[Container], servers: Sequence[Container], to: Address
) -> Obstacle | None:
    named = [c for c in containers if to.host in (c.name, c.service, *c.aliases)]
    near = [c for c in named if c.addresses.keys() & app.addresses.keys()]
    server = next((c for c in near or named if c in servers), None)
    if server and not near and "com.docker.swarm.service.name" not in app.labels:  # a Swarm has further hosts
        reason = tr(
            "It is in the network {own}, but {server} is in {other}",
            own=listed(app.addresses),
            server=server.name,
            other=listed(server.addresses) or "none",
        )
        return Obstacle(reason, _join_advice(server))
    if (
        server
        and to.port != server.port
        and any(a.port == to.port for a in server.published.get(server.port, ()))
    ):
        reason = tr("{port} is the port on the host, and not in the containers' network", port=to.port)
        return Obstacle(reason, tr("give it the address {address}", address=Address(to.host, server.port)))
    return None


def _join_advice(server: Container) -> str:
    return tr(
        "put both containers into one network (`networks:` in their Compose files), and give it the address {address}",
        address=Address(server.name, server.port),
    )


def _right_address(checkup: Checkup, app: Container, servers: Sequence[Container]) -> Fix:
    if checkup.spec:
        return tr("give its service the lines that this prints:"), Run("client", "compose")
    for server in servers:
        if server.addresses.keys() & app.addresses.keys() - {
            "bridge"
        }:  # Docker's default network has no names
            address = Address(server.service or server.name, server.port)
            return tr("give it the address {address}", address=address)
    if servers and servers[0].network_mode != "host":
        return _join_advice(servers[0])
    return tr(
        "give it the host {name}, add the line {line} to its service, and check again",
        name=HOST_NAME,
        line=f'extra_hosts: ["{HOST_NAME}:host-gateway"]',
    )
