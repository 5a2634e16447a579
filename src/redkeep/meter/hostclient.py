"""A small client that connects from one of the hosts, for servers that the operator's computer cannot reach directly.

It finds the primary as a client library does. In a Cluster, it sends CLUSTER SLOTS to any node. With Sentinels, it asks
the first Sentinel that answers. Otherwise it looks for the server that answers ROLE with ``master``. After an error,
``Load`` (in ``load.py``) creates a new client.
"""

from __future__ import annotations

import contextlib
import ssl
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from redkeep.errors import NodeUnreachable, RedkeepError, ReplyError
from redkeep.hosts.base import Host
from redkeep.messages import tr
from redkeep.meter.load import CLIENT_TIMEOUT_SECONDS, AppAccess, WriteStream
from redkeep.model.slots import key_slot
from redkeep.wire.client import Client, Login


class HostClient:
    """A connection to the primary of one shard, created by ``connect_from_host``. It follows ASK redirects."""

    def __init__(self, client: Client, connect: Callable[[str, int], Awaitable[Client]]) -> None:
        self._client = client
        self._connect = connect
        self._ask_clients: dict[tuple[str, int], Client] = {}

    async def set(self, key: str, value: str, *, ex: int) -> None:
        command = ("SET", key, value, "EX", ex)
        try:
            await self._client.call(*command)
        except ReplyError as error:
            if error.code != "ASK":  # after MOVED, Load creates a new client for the new owner
                raise
            host, _, port = error.what.split(" ")[2].rpartition(":")
            address = host, int(port)
            if address not in self._ask_clients:
                self._ask_clients[address] = await self._connect(*address)
            await self._ask_clients[address].all([("ASKING",), command])

    async def mget(self, keys: Sequence[str]) -> list[Any]:
        return list(await self._client.call("MGET", *keys))

    async def aclose(self) -> None:
        for client in (self._client, *self._ask_clients.values()):
            client.close()


async def connect_from_host(
    stream: WriteStream, *, access: AppAccess, from_host: Host, tls: ssl.SSLContext | None
) -> HostClient:
    """Connects from ``from_host`` to the primary of the stream's shard.

    Raises ``RedkeepError`` if no primary can be found or reached.
    """
    login = Login(access.user, access.password or "")

    async def open_client(host: str, port: int) -> Client:
        return await Client.open(
            lambda: from_host.connect(host, port, timeout=CLIENT_TIMEOUT_SECONDS),
            where=f"{host}:{port}",
            login=login,
            tls=tls,
            timeout=CLIENT_TIMEOUT_SECONDS,
        )

    async def ask_any(addresses: Sequence[tuple[str, int]], *command: str) -> Any:
        """Sends the command to one address after another, and returns the first reply that is not nil."""
        last_error: RedkeepError = NodeUnreachable(tr("no server to ask"))
        for host, port in addresses:
            try:
                async with await open_client(host, port) as client:
                    if (reply := await client.call(*command)) is not None:
                        return reply
            except RedkeepError as error:
                last_error = error
            except OSError as error:
                last_error = NodeUnreachable(str(error), where=host)
        raise last_error

    if access.mode == "cluster":
        slot = key_slot(stream.tag.encode())
        ranges = await ask_any(access.servers, "CLUSTER", "SLOTS")
        owner = next((primary for first, last, primary, *_ in ranges if first <= slot <= last), None)
        if owner is None:
            raise ReplyError(f"no server has slot {slot}")
        return HostClient(await open_client(owner[0].decode(), int(owner[1])), open_client)
    if access.mode == "sentinel":
        primary = await ask_any(access.sentinels, "SENTINEL", "get-master-addr-by-name", access.primary_name)
        return HostClient(await open_client(primary[0].decode(), int(primary[1])), open_client)
    if len(access.servers) > 1:
        for address in access.servers:
            with contextlib.suppress(RedkeepError, OSError):
                if (await ask_any([address], "ROLE"))[0] == b"master":
                    return HostClient(await open_client(*address), open_client)
    return HostClient(await open_client(*access.servers[0]), open_client)
