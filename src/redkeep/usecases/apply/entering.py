"""Takes ``apply`` through the door. An outage is ended first, and hosts that are off are left out if that is safe."""

from __future__ import annotations

from functools import partial

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.events import Approve, Emit, Note
from redkeep.planning.derive import State
from redkeep.planning.failover.switchover import replica_to_promote
from redkeep.planning.health.replaced import replacement
from redkeep.run.door import begin_change
from redkeep.run.health.assess import only_repairs
from redkeep.run.leftout import leave_out_missing
from redkeep.run.observing import current_state
from redkeep.run.session import Session
from redkeep.run.steps import ACTIONS, Context
from redkeep.usecases.apply.risks import confirm_risk
from redkeep.usecases.apply.withouthosts import wait_for_restored_keys
from redkeep.usecases.endpoint import (
    stopped_proxies_hint,
)


async def begin_apply(deployment: Session, state: State, approve: Approve, emit: Emit) -> State:
    """Returns the state to plan with. Raises an error if ``apply`` may not change the deployment now."""
    lost, row = state.request.lost, "apply (repair)" if only_repairs(deployment, state) else "apply"
    try:
        await begin_change(
            deployment, row, state, first=partial(_ensure_primary, deployment, approve=approve, emit=emit)
        )
    except RefusedError as error:
        error.next += stopped_proxies_hint(deployment, state)
        raise
    if (replaced := replacement(state.desired, state.observed)) and replaced.answer == "no" and lost:
        risk = RefusedError(replaced.text, where=str(deployment.file))
        await confirm_risk(approve, deployment.spec, "lost-writes", risk)
    if deployment.fleet.failed:  # a replica might have been promoted
        state = await current_state(deployment, state, engine=False)
    state = leave_out_missing(deployment, state)
    context = Context(deployment.fleet, state.desired, state.observed, approve, emit)
    if await wait_for_restored_keys(deployment, context):
        state = await current_state(deployment, state, engine=False)
    for host in sorted(lost & {host.name for host in deployment.spec.hosts}):
        if (facts := state.observed.facts.get(host)) and facts.identity:
            text = tr(
                "warning  {host} answers and is in the deployment file, so --lost does not remove it",
                host=host,
            )
            emit(Note(text))
    return state


async def _ensure_primary(deployment: Session, state: State, approve: Approve, emit: Emit) -> None:
    """Promotes a replica if a host is unreachable and no server accepts writes.

    This happens when a host dies during a switchover.
    """
    handled = state.observed.facts.keys() | state.request.lost  # the plan handles lost hosts
    missing = [name for name in state.observed.hosts if name not in handled]
    if not missing or deployment.spec.mode == "cluster":
        return
    node = replica_to_promote(state.desired, state.observed)
    if node is None:
        return
    risk = RefusedError(
        tr(
            "no server accepts writes, and {missing} cannot be reached: {node} would become the primary",
            missing=", ".join(missing),
            node=node.name,
        ),
        where=tr("writes that only the missing servers have would be lost"),
        next=tr("start the missing servers"),
    )
    await confirm_risk(approve, deployment.spec, "lost-writes", risk)
    async with deployment.locked("apply"):
        context = Context(deployment.fleet, state.desired, state.observed, approve, emit)
        await ACTIONS["promote"](context, node.step("replicate", "promote", ""))
    emit(Note(tr("{node} is the primary now, and accepts writes", node=node.name)))
