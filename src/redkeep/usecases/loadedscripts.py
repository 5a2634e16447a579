"""Says when a planned change drops the Lua scripts that applications call by their hash."""

from __future__ import annotations

import asyncio

from redkeep.errors import WireError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.doctor.usage import counter
from redkeep.planning.derive import State
from redkeep.run.session import Session
from redkeep.wire import replies


async def script_notes(deployment: Session, state: State, nodes: set[str]) -> tuple[str, ...]:
    """``nodes`` will restart or lose the primary role. No command reads a script back, so Redkeep cannot copy them."""

    async def is_used(name: str) -> bool:
        try:
            stats = replies.info(
                await deployment.fleet.call(state.desired.node(name), "INFO", "commandstats")
            )
        except WireError:
            return False
        return bool(counter(stats, "cmdstat_evalsha") or counter(stats, "cmdstat_evalsha_ro"))

    names = [
        name
        for name, view in state.observed.views.items()
        if name in nodes and view.role == "primary" and counter(view.info, "number_of_cached_scripts")
    ]
    answers = await asyncio.gather(*map(is_used, names))
    if not any(answers):
        return ()
    return (
        tr(
            "{nodes}: scripts are called with EVALSHA there, and loaded scripts are not carried over. "
            "Applications get NOSCRIPT until they load them again; most libraries do that by themselves",
            nodes=listed(name for name, used in zip(names, answers, strict=True) if used),
        ),
    )
