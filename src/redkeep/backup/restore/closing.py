"""Keeps applications away from keys that are being saved or replaced: ``keys/lockout.py`` for all servers of a restore.

``redkeep apply`` lets them in again.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Mapping

from redkeep.errors import RedkeepError, WireError
from redkeep.keys.lockout import close_server, is_server_closed, open_server
from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.saving import catch_up, written_offsets
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.events import Emit, Note


async def close_deployment(target: Primaries, *, may_read: bool = False) -> set[str]:
    """Closes the primaries, and the replicas that answer. Returns the names of those replicas."""

    async def close_replica(connecting: Awaitable[Primary]) -> str:
        with contextlib.suppress(WireError):
            node = await connecting
            async with node.client:
                # It would skip the transactions of the append-only file that it is loading, and its keys might stay.
                if not (may_read and node.info.get("loading") == "1"):
                    await close_server(node.client, may_read=may_read)
            return node.name if node.info.get("role") == "slave" else ""
        return ""

    await asyncio.gather(*(close_server(node.client, may_read=may_read) for node in target.nodes))
    return set(await asyncio.gather(*map(close_replica, _others(target).values()))) - {""}


async def wait_for_replicas(target: Primaries, replicas: set[str], emit: Emit) -> None:
    """Waits until the replicas have the keys, so that a failover cannot bring back a part of them.

    Raises an error if one of them was promoted, because the keys of its former primary are then going to be replaced.
    """
    offsets = await written_offsets(target)

    async def wait(name: str, connecting: Awaitable[Primary]) -> bool:
        try:
            node = await connecting
            async with node.client:
                return name not in replicas or await catch_up(node, target, offsets)
        except RedkeepError as error:
            if name in replicas:
                warning = tr(
                    "warning  the replica {node} might lack restored keys: {reason}",
                    node=name,
                    reason=error.what,
                )
                emit(Note(warning))
            return True

    others = _others(target)
    for name, follows in zip(
        others, await asyncio.gather(*map(wait, others, others.values(), strict=False)), strict=True
    ):
        if not follows:
            hint = tr(
                "when {status} shows one primary for each shard, run the same command again",
                status=Run("status"),
            )
            raise RedkeepError(tr("a failover has interrupted the restore"), where=name, next=hint)


async def reset_settings(target: Primaries, settings: Mapping[str, str]) -> None:
    """Undoes what a killed restore has left on the primaries, and on the replicas that answer."""
    commands = [("CONFIG", "SET", *setting) for setting in settings.items()]

    async def reset_replica(connecting: Awaitable[Primary]) -> None:
        with contextlib.suppress(WireError):
            async with (await connecting).client as client:
                await client.all(commands)

    if commands:
        await asyncio.gather(*(node.client.all(commands) for node in target.nodes))
        await asyncio.gather(*map(reset_replica, _others(target).values()))


async def open_deployment_again(target: Primaries, emit: Emit) -> None:
    async def open_replica(name: str, connecting: Awaitable[Primary]) -> None:
        try:
            async with (await connecting).client as client:
                await open_server(client)
        except WireError as error:
            warning = tr(
                "warning  {node} might still refuse applications: {reason}. Run: {apply}",
                node=name,
                reason=error.what,
                apply=Run("apply"),
            )
            emit(Note(warning))

    others = _others(target)
    await asyncio.gather(*map(open_replica, others, others.values(), strict=False))
    await asyncio.gather(*(open_server(node.client) for node in target.nodes))


async def closed_primaries(target: Primaries) -> int:
    """Returns the number of primaries that refuse the writes of applications."""
    return sum([await is_server_closed(node.client) for node in target.nodes])


async def is_closed(target: Primaries) -> bool:
    return await closed_primaries(target) == len(target.nodes)


def _others(target: Primaries) -> dict[str, Awaitable[Primary]]:
    return target.connect_replicas(target.nodes) if target.connect_replicas else {}


def stays_closed() -> str:
    return tr(
        "warning  until a restore has ended, applications are refused. To let them use the incomplete keys: "
        "{apply}",
        apply=Run("apply"),
    )
