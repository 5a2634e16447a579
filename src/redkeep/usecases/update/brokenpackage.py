"""Goes back from a package that does not start, if ``redkeep update`` was interrupted before it could do that."""

from __future__ import annotations

from redkeep.install import package
from redkeep.messages import tr
from redkeep.model.events import Approve, Emit, question
from redkeep.model.grouping import by_key
from redkeep.model.topology import Unreachable
from redkeep.planning.derive import State
from redkeep.run.context import Context
from redkeep.run.session import Session
from redkeep.run.steps.packages import installation, undo_package
from redkeep.run.steps.processes import launch


async def undo_broken_packages(deployment: Session, state: State, approve: Approve, emit: Emit) -> bool:
    """Asks first. Returns whether it has changed a host; its stopped nodes are then starting."""
    desired, observed = state.desired, state.observed
    context = Context(deployment.fleet, desired, observed, approve, emit)
    stopped = by_key(
        (node.host, node)
        for node in desired.nodes
        if desired.hosts[node.host].engine_request.is_packaged
        and isinstance(view := observed.nodes.get(node.name), Unreachable)
        and view.refused
        and (facts := observed.facts.get(node.host))
        # A unit that restarts again and again passes through all other states.
        and facts.services.get(node.paths.unit, "inactive") != "inactive"
    )
    changed = False
    for host, nodes in stopped.items():
        if not (version := await package.version_before_broken(installation(context, host))):
            continue
        text = tr(
            "the updated server of {host} does not start. Go back to {version}?", host=host, version=version
        )
        if await approve(question(text)):
            async with deployment.locked("update"):
                changed = await undo_package(context, host, version) or changed
                for node in nodes:
                    await launch(context, node)
    return changed
