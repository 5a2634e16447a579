"""Closes the connections that began while the previous CA was trusted. ``set_users`` does that for passwords."""

from __future__ import annotations

import asyncio

from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.events import Emit, Note
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.run.fleet import Fleet


async def close_old_sessions(fleet: Fleet, desired: Desired, emit: Emit) -> None:
    """A stolen certificate logs in to the Cluster bus, and its key lets a thief stand between a client and a server."""

    async def close(node: DesiredNode) -> bool:
        client = await fleet.client(node)
        await client.all([("CLIENT", "KILL", "TYPE", kind) for kind in ("normal", "pubsub", "slave")])
        if desired.spec.mode != "cluster":
            return True
        return (await fleet.hosts[node.host].run(invocation("nodes/closebus", node.bus_port), check=False)).ok

    closed = await asyncio.gather(*map(close, desired.nodes))
    if left := [node.name for node, done in zip(desired.nodes, closed, strict=True) if not done]:
        text = tr(
            "warning  {nodes}: the kernel cannot close the connections of the Cluster bus, so one that has logged in "
            "with an old certificate stays. To close them: {restart}",
            nodes=listed(left),
            restart=Run("restart"),
        )
        emit(Note(text))
