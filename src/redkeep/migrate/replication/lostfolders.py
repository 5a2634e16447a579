"""Gives servers their deleted data folders back before the cutover, because ``apply`` is refused then."""

from __future__ import annotations

from contextlib import nullcontext

from redkeep.messages import tr
from redkeep.migrate.sides import Sides
from redkeep.model.events import Note
from redkeep.planning.desired import DesiredNode
from redkeep.run.observing import current_state
from redkeep.run.steps.datafiles.datafolder import leave_deleted_folder
from redkeep.run.steps.processes import stop
from redkeep.run.steps.provision import create_folders
from redkeep.run.steps.replication.roles import open_gate


async def recreate_new(sides: Sides) -> None:
    """The new server is down. The other servers wait until the old one is known to have its keys."""
    await _recreate(sides, sides.new_node)
    await sides.connect_new()


async def recreate_servers(sides: Sides) -> None:
    for name in sides.facts.to_recreate:
        await _recreate(sides, sides.state.desired.node(name))
    await sides.connect_new()


async def _recreate(sides: Sides, node: DesiredNode) -> None:
    context = sides.context()
    sides.emit(Note(tr("the files of {node} were deleted, so it starts again with new ones", node=node.name)))
    await create_folders(context, node)
    if node.name in context.observed.views:
        await leave_deleted_folder(context, node, is_copy=True)
    await stop(context, node)
    await context.host(node.host).write([node.initial_config], user=context.fleet.layout.user)
    # If a data file is left, the gate waits for the Sentinels, which watch nothing until the cutover.
    awaits_election = context.desired.sentinels and node.initial_role == "primary"
    async with open_gate(context, node) if awaits_election else nullcontext():
        await sides.run_step(node.step("start", "start", ""))
    sides.state = await current_state(sides.deployment, sides.state)
