"""Makes the deployment as its file says. The same again finishes what was interrupted, and then does nothing."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Collection, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from redkeep.errors import HostError, RefusedError
from redkeep.hosts.sessions import Sessions
from redkeep.model.events import Approval, Approve, Emit, Kind, Note, confirm, question, steps_of
from redkeep.model.plan import Plan
from redkeep.model.spec import Spec
from redkeep.model.topology import Unreachable
from redkeep.model.values import Value
from redkeep.planning.cluster import joined_again
from redkeep.planning.departure import check_departure
from redkeep.planning.identity import check_identity
from redkeep.planning.placing.safety import (
    check_firewall,
    check_passwordless,
    one_way_failover,
    open_to_strangers,
)
from redkeep.planning.placing.survival import refusal
from redkeep.planning.room import evictions, tight
from redkeep.planning.switchover import without_primary
from redkeep.planning.takeover import check_takeover, return_of_primary
from redkeep.planning.upgrade import check_upgrade
from redkeep.planning.whole import plan as whole_plan
from redkeep.run import members
from redkeep.run.converge import Done, Look, converge
from redkeep.run.deployment import Deployment, State
from redkeep.run.lock import require_free
from redkeep.run.moving.traffic import Traffic
from redkeep.run.opening import opened
from redkeep.run.preconditions import check_adopted, check_hosts, require_majority
from redkeep.run.removed import Found, removed
from redkeep.run.rotation import begin
from redkeep.run.secretsfile import make_password
from redkeep.run.steps import ACTIONS, Context
from redkeep.run.verify import Check, Verified, verify
from redkeep.usecases.destroy import take_down
from redkeep.usecases.plan import Planned, applications_of, look_with_restarts, planned, require_room
from redkeep.usecases.preflight import preflighted, refuse
from redkeep.usecases.status import problems_of
from redkeep.usecases.url import Endpoint, application_lines, endpoints

#: Seconds for everything to be ready after the last step: first votes, first copies, Sentinels' greetings.
READY_LIMIT = 90.0
#: Seconds between looks meanwhile.
SETTLE_LIMIT = 5.0
#: How often steps may show up in that time. More often, something undoes them.
_LATE = 3

#: Stages after which hosts must be looked at again; the others change servers only.
_HOST_STAGES = frozenset(
    {"engine", "host", "files", "start", "monitor", "restart", "remove", "clean", "tidy", ""}
)


Show = Callable[[Planned], None]
#: What a capability does on the hosts once they are as the file says: the timers of backups.
After = Callable[[Deployment, State, Emit], Awaitable[None]]


class Applied(Verified, Value):
    changed: bool
    seconds: float
    steps: tuple[Done, ...]
    checks: tuple[Check, ...]
    endpoints: tuple[Endpoint, ...]
    #: what an application is configured with, in lines
    application: tuple[str, ...] = ()
    #: commands that were cut off earlier; see ``resume``
    unfinished: tuple[str, ...] = ()
    #: as ``redkeep status`` lists them
    problems: tuple[str, ...] = ()

    def as_json(self) -> dict[str, Any]:
        return self.as_dict("changed", "seconds", "steps", "verified", "problems", "endpoints", "application")


async def apply(
    spec: Spec,
    file: Path,
    *,
    approve: Approve,
    emit: Emit,
    show: Show = lambda _: None,
    sessions: Sessions | None = None,
    base: str | None = None,
    remove: Collection[str] = (),
    lost: Collection[str] = (),
    after: After | None = None,
    adopt: str | None = None,
) -> Applied:
    """``remove``: hosts whose removal was confirmed by name; ``lost``: those that are lost for good. ``adopt``: as in
    ``opened``.

    Raises ``RefusedError`` if something was not confirmed, ``LockedError``, ``HostUnreachable``, and what a step raises."""
    begun = sessions.begun if sessions else time.monotonic()
    async with (
        opened(
            spec, file, keep=True, approve=approve, sessions=sessions, base=base, adopt=adopt
        ) as deployment,
        removed(deployment) as former,
    ):
        deployment.lost = frozenset(lost)
        deployment.confirmed = deployment.lost | frozenset(remove)
        state = await look_with_restarts(deployment)
        require_free(state.observed)
        await _primary_first(deployment, state, approve, emit)
        require_majority(deployment, state)
        deployment.require_all(state)
        check_hosts(state)
        check_takeover(state.desired, state.observed)
        check_adopted(deployment, state)
        check_identity(state.desired, state.observed, state.identity)
        check_departure(state.desired, state.observed)
        require_room(state, file)
        plan = whole_plan(state.desired, state.observed)
        back = await former.back(state)
        away = former.names - (await former.answering()).keys()
        shown = None
        if back or deployment.returned:
            shown = plan
            show(planned(deployment, state, tuple(back)))
            _check_removals(deployment, state)
            away = away | await _clean_returned(deployment, state, back, approve, emit)
            state = await deployment.look()
            plan = whole_plan(state.desired, state.observed)
        if not plan and not deployment.rotating:
            state, plan, checks = await _ready(deployment, state)
            if not plan:
                members.see(deployment.vault, state.identity, done=True, away=away)
                if after:
                    await after(deployment, state, emit)
                return _applied(deployment, state, begun, [], checks)
        if plan != shown:  # also where the removal of old servers left other steps
            show(planned(deployment, state))
            _check_removals(deployment, state)
        await _consent(deployment, state, plan, approve, emit)
        members.see(deployment.vault, state.identity, done=False)
        _shut_out(deployment, state, emit)
        done, state, checks = await carry_through(deployment, approve, emit, command="apply")
        members.see(deployment.vault, state.identity, done=True, away=away)
        if after and all(c.ok for c in checks):
            await after(deployment, state, emit)
        return _applied(deployment, state, begun, done, checks)


async def _primary_first(deployment: Deployment, state: State, approve: Approve, emit: Emit) -> None:
    """Nothing else is planned while a host is missing. But if it died in a switchover, no server accepts writes, and those
    that are left can go on."""
    silent = [name for name in state.observed.hosts if name not in state.observed.facts]
    missing = [name for name in silent if name not in deployment.lost]  # without those the plan does it
    if not missing or deployment.spec.mode == "cluster":
        return
    node = without_primary(state.desired, state.observed)
    if node is None:
        return
    risk = RefusedError(
        f"no server accepts writes, and {', '.join(missing)} cannot be reached: {node.name} is to be the primary",
        where="writes that only the missing servers have would be lost",
        next="start them; or write accept_risk: true into the deployment file, and apply again",
    )
    await accepted(approve, risk, deployment.spec)
    async with deployment.locked("apply"):
        context = Context(deployment.fleet, state.desired, state.observed, approve, emit)
        await ACTIONS["promote"](context, node.step("replicate", "promote", ""))
    emit(Note(f"{node.name} is the primary now, and accepts writes"))


async def carry_through(
    deployment: Deployment,
    approve: Approve,
    emit: Emit,
    *,
    command: str,
    restarts: Mapping[str, str] | None = None,
) -> tuple[list[Done], State, list[Check]]:
    """Takes the lock, carries out the plan, and continues a change of passwords or the CA if one is being
    changed: each of their states is left only when every node was seen to be well in it.

    ``restarts``: what to store of those that were asked for (node -> run ID) until they are done."""
    deployment.remember()
    done: list[Done] = []
    async with deployment.locked(command):
        await deployment.check_passwords()
        if command == "apply":
            await deployment.unfinished.applying(deployment.spec)
        if restarts:
            await deployment.unfinished.put("restart", restarts)
        late = 0
        while True:
            state = await _carry_out(deployment, approve, emit, done, command)
            state, plan, checks = await _ready(deployment, state)
            if plan and late < _LATE:
                late += 1
                continue
            if not all(c.ok for c in checks):
                if deployment.rotating:
                    emit(Note("old and new passwords and certificates both work; run it again to continue"))
                break
            if not deployment.next_passwords():
                break
            emit(Note("all nodes are ready; next step of the change of passwords or the CA"))
        if deployment.renew:
            await deployment.unfinished.put("restart", None)
    return done, state, checks


def _applied(
    deployment: Deployment, state: State, begun: float, done: list[Done], checks: list[Check]
) -> Applied:
    return Applied(
        bool(done),
        time.monotonic() - begun,
        tuple(done),
        tuple(checks),
        endpoints(deployment, state),
        application_lines(deployment, state),
        tuple(sorted(deployment.unfinished.requests.keys() & {"reshard", "switchover"})),
        tuple(problems_of(state.observed)),
    )


async def _ready(deployment: Deployment, state: State) -> tuple[State, Plan, list[Check]]:
    """Waits until all checks hold, at most ``READY_LIMIT`` seconds, and returns the last look with its plan.

    The plan has steps where the need for them showed late: a Sentinel is known to be gone only after a while.
    """
    deadline = time.monotonic() + READY_LIMIT
    while True:
        checks = await verify(deployment, state, seconds=SETTLE_LIMIT)
        if all(c.ok for c in checks) or time.monotonic() > deadline:
            return state, Plan(), checks
        state = await deployment.look()
        hosts = state.observed.hosts.items()
        if any(isinstance(facts, Unreachable) for name, facts in hosts if name not in deployment.lost):
            continue  # what it needs is not known until it answers
        if plan := whole_plan(state.desired, state.observed):
            return state, plan, checks


async def _carry_out(
    deployment: Deployment, approve: Approve, emit: Emit, done: list[Done], command: str
) -> State:
    """The loop, under the lock; it observes again first, because another operator may have changed something before.

    Adds to ``done`` what was done, and returns the last look.
    """
    state: State
    traffic = Traffic(folder=deployment.vault.folder)

    async def look(after: str) -> Look[Context]:
        nonlocal state
        # roles are compared with the servers' files, except in a Cluster
        roles = after == "replicate" and deployment.spec.mode != "cluster"
        state = await deployment.look(hosts=roles or after in _HOST_STAGES, engine=after == "engine")
        deployment.require_all(state)
        if not after:  # another command may have begun something while this one asked
            require_majority(deployment, state)
            if move := return_of_primary(state.desired, state.observed):
                await deployment.unfinished.put_switchover([move])
        if after == "engine":
            # which version a package is, one knows when it is there
            check_upgrade(state.desired, state.observed)
        if after in ("", "engine") and (risk := _one_way(state)):
            await accepted(approve, risk, deployment.spec)
        context = Context(
            deployment.fleet,
            state.desired,
            state.observed,
            approve,
            emit,
            {"sentinel": deployment.secrets.sentinel},
            traffic,
        )
        return Look(whole_plan(state.desired, state.observed), context)

    await converge(
        await look(""),
        look,
        emit=emit,
        journal=deployment.journal(command),
        done=done,
        actions=ACTIONS,
    )
    return state


def _one_way(state: State) -> RefusedError | None:
    """Known only when the engines are installed: a distribution decides which version its package is."""
    if len(state.desired.servers) < 2:
        return None
    serving = {n.host for n in state.desired.servers}
    return one_way_failover({h: i.engine for h, i in state.installed.items() if h in serving})


def _check_removals(deployment: Deployment, state: State) -> None:
    """An older copy of the deployment file does not name what was added since, and must not remove it.

    The removal of servers that this computer has seen is deliberate, and part of the plan. Raises ``RefusedError`` for
    others, unless their hosts were confirmed by name.
    """
    seen = members.read(deployment.vault).nodes
    unknown = [n for n in state.desired.leaving if n.name not in seen and n.host not in deployment.confirmed]
    if not unknown:
        return
    names = ", ".join(n.name for n in unknown)
    hosts = dict.fromkeys(n.host for n in unknown)
    logins = {h: deployment.lineup.entries.get(h, {}).get("entry", {}).get("ssh", "") for h in hosts}
    reached = ", ".join(f"{host} is {login}" for host, login in logins.items() if login)
    raise RefusedError(
        f"another computer added {names}, and the deployment file here does not name them",
        where=f"{deployment.file}: is it an older copy?" + (f" ({reached})" if reached else ""),
        next="to keep them, get the current file; to remove them: redkeep apply "
        + " ".join(f"--remove {host}" for host in hosts),
    )


def _shut_out(deployment: Deployment, state: State, emit: Emit) -> None:
    """A host that leaves and cannot be reached may only be cut off. With a new password for replication, its servers cannot
    copy data when it comes back, so that no Sentinel can promote them.

    The passwords of Sentinels and start gates stay: by them a former primary learns that there is another one, and stops
    taking writes (measured: 10 s after the network was repaired).
    """
    hosts = sorted({n.host for n in state.desired.leaving})
    lost = [host for host in hosts if host not in state.observed.facts]
    contents, role = deployment.contents, "replication"
    if lost and role not in contents.phases and role not in contents.given:
        deployment.take(begin(contents, {role: make_password()}))
        emit(Note(f"the password for replication changes, since {', '.join(lost)} may only be cut off"))


async def _clean_returned(
    deployment: Deployment, state: State, back: Found, approve: Approve, emit: Emit
) -> set[str]:
    """Hosts that could not be reached when they were taken out of the file lose their old servers. Their data is kept
    aside. ``back``: those that the file does not name. Returns those of ``back`` that could not be cleaned: a removed host
    with a broken disk must not prevent a change of the others."""
    failed = set()
    hosts = {name: (deployment.fleet.hosts[name], facts) for name, facts in deployment.returned.items()}
    found = {**hosts, **back}
    names = ", ".join(found)
    asked = Approval("ordinary", f"stop the old servers of {names}, and set their data aside?")
    await confirm(approve, asked, where=names, next="to see the plan again: redkeep plan")
    async with deployment.locked("apply"):
        # before they are stopped: killed in between, the next run finds them again
        context = Context(deployment.fleet, state.desired, state.observed, approve, emit)
        addresses = {a for name in back for a in state.identity.retired.get(name, ())}
        for step in joined_again(state.desired, state.observed, addresses):
            await ACTIONS["forget"](context, step)
        for name, (host, facts) in found.items():
            aside = f"{deployment.layout.base}.removed-{datetime.now(UTC):%Y%m%d-%H%M%S}"
            try:
                old = await take_down(deployment, host, facts, aside)
            except HostError as error:
                if name not in back:
                    raise
                failed.add(name)
                emit(Note(f"warning  {name}: its old servers could not be removed: {error.what}"))
                continue
            deployment.cleaned.add(name)
            folders = ", ".join(dict.fromkeys([aside, *(line for line in old if line[0] == "/")]))
            emit(Note(f"{name}: its old servers are stopped; their data is in {folders}"))
            for line in (line for line in old if line[0] != "/"):
                emit(Note(f"warning  {name}: {line}"))
    return failed


async def _consent(deployment: Deployment, state: State, plan: Plan, approve: Approve, emit: Emit) -> None:
    """Everything that the user has to know or accept before the first step."""
    spec = deployment.spec
    check_passwordless(spec, state.addresses)
    for risk in (
        refusal(spec, deployment.placement),
        open_to_strangers(spec, deployment.expected, tls=state.tls.on),
        evictions(tight(state.desired, state.observed)),
    ):
        if risk:
            await accepted(approve, risk, spec)
    if state.tls.clear_text and not state.observed.adopted:  # there it was so before
        text = "this goes in clear text over public addresses: " + "; ".join(state.tls.clear_text)
        await accepted(approve, RefusedError(text), spec, "clear-text")
    check_firewall(state.desired, state.observed.hosts, state.addresses)
    found = await preflighted(deployment, state, plan)
    for finding in found:
        if finding.severity == "warning":
            emit(Note(f"warning  {finding.subject}: {finding.evidence}. {finding.fix}"))
    refuse(found)
    count, destructive = len(list(plan)), sum(s.destructive for s in plan)
    detail = f"servers that are taken away: {destructive}; their data is kept aside" if destructive else ""
    changes = applications_of(deployment, state, plan)
    asked = question(f"carry out {steps_of(count)}?", detail, applications=changes)
    await confirm(approve, asked, where=str(deployment.file), next="to see the plan again: redkeep plan")


async def accepted(approve: Approve, risk: RefusedError, spec: Spec, kind: Kind = "risk") -> None:
    """Raises ``risk`` if it is not accepted."""
    hint = "write accept_risk: true into the deployment file, if you can live with that"
    if not spec.accept_risk and not await approve(Approval(kind, "continue anyway?", str(risk), hint)):
        risk.next = risk.next or hint
        raise risk
