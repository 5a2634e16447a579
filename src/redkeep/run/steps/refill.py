"""The parts of the step ``refill`` (``planning/backup/refill.py``) that need no backup store."""

from __future__ import annotations

import shlex

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.plan import Step
from redkeep.model.topology import REFILL_MARK
from redkeep.run.context import Context
from redkeep.run.steps.replication.sentinels import point_sentinels_to


async def refuse(context: Context, step: Step) -> None:
    """Only ``apply`` has the store, and asks about the loss."""
    raise RefusedError(
        step.why, where=step.node, next=tr("{apply}, then run the command again", apply=Run("apply"))
    )


async def admit(context: Context, step: Step) -> None:
    """Makes the step's server the primary of its shard from its first start."""
    node = context.desired.node(step.node)
    await point_sentinels_to(context, node, reset=True)  # they must know no replica that they could promote
    script = 'cd "$1" && echo "slots $3" >"$2.new" && sync "$2.new" && mv "$2.new" "$2"'
    slots = ",".join(map(str, step.args["slots"]))
    await context.run_as_server_user(
        node, shlex.join(["sh", "-c", script, "sh", node.paths.data, REFILL_MARK, slots])
    )
