"""Finds replicas that are behind, by their offsets. The ``lag`` of INFO is only the age of their last report."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress

from redkeep.errors import WireError
from redkeep.messages import tr
from redkeep.model.health import Condition
from redkeep.model.topology import Observed
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.failover.switchover import is_primary, replicas_of
from redkeep.planning.health.replicas import MAX_BEHIND_S, lag_condition
from redkeep.run.fleet import Fleet
from redkeep.run.waiting import wait_for
from redkeep.wire import replies


async def lag_conditions(fleet: Fleet, desired: Desired, observed: Observed) -> dict[str, Condition]:
    """Returns replica -> its problem. Asks only the replicas that were observed with a lower offset than their primary."""
    views = observed.views

    async def offset_of(node: DesiredNode) -> int:
        return int(replies.info(await fleet.call(node, "INFO", "replication"))["master_repl_offset"])

    async def judge(primary: DesiredNode, replica: DesiredNode) -> Condition | None:
        async def has_arrived() -> bool:
            return await offset_of(replica) >= views[primary.name].offset

        async def distance() -> int:
            ahead, behind = await asyncio.gather(offset_of(primary), offset_of(replica))
            return ahead - behind

        with suppress(WireError):  # the next observation shows a server that has just failed
            if await has_arrived():
                return None
            before, began = await distance(), time.monotonic()
            what = tr("{node} to be in sync", node=replica.name)
            if not await wait_for(what, has_arrived, stalled_after=MAX_BEHIND_S, poll=0.1, must_answer=True):
                after = max(0, await distance())
                return lag_condition(replica.name, after, (before - after) / (time.monotonic() - began))
        return None

    pairs = [
        (primary, replica)
        for primary in desired.all_servers
        if is_primary(observed, primary)
        for replica in replicas_of(desired, observed, primary)
        if views[replica.name].link_up and views[replica.name].offset < views[primary.name].offset
    ]
    problems = await asyncio.gather(*(judge(*pair) for pair in pairs))
    return {replica.name: problem for (_, replica), problem in zip(pairs, problems, strict=True) if problem}
