"""Reaches a container's server from its host, and finds the container again after ``down`` and ``up``.

``waysin.py`` decides which containers a command is about. ``containerfacts.py`` reads what the rules need.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from redkeep.errors import HostError, WireError
from redkeep.hosts.base import Host, Streams
from redkeep.hosts.containers.logins import container_logins
from redkeep.hosts.containers.running import find_container
from redkeep.messages import tr
from redkeep.model.containers.container import Container, ContainerAddress, ContainerName
from redkeep.model.grouping import by_key
from redkeep.model.network.privateranges import is_loopback
from redkeep.model.topology import Address
from redkeep.model.values import Value
from redkeep.wire.client import Login

#: Seconds for which an address is used without a new look. Docker gives a free address to the next container that
#: starts, and that takes longer.
_FRESH_S = 0.5
_CONNECT_TIMEOUT_S = 3.0
_USUAL_PORT = 6379


@dataclass
class ContainerRoute:
    """The way to one container. Call ``refresh`` before ``open``."""

    host: Host
    name: ContainerName
    #: ``None`` while it does not run
    container: Container | None = None
    #: all running containers of its host
    others: Sequence[Container] = ()
    #: why its server cannot be reached
    problem: WireError | None = None
    _looked: float = 0.0
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    @property
    def address(self) -> ContainerAddress:
        ip, port = self.container.address if self.container else ("", 0)
        return ContainerAddress.of(self.name, ip or "127.0.0.1", port or _USUAL_PORT)

    async def refresh(self) -> None:
        """Raises ``HostError``, and ``UsageError`` if several containers have the name."""
        async with self._lock:
            if time.monotonic() - self._looked < _FRESH_S:
                return
            if not await self._still_runs():
                try:
                    self.container, self.others = await find_container(self.host, self.name)
                except WireError as error:
                    self.container, self.problem = None, error
            if self.container:
                reason = await self._why_unreachable(self.container)
                self.problem = WireError(reason, where=str(self.name)) if reason else None
            self._looked = time.monotonic()

    async def _still_runs(self) -> bool:
        """Asking Docker takes ten times as long. A container keeps its address while its server's process lives."""
        if self.container is None:
            return False
        command = f"grep -qE '^(redis|valkey|keydb)-se' /proc/{self.container.pid}/comm"
        return (await self.host.run(command, check=False, root=False)).ok

    async def _why_unreachable(self, container: Container) -> str:
        if not container.port:
            text = tr("it has only the Unix socket {path}, which is on no volume", path=container.socket)
            return "" if container.host_path(container.socket) else text
        if not container.address.host:
            return tr("its container has no network")
        if is_loopback(container.bound) and container.network_mode != "host":
            try:  # its title has only the first address of ``bind``
                (await self.open())[1].close()
            except ConnectionRefusedError:
                return tr("it listens only on its container's own loopback address (bind)")
            except OSError:
                pass  # the connection that follows reports it
        return ""

    async def open(self) -> Streams:
        """Raises the errors of ``Host.connect``."""
        if self.container is None:
            raise ConnectionRefusedError
        if not self.container.port:
            return await self.host.connect_socket(self.container.host_path(self.container.socket))
        return await self.host.connect(*self.container.address, timeout=_CONNECT_TIMEOUT_S)

    async def logins(self) -> list[Login]:
        return await logins_of(self.host, self.container) if self.container else []


async def logins_of(host: Host, container: Container) -> list[Login]:
    with suppress(HostError):
        return [Login(*login) for login in await container_logins(host, container)]
    return []


class Neighbours(Value):
    """The servers in the networks of the examined containers. Their peers know them by an address or a name."""

    #: IP address or name -> the containers that have it. With several, it is unknown which one a peer means.
    known_as: Mapping[str, Sequence[tuple[Host, Container]]] = field(default_factory=dict)

    @classmethod
    def of(cls, routes: Sequence[ContainerRoute]) -> Neighbours:
        found = {
            (route.host.name, other.id): (route.host, other)
            for route in routes
            for other in route.others
            if other.pid and route.container and other.addresses.keys() & route.container.addresses.keys()
            if other.network_mode != "host"
        }
        return cls(
            by_key(
                (name, (host, each))
                for host, each in found.values()
                for name in {each.name, *each.aliases, *each.addresses.values()}
            )
        )

    def at(self, name: str) -> tuple[Host, Container] | None:
        found = self.known_as.get(name, ())
        return found[0] if len(found) == 1 else None

    def is_ambiguous(self, address: Address) -> bool:
        return len(self.known_as.get(address.host, ())) > 1
