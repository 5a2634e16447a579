"""Keeps applications away from a half-filled database: while all keys are replaced, their ACL user may use none.

The user's rules are stored in its only key pattern. So any later restore can bring them back, whatever has ended this
one. The aclfile does not change, so a restart and ``redkeep apply`` bring them back too.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Mapping

from redkeep.errors import RedkeepError, WireError
from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.saving import catch_up, written_offsets
from redkeep.messages import tr
from redkeep.model.events import Emit, Note
from redkeep.planning.hostfiles.acl import APP, CLOSED
from redkeep.wire import replies
from redkeep.wire.client import Client

STAYS_CLOSED = tr(
    "warning  until a restore has ended, applications are refused, except by a server that has "
    "restarted. To let them use the incomplete keys: redkeep apply"
)


async def close_deployment(target: Primaries) -> set[str]:
    """Closes the primaries, and the replicas that answer. Returns the names of those replicas."""

    async def close_replica(connecting: Awaitable[Primary]) -> str:
        with contextlib.suppress(WireError):
            node = await connecting
            async with node.client:
                await close_server(node.client)
            return node.name if node.info.get("role") == "slave" else ""
        return ""

    await asyncio.gather(*(close_server(node.client) for node in target.nodes))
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
    for name, follows in zip(others, await asyncio.gather(*map(wait, others, others.values())), strict=True):
        if not follows:
            hint = tr("when redkeep status shows one primary for each shard, run the same command again")
            raise RedkeepError(tr("a failover has interrupted the restore"), where=name, next=hint)


async def open_deployment_again(target: Primaries, settings: Mapping[str, str], emit: Emit) -> None:
    """Also gives the replicas these ``settings``."""

    async def open_replica(name: str, connecting: Awaitable[Primary]) -> None:
        try:
            async with (await connecting).client as client:
                await _open_server(client)
                await client.all([("CONFIG", "SET", *setting) for setting in settings.items()])
        except WireError as error:
            warning = tr(
                "warning  {node} might still refuse applications: {reason}. Run: redkeep apply",
                node=name,
                reason=error.what,
            )
            emit(Note(warning))

    others = _others(target)
    await asyncio.gather(*map(open_replica, others, others.values()))
    await asyncio.gather(*(_open_server(node.client) for node in target.nodes))


async def close_server(client: Client) -> None:
    rules = await _rules(client)
    if not any(rule.startswith(CLOSED) for rule in rules):
        stored = CLOSED + " ".join(rules).encode().hex()
        # DBSIZE, SCAN and FLUSHALL name no key.
        await client.call("ACL", "SETUSER", APP, "resetkeys", stored, "-@read", "-@write")


async def _open_server(client: Client) -> None:
    if stored := next((rule for rule in await _rules(client) if rule.startswith(CLOSED)), ""):
        rules = bytes.fromhex(stored.removeprefix(CLOSED)).decode().split()
        await client.call("ACL", "SETUSER", APP, "resetkeys", "-@all", *rules)


async def _rules(client: Client) -> list[str]:
    """Returns the applications' rules for keys and commands, without selectors."""
    lines = map(replies.text, await client.call("ACL", "LIST"))
    line = next(line for line in lines if line.split()[1] == APP)
    return [word for word in line.partition(" (")[0].split() if word[0] in "~%+-"]


def _others(target: Primaries) -> dict[str, Awaitable[Primary]]:
    return target.connect_replicas(target.nodes) if target.connect_replicas else {}
