"""Runs a confirmed plan under the lock until the deployment is ready, for ``apply``, ``restart`` and ``rotate``."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Mapping
from dataclasses import replace

from redkeep.errors import RedkeepError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.events import Approve, Emit, Note
from redkeep.model.network.transfer import RateMeter
from redkeep.model.plan import Plan, Step
from redkeep.model.topology import Unreachable
from redkeep.planning.derive import State
from redkeep.planning.engine.upgrade import check_upgrade
from redkeep.planning.failover.switchover import PrimaryChange, is_primary
from redkeep.planning.health.limits import limit_conditions
from redkeep.planning.health.replicas import full_syncs
from redkeep.planning.memory.capacity import check_keys_fit, eviction_risk, memory_overflows
from redkeep.planning.modules.refusals import module_refusals
from redkeep.planning.planner import plan as whole_plan
from redkeep.planning.restarts.nextstart import repair_lacks_room, room_request
from redkeep.planning.takeover.plan import final_switchover
from redkeep.run.converge import Round, StepResult, converge
from redkeep.run.edits.checks import require_harmless, require_right_modules
from redkeep.run.edits.harm import Harm
from redkeep.run.edits.takeback import TakeBack
from redkeep.run.health.loadfailures import load_failures, require_loadable
from redkeep.run.observing import current_state
from redkeep.run.preconditions import require_all_hosts, require_majority
from redkeep.run.session import Session
from redkeep.run.slots.movestate import MoveState
from redkeep.run.steps import ACTIONS, Context
from redkeep.run.steps.oldsessions import close_old_sessions
from redkeep.run.steps.replication.roles import wait_for_take_back
from redkeep.run.steps.restarts.reboot import finish_interrupted_reboots
from redkeep.run.steps.restarts.stopping import refuse_foreseen
from redkeep.run.verify import Check, verify
from redkeep.state.secrets.secretsfile import CA, END
from redkeep.usecases.apply.engine import mixed_versions_risk
from redkeep.usecases.apply.hungnodes import hung_nodes
from redkeep.usecases.apply.networkpaths import new_address_findings
from redkeep.usecases.apply.preflight import raise_for_errors, require_open_paths
from redkeep.usecases.apply.risks import confirm_risk
from redkeep.usecases.apply.survivingdata import Store
from redkeep.usecases.apply.withouthosts import missed_now, still_behind
from redkeep.usecases.endpoint import (
    forget_old_server,
    require_proxies_for,
)

#: Seconds to wait after the last step for elections, initial syncs and Sentinel discovery.
_READY_SECONDS = 90.0
#: Seconds between observations during that wait.
_OBSERVE_INTERVAL_SECONDS = 5.0
#: Maximum number of extra rounds for steps that become necessary during that wait. If more rounds are needed,
#: something else is undoing the steps.
_MAX_EXTRA_ROUNDS = 3

#: Stages after which the hosts must be observed again. The other stages change only servers. The empty name stands for
#: the observation before the first stage.
_HOST_STAGES = frozenset(
    {
        "engine",
        "owners",
        "host",
        "files",
        "start",
        "monitor",
        "restart",
        "unmonitor",
        "remove",
        "clean",
        "tidy",
        "open",
        "close",
        "",
    }
    | {
        "convert",
        "twins",
        "relink",
        "tls",
        "haproxy",
        "proxies",
        "endpoint",
        "clients",
        "survivors",
        "readdress",
        "refill",
        "persistence",
        "rewrite",
    }
)
#: Stages that write the files with which a server starts.
_EDITING_STAGES = ("readdress", "files", "in-turn", "restart")
_STAGES_WITHOUT_SERVERS = ("engine", "haproxy", "open", "host", "files")
_ROTATION_PAUSED = tr("old and new passwords and certificates both work; run the command again to continue")


async def run_plan(
    deployment: Session,
    state: State,
    approve: Approve,
    emit: Emit,
    *,
    command: str,
    restarts: Mapping[str, str] | None = None,
    unchecked: Collection[str] = (),
    store: Store | None = None,
    copying: asyncio.Task[None] | None = None,
) -> tuple[list[StepResult], State, list[Check]]:
    """Takes the lock, runs the plan for the request of ``state``, and continues any rotation of passwords or the CA.

    A rotation moves to its next phase only when all checks pass. ``restarts`` maps each node that the user wants
    to restart to its current run ID. This mapping is stored on the hosts until the restarts are done.
    ``unchecked`` are the servers whose use of memory was unknown when the user confirmed the plan.
    ``copying`` fills the link to the hosts, so it must end before the first step that talks to a server.

    Returns the finished steps, the last observed state, and the results of the last checks.
    """
    state = replace(state, request=replace(state.request, tries_settings=True))
    if deployment.spec.modules and command in ("restart", "rotate"):
        # Once they are recorded, a refusal would leave them for the next ``apply`` to continue.
        require_right_modules(deployment, await current_state(deployment, state))
    deployment.keyring.save()
    done: list[StepResult] = []
    async with deployment.locked(command):
        await deployment.require_unchanged_secrets()
        if command == "apply":
            await deployment.unfinished.record_applied(deployment.spec, missed_now(deployment, state))
        if restarts:
            await deployment.unfinished.put("restart", restarts)
        extra_rounds, unchecked_servers = 0, set(unchecked)
        while True:
            state, plan, checks = await _converge(
                deployment, state, approve, emit, done, command, unchecked_servers, store, copying
            )
            if plan and extra_rounds < _MAX_EXTRA_ROUNDS:
                extra_rounds += 1
                continue
            if not all(c.ok for c in checks):
                if deployment.rotating:
                    emit(Note(_ROTATION_PAUSED))
                break
            if deployment.secrets_file.phases.get(CA) == END:
                await close_old_sessions(deployment.fleet, state.desired, emit)
            if not deployment.keyring.advance_rotation():
                break
        if state.request.to_restart and not state.request.left_out:  # reboots wait for all hosts
            await deployment.unfinished.put("restart", None)
        if all(c.ok for c in checks):
            await deployment.unfinished.put_behind(still_behind(deployment, state))
        await forget_old_server(deployment)
        await deployment.unfinished.put("apply", None)
    return done, state, checks


async def wait_for_checks(
    deployment: Session, state: State, emit: Emit, edit: TakeBack | None = None
) -> tuple[State, Plan, list[Check]]:
    """Waits up to ``_READY_SECONDS`` seconds for all checks to pass, and longer while a full sync makes progress.

    The returned plan is empty unless new steps became necessary: detecting a removed Sentinel, for example, takes time.
    """
    began = moved = time.monotonic()
    received: dict[str, int] = {}
    meter = RateMeter()
    if announced := [node.name for node in hung_nodes(state)]:
        text = tr(
            "waiting up to {seconds:.0f} s for an answer from {nodes}. If it hangs, press Ctrl-C and run: "
            "{restart}",
            seconds=_READY_SECONDS,
            nodes=" ".join(announced),
            restart=Run("restart", *announced),
        )
        emit(Note(text))
    for node in map(state.desired.node, sorted(silent_servers(state))):
        if repair_lacks_room(node, state.observed):
            emit(Note(room_request(node)))
    for warning in limit_conditions(state.observed):
        if warning.stops:
            emit(Note(warning.text))
    while True:
        checks = await verify(
            deployment, state, seconds=_OBSERVE_INTERVAL_SECONDS, waited=time.monotonic() - began, meter=meter
        )
        ready = all(c.ok for c in checks)
        # A server that did not answer got no steps, so plan again once it does.
        if (ready and not silent_servers(state)) or time.monotonic() > moved + _READY_SECONDS:
            return state, Plan(), checks
        if not announced and not ready and not any(c.kind == "full-sync" for c in checks):
            announced = [c.name for c in checks if not c.ok]
            emit(
                Note(
                    tr(
                        'waiting up to {seconds:.0f} s for the check "{name}"',
                        seconds=_READY_SECONDS,
                        name=announced[0],
                    )
                )
            )
        state = await current_state(deployment, state)
        if edit and not ready:
            await edit.require_no_late_harm(state.observed)
        hosts = state.observed.hosts.items()
        if any(
            isinstance(facts, Unreachable)
            for name, facts in hosts
            if name not in state.request.lost | state.request.left_out
        ):
            continue  # cannot plan while a host is unreachable
        if plan := whole_plan(state.desired, state.observed):
            return state, plan, checks
        for name, failure in (await load_failures(deployment.fleet, state.desired, state.observed)).items():
            require_loadable(state.desired, state.observed, state.desired.node(name), failure)
        for name, sync in full_syncs(state.desired, state.observed).items():
            if sync.done > received.get(name, 0):  # a sync that starts over is no progress
                received[name], moved = sync.done, time.monotonic()


def silent_servers(state: State) -> set[str]:
    """Returns the servers that have run before, and that do not answer."""
    facts = state.observed.facts
    return {
        node.name
        for node in state.desired.servers
        if node.name not in state.observed.views
        and node.host in facts
        and node.paths.name in facts[node.host].started_folders
    }


async def _converge(
    deployment: Session,
    state: State,
    approve: Approve,
    emit: Emit,
    done: list[StepResult],
    command: str,
    unchecked: set[str],
    store: Store | None,
    copying: asyncio.Task[None] | None,
) -> tuple[State, Plan, list[Check]]:
    """Runs the plan stage by stage, appends finished steps to ``done``, and returns the result of ``wait_for_checks``.

    The caller holds the lock. The work begins with a new observation, because another operator might have changed
    something before the caller got the lock.
    """
    move_state = MoveState(folder=deployment.local_state.folder)
    accepted_risks: set[str] = set()
    role_back: PrimaryChange | None = None
    edit: TakeBack | None = None

    async def observe(last_stage: str) -> Round[Context]:
        """Observes and plans again. ``last_stage`` has just ended; it is empty in the first call."""
        nonlocal state, role_back, edit
        # Outside a Cluster, the plan compares the new roles with those in the files on the hosts.
        roles_changed = last_stage == "replicate" and deployment.spec.mode != "cluster"
        done_claiming = last_stage == "slots" and any(f.refills for f in state.observed.facts.values())
        state = await current_state(
            deployment,
            state,
            hosts=roles_changed or last_stage in _HOST_STAGES or done_claiming,
            engine=last_stage == "engine" or bool(state.request.packages),
        )
        require_all_hosts(deployment, state)
        edit = edit or TakeBack(deployment, state)
        if not last_stage:  # another command might have started during the confirmation prompt
            require_majority(deployment, state)
            if role_back := final_switchover(state.desired, state.observed):  # the last step of a takeover
                await deployment.unfinished.put_switchover([role_back])
        if last_stage == "engine":
            # a package's version is known only after its installation
            check_upgrade(state.desired, state.observed)
        risk = mixed_versions_risk(deployment, state) if last_stage in ("", "engine") else None
        if risk and risk.what not in accepted_risks:
            await confirm_risk(approve, deployment.spec, "mixed-versions", risk)
            accepted_risks.add(risk.what)
        passwords = {"sentinel": deployment.secrets.sentinel}
        context = Context(
            deployment.fleet, state.desired, state.observed, approve, emit, passwords, move_state
        )
        plan = whole_plan(state.desired, state.observed)
        if copying and not (plan and plan.stages[0].name in _STAGES_WITHOUT_SERVERS):
            await asyncio.wait([copying])
        servers_run = not plan or plan.stages[0].name == "replicate"
        if servers_run and await wait_for_take_back(context):
            return await observe("replicate")
        require_proxies_for(deployment, state, plan)
        # The hosts record the modules before any file of a server changes.
        if plan and (
            last_stage == "engine" or plan.stages[0].name in _EDITING_STAGES or module_refusals(state)
        ):
            # The engine might have been installed only now, and applications go on using the servers.
            try:
                await require_harmless(deployment, state)
            except RedkeepError:
                if state.observed.views and not any(result.step.node for result in done):
                    await deployment.unfinished.take_back_applied()
                raise
        if returned := unchecked & state.observed.views.keys():
            unchecked.difference_update(returned)
            overflows = [o for o in memory_overflows(state.desired, state.observed) if o.node in returned]
            check_keys_fit(overflows, where=str(deployment.file), instead=tr("undo the edit"))
            await confirm_risk(approve, deployment.spec, "eviction", eviction_risk(overflows))
        if last_stage == "host":  # Redkeep's firewalls admit new addresses only now
            raise_for_errors(await new_address_findings(deployment, state, plan))
        if last_stage == "open":
            await require_open_paths(deployment, state, plan)
        action = plan.stages[0].steps[0].action if plan else ""
        if action in ("switchover", "reboot"):
            await finish_interrupted_reboots(context, deployment.unfinished.requests.get("restart", {}))
        if action == "switchover" and any(step.action == "reboot" for step in plan):
            await refuse_foreseen(context)
        if command == "apply" and any(step.stage == "restart" for step in plan):
            # with this mark on the hosts, ``redkeep watch`` can notice an interrupted upgrade
            await deployment.unfinished.put("apply", True)
        return Round(edit.next_part(plan, state.observed), context)

    async def refill(context: Context, step: Step) -> None:
        assert store is not None
        await store.refill(deployment, state, context, step)

    async def promote(context: Context, step: Step) -> None:
        assert store is not None
        await store.before_promotion(deployment, state, context, step)
        await ACTIONS[step.action](context, step)

    actions = (
        ACTIONS | {"refill": refill, "promote": promote, "replace-primary": promote} if store else ACTIONS
    )
    journal = deployment.journal(command)
    first = await observe("")
    assert edit is not None
    try:
        await converge(
            first, observe, emit=emit, journal=journal, done=done, actions=actions, around=edit.around
        )
        if role_back and is_primary(state.observed, state.desired.node(role_back.replica)):
            await deployment.unfinished.put_switchover(())
        return await wait_for_checks(deployment, state, emit, edit)
    except Harm as harm:
        if command == "update":  # no setting has changed
            raise
        error = await edit.take_back(harm)
        await deployment.unfinished.take_back_applied()
        raise error from harm
