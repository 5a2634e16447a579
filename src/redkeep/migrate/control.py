"""Reads and changes the role and the settings of one server, old or new."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterable, Mapping

from redkeep.errors import RefusedError, ReplyError, WireError
from redkeep.keys.flushing import flush_all
from redkeep.keys.primaries import (
    Primaries,
    Primary,
)
from redkeep.planning.migrate.facts import CLOSED_COUNT, IMPOSSIBLE_REPLICA_COUNT
from redkeep.wire import replies
from redkeep.wire.client import Client
from redkeep.wire.nodedetails import MIGRATE_CLIENT

#: Less than the shortest ``timeout`` that a server can have.
_PING_SECONDS = 0.9
#: The settings with which a primary refuses writes. Without a maximum lag, ``min-replicas-to-write`` has no effect.
REFUSE_WRITES = {"min-replicas-max-lag": "10", "min-replicas-to-write": str(IMPOSSIBLE_REPLICA_COUNT)}
#: The same for a server of the deployment that keeps its role.
CLOSED = REFUSE_WRITES | {"min-replicas-to-write": str(CLOSED_COUNT)}


async def replication_info(node: Primary) -> dict[str, str]:
    """Returns INFO replication, but with the role "slave" for a Cluster primary whose writes ``cutover.sh`` blocked."""
    info = replies.info(await node.client.call("INFO", "replication"))
    if node.info.get("cluster_enabled") == "1" and info["role"] == "master":
        config = await config_get(node.client, ["min-replicas-to-write"])
        if int(config["min-replicas-to-write"]) >= IMPOSSIBLE_REPLICA_COUNT:
            info["role"] = "slave"
    return info


async def is_primary(node: Primary) -> bool:
    return (await replication_info(node))["role"] == "master"


async def config_get(client: Client, names: Iterable[str]) -> dict[str, str]:
    """Returns name -> value. Leaves out settings that the server does not have."""
    answers = await client.all([("CONFIG", "GET", name) for name in names])
    return {name: value for answer in answers for name, value in replies.flat_map(answer).items()}


async def config_set(client: Client, settings: Mapping[str, str]) -> None:
    await client.all([("CONFIG", "SET", name, value) for name, value in settings.items()])


async def delete_all(client: Client) -> None:
    """Deletes all keys and functions."""
    await flush_all(client)
    with contextlib.suppress(ReplyError):  # Redis 6.2 has no functions
        await client.call("FUNCTION", "FLUSH")


async def name_connections(primaries: Primaries) -> None:
    """Marks the connections as Redkeep's own, for CLIENT LIST and the slow log. A proxy might refuse that."""
    for node in primaries.nodes:
        await node.client.pipeline([("CLIENT", "SETNAME", MIGRATE_CLIENT)])


async def reopen_closed(node: Primary) -> None:
    """Connects again if the server has closed an idle connection, which no ping prevents while this computer stalls.

    What the command has learned holds only for the same process. With any other, the connection stays closed, and the
    next command reports that.
    """
    run_id = node.info.get("run_id")
    if not run_id or node.connect_again is None or await node.client.is_usable():
        return
    with contextlib.suppress(WireError, RefusedError):
        fresh = await node.connect_again()
        if fresh.info.get("run_id") == run_id:
            await name_connections(Primaries(node.name, [fresh]))
            await fresh.client.all([("SELECT", node.database)] if node.database else [])
            node.client = fresh.client


@contextlib.asynccontextmanager
async def kept_alive(sides: Callable[[], Iterable[Primaries]]) -> AsyncIterator[None]:
    """Keeps the connections in use while the block runs: a server with a ``timeout`` closes idle ones."""
    ended = asyncio.Event()

    async def ping() -> None:
        while True:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(ended.wait(), _PING_SECONDS)
                return
            pings = (node.client.call("PING") for side in sides() for node in side.nodes)
            await asyncio.gather(*pings, return_exceptions=True)  # the next real command reports a failure

    pinging = asyncio.create_task(ping())
    try:
        yield
    except Exception:
        ended.set()
        await pinging
        raise
    else:
        ended.set()
        await pinging  # cancelling a command would close its connection
        await asyncio.gather(*(reopen_closed(node) for side in sides() for node in side.nodes))
    finally:
        pinging.cancel()
