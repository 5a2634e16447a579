"""Replaces a primary that is down by one of its replicas, where the engine does not do that by itself.

The host of the old primary stays in the deployment, and need not answer. Nothing is stored on the hosts.
"""

from __future__ import annotations

from pathlib import Path

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approval, Approve, Emit, confirm, question
from redkeep.model.plan import Plan
from redkeep.model.topology import NodeView, Observed
from redkeep.model.values import Value
from redkeep.planning.applicationchanges import change_of_primary
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.recovery import best_replica, failed_primary, has_copy, promotion_cost
from redkeep.planning.switchover import is_primary
from redkeep.run.converge import Round, converge
from redkeep.run.door import begin_change
from redkeep.run.observing import current_state
from redkeep.run.opening import open_deployment
from redkeep.run.steps import Context
from redkeep.run.steps.failover import fail_over
from redkeep.state import promotion


class PromoteResult(Value):
    primary: str
    #: ``None`` if the node was the primary already
    replaced: str | None
    #: what applications must change
    applications: tuple[str, ...] = ()


async def promote(spec: Spec, file: Path, name: str, *, approve: Approve, emit: Emit) -> PromoteResult:
    """Raises ``RefusedError`` if the primary still runs, or too few primaries of a Cluster can vote."""
    async with open_deployment(spec, file, save_state=True, approve=approve) as deployment:
        deployment.require_created()
        state = await begin_change(deployment, "promote")
        node = state.desired.server(name, "redkeep promote")
        if is_primary(state.observed, node):
            return PromoteResult(node.name, None)
        old = failed_primary(state.desired, state.observed, node)
        approval = _question(state.desired, state.observed, old, node)
        await confirm(approve, approval, next=tr("run the command again"))

        async def replan(after: str) -> Round[Context]:
            now = await current_state(deployment, state, hosts=False)
            context = Context(deployment.fleet, now.desired, now.observed, approve, emit)
            if after or is_primary(now.observed, node):
                return Round(Plan(), context)
            args = {"from": failed_primary(now.desired, now.observed, node).name}
            return Round(
                Plan.of([node.step("replicate", "promote", tr("{old} is down", old=old.name), **args)]),
                context,
            )

        async with deployment.locked("promote"):
            journal, actions = deployment.journal("promote"), {"promote": fail_over}
            await converge(await replan(""), replan, emit=emit, journal=journal, done=[], actions=actions)
            if spec.mode == "standalone":
                view = await deployment.fleet.view(node)
                history = view.info.get("master_replid", "") if isinstance(view, NodeView) else ""
                promotion.save(deployment.local_state, deployment.unfinished, node.name, history)
        return PromoteResult(node.name, old.name, approval.applications)


def _question(desired: Desired, observed: Observed, old: DesiredNode, new: DesiredNode) -> Approval:
    view, best = observed.views[new.name], best_replica(desired, observed, new)
    if best and (not has_copy(view) or observed.views[best.name].offset > view.offset):
        raise RefusedError(
            tr("{best} has newer data than {new}", best=best.name, new=new.name),
            where=tr("shard {shard}", shard=new.shard + 1),
            next=Run("promote", best.name),
        )
    text = tr("make {new} the primary instead of {old}?", new=new.name, old=old.name)
    if not has_copy(view):
        return Approval(
            "risk",
            text,
            tr("{new} has no copy of the data. All keys of this shard are then missing", new=new.name),
        )
    cost = promotion_cost(new.name, view, old.name)
    return question(text, cost, applications=change_of_primary(desired, old.name, new.name))
