"""Finds the password of the server at an address of a host: in its container, or in its unit and its files."""

from __future__ import annotations

from contextlib import suppress

from redkeep.errors import HostError
from redkeep.hosts.base import Host
from redkeep.hosts.containers.running import running_containers
from redkeep.hosts.facts.listening import Listening
from redkeep.hosts.facts.serverlogins import server_logins
from redkeep.hosts.logs.serverlogs import loaded_units
from redkeep.model.containers.container import behind
from redkeep.model.topology import Address
from redkeep.observe.containerroutes import logins_of
from redkeep.observe.hostfacts import place_of, units_by_port
from redkeep.wire.client import Login


async def own_logins(host: Host, found: Listening, address: Address) -> list[Login]:
    """Empty if the login to the host may not read them."""
    with suppress(HostError):
        if container := behind(await running_containers(host), address):
            return await logins_of(host, container)
        unit = units_by_port([u for u in await loaded_units(host, ()) if u.config_file], None).get(
            place_of(address)
        )
        pids = {listener.pid for listener in found.listeners if listener.port == address.port}
        if not address.port and unit and (main := unit.properties.get("MainPID", "")).isdecimal():
            pids = {int(main)}
        if unit and len(pids) == 1 and (pid := pids.pop()):
            return [Login(*login) for login in await server_logins(host, unit, pid)]
    return []
