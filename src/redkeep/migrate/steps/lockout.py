"""Applications cannot write to a primary of the deployment whose keys the migration is going to replace or delete.

A copy of keys stays closed until the cutover. A replica of the old server refuses writes by itself, and its users are
open: a host promotes it without this command, and READONLY makes clients look for the primary.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from redkeep.errors import RefusedError, WireError
from redkeep.keys.lockout import close_files, close_server, open_server
from redkeep.messages import tr
from redkeep.migrate.checks.requirements import check_empty
from redkeep.migrate.sides import Sides
from redkeep.model.advice import Run
from redkeep.planning.desired import DesiredNode
from redkeep.wire import replies
from redkeep.wire.client import Client


async def lock_out(sides: Sides) -> None:
    """Applications can still read, but cannot log in to a server that restarts."""

    async def close(client: Client) -> None:
        # Without these rights, a server would skip the transactions of the append-only file that it is loading.
        if replies.info(await client.call("INFO", "persistence"))["loading"] != "1":
            await close_server(client, may_read=True)

    await _change(sides, close, closed=True)


async def lock_out_if_empty(sides: Sides) -> None:
    """Raises ``RefusedError`` if the deployment has keys, and then leaves it open: applications might be using it."""
    await sides.new_primaries.refresh()
    await check_empty(sides)
    await lock_out(sides)
    try:
        await sides.new_primaries.refresh()
        await check_empty(sides)  # only this answer stays true
    except RefusedError:
        await let_in(sides)
        raise


async def let_in(sides: Sides) -> None:
    await _change(sides, open_server, closed=False)


async def _change(sides: Sides, change: Callable[[Client], Awaitable[None]], *, closed: bool) -> None:
    """The files come first, because a server can restart at any moment."""
    fleet, layout, observed = sides.deployment.fleet, sides.deployment.layout, sides.state.observed

    async def change_server(node: DesiredNode) -> None:
        view = observed.views.get(node.name)
        try:
            await change(await fleet.client(node))
        except WireError as error:
            if view and view.role == "primary":
                raise
            if view:
                text = tr(
                    "the rights of applications on {node} were not changed: {reason}. Later, run: {apply}",
                    node=node.name,
                    reason=error.what,
                    apply=Run("apply"),
                )
                sides.warn(text)

    await asyncio.gather(*(close_files(fleet.hosts[name], layout, closed=closed) for name in observed.facts))
    servers = (node for node in sides.state.desired.servers if node.host in observed.facts)
    await asyncio.gather(*map(change_server, servers))
