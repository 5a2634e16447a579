"""Finds the containers that a command's targets mean. ``containerroutes.py`` connects to them."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import field, replace

from redkeep.errors import HostError, UsageError
from redkeep.hosts.base import Host
from redkeep.hosts.containers.running import running_containers
from redkeep.messages import joined, tr
from redkeep.model.containers.container import Container, ContainerName
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.typed.targets import Target
from redkeep.model.values import Value
from redkeep.observe.containerroutes import ContainerRoute
from redkeep.observe.vantages import VantagePoints


class ContainerHosts(Value):
    #: host name -> a route to each container with a server
    routes: Mapping[str, Sequence[ContainerRoute]] = field(default_factory=dict)
    #: host name -> why its containers are unknown
    errors: Mapping[str, HostError] = field(default_factory=dict)

    @classmethod
    async def read(cls, points: VantagePoints, hosts: Mapping[str, Host]) -> ContainerHosts:
        routes, errors = {}, {}

        async def read(name: str, host: Host) -> None:
            try:
                found = await running_containers(host)
            except HostError as error:
                errors[name] = error
                return
            login = points.logins.get(name, name)
            routes[name] = [
                ContainerRoute(host, ContainerName(login, each.lasting_name), each, found)
                for each in found
                if each.pid
            ]

        await asyncio.gather(*map(read, hosts, hosts.values(), strict=False))
        return cls(routes, errors)

    async def route_to(self, target: Target, points: VantagePoints) -> ContainerRoute | None:
        """For a container's name, or its bare address. Raises ``UsageError``, and the error of its host."""
        if target.container:
            route = ContainerRoute(points.host_of(target.container.host), target.container)
            await route.refresh()
            return route
        found = [
            route
            for routes in self.routes.values()
            for route in routes
            if route.container and _has_address(route.container, target)
        ]
        if len(found) > 1:
            hint = tr("name one of them: {choices}", choices=joined("; ", (str(r.name) for r in found)))
            raise UsageError(tr("several containers have this address"), where=str(target.address), next=hint)
        return found[0] if found else None


def _has_address(container: Container, target: Target) -> bool:
    ip, port = target.address
    return ip in container.addresses.values() and port == container.port and not is_loopback(ip)


def as_target(route: ContainerRoute, typed: Target | None = None) -> Target:
    return replace(typed or Target(route.address), address=route.address, container=route.name)
