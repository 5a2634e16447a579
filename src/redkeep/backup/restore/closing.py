"""Keeps applications away from a half-filled database: while all keys are replaced, their ACL users may use none.

On a running server, a user's rules are stored in its only key pattern. So any later restore can bring them back,
whatever has ended this one. For a server that restarts, the aclfile switches the users off instead: with fewer rights
for ``default``, it would skip the transactions in its append-only file. ``redkeep apply`` undoes both.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Mapping

from redkeep.errors import RedkeepError, WireError
from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation
from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.saving import catch_up, written_offsets
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.events import Emit, Note
from redkeep.planning.hostfiles.acl import ACCOUNT_MARK, APP, CLOSED, CLOSED_MARK, is_account
from redkeep.planning.hostfiles.layout import Layout
from redkeep.wire import replies
from redkeep.wire.client import Client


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
                await _open_server(client)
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
    await asyncio.gather(*(_open_server(node.client) for node in target.nodes))


async def close_files(host: Host, layout: Layout, *, closed: bool) -> None:
    """Changes the aclfiles of the host's servers, which they read when they start."""
    marks = {"MARK": CLOSED_MARK, "ACCOUNT": ACCOUNT_MARK}
    await host.run(invocation("nodes/closeusers", BASE=layout.base, CLOSED=closed, **marks))


async def is_closed(target: Primaries) -> bool:
    """Whether all primaries still refuse applications."""
    users = [words for node in target.nodes for _, words in await _application_users(node.client)]
    return all(any(word.startswith(CLOSED) or word == CLOSED_MARK for word in words) for words in users)


async def close_server(client: Client) -> None:
    for name, words in await _application_users(client):
        if not any(word.startswith(CLOSED) for word in words):
            stored = CLOSED + " ".join(word for word in words if word[0] in "~%+-").encode().hex()
            # DBSIZE, SCAN and FLUSHALL name no key.
            await client.call(
                "ACL", "SETUSER", name, "resetkeys", stored, "-@read", "-@write", *_back_on(words)
            )


async def _open_server(client: Client) -> None:
    for name, words in await _application_users(client):
        rules = _back_on(words)
        if stored := next((word for word in words if word.startswith(CLOSED)), ""):
            rules += ["resetkeys", "-@all", *bytes.fromhex(stored.removeprefix(CLOSED)).decode().split()]
        if rules:
            await client.call("ACL", "SETUSER", name, *rules)


def _back_on(words: list[str]) -> list[str]:
    """Returns the rules that undo ``close_files`` on a server that has started since. The mark has replaced ``nopass``."""
    if CLOSED_MARK not in words:
        return []
    has_password = any(word[0] == "#" and word != CLOSED_MARK for word in words)
    return ["on", f"!{CLOSED_MARK[1:]}" if has_password else "nopass"]


async def _application_users(client: Client) -> list[tuple[str, list[str]]]:
    """Returns the user ``default`` and the accounts, each with its rules, without selectors."""
    lines = map(replies.text, await client.call("ACL", "LIST"))
    users = (line.partition(" (")[0].split() for line in lines if line.split()[1] == APP or is_account(line))
    return [(name, words) for _, name, *words in users]


def _others(target: Primaries) -> dict[str, Awaitable[Primary]]:
    return target.connect_replicas(target.nodes) if target.connect_replicas else {}


def stays_closed() -> str:
    return tr(
        "warning  until a restore has ended, applications are refused. To let them use the incomplete keys: "
        "{apply}",
        apply=Run("apply"),
    )
