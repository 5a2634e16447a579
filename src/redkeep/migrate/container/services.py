"""The services that use the old server's container: the edit that leads them to the endpoint, and who still lacks it."""

from __future__ import annotations

import posixpath
from collections.abc import Collection
from contextlib import suppress

from redkeep.clients.composeedit import HOST_GATEWAY, edit_lines, names_in, users_of
from redkeep.errors import HostError
from redkeep.hosts.base import Host
from redkeep.hosts.containers.running import running_containers
from redkeep.hostscripts import invocation
from redkeep.migrate.result import ComposeEdit
from redkeep.migrate.sides import Sides
from redkeep.model.containers.bridges import PROXY_ADDRESS
from redkeep.model.containers.container import Container, named
from redkeep.run.migrate.relay import known_hosts, relay_state


def _is_edited(container: Container) -> bool:
    return any(entry.endswith((HOST_GATEWAY, PROXY_ADDRESS)) for entry in container.extra_hosts)


async def compose_edit(sides: Sides, clients: Collection[str]) -> ComposeEdit | None:
    """``clients`` are the addresses of the connections that do not come through the relay."""
    found, endpoint, relay = sides.container, sides.deployment.spec.endpoint, sides.migration.relay
    if not (found and relay and endpoint and endpoint.containers and sides.endpoint):
        return None
    if found.host.name not in sides.deployment.proxies.in_file:
        return None
    server, password = found.container, sides.deployment.secrets.app or ""
    users = users_of(server, found.neighbours, clients)
    left = [
        u
        for u in users
        if not _is_edited(u) or {*u.addresses.values()} & {*clients} or _lacks_name(u, server)
    ]
    if users and not left:
        return None
    is_new = await relay_state(found.host, relay) == "open"
    needs_more = is_new or endpoint.port != server.port
    files = {user.name: await _naming_files(found.host, user, server) for user in left if needs_more}
    old_password = password if is_new else sides.migration.password
    reveal, gateway = sides.choices.reveal, PROXY_ADDRESS if sides.deployment.spec.bridges else HOST_GATEWAY
    lines = edit_lines(
        server, left, endpoint.port, old_password, is_new=is_new, reveal=reveal, gateway=gateway, files=files
    )
    return ComposeEdit(
        server.compose_file, server.service or server.name, lines, not reveal and "${" in lines
    )


async def _naming_files(host: Host, user: Container, server: Container) -> list[str]:
    """Looks only at what the service mounts from the folder of its Compose file."""
    folder, name = posixpath.dirname(user.compose_file), (server.service or server.name).replace(".", "[.]")
    paths = [m.source for m in user.mounts if m.kind == "bind" and f"{m.source}/".startswith(f"{folder}/")]
    if not (folder and paths):
        return []
    space = "[\"' ]"
    pattern = f"(//|@){name}([:/]|{space}|$)|[Hh][Oo][Ss][Tt]{space}*(:|=>?){space}*{name}([:,]|{space}|$)"
    result = await host.run(invocation("migrate/naming", *paths, PATTERN=pattern), check=False)
    return [posixpath.relpath(path, folder) for path in result.stdout.splitlines() if path.startswith("/")]


def _lacks_name(user: Container, server: Container) -> bool:
    """A service can have a line for host.docker.internal, and still use the container."""
    hosts = {entry.replace("=", ":").partition(":")[0] for entry in user.extra_hosts}
    return hosts.isdisjoint({server.service, server.name, *server.aliases}) and bool(names_in(user, server))


async def direct_users(sides: Sides, clients: Collection[str]) -> list[str]:
    """Names the clients by their services. A service that is not connected at the moment counts too."""
    relay = sides.migration.relay
    if not (relay and (host := known_hosts(sides.deployment).get(relay.host))):
        return sorted(clients)
    with suppress(HostError):
        containers = await running_containers(host)
        for server in named(containers, relay.container):
            names = {a: c.service or c.name for c in containers for a in c.addresses.values()}
            idle = (u for u in users_of(server, containers, ()) if _lacks_name(u, server))
            others = set(clients) - {*server.addresses.values()}
            return sorted({*(names.get(a, a) for a in others), *(u.service or u.name for u in idle)})
    return sorted(clients)
