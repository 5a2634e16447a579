"""Offers a lower ``maxmemory: auto`` when other programs have outgrown their reserve (``planning/memory/reserve.py``)."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.events import Approval, Approve
from redkeep.model.typed.sizes import format_size
from redkeep.planning.derive import State
from redkeep.planning.memory.maxmemory import lower_limit
from redkeep.run.observing import derived
from redkeep.run.session import Session


async def offer_lower_limit(deployment: Session, state: State, approve: Approve) -> State:
    """Without a yes at a terminal, the limit stays, and ``apply`` goes on."""
    lower = lower_limit(deployment.spec, state.placement, state.observed)
    if lower is None or not lower.keys_fit:
        return state
    text = tr("lower maxmemory to {limit}?", limit=format_size(lower.limit))
    with suppress(RefusedError):
        if await approve(Approval("risk", text, lower.fact)):
            return derived(deployment, replace(state.request, reserves=lower.reserves), state.observation)
    return state
