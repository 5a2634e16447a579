"""``redkeep apply``: makes the servers match the deployment file.

A second run finishes interrupted work, and otherwise changes nothing. The steps of a plan are grouped into stages
(``model/plan.py``), and ``run/converge.py`` runs one stage after the other.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from redkeep.hosts.ssh.sessions import Sessions
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, Emit, Note, confirm, question
from redkeep.model.health import Health
from redkeep.model.plan import Plan
from redkeep.model.state.missedchanges import hosts_behind
from redkeep.model.values import Value
from redkeep.planning.derive import State
from redkeep.planning.edits.unsafesettings import (
    check_passwordless,
)
from redkeep.planning.planner import plan as whole_plan
from redkeep.planning.request import Request
from redkeep.run.converge import StepResult
from redkeep.run.health.assess import assess
from redkeep.run.observing import current_state
from redkeep.run.opening import open_deployment
from redkeep.run.readahead import read_backups_ahead
from redkeep.run.removedhosts import RemovedHosts, contact_removed
from redkeep.run.session import Session
from redkeep.run.steps import Context
from redkeep.run.steps.replication.roles import wait_for_take_back
from redkeep.run.steps.restarts.reboot import finish_interrupted_reboots
from redkeep.run.verify import Check, Verified
from redkeep.run.window import forget_doubts
from redkeep.state import members
from redkeep.tasks import in_background
from redkeep.usecases.apply.crowdedhosts import offer_lower_limit
from redkeep.usecases.apply.engine import report_repository
from redkeep.usecases.apply.entering import begin_apply
from redkeep.usecases.apply.hungnodes import hung_nodes
from redkeep.usecases.apply.neededtools import Lack, install_offered, lacks
from redkeep.usecases.apply.originals import refuse_running_originals
from redkeep.usecases.apply.plan import (
    PlanReport,
    ShowPlan,
    check_applicable,
    client_warnings,
    observe_for_plan,
    plan_report,
    reads_of_plan,
    with_script_notes,
    with_window,
)
from redkeep.usecases.apply.preflight import raise_for_errors, run_preflight
from redkeep.usecases.apply.removals import check_removals, fence_lost_hosts, stop_old_servers
from redkeep.usecases.apply.risks import confirm_risks
from redkeep.usecases.apply.runplan import run_plan, silent_servers, wait_for_checks
from redkeep.usecases.apply.services import (
    AskSecret,
    Outcome,
    Service,
    confirm_all,
    copy_programs,
    gather_secrets,
    set_up_all,
    typed_passwords,
)
from redkeep.usecases.apply.survivingdata import Store
from redkeep.usecases.apply.withouthosts import (
    missed_now,
    still_behind,
)
from redkeep.usecases.endpoint import (
    check_proxy_removals,
    require_proxies_for,
)
from redkeep.usecases.update.brokenpackage import undo_broken_packages
from redkeep.usecases.url import Endpoint, application_lines, endpoints


class ApplyOptions(Value):
    #: the hosts that the user gave to --remove and --lost
    remove: Collection[str] = ()
    lost: Collection[str] = ()
    #: for these three, see ``open_deployment``
    sessions: Sessions | None = None
    base: str | None = None
    adopt: str | None = field(default=None, repr=False)

    @property
    def request(self) -> Request:
        lost = frozenset(self.lost)
        return Request(lost, lost | frozenset(self.remove), takes_over=self.adopt is not None)

    def open(self, spec: Spec, file: Path, approve: Approve) -> AbstractAsyncContextManager[Session]:
        return open_deployment(
            spec,
            file,
            save_state=True,
            approve=approve,
            sessions=self.sessions,
            base=self.base,
            adopt=self.adopt,
            proxies=True,
            reads_accounts=True,
            reads=reads_of_plan(self.request),
        )


class ApplyResult(Verified, Value):
    changed: bool
    seconds: float
    steps: tuple[StepResult, ...]
    checks: tuple[Check, ...]
    endpoints: tuple[Endpoint, ...]
    #: connection details for applications, as lines of text
    application: tuple[str, ...] = ()
    #: the names of interrupted commands (reshard, switchover) that ``resume.py`` must finish
    unfinished: tuple[str, ...] = ()
    #: what ``redkeep status`` would say
    health: Health | None = None
    #: the hosts that were off
    left_out: tuple[str, ...] = ()
    outcomes: tuple[Outcome, ...] = ()

    @property
    def not_set_up(self) -> list[dict[str, str]]:
        return [
            {"service": outcome.name, "what": error.what, "where": error.where, "next": error.next}
            for outcome in self.outcomes
            for error in outcome.errors
        ]

    @property
    def problems(self) -> tuple[str, ...]:
        return self.health.texts if self.health else ()

    def as_json(self) -> dict[str, Any]:
        return self.as_dict(
            "changed",
            "seconds",
            "steps",
            "verified",
            "problems",
            "health",
            "endpoints",
            "application",
            "left_out",
            "not_set_up",
        )


async def apply(
    spec: Spec,
    file: Path,
    options: ApplyOptions,
    *,
    approve: Approve,
    emit: Emit,
    show: ShowPlan = lambda _: None,
    services: Sequence[Service] = (),
    ask: AskSecret | None = None,
    store: Store | None = None,
) -> ApplyResult:
    """Raises ``RefusedError``, ``LockedError``, ``HostUnreachable``, or the error of a step."""
    started = options.sessions.begun if options.sessions else time.monotonic()
    async with (
        typed_passwords(spec, file, ask),
        options.open(spec, file, approve) as deployment,
        contact_removed(deployment, options.lost) as removed,
        AsyncExitStack() as ending,
    ):
        run = _Run(deployment, removed, approve, emit, show, store)
        state = await run.observe(options.request)
        state, plan = await run.plan(state)
        await gather_secrets(services, deployment, state, ask)
        checks: list[Check] = []
        confirmed: dict[Service, Outcome] = {}
        early: Health | None = None
        if not plan and not deployment.rotating:  # steps can become necessary while the servers get ready
            report_repository(state, emit)
            async with in_background(confirm_all(services, deployment, state, emit)) as (confirming,):
                state, plan, checks = await run.wait_until_ready(state)
                if not plan:
                    await run.record_without_steps(state, checks)
                    if spec.backup and (not confirming.done() or confirming.result()):
                        early = await _synced_health(
                            deployment, state, hosts=False
                        )  # while the store is tested
                    confirmed = await confirming
        done: list[StepResult] = []
        if has_work := bool(plan) or deployment.rotating:
            lacking = await run.ask(state, plan)
            ending.enter_context(deployment.journal("apply").running())
            state = await run.install(state, plan, lacking)
            # Only a new deployment can spare the link: any other ``apply`` might be ending an outage.
            early_services = services if _is_all_new(state) else ()
            async with in_background(copy_programs(early_services, deployment, state, emit)) as (copying,):
                done, state, checks = await run.carry_out(state, copying)
        await asyncio.gather(run.save_members(state), forget_doubts(deployment, state))
        is_ready = not has_work or all(c.ok for c in checks)
        outcomes = await set_up_all(services if is_ready else (), deployment, state, emit, confirmed)
        if early and not early.texts and all(outcome.was_in_order for outcome in outcomes):
            health = early
        else:
            health = await _synced_health(deployment, state, hosts=bool(spec.backup))
        await deployment.end_changes(is_synced=True)
        return _result(deployment, state, started, done, checks, outcomes, health)


@dataclass
class _Run:
    """The parts of one ``apply``, in their order."""

    deployment: Session
    removed: RemovedHosts
    approve: Approve
    emit: Emit
    show: ShowPlan
    store: Store | None
    _client_warnings: tuple[str, ...] = ()
    #: the plan that the user has seen already
    _shown: Plan | None = None
    #: the removed hosts that answer, and whose old servers could not be stopped
    _not_stopped: frozenset[str] = frozenset()

    async def observe(self, request: Request) -> State:
        state = await observe_for_plan(self.deployment, request)
        self._client_warnings = await client_warnings(self.deployment, state)
        state = await begin_apply(self.deployment, state, self.approve, self.emit)
        if await undo_broken_packages(self.deployment, state, self.approve, self.emit):
            state = await current_state(self.deployment, state)
        return await offer_lower_limit(self.deployment, state, self.approve)

    async def plan(self, state: State) -> tuple[State, Plan]:
        """A host that was unreachable when it was removed still has its servers. They are stopped if it answers now."""
        deployment = self.deployment
        await check_applicable(deployment, state)
        check_proxy_removals(deployment)
        plan = whole_plan(state.desired, state.observed)
        require_proxies_for(deployment, state, plan)
        with_old_servers = await self.removed.with_old_servers(state)
        if not (with_old_servers or state.outline.returned_hosts):
            return state, plan
        check_removals(deployment, state)
        report = plan_report(deployment, state, self._client_warnings, tuple(with_old_servers))
        self.show(await with_window(deployment, state, report))
        state = await stop_old_servers(deployment, state, with_old_servers, self.approve, self.emit)
        self._shown, self._not_stopped = plan, frozenset(with_old_servers) - state.request.cleaned
        return state, whole_plan(state.desired, state.observed)

    async def wait_until_ready(self, state: State) -> tuple[State, Plan, list[Check]]:
        deployment = self.deployment
        context = Context(deployment.fleet, state.desired, state.observed, self.approve, self.emit)
        await finish_interrupted_reboots(context, deployment.unfinished.requests.get("restart", {}))
        if await wait_for_take_back(context):
            state = await current_state(deployment, state)
        state, plan, checks = await wait_for_checks(deployment, state, self.emit)
        if plan:
            await check_applicable(deployment, state)
        return state, plan, checks

    async def ask(self, state: State, plan: Plan) -> list[Lack]:
        deployment = self.deployment
        report = plan_report(deployment, state, self._client_warnings)
        if self.store:
            report = replace(report, data=await self.store.lines(deployment, state, report.plan))
        if plan != self._shown or report.data:
            check_removals(deployment, state)
            self.show(
                await with_window(deployment, state, await with_script_notes(deployment, state, report))
            )
        if hung := [node.name for node in hung_nodes(state)]:
            text = tr(
                "No answer from {nodes}. If it hangs, first run: {restart}",
                nodes=" ".join(hung),
                restart=Run("restart", *hung),
            )
            self.emit(Note(text))
        if self.store:
            await self.store.confirm_empty(deployment, state, self.approve)
            await self.store.confirm_stale(deployment, state, self.approve)
        await refuse_running_originals(deployment, state, self.approve)
        return await _confirm_plan(deployment, state, report, self.approve, self.emit)

    async def install(self, state: State, plan: Plan | None, found: list[Lack]) -> State:
        """Installs the missing programs. The steps can differ afterwards, because a host can then have a firewall."""
        if await install_offered(self.deployment, state, found, self.approve, self.emit):
            state = await current_state(self.deployment, state)
            left = await lacks(self.deployment, state, plan, may_offer=False)
            raise_for_errors([lack.finding for lack in left])
        return state

    async def carry_out(
        self, state: State, copying: asyncio.Task[None]
    ) -> tuple[list[StepResult], State, list[Check]]:
        """Runs the next stage, and observes again, until the plan is empty."""
        deployment = self.deployment
        members.save(deployment.local_state, state.identity, done=False, proxies=deployment.proxies.in_file)
        fence_lost_hosts(deployment, state, self.emit)
        if self.store and self.store.prepare:
            await self.store.prepare(deployment, state)
        return await run_plan(
            deployment,
            state,
            self.approve,
            self.emit,
            command="apply",
            unchecked=silent_servers(state),
            store=self.store,
            copying=copying,
        )

    async def record_without_steps(self, state: State, checks: list[Check]) -> None:
        """Updates the hosts' records, for example after a command was interrupted behind its last step."""
        deployment, unfinished = self.deployment, self.deployment.unfinished
        if (
            deployment.edit.waits or deployment.spec.hosts_alert
        ):  # a new heartbeat needs programs, but no step
            found = await lacks(deployment, state, None)
            raise_for_errors([lack.finding for lack in found])
            await self.install(state, None, [lack for lack in found if lack.blocks])
        for command in unfinished.requests.keys() & (
            {"apply"} if state.request.left_out else {"apply", "restart"}
        ):
            async with deployment.locked("apply"):
                await unfinished.put(command, None)
        if not unfinished.has_recorded(deployment.spec):
            async with deployment.locked("apply"):
                await unfinished.record_applied(deployment.spec, missed_now(deployment, state))
        if all(c.ok for c in checks) and still_behind(deployment, state) != hosts_behind(unfinished.requests):
            async with deployment.locked("apply"):
                await unfinished.put_behind(still_behind(deployment, state))
        unfinished.note_seen()

    async def save_members(self, state: State) -> None:
        left = (self.removed.names - (await self.removed.reachable()).keys()) | self._not_stopped
        local_state, proxies = self.deployment.local_state, self.deployment.proxies.in_file
        members.save(local_state, state.identity, done=True, unreachable=left, proxies=proxies)


def _is_all_new(state: State) -> bool:
    observed = state.observed
    return not (observed.views or observed.adopted or any(f.started_folders for f in observed.facts.values()))


async def _synced_health(deployment: Session, state: State, *, hosts: bool) -> Health:
    """Asks the nodes again, and with ``hosts`` also the hosts. Meanwhile, the hosts sync their disks."""

    async def judge() -> Health:
        read_backups_ahead(deployment.spec, deployment.fleet)
        present = await current_state(deployment, state, hosts=hosts, engine=False)
        return (await assess(deployment, present)).health

    health, _ = await asyncio.gather(judge(), deployment.sync_disks())
    return health


def _result(
    deployment: Session,
    state: State,
    started: float,
    done: list[StepResult],
    checks: list[Check],
    outcomes: tuple[Outcome, ...],
    health: Health,
) -> ApplyResult:
    return ApplyResult(
        bool(done) or any(outcome.is_new for outcome in outcomes),
        time.monotonic() - started,
        tuple(done),
        tuple(checks),
        endpoints(state),
        application_lines(deployment, state),
        tuple(sorted(deployment.unfinished.requests.keys() & {"reshard", "switchover"}))
        if not state.request.left_out
        else (),
        health,
        tuple(sorted(state.request.left_out)),
        outcomes,
    )


async def _confirm_plan(
    deployment: Session, state: State, report: PlanReport, approve: Approve, emit: Emit
) -> list[Lack]:
    """Runs the preflight checks, and asks the user to accept the risks and confirm the plan. Returns what hosts lack."""
    spec, plan = deployment.spec, report.plan
    check_passwordless(spec, state.addresses)
    found = await lacks(deployment, state, plan)
    findings = [*(lack.finding for lack in found), *await run_preflight(deployment, state, plan)]
    for finding in findings:
        if finding.severity == "warning" and not report.is_about_default(finding):
            emit(Note(tr("warning  {problem}. {fix}", problem=finding.statement, fix=finding.fix)))
    raise_for_errors(findings)
    await confirm_risks(deployment, state, approve)
    removals = sum(s.destructive for s in plan)
    detail = tr("servers to remove: {removals}; their data is kept", removals=removals) if removals else ""
    if removals and not (spec.rdb or spec.aof):
        detail = tr("servers to remove: {removals}", removals=removals)
    text = tr("create {name}?", name=spec.name) if report.is_new else tr("carry out this plan?")
    approval = question(text, detail, applications=report.applications)
    await confirm(
        approve,
        approval,
        where=str(deployment.file),
        next=tr("to see the plan again: {plan}", plan=Run("plan")),
    )
    return found
