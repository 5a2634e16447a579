"""Installs the newest fix of the running series, and restarts what is outdated.

It stores no request. After an interruption, the hosts' packages and the processes show what is left.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from redkeep.errors import EngineError, RedkeepError, RefusedError, SpecError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, Emit, Note, confirm, question
from redkeep.model.grouping import by_key
from redkeep.model.plan import Plan
from redkeep.model.updates.fixes import Fix, Updates
from redkeep.model.values import Value
from redkeep.planning.derive import State
from redkeep.planning.engine.upgrade import awaits_engine
from redkeep.planning.failover.switchover import is_primary
from redkeep.planning.planner import plan as whole_plan
from redkeep.run.context import Context
from redkeep.run.converge import StepResult
from redkeep.run.door import begin_change
from redkeep.run.edits.harm import Harm
from redkeep.run.health.assess import assess
from redkeep.run.observing import current_state
from redkeep.run.opening import open_deployment
from redkeep.run.session import Session
from redkeep.run.steps.packages import is_unproven, undo_package
from redkeep.run.steps.restarts.stopping import refuse_foreseen
from redkeep.run.updates import Software, known_updates, learn, state_and_software
from redkeep.run.verify import Check, Verified
from redkeep.usecases.apply.engine import settle_engine
from redkeep.usecases.apply.plan import PlanReport, plan_report, with_script_notes
from redkeep.usecases.apply.runplan import run_plan, wait_for_checks
from redkeep.usecases.apply.services import Service
from redkeep.usecases.update.brokenpackage import undo_broken_packages
from redkeep.usecases.update.choice import choose


class Preview(Value):
    #: a line for each version that runs
    running: tuple[str, ...]
    updates: Updates
    report: PlanReport


class UpdateResult(Verified, Value):
    seconds: float
    installed: tuple[Fix, ...]
    steps: tuple[StepResult, ...]
    checks: tuple[Check, ...]
    #: what is left afterwards
    updates: Updates
    #: the sources of fixes that could not be read
    unread: tuple[str, ...]

    def as_json(self) -> dict[str, Any]:
        keys = ("seconds", "installed", "steps", "verified", "updates", "unread")
        return {"changed": bool(self.steps), **self.as_dict(*keys)}


async def update(
    spec: Spec, file: Path, *, approve: Approve, emit: Emit, show: Callable[[Preview], None], backups: Service
) -> UpdateResult:
    """Raises ``RefusedError`` for a deployment that is not ok, and, after the restarts, for a fix that the file prevents."""
    started = time.monotonic()
    async with open_deployment(spec, file, save_state=True, approve=approve, proxies=True) as deployment:
        deployment.require_created()
        state, software = await state_and_software(deployment, thorough=True)
        await begin_change(deployment, "update", state)
        if await undo_broken_packages(deployment, state, approve, emit):
            await wait_for_checks(deployment, await current_state(deployment), emit)
            state, software = await state_and_software(deployment, thorough=True)
        await _require_healthy(deployment, state)
        emit(Note(tr("looking for fixes")))
        before = await settle_engine(deployment, state)
        learned, unread = await learn(deployment, before, software)
        updates = known_updates(deployment, before, software, learned)
        chosen = await choose(deployment, before, updates)
        state = await current_state(deployment, before, request=chosen.request)
        await refuse_foreseen(Context(deployment.fleet, state.desired, state.observed, approve, emit))
        report = plan_report(deployment, state)
        notes = (*_outages(state, report.plan), *chosen.notes, *unread)
        report = replace(report, notes=notes, suggestions=(), clear_text=(), engine=None)
        show(
            Preview(
                tuple(_running(before, software)), updates, await with_script_notes(deployment, state, report)
            )
        )
        done: list[StepResult] = []
        checks: list[Check] = []
        if report.plan:
            text = tr("carry out this plan?")
            await confirm(
                approve, question(text, applications=report.applications), next=tr("run the command again")
            )
            try:
                done, state, checks = await run_plan(deployment, state, approve, emit, command="update")
            except Harm as harm:
                raise await _stopped(deployment, before, harm, approve, emit) from harm
            except EngineError, RefusedError, SpecError:
                await _undo_unproven(deployment, before, chosen.request.packages, approve, emit)
                raise
            if chosen.request.engine != before.request.engine and all(check.ok for check in checks):
                for failed in (await backups.set_up(deployment, state, emit)).errors:
                    emit(
                        Note(
                            tr(
                                "warning  backups are not set up: {what}. {next}",
                                what=failed.what,
                                next=failed.next,
                            )
                        )
                    )
            state, software = await state_and_software(deployment, thorough=True)
            updates = known_updates(deployment, state, software, learned)
        if chosen.obstacle and all(check.ok for check in checks):
            raise chosen.obstacle
        seconds = time.monotonic() - started
        return UpdateResult(seconds, chosen.fixes, tuple(done), tuple(checks), updates, tuple(unread))


async def _require_healthy(deployment: Session, state: State) -> None:
    """The steps of an interrupted change of the engine are no obstacle."""
    desired, observed = state.desired, state.observed
    health = (await assess(deployment, state)).health
    is_upgrading = any(awaits_engine(desired, observed, node) for node in desired.nodes)
    is_installed = all(desired.hosts[node.host].engine for node in desired.nodes)
    continues = is_upgrading and is_installed and not deployment.edit.waits
    ended_by_update = ("module-versions", *(("drift", "drift-unknown") if continues else ()))
    if problems := [p for p in health.problems if p.kind not in ended_by_update]:
        raise RefusedError(
            tr("an update needs a deployment that is ok. {problem}", problem=problems[0].text),
            where=str(deployment.file),
            next=tr("{step}, then run the command again", step=health.next or Run("status")),
        )
    differs = any(not step.args.get("optional") for step in whole_plan(desired, observed))
    if deployment.rotating or (differs and not continues):
        raise RefusedError(
            tr("the deployment differs from its file"),
            where=str(deployment.file),
            next=tr("{apply}, then run the command again", apply=Run("apply")),
        )


def _running(state: State, software: Software) -> Iterator[str]:
    def title(host: str, node: str) -> str:
        engine = state.observed.views[node].engine
        package = software[host].packages.get(engine.server) if host in software else None
        return f"{engine.name} ({package.name} {package.version})" if package else engine.name

    for name, hosts in by_key((title(n.host, n.name), n.host) for n in state.desired.nodes).items():
        yield f"{name}: {listed(dict.fromkeys(hosts))}"


def _outages(state: State, plan: Plan) -> Iterator[str]:
    replaced = {step.args["from"] for step in plan if step.action == "switchover"}
    restarted = (state.desired.node(step.node) for step in plan if step.action == "restart")
    if nodes := [n.name for n in restarted if is_primary(state.observed, n) and n.name not in replaced]:
        yield tr(
            "OUTAGE: no failover replaces {nodes}, so its clients get errors until it has restarted",
            nodes=listed(nodes),
        )
    if hosts := [step.host for step in plan if step.action == "restart-proxy"]:
        yield tr(
            "the proxy on {hosts} closes its connections once, and clients reconnect", hosts=listed(hosts)
        )


async def _undo_unproven(
    deployment: Session, before: State, hosts: Iterable[str], approve: Approve, emit: Emit
) -> None:
    """A node that crashes must not meet a package that no node has started with."""
    with suppress(RedkeepError):  # the first error is the one to show
        async with deployment.locked("update"):
            state = await current_state(deployment, before, engine=False)
            context = Context(deployment.fleet, state.desired, state.observed, approve, emit)
            for host in hosts:
                if is_unproven(state.desired, state.observed, host):
                    await undo_package(context, host, before.installed[host].package)


async def _stopped(
    deployment: Session, before: State, harm: Harm, approve: Approve, emit: Emit
) -> RedkeepError:
    """The server runs its previous program again. The hosts must also record the previous engine."""
    state = await current_state(deployment, before)
    if whole_plan(state.desired, state.observed):
        await run_plan(deployment, state, approve, emit, command="update")
    return harm.as_bad_update()


async def learn_fixes(spec: Spec, file: Path, approve: Approve) -> dict[str, Any]:
    """For ``redkeep watch``: asks the sources of fixes, so that ``status`` and ``check`` know the answer."""
    async with open_deployment(
        spec, file, save_state=False, as_running=True, approve=approve, proxies=True
    ) as deployment:
        deployment.require_created()
        _, unread = await learn(deployment, *await state_and_software(deployment, thorough=True))
    return {"unread": unread}
