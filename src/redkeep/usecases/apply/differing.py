"""Lets ``apply`` restart the replicas whose keys differ from their primary's, so that they copy all keys again."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from redkeep.planning.derive import State
from redkeep.planning.replication.differingkeys import differing_replicas
from redkeep.run.session import Session

#: Seconds between the two looks. A flush reaches the replicas much sooner.
_CONFIRM_S = 1.0


async def replicas_to_copy(deployment: Session, state: State) -> dict[str, str]:
    """Returns replica -> its run ID. Empty while a host is off or work is half done, because a restart must then wait."""
    desired, observed = state.desired, state.observed
    first = differing_replicas(desired, observed)
    if not first or deployment.fleet.failed or deployment.unfinished.requests.keys() & {"migrate", "restore"}:
        return {}
    await asyncio.sleep(_CONFIRM_S)
    later = replace(observed, nodes=await deployment.fleet.views(desired.servers))
    return {name: observed.views[name].run_id for name in first.keys() & differing_replicas(desired, later)}
