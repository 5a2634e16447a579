"""A host's connections to all nodes, as the user ``gate``."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from redkeep.alerts.marks import open_client
from redkeep.errors import NodeUnreachable, WireError
from redkeep.messages import tr
from redkeep.model.topology import NodeView, Unreachable
from redkeep.planning.hostfiles.acl import GATE
from redkeep.window.settings import WindowSettings
from redkeep.wire.client import Client, Login
from redkeep.wire.nodeview import observe_roles, unreachable


class Nodes:
    def __init__(self, settings: WindowSettings) -> None:
        self._settings = settings
        self._nodes = {node.name: node for node in settings.members.nodes}
        self._clients: dict[str, Client] = {}

    async def use[T](self, name: str, work: Callable[[Client], Awaitable[T]]) -> T:
        """Raises ``WireError``. Connects again if the node has closed the connection, as it does in a failover."""
        if known := self._clients.get(name):
            try:
                return await work(known)
            except NodeUnreachable:
                known.close()
                self._clients.pop(name, None)
        login = Login(GATE, self._settings.password)
        self._clients[name] = await open_client(self._settings.members, self._nodes[name], login)
        return await work(self._clients[name])

    async def view(self, name: str) -> NodeView | Unreachable:
        settings = self._settings
        sentinel_of = "" if self._nodes[name].is_server else settings.members.name
        try:
            return await self.use(
                name, lambda c: observe_roles(c, sentinel_of=sentinel_of, cluster=settings.mode == "cluster")
            )
        except WireError as error:
            return unreachable(error)
        except OSError as error:
            return Unreachable(tr("the CA's certificate cannot be read: {error}", error=error))

    async def views(self) -> dict[str, NodeView | Unreachable]:
        return dict(zip(self._nodes, await asyncio.gather(*map(self.view, self._nodes)), strict=True))

    def close(self) -> None:
        for client in self._clients.values():
            client.close()
