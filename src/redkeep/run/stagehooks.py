"""What happens before and after the steps of a stage."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator

from redkeep.model.plan import Stage
from redkeep.run.backup import around_move
from redkeep.run.context import Context
from redkeep.run.slots.atomic import restore_logins
from redkeep.run.snapshots import save_moved_keys


@contextlib.asynccontextmanager
async def around_stage(context: Context, stage: Stage) -> AsyncIterator[None]:
    if stage.name != "move":
        yield
        return
    receivers, givers = ({step.args[side] for step in stage.steps} for side in ("to", "from"))
    try:
        async with around_move(context):
            yield
    finally:
        await restore_logins(context, receivers | givers)
    await save_moved_keys(context, receivers, givers)
