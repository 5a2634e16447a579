"""Steps that let nodes start again after a change by hand (``planning/restarts/nextstart.py``)."""

from __future__ import annotations

import re

from redkeep.errors import EngineError
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.plan import Step
from redkeep.run.context import Context
from redkeep.run.steps.datafiles.datafolder import save_again
from redkeep.run.steps.datafiles.persistence import rewrite_aof


async def restore_start(context: Context, step: Step) -> None:
    found = context.observed.facts[step.host].next_start
    nodes = [node for node in context.desired.on(step.host) if node.paths.name in found.foreign]
    script = invocation(
        "setup/startagain",
        SERVER_USER=context.fleet.layout.user,
        FOREIGN=[node.paths.data for node in nodes],
        UNITS=list(found.overridden),
        BARRED=found.barred,
    )
    await context.host(step.host).run(script)
    for node in nodes:
        if node.name in context.observed.views:  # it could not save what has changed since
            await save_again(context, node)


async def mend_config(context: Context, step: Step) -> None:
    node, layout = context.desired.node(step.node), context.fleet.layout
    script = invocation(
        "nodes/mendconfig",
        BASE=layout.base,
        SERVER_USER=layout.user,
        NODE=node.paths.folder,
        UNKNOWN="|".join(re.sub(r"[^\w-]", ".", name) for name in step.args["unknown"]),
    )
    if left := (await context.host(node.host).run(script)).stdout.split():
        raise EngineError(
            tr("{node} refuses the setting {name} in a file that it includes", node=node.name, name=left[-1]),
            where=f"{node.host}: {node.paths.own_config}",
            next=tr("correct that file, then run {apply} again", apply=Run("apply")),
        )


async def restore_aof(context: Context, step: Step) -> None:
    await rewrite_aof(context, context.desired.node(step.node))
