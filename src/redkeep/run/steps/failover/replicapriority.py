"""Sets ``replica-priority`` so that the Sentinels promote a chosen replica.

Sentinels choose by priority, then by replication offset (``sentinelSelectSlave`` in sentinel.c).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

from redkeep.errors import RefusedError, WireError
from redkeep.messages import tr
from redkeep.planning.desired import DesiredNode
from redkeep.run.context import Context
from redkeep.run.waiting import wait_for
from redkeep.wire import replies

BEST_PRIORITY = "1"
#: Seconds for the gate of a restarted replica to notice the sync. It looks several times a second.
_GATE_SECONDS = 10


def has_rivals(context: Context) -> bool:
    return len(context.desired.all_servers) > 2


@contextlib.asynccontextmanager
async def prefer_replica(context: Context, new_primary: DesiredNode) -> AsyncIterator[None]:
    """Gives ``new_primary`` the best replica priority inside the ``with`` block, if there are several replicas."""
    if not has_rivals(context):
        yield
        return

    async def is_unbarred() -> bool:
        info = replies.info(await context.fleet.call(new_primary, "INFO", "replication"))
        return info.get("slave_priority") != "0"

    # Only the gate may end its bar, and it then overwrites the priority (hostscripts/bar/common.sh).
    what = tr("{node} to be in sync", node=new_primary.name)
    if not await wait_for(what, is_unbarred, stalled_after=_GATE_SECONDS):
        raise RefusedError(
            tr(
                "nothing was changed: {why}",
                why=tr("this replica has restarted, and may not be promoted yet"),
            ),
            where=new_primary.name,
            next=tr("run the same command again in a minute"),
        )
    await set_priorities(context, new_primary)
    try:
        yield
    finally:
        await set_priorities(context, None)


async def set_priorities(context: Context, preferred: DesiredNode | None) -> None:
    """Sets priority 1 (the best) on ``preferred``, and the configured priority on all other servers.

    This also resets a priority that an interrupted switchover has left behind.
    """
    name = "replica-priority"

    async def set_priority(node: DesiredNode) -> None:
        wanted = BEST_PRIORITY if node == preferred else node.settings.get(name, "100")
        for last_try in (False, True):  # retry: a role change by a Sentinel closes all client connections
            try:
                await context.fleet.call(node, "CONFIG", "SET", name, wanted)
                return
            except WireError as error:
                if node == preferred:
                    raise
                context.fleet.drop(node)
                if last_try or error.kind == "timeout":
                    context.note(
                        tr(
                            "{node}: {name} was not set to {wanted}: {reason}",
                            node=node.name,
                            name=name,
                            wanted=wanted,
                            reason=error.what,
                        )
                    )
                    return

    # A server that is being removed is a rival too, but the plan does not reset its settings.
    rivals = [
        node
        for node, view in context.desired.answering_servers(context.observed)
        if node in context.desired.leaving and view.config.get(name) == BEST_PRIORITY
    ]
    await asyncio.gather(*map(set_priority, (*context.desired.servers, *rivals)))
