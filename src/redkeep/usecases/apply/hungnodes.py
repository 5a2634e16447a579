"""Nodes that accept connections but do not answer. No plan restarts them, because they might only be busy."""

from __future__ import annotations

from collections.abc import Collection

from redkeep.messages import tr
from redkeep.model.events import Approve, Emit, Note, confirm, question
from redkeep.model.plan import Plan
from redkeep.model.topology import Unreachable
from redkeep.planning.derive import State
from redkeep.planning.desired import DesiredNode
from redkeep.run.converge import Round, StepResult, converge
from redkeep.run.observing import current_state
from redkeep.run.session import Session
from redkeep.run.steps import ACTIONS, Context
from redkeep.wire.client import NO_ANSWER


def hung_nodes(state: State) -> list[DesiredNode]:
    """Includes the nodes that an edit removes: their removal needs an answer too."""
    observed = state.observed
    return [
        node
        for node in state.desired.all_nodes
        if node.host in observed.facts
        and isinstance(view := observed.nodes.get(node.name), Unreachable)
        and view.kind == "timeout"
    ]


async def restart_hung(
    deployment: Session, state: State, names: Collection[str], approve: Approve, emit: Emit
) -> list[StepResult]:
    """Restarts those of these nodes that still hang. Such a node cannot hand over its role first."""
    done: list[StepResult] = []
    detail = tr(
        "No answer from {nodes}, so there is no switchover first. A server that does not stop is killed, and loses "
        "the writes that only its memory has. If it only runs a slow command, wait instead.",
        nodes=", ".join(names),
    )
    approval = question(tr("restart {nodes} by force?", nodes=", ".join(names)), detail)
    await confirm(approve, approval, next=tr("run the command again"))

    async def replan(after: str) -> Round[Context]:
        now = await current_state(deployment, state)  # a node that answers again gets an ordinary restart
        nodes = [] if after else [node for node in hung_nodes(now) if node.name in names]
        steps = [node.step("start", "start-anew", NO_ANSWER) for node in nodes]
        return Round(Plan.of(steps), Context(deployment.fleet, now.desired, now.observed, approve, emit))

    async with deployment.locked("restart"):
        first = await replan("")
        if first.plan:
            emit(Note(tr("stopping a server that does not answer can take up to two minutes")))
        await converge(
            first, replan, emit=emit, journal=deployment.journal("restart"), done=done, actions=ACTIONS
        )
    return done
