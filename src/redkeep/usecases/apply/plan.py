"""``redkeep plan``: reports what ``apply`` would do and why, and which failures the deployment would then survive."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from redkeep.errors import RefusedError
from redkeep.messages import joined, tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.edit import KeyChange
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve
from redkeep.model.failover.survival import Survival
from redkeep.model.finding import Finding
from redkeep.model.plan import Plan
from redkeep.model.topology import Unreachable
from redkeep.model.values import Value
from redkeep.planning.accounts.applicationchanges import (
    locked_out_clients,
)
from redkeep.planning.accounts.rights import account_lines
from redkeep.planning.backup.verificationtraffic import verification_downloads, verification_note
from redkeep.planning.datafiles.datadisk import check_data_disks
from redkeep.planning.derive import State
from redkeep.planning.edits.unsafesettings import check_passwordless
from redkeep.planning.endpoint.proxies import check_proxies, proxy_details
from redkeep.planning.engine.option import Option
from redkeep.planning.engine.upgrade import suggested_restarts
from redkeep.planning.failover.successor import successor_steps
from redkeep.planning.failover.survival import failure_outcomes, placement_risk
from redkeep.planning.failover.switchover import primary_hints
from redkeep.planning.firewall.cloudcommands import cloud_commands
from redkeep.planning.firewall.rules import InboundRule, open_ports_warning, security_group_rules
from redkeep.planning.growth.allowed import check_identity
from redkeep.planning.health.hosts import backup_setup_problem
from redkeep.planning.identity import stored_membership
from redkeep.planning.memory.capacity import check_keys_fit, memory_overflows
from redkeep.planning.memory.maxmemory import left_to_others, memory_limit, reserve_note, running_limit
from redkeep.planning.migrate.facts import OldView
from redkeep.planning.migrate.texts import status_of
from redkeep.planning.network.dnsnames import lost_names
from redkeep.planning.network.networks import with_network_zones
from redkeep.planning.network.traffic import monthly_bytes
from redkeep.planning.placement.removal import check_leaving_nodes
from redkeep.planning.planner import plan as whole_plan
from redkeep.planning.replication.synccost import plan_bytes
from redkeep.planning.request import Request
from redkeep.planning.slots.scaling import (
    TransferSize,
    scaling_moves,
    scaling_steps,
    sync_size,
    total_move_size,
)
from redkeep.planning.takeover.plan import check_takeover
from redkeep.planning.takeover.sockets import open_socket_notes
from redkeep.planning.window.summary import WindowStatus
from redkeep.run.edits.checks import application_clients, lines_of, require_harmless
from redkeep.run.health.networkcut import cut_of
from redkeep.run.leftout import leave_out_missing
from redkeep.run.migrate.observing import facts_in
from redkeep.run.migrate.storing import stored_migration
from redkeep.run.observing import current_state
from redkeep.run.olderfile import older_file_risk
from redkeep.run.opening import open_deployment
from redkeep.run.preconditions import check_hosts, refuse_outdated_adopted_file
from redkeep.run.readahead import Read
from redkeep.run.removedhosts import contact_removed
from redkeep.run.session import Session
from redkeep.run.slots.moduledata import require_movable
from redkeep.run.window import window_status
from redkeep.state.lock import require_no_turn
from redkeep.state.secrets.passwords import (
    password_from_environment,
    require_same_backup_key,
    unset_variables,
)
from redkeep.state.unfinished import restarts_left, restore_status, unfinished_lines
from redkeep.usecases.apply.differing import replicas_to_copy
from redkeep.usecases.apply.engine import settle_engine
from redkeep.usecases.apply.firstwords import first_words, refuse_taken_name
from redkeep.usecases.apply.neededtools import lacks
from redkeep.usecases.apply.pending import pending_work
from redkeep.usecases.apply.plannotes import application_impact, plan_notes, roles_after_plan
from redkeep.usecases.apply.preflight import PATH_RULES, run_preflight
from redkeep.usecases.apply.risks import risk_findings
from redkeep.usecases.apply.services import Service, gather_secrets, missing_findings
from redkeep.usecases.apply.survivingdata import Store
from redkeep.usecases.endpoint import require_proxies_for
from redkeep.usecases.growth import clients_to_move, cluster_warnings
from redkeep.usecases.loadedscripts import script_notes


class PlanReport(Value):
    """A plan with the information that the user needs to approve it."""

    spec: Spec
    plan: Plan
    survives: tuple[Survival, ...]
    #: the rules that the cloud's security group needs
    firewall_rules: tuple[InboundRule, ...]
    #: which addresses the servers give to other nodes, and why
    address_reason: str
    #: "on" or "off", followed by the reason
    tls: str
    #: the kinds of traffic that go unencrypted over public addresses
    clear_text: tuple[str, ...]
    #: addresses that are not in the deployment file, and where they were found
    detected_addresses: tuple[str, ...]
    notes: tuple[str, ...]
    suggestions: tuple[str, ...]
    #: changes that applications must adapt to
    applications: tuple[str, ...]
    #: estimated amount of data that moves between shards (``moves``), and that new replicas copy (``copies``)
    moves: TransferSize
    copies: TransferSize
    #: the bytes that cross networks: 0 for only the writes that restarting servers miss; ``None`` if no data does
    between_networks: int | None = None
    #: the bytes that all hosts send to each other over public addresses, without clients
    traffic_per_month: int = 0
    #: the servers of each shard, beginning with the primary; empty unless the deployment is new
    shards: tuple[tuple[str, ...], ...] = ()
    #: empty unless the deployment is new
    sentinels: tuple[str, ...] = ()
    #: hosts that left the deployment and still have their old servers, which ``apply`` stops first
    hosts_with_old_servers: tuple[str, ...] = ()
    #: the findings of ``preflight.py``; only ``redkeep plan`` sets them, because ``apply`` runs these checks later
    problems: tuple[Finding, ...] = ()
    #: the server software, and why it was chosen
    engine: Option | None = None
    #: what each account can do and still see
    accounts: tuple[str, ...] = ()
    #: the differences from the file that was applied last
    changes: tuple[KeyChange, ...] = ()
    #: whether a rotation has further phases, whose steps are not in ``plan`` yet
    rotating: bool = False
    #: whether a restore must end before ``apply``
    restoring: bool = False
    #: after a loss of hosts or disks: what becomes of the data of each shard
    data: tuple[str, ...] = ()
    #: the maxmemory of each server, in bytes; 0 for none
    memory_limit: int = 0
    #: what ``apply`` would do, in a line each; empty if it would change nothing
    pending: tuple[str, ...] = ()
    #: whether the hosts' timers store new writes
    backs_up_writes: bool = False
    #: the hosts that are off, and whose steps are therefore unknown
    left_out: frozenset[str] = frozenset()
    #: the sentences that stand before all else
    first: tuple[str, ...] = ()
    window: WindowStatus | None = None
    #: the notes for which the summary of a new deployment has a short form, such as the next two
    details: tuple[str, ...] = ()
    downloads: str = ""
    left_to_others: str = ""
    is_one_network: bool = False
    is_tls_by_addresses: bool = False

    def is_about_default(self, problem: Finding) -> bool:
        """Whether a warning follows only from ``maxmemory: auto``. The owner has not announced so much data."""
        return (problem.rule, problem.severity, self.spec.maxmemory) == ("preflight-disk", "warning", "auto")

    @property
    def is_new(self) -> bool:
        return bool(self.shards)

    @property
    def changes_members(self) -> bool:
        return any(
            step.action in ("start", "remove-node", "take-over", "enable-cluster", "change-tls")
            for step in self.plan
        )

    @property
    def open_ports_warning(self) -> str:
        return open_ports_warning(self.spec, self.firewall_rules)

    @property
    def security_group_commands(self) -> dict[str, str]:
        return cloud_commands(self.spec, self.firewall_rules)

    @property
    def blocked(self) -> bool:
        return any(f.severity == "error" for f in self.problems)

    @property
    def has_closed_path(self) -> bool:
        return any(f.rule in PATH_RULES for f in self.problems)

    def as_json(self) -> dict[str, Any]:
        return {
            "steps": [s.as_json() for s in self.plan],
            **self.as_dict("survives", "suggestions", "applications", "moves", "copies", "between_networks"),
            "addresses": self.address_reason,
            **self.as_dict("tls", "clear_text", "traffic_per_month"),
            "security_group": [r.as_json() for r in self.firewall_rules],
            "security_group_commands": self.security_group_commands,
            "notes": [*self.first, *self.detected_addresses, *self.notes],
            **self.as_dict("problems", "engine", "accounts", "changes", "data", "pending"),
            "expected_pause": self.window.pause.as_json() if self.window and self.window.pause else None,
        }


ShowPlan = Callable[[PlanReport], None]


async def plan(
    spec: Spec,
    file: Path,
    *,
    approve: Approve,
    adopt: str | None = None,
    store: Store | None = None,
    services: Sequence[Service] = (),
    exact: bool = False,
) -> PlanReport:
    """Observes all hosts and nodes, and returns the plan. Raises the same errors as ``apply`` before its first step.

    Unless the plan must be ``exact``, a password whose variable is not set counts as unchanged.
    """
    unset = {} if exact else unset_variables(spec.passwords, str(file), spec.accounts)
    request = Request(takes_over=adopt is not None)
    async with (
        open_deployment(
            spec,
            file,
            save_state=False,
            approve=approve,
            adopt=adopt,
            proxies=True,
            reads_accounts=True,
            unset=unset,
            reads=reads_of_plan(request),
        ) as deployment,
        contact_removed(deployment) as removed,
    ):
        if unset and deployment.local_state.load_secrets() is None:
            password_from_environment(*next(iter(unset.items())))  # raises the error of apply
        if spec.backup:
            require_same_backup_key(deployment.secrets_file)
        state = await observe_for_plan(deployment, request)
        clients = await client_warnings(deployment, state)
        state = leave_out_missing(deployment, state)
        await check_applicable(deployment, state)
        if risk := placement_risk(spec, state.placement):
            raise risk
        check_passwordless(spec, state.addresses)
        report = plan_report(deployment, state, clients, tuple(await removed.with_old_servers(state)))
        report = await with_window(deployment, state, await with_script_notes(deployment, state, report))
        require_proxies_for(deployment, state, report.plan)
        problems = [lack.finding for lack in await lacks(deployment, state, report.plan)]
        problems += [*await run_preflight(deployment, state, report.plan), *_unresponsive(state, report.plan)]
        if cut := not report.is_new and await cut_of(deployment.fleet, state):
            why = tr("apply cannot end a cut, and fails while it lasts")
            fix = cut.advice[0].action
            problems.append(Finding("plan-cut", "warning", tr("network"), cut.fact, why, fix))
        problems += risk_findings(deployment, state, report.plan)
        problems += missing_findings(await gather_secrets(services, deployment, state))
        data = await store.lines(deployment, state, report.plan) if store else ()
        if unset:
            note = tr(
                "not set here: {variables}. This plan assumes the passwords that the hosts have",
                variables=listed(unset),
            )
            report = replace(report, notes=(*report.notes, note))
        if not report.pending:
            pending = [line for service in services for line in await service.outdated(deployment, state)]
            report = replace(report, pending=tuple(pending))
        for review in [await service.review(deployment, state) for service in services if service.review]:
            problems += review.findings
            report = replace(
                report, notes=report.notes + review.notes, pending=report.pending + review.pending
            )
        return replace(report, problems=tuple(problems), data=data)


def reads_of_plan(request: Request) -> tuple[Read, ...]:
    """A takeover first waits for work on the hosts, so nothing can be read ahead."""
    return () if request.takes_over else ("observation", "package")


async def observe_for_plan(deployment: Session, request: Request) -> State:
    """Observes the deployment, and adds to the request: the engine, and the rest of an interrupted restart."""
    state = await current_state(deployment, request=replace(request, tries_settings=True))
    require_no_turn(state.observed)
    state = await settle_engine(deployment, state)
    remaining = restarts_left(deployment.unfinished, state.observed) | await replicas_to_copy(
        deployment, state
    )
    if remaining:
        state = await current_state(deployment, state, request=replace(state.request, to_restart=remaining))
    return state


async def client_warnings(deployment: Session, state: State) -> tuple[str, ...]:
    """Names the connected applications that the edited file locks out. Raises the error of ``cluster_warnings``."""
    warnings: list[str] = []
    if deployment.edit.touches("allow_from", "settings.unixsocket") and not state.observed.adopted:
        servers = (node for node, _ in state.desired.answering_servers(state.observed))
        clients = await application_clients(deployment, servers)
        warnings += dict.fromkeys(locked_out_clients(state.desired, state.observed, clients))
    if state.tls.on:
        warnings += lost_names(deployment.spec, deployment.edit)
    warnings += await cluster_warnings(deployment, state)
    if state.tls.goal != "both":
        warnings += await clients_to_move(deployment, state)
    return tuple(warnings)


def plan_report(
    deployment: Session, state: State, clients: Sequence[str] = (), removed_hosts: Sequence[str] = ()
) -> PlanReport:
    """Computes the plan and its explanations.

    ``clients`` is the result of ``client_warnings``. ``removed_hosts`` are hosts that are no longer in the deployment
    file, but still have their old servers.
    """
    spec, desired, observed = deployment.spec, state.desired, state.observed
    steps = whole_plan(desired, observed)
    # After ``redkeep release`` the hosts have no record of the deployment, so also look for running servers.
    existing = stored_membership(observed.hosts) is not None or bool(observed.views)
    hosts_with_old_servers = (*state.outline.returned_hosts, *removed_hosts)
    # A takeover of existing servers stores its last step as an unfinished switchover, but nothing was interrupted.
    switchovers = () if observed.adopted else deployment.unfinished.switchover
    scheduled = spec.backup and spec.backup.every
    roles = roles_after_plan(state, steps) or None
    migration = stored_migration(deployment)
    restore, _ = restore_status(deployment.unfinished, observed)
    limit = memory_limit(spec, state.placement, observed.facts, running_limit(spec, observed))
    notes = plan_notes(deployment, state, steps, hosts_with_old_servers, existing=existing)
    is_due = not (existing and steps) or deployment.edit.touches("backup", "maxmemory")
    downloads = verification_downloads(spec, observed, limit) if is_due else ""
    reserve = left_to_others(spec, state.placement, observed)
    return PlanReport(
        spec=spec,
        plan=steps,
        downloads=downloads,
        left_to_others=reserve,
        details=(
            verification_note(downloads),
            reserve and reserve_note(spec, state.placement, observed),
            *proxy_details(desired, observed),
        ),
        is_one_network=len({host.network for host in state.addresses.hosts.values()}) == 1,
        left_out=state.request.left_out,
        backs_up_writes=deployment.systemd and spec.backs_up_writes(state.expected_engine),
        memory_limit=limit,
        first=tuple(first_words(deployment)),
        pending=tuple(pending_work(deployment, state, steps, hosts_with_old_servers)),
        survives=failure_outcomes(with_network_zones(spec, observed.hosts), state.placement, roles),
        firewall_rules=security_group_rules(desired.spec, state.placement, state.addresses),
        address_reason=state.addresses.why,
        tls=f"{'on' if (state.tls.goal if state.tls.stage else state.tls.on) else 'off'}: {state.tls.why}",
        is_tls_by_addresses=state.tls.is_by_addresses,
        clear_text=state.tls.clear_text,
        detected_addresses=tuple(state.addresses.notes),
        notes=tuple(filter(None, [*notes, verification_note(downloads)])),
        suggestions=(
            *filter(None, [state.addresses.suggestion]),
            # These hints would take a host that was not contacted for one that is down.
            *(
                ()
                if deployment.fleet.unconfirmed - state.request.lost
                else primary_hints(desired, observed, switchovers)
            ),
            *filter(None, [restore, _survives_less(deployment, state, steps)]),
            *([status_of(facts_in(state, migration, OldView()), running=False).line] if migration else []),
            *unfinished_lines(deployment.unfinished, observed),
            *filter(None, [backup_setup_problem(desired, observed) if scheduled and not steps else ""]),
            *suggested_restarts(desired, observed),
            *open_socket_notes(spec, observed),
        ),
        applications=application_impact(deployment, state, steps, clients),
        hosts_with_old_servers=hosts_with_old_servers,
        engine=state.request.engine,
        accounts=account_lines(spec, state.expected_engine),
        changes=deployment.edit.changes,
        rotating=deployment.rotating,
        restoring=bool(restore),
        moves=total_move_size(desired, observed),
        copies=sync_size(desired, observed, steps),
        traffic_per_month=monthly_bytes(spec, state.placement, state.addresses, tls=state.tls.on),
        between_networks=plan_bytes(state, steps),
        shards=() if existing else tuple(tuple(n.name for n in s) for s in state.placement.shards),
        sentinels=() if existing else tuple(n.name for n in state.placement.sentinels),
    )


def _survives_less(deployment: Session, state: State, steps: Plan) -> str:
    """Names the clouds and zones whose loss the planned primaries survive, but not those after a rolling restart."""
    if not any((step.stage, step.action) == ("restart", "switchover") for step in steps):
        return ""
    spec = with_network_zones(deployment.spec, state.observed.hosts)
    planned, after = (
        failure_outcomes(spec, state.placement, r) for r in (None, roles_after_plan(state, steps))
    )
    survived = {each.loss for each in planned if each.writes_now}
    places = [
        each.loss
        for each in after
        if not each.writes_now and each.loss in survived and each.kind in ("zone", "cloud")
    ]
    if not places:
        return ""
    return tr(
        "with the primaries where this leaves them, the loss of {places} stops writes. To move them back afterwards: "
        "{switchover}",
        places=joined(", ", places),
        switchover=Run("switchover", "--restore").conditional,
    )


async def with_script_notes(deployment: Session, state: State, report: PlanReport) -> PlanReport:
    nodes = {step.node for step in report.plan if step.stage in ("switchover", "restart", "convert")}
    rebooted = {step.host for step in report.plan if step.action == "reboot"}
    nodes |= {node.name for node in state.desired.servers if node.host in rebooted}
    return replace(report, notes=(*report.notes, *await script_notes(deployment, state, nodes)))


async def with_window(deployment: Session, state: State, report: PlanReport) -> PlanReport:
    if not (window := await window_status(deployment, state)):
        return report
    notes = [tr("warning: {text}", text=line) for line in window.refusal_lines]
    if not report.is_new:
        notes[:0] = [tr("updates: {window}", window=window.pause.text)] if window.pause else []
        notes.insert(0, tr("updates: {window}", window=window.headline))
    return replace(report, window=window, notes=(*notes, *report.notes))


async def check_applicable(deployment: Session, state: State) -> None:
    """Raises ``RefusedError`` or ``SpecError`` if the deployment file cannot be applied to what runs now."""
    refuse_taken_name(deployment)
    check_hosts(state)
    check_takeover(state.desired, state.observed)
    refuse_outdated_adopted_file(deployment, state)
    check_identity(state.desired, state.observed, state.identity)
    check_data_disks(state.desired, state.observed)
    successors = [*successor_steps(state.desired, state.observed)] if state.request.lost else []
    check_leaving_nodes(state.desired, state.observed, successors)
    check_proxies(state.desired, state.observed)
    try:
        await _check_edit(deployment, state)
    except RefusedError as error:
        # The advice of that error is to edit the file, which would make an outdated copy look new.
        if "older-file" not in deployment.spec.accepted_risks and (
            older := older_file_risk(deployment, state)
        ):
            raise older from error
        raise


async def _check_edit(deployment: Session, state: State) -> None:
    await require_harmless(deployment, state)
    if list(scaling_steps(state.desired, state.observed)):  # its own refusals come first
        await require_movable(deployment.fleet, state, scaling_moves(state.desired, state.observed))
    if overflows := memory_overflows(state.desired, state.observed):
        spec = deployment.spec
        backlog = [("settings", "repl-backlog-size")] if "repl-backlog-size" in spec.settings else []
        instead = tr("add more shards") if spec.mode == "cluster" else tr("undo the edit")
        check_keys_fit(
            overflows, where=lines_of(deployment.file, [("maxmemory",), *backlog]), instead=instead
        )


def _unresponsive(state: State, plan: Plan) -> Iterator[Finding]:
    """Yields a warning for each node that might be running but does not answer. Its steps cannot be planned."""
    starting = {s.node for s in plan if s.action in ("start", "start-anew", "restart")}
    for node in state.desired.nodes:
        view = state.observed.nodes.get(node.name)
        if node.host in state.observed.left_out:
            continue
        if isinstance(view, Unreachable) and not view.refused and node.name not in starting:
            yield Finding(
                rule="plan-silent",
                severity="warning",
                subject=node.name,
                evidence=tr("it does not answer: {reason}", reason=view.reason),
                why=tr("the plan for this node is unknown until it answers"),
                fix=tr("run {check}", check=Run("check")),
            )
