"""Replaces a primary that is down by one of its replicas, where the engine does not do that by itself.

The host of the old primary stays in the deployment, and need not answer. Nothing is stored on the hosts.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path

from redkeep.errors import EngineError, RefusedError
from redkeep.hosts.ssh.sessions import connect_in_outage, host_key_prompt, refuse_adopted
from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run, for_each
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approval, Approve, Emit, confirm, question
from redkeep.model.plan import Plan, Step
from redkeep.model.topology import NodeView, Observed
from redkeep.model.values import Value
from redkeep.planning.accounts.applicationchanges import change_of_primary
from redkeep.planning.copies.awaiting import Wait
from redkeep.planning.copies.bestcopy import best_replica, has_copy, newer_replica, starting_replicas
from redkeep.planning.derive import State
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.endpoint.proxies import reachable_proxies
from redkeep.planning.failover.recovery import (
    COST_OF_RESUMING,
    cost_of_ending,
    failed_primary,
    lacks_majority,
    outage_after_promotion,
    promotion_cost,
    promotions,
    replaced_by,
    unconfirmed_primary,
    wait_to_end,
    waiting_primary,
)
from redkeep.planning.failover.successor import promotion_step
from redkeep.planning.failover.switchover import is_primary
from redkeep.run.converge import Round, converge
from redkeep.run.door import begin_change
from redkeep.run.health.endpoint import unchecked_proxies, write_problem
from redkeep.run.observing import current_state, with_current_proxies
from redkeep.run.opening import open_deployment
from redkeep.run.session import Session
from redkeep.run.steps import ACTIONS, Context
from redkeep.run.steps.endwait import end_wait
from redkeep.run.steps.failover.promote import fail_over, require_silence
from redkeep.run.steps.replication.lostprimary import note_lost_primary
from redkeep.run.steps.replication.roles import resume
from redkeep.run.waiting import wait_for, wait_or_fail
from redkeep.state import promotion
from redkeep.state.localstate import LocalState
from redkeep.usecases.apply.risks import confirm_risk
from redkeep.usecases.apply.survivingdata import Store
from redkeep.usecases.newerstore import StoreNews, newer_in_store, take_from_store

#: Seconds to wait for replicas that are starting. A gate whose peers are off needs about 15.
_START_S = 45


class PromoteResult(Value):
    primary: str
    #: ``None`` if the node was the primary already
    replaced: str | None
    #: what applications must change
    applications: tuple[str, ...] = ()
    #: the new primaries of other shards, in a Cluster that had no majority
    others: tuple[str, ...] = ()
    #: whether the node was the primary already, and may now confirm writes without a majority
    confirmed: bool = False
    #: a sentence for each proxy whose host cannot be reached
    unchecked: tuple[str, ...] = ()
    #: what may be missing, and whether the store has it. ``--yes`` skips the question that says so.
    costs: tuple[str, ...] = ()


async def promote(
    spec: Spec, file: Path, name: str, *, store: Store, approve: Approve, emit: Emit
) -> PromoteResult:
    """Raises ``RefusedError`` if the primary still runs, or if the engine can replace it by itself."""
    refuse_adopted(spec, file)
    sessions = await connect_in_outage(spec, LocalState(file, spec.name).root, host_key_prompt(approve))
    async with open_deployment(
        spec, file, save_state=True, approve=approve, sessions=sessions, proxies=True
    ) as deployment:
        deployment.require_created()
        state = await begin_change(deployment, "promote")
        node = state.desired.server(name, "redkeep promote")
        state = await _with_started_replicas(deployment, state, node)
        result = await _promote(deployment, state, node, store, approve, emit)
        await _await_writes(deployment, node)
        if spec.endpoint:
            state = await with_current_proxies(
                deployment, await current_state(deployment, state, hosts=False)
            )
            await _require_writes_through_proxies(deployment, state, node)
        return replace(result, unchecked=tuple(c.text for c in unchecked_proxies(deployment, state)))


async def _await_writes(deployment: Session, primary: DesiredNode) -> None:
    """A host looks twice a second whether its primary may confirm writes again."""

    async def confirms() -> bool:
        view = await deployment.fleet.view(primary)
        return isinstance(view, NodeView) and not view.refuses_without_majority

    what = tr("{node} to accept writes", node=primary.name)
    await wait_or_fail(
        what, confirms, stalled_after=_START_S, where=primary.host, next=Run("check"), poll=0.2
    )


async def _take_newer(
    store: Store, news: StoreNews, deployment: Session, state: State, approve: Approve, emit: Emit
) -> None:
    for copy in news.behind:
        now = await current_state(deployment, state, hosts=False)
        if _has_no_primary(now, copy.node.shard):
            context = Context(deployment.fleet, now.desired, now.observed, approve, emit)
            await take_from_store(store.stage, deployment, state, context, copy)


async def _with_started_replicas(deployment: Session, state: State, node: DesiredNode) -> State:
    """Waits until the copies of a host that has just returned can be compared. After that, the cost names them."""

    def starting(now: State) -> list[str]:
        down = (n for n in now.desired.servers if _has_no_primary(now, n.shard))
        # Without a majority, the replicas of other shards are promoted too.
        return sorted(
            {
                other.name
                for n in down
                if n.name in now.observed.views
                for other in starting_replicas(now.desired, now.observed, n)
            }
        )

    async def have_started() -> bool:
        nonlocal state
        state = await current_state(deployment, state)
        return not starting(state)

    if _has_no_primary(state, node.shard) and (names := starting(state)):
        what = tr("replicas that are starting, and might have newer data ({nodes})", nodes=listed(names))
        await wait_for(what, have_started, stalled_after=_START_S, poll=1)
    return state


def _has_no_primary(state: State, shard: int) -> bool:
    return not any(n.shard == shard and is_primary(state.observed, n) for n in state.desired.servers)


async def _promote(
    deployment: Session, state: State, node: DesiredNode, store: Store, approve: Approve, emit: Emit
) -> PromoteResult:
    if is_primary(state.observed, node):
        if watched := _still_watched(state):  # someone has promoted it behind the Sentinels' back
            return await _without_majority(deployment, state, watched, node, store, approve, emit)
        if node == unconfirmed_primary(state.desired, state.observed):
            return await _without_majority(deployment, state, None, node, store, approve, emit)
        return PromoteResult(node.name, None)
    if node == waiting_primary(state.desired, state.observed):
        return await _resume(deployment, state, node, store, approve, emit)
    if wait := wait_to_end(state.desired, state.observed):
        return await _end_wait(deployment, state, wait, node, store, approve, emit)
    old = failed_primary(state.desired, state.observed, node)
    _require_best(state.desired, state.observed, node)
    if lacks_majority(state.desired, state.observed):
        return await _without_majority(deployment, state, old, node, store, approve, emit)
    newer = await newer_in_store(store.look, deployment, state, [node])
    approval = _question(state.desired, state.observed, old, node, [*newer.lines.values()])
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
        if newer.behind:  # a restart would hide that the primary still feeds this replica
            await require_silence(
                Context(deployment.fleet, state.desired, state.observed, approve, emit), old, node
            )
        await _take_newer(store, newer, deployment, state, approve, emit)
        journal, actions = deployment.journal("promote"), {"promote": fail_over}
        await converge(await replan(""), replan, emit=emit, journal=journal, done=[], actions=actions)
        if deployment.spec.mode == "standalone":  # in the other modes, the host notices it
            before = Context(deployment.fleet, state.desired, state.observed, approve, emit)
            await note_lost_primary(before, node)
            await _remember(deployment, state, node)
    return PromoteResult(node.name, old.name, approval.applications, costs=(approval.detail,))


async def _resume(
    deployment: Session, state: State, node: DesiredNode, store: Store, approve: Approve, emit: Emit
) -> PromoteResult:
    """Starts a former primary that cannot learn whether it was replaced."""
    newer = await newer_in_store(store.look, deployment, state, [node])
    known = replaced_by(state.observed, node)
    cost = joined(". ", [known or COST_OF_RESUMING, *newer.lines.values()])
    if known or lacks_majority(state.desired, state.observed):
        risk = RefusedError(cost, where=node.name, next=tr("start the other hosts"))
        await confirm_risk(approve, deployment.spec, "lost-writes", risk)
    else:
        text = tr("stop waiting, and make {node} the primary?", node=node.name)
        await confirm(approve, question(text, cost), next=tr("run the command again"))
    passwords = {"sentinel": deployment.secrets.sentinel}

    async def replan(after: str) -> Round[Context]:
        now = await current_state(deployment, state, hosts=False)
        context = Context(deployment.fleet, now.desired, now.observed, approve, emit, passwords)
        if after or is_primary(now.observed, node):
            return Round(Plan(), context)
        if not _has_no_primary(now, node.shard):
            raise _wait_has_ended(node)
        return Round(Plan.of([node.step("replicate", "promote", tr("end the wait"))]), context)

    async with deployment.locked("promote"):
        await _take_newer(store, newer, deployment, state, approve, emit)
        journal, actions = deployment.journal("promote"), {"promote": resume}
        await converge(await replan(""), replan, emit=emit, journal=journal, done=[], actions=actions)
        await _remember(deployment, state, node)
    return PromoteResult(node.name, node.name, costs=(cost,))


def _wait_has_ended(node: DesiredNode) -> RefusedError:
    return RefusedError(
        tr("the wait has ended meanwhile, and {node} is not the primary", node=node.name),
        where=node.host,
        next=Run("status"),
    )


async def _remember(deployment: Session, state: State, node: DesiredNode) -> None:
    """No vote records this promotion, so this computer does."""
    now = (await current_state(deployment, state, hosts=False)).observed
    if deployment.spec.mode == "standalone":
        view = now.views.get(node.name)
        history = view.info.get("master_replid", "") if view else ""
        promotion.save(deployment.local_state, deployment.unfinished, node.name, history)
    elif epoch := max(promotion.sentinel_epochs(now), default=0):
        promotion.save(deployment.local_state, deployment.unfinished, node.name, "", epoch)


async def _end_wait(
    deployment: Session,
    state: State,
    wait: Wait,
    node: DesiredNode,
    store: Store,
    approve: Approve,
    emit: Emit,
) -> PromoteResult:
    """Lets ``node`` become the primary, although a server with newer data might return."""
    if node.name not in state.observed.views:
        raise RefusedError(tr("{node} does not answer", node=node.name), where=node.host, next=Run("status"))
    _require_best(state.desired, state.observed, node)
    newer = await newer_in_store(store.look, deployment, state, [node])
    cost = joined(". ", [cost_of_ending(state.desired, state.observed, wait, node), *newer.lines.values()])
    text = tr("stop waiting, and make {node} the primary?", node=node.name)
    await confirm(approve, question(text, cost), next=tr("run the command again"))

    async def replan(after: str) -> Round[Context]:
        now = await current_state(deployment, state, hosts=False)
        passwords = {"sentinel": deployment.secrets.sentinel}
        context = Context(deployment.fleet, now.desired, now.observed, approve, emit, passwords)
        if is_primary(now.observed, node):
            return Round(Plan(), context)
        current = wait_to_end(now.desired, now.observed)
        if (
            after
            or not current
            or (current.primary, current.has_returned) != (wait.primary, wait.has_returned)
        ):
            raise _wait_has_ended(node)
        step = node.step("replicate", "promote", tr("end the wait"))
        return Round(Plan.of([step]), context)

    async with deployment.locked("promote"):
        await _take_newer(store, newer, deployment, state, approve, emit)
        journal, actions = deployment.journal("promote"), {"promote": end_wait}
        await converge(await replan(""), replan, emit=emit, journal=journal, done=[], actions=actions)
    return PromoteResult(node.name, wait.primary.name, costs=(cost,))


async def _require_writes_through_proxies(deployment: Session, state: State, primary: DesiredNode) -> None:
    observed = state.observed
    proxies = [
        (p, v) for p, v in reachable_proxies(state.desired, observed) if p.host in deployment.proxies.recorded
    ]
    problems = await asyncio.gather(*(write_problem(deployment, state, observed, *each) for each in proxies))
    if failed := [
        joined(": ", [p.host, text]) for (p, _), text in zip(proxies, problems, strict=True) if text
    ]:
        hint: str = Run("status")
        if lacks_majority(state.desired, observed) and (
            off := [h for h in observed.hosts if h not in observed.facts]
        ):
            hint = tr(
                "start {hosts}. If they are lost for good, take them out of the deployment file, then run {lost}",
                hosts=listed(off),
                lost=Run("apply", *for_each("--lost", off)).conditional,
            )
        raise EngineError(
            tr(
                "{primary} is the primary, but applications cannot write through every proxy",
                primary=primary.name,
            ),
            where=joined("; ", failed),
            next=hint,
        )


def _still_watched(state: State) -> DesiredNode | None:
    """Returns the server on a host that is off, if Sentinels without a majority still name it as the primary."""
    desired, observed = state.desired, state.observed
    named = (desired.at(entry.address) for entry in desired.sentinel_entries(observed.nodes).values())
    silent = next((node for node in named if node and node.host not in observed.facts), None)
    return silent if silent and lacks_majority(desired, observed) else None


async def _without_majority(
    deployment: Session,
    state: State,
    old: DesiredNode | None,
    new: DesiredNode,
    store: Store,
    approve: Approve,
    emit: Emit,
) -> PromoteResult:
    """Replaces all primaries whose hosts are off, because a Cluster serves no key until it has a majority again.

    Without ``old``, ``new`` is the primary already, and only lacks a majority.
    """
    desired, observed = state.desired, state.observed
    for proxy, view in reachable_proxies(desired, observed):
        if view.report and view.report.primary != new.name and view.report.answers.get(view.report.primary):
            raise RefusedError(
                tr(
                    "nothing was changed: {old} still runs, and the proxy on {host} leads to it",
                    old=view.report.primary,
                    host=proxy.host,
                ),
                where=f"endpoint: {proxy.host}",
                next=Run("check"),
            )
    successors = ({old.name: new} if old else {}) | {
        primary.name: replica
        for primary, _ in promotions(desired, observed)
        if primary.shard != new.shard
        and primary.host not in observed.facts
        and (replica := best_replica(desired, observed, primary))
    }
    costs = [promotion_cost(desired, observed, n, name) for name, n in successors.items()]
    replicas = [n for n in successors.values() if not is_primary(observed, n)]
    newer = await newer_in_store(store.look, deployment, state, replicas)
    costs += newer.lines.values()
    costs += filter(None, [outage_after_promotion(desired, observed, new)])
    risk = RefusedError(
        tr(
            "{hosts} cannot be reached, so there is no majority. If they still run, they keep a second primary, and "
            "its writes are dropped later",
            hosts=listed(host for host in observed.hosts if host not in observed.facts),
        ),
        where=joined(". ", costs) or new.name,
        next=tr("start these hosts, or see in the cloud's console that they are off"),
    )
    await confirm_risk(approve, deployment.spec, "lost-writes", risk)

    async def replan(_after: str) -> Round[Context]:
        now = await current_state(deployment, state, hosts=False)
        steps = [
            promotion_step(now.desired, now.observed, node, failed_primary(now.desired, now.observed, node))
            for node in successors.values()
            if not is_primary(now.observed, node)
        ]
        if not steps and (watched := _still_watched(now)):
            steps = [promotion_step(now.desired, now.observed, new, watched)]
        if not steps and new == unconfirmed_primary(now.desired, now.observed):
            why = tr("the primary waits for a majority of the Sentinels")
            steps = [Step("monitor", "watch-again", "", why=why, args={"primary": new.name})]
        return Round(
            Plan.of(steps), Context(deployment.fleet, now.desired, now.observed, approve, emit, passwords)
        )

    passwords = {"sentinel": deployment.secrets.sentinel}
    async with deployment.locked("promote"):
        await _take_newer(store, newer, deployment, state, approve, emit)
        journal = deployment.journal("promote")
        await converge(await replan(""), replan, emit=emit, journal=journal, done=[], actions=ACTIONS)
        if old and deployment.spec.mode == "sentinel":
            await _remember(deployment, state, new)
    others = tuple(node.name for node in successors.values() if node != new)
    return PromoteResult(
        new.name, old.name if old else None, others=others, confirmed=not old, costs=tuple(costs)
    )


def _require_best(desired: Desired, observed: Observed, new: DesiredNode) -> None:
    """Refuses only if another replica is proved to be newer. Otherwise the question shows both."""
    find = newer_replica if has_copy(observed.views[new.name]) else best_replica
    if best := find(desired, observed, new):
        raise RefusedError(
            tr("{best} has newer data than {new}", best=best.name, new=new.name),
            where=desired.shard_title(new.shard),
            next=Run("promote", best.name),
        )


def _question(
    desired: Desired, observed: Observed, old: DesiredNode, new: DesiredNode, newer: list[str]
) -> Approval:
    text = tr("make {new} the primary instead of {old}?", new=new.name, old=old.name)
    if not has_copy(observed.views[new.name]):
        cost = tr("{new} has no copy of the data. All keys of this shard are then missing", new=new.name)
        return Approval("risk", text, joined(". ", [cost, *newer]))
    rest = outage_after_promotion(desired, observed, new)
    cost = joined(". ", filter(None, [promotion_cost(desired, observed, new, old.name), *newer, rest]))
    return question(text, cost, applications=change_of_primary(desired, old.name, new.name))
