"""``check --fix``: plans the safe repairs, shows them, carries out what was approved, and checks again."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import field
from typing import Any

from redkeep.doctor.check import CheckSource
from redkeep.doctor.repairs import HostRepair, Repair, RepairInput, Secret, host_repairs, repairs, steps
from redkeep.doctor.repairs.repair import ServerCommand
from redkeep.doctor.rulehelpers.logins import ReplicaLogin
from redkeep.doctor.rules import CheckResult
from redkeep.errors import EngineError, RefusedError, ReplyError, StuckError, WireError
from redkeep.hosts.base import Host
from redkeep.hosts.local import LocalHost
from redkeep.messages import tr, trn
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.events import Approval, Approve, Emit, Note
from redkeep.model.plan import Step
from redkeep.model.topology import NodeView
from redkeep.model.values import Value
from redkeep.observe.visits import Visitor
from redkeep.run.converge import Round, StepResult, converge
from redkeep.run.waiting import Pending, wait_for
from redkeep.state.journal import Journal
from redkeep.wire.client import Client
from redkeep.wire.nodeview import observe
from redkeep.wire.replies import pong_times, text

#: Maximum time for a repair to take effect.
_EFFECT_TIMEOUT_S = 45.0
_POLL_INTERVAL_S = 0.25

#: For CLUSTER FORGET and SENTINEL REMOVE: the error which means that there is nothing left to remove.
_ALREADY_DONE = {"FORGET": "unknown node", "REMOVE": "no such master"}


class RepairContext(Value):
    """``visitor`` connects and logs in to nodes. ``repairs`` has the repair for each step ID."""

    inputs: RepairInput
    visitor: Visitor
    repairs: Mapping[str, Repair | HostRepair]
    emit: Emit
    timeout_s: float = _EFFECT_TIMEOUT_S
    #: host name -> SSH session, for the hosts that the check examined
    host_sessions: Mapping[str, Host] = field(default_factory=dict)


async def repair(context: RepairContext, step: Step) -> None:
    """Runs the repair of one node.

    Raises ``EngineError`` if a precondition fails, the server refuses a command, or the repair has no effect.
    """
    planned = context.repairs[step.id]
    assert isinstance(planned, Repair)
    node = context.inputs.checkup.by_name[planned.node]
    if planned.contains_password and not context.inputs.trusts(node):
        raise RefusedError(
            tr("this node is not trusted with a password"),
            where=node.name,
            next=tr("pass its URL to {check}", check=Run("check")),
        )
    async with _connect(context, node) as client:
        for command, answer in planned.preconditions:
            if text(await client.call(*_resolve_secrets(context, command))) != answer:
                raise EngineError(
                    tr(
                        "{command} no longer returns {answer}: another client is changing this node",
                        command=_redacted(command),
                        answer=answer,
                    ),
                    where=node.name,
                    next=tr("wait until that client is done, then check again"),
                )
        try:
            await _send(context, node, client, planned.commands)
        except EngineError:
            with contextlib.suppress(EngineError, WireError):
                await _send(context, node, client, planned.undo)
            raise
    await _wait_for_effect(context, node, planned)


async def _send(
    context: RepairContext, node: Node, client: Client, commands: Sequence[ServerCommand]
) -> None:
    """Sends all commands in one write, so that the server gets all of them even if this process is killed."""
    answers = await client.pipeline([_resolve_secrets(context, command) for command in commands])
    for command, answer in zip(commands, answers, strict=True):
        if not isinstance(answer, ReplyError):
            continue
        refusal = answer.what
        if any(error in refusal.lower() and command[1] == word for word, error in _ALREADY_DONE.items()):
            continue
        for word in command:  # servers repeat the arguments of a command that they do not know
            if isinstance(word, Secret) and (value := context.inputs.resolve(word)):
                refusal = refusal.replace(value, str(word))
        if command != ("CONFIG", "REWRITE"):
            what = tr("the server refuses {command}: {refusal}", command=_redacted(command), refusal=refusal)
            raise EngineError(what, where=node.name, next=tr("fix it by hand"))
        warning = tr(
            "set, but not saved in its configuration file: {refusal}; write it there by hand", refusal=refusal
        )
        context.emit(Note(tr("warning  {node}: {warning}", node=node.name, warning=warning)))


def _resolve_secrets(context: RepairContext, command: ServerCommand) -> list[str]:
    return [context.inputs.resolve(w) if isinstance(w, Secret) else w for w in command]


def _redacted(command: ServerCommand) -> str:
    """Returns the command as text. A ``Secret`` is shown as the word PASSWORD."""
    return " ".join(map(str, command))


@contextlib.asynccontextmanager
async def _connect(context: RepairContext, node: Node) -> AsyncIterator[Client]:
    """Connects to the node with the same login as the check. Raises ``WireError`` if another server answers."""
    visit = context.inputs.checkup.visit(node)
    from_trusted = visit is not None and visit.login == "ok"
    async with context.visitor.connect(node.address, from_trusted) as session:
        if session.client is None:
            raise WireError(
                session.visit.detail or tr("no connection"), where=node.name, next=tr("check again")
            )
        run_id = node.live_view.run_id if node.live_view else ""
        if session.visit.run_id and session.visit.run_id != run_id:
            raise WireError(
                tr("a different server answers there now"), where=node.name, next=tr("check again")
            )
        yield session.client


async def _wait_for_effect(context: RepairContext, node: Node, planned: Repair) -> None:
    """If the repair has no effect in time, restores the old state where possible, and raises ``EngineError``."""
    if planned.confirmation is None:
        return
    names, limit = planned.confirmation.nodes, context.timeout_s
    timeout = min(limit, planned.timeout_s or limit)
    holds = planned.confirmation.holds
    views: dict[str, NodeView] = {}

    first_pong = 0

    async def has_effect() -> bool | Pending:
        nonlocal views, first_pong
        answers = await asyncio.gather(
            *(_view(context, context.inputs.checkup.by_name[name]) for name in names)
        )
        views = {name: view for name, view in zip(names, answers, strict=True) if view is not None}
        if not (planned.bus_id and holds(views)):
            return holds(views)
        # A link counts as connected while it still connects. Only a pong shows that the new address works.
        pong = max(await asyncio.gather(*(_last_pong(context, name, planned.bus_id) for name in names)))
        first_pong = first_pong or pong
        return pong > first_pong or Pending(progress=(1,))

    what = tr("the repair of {node} to take effect", node=node.name)
    if await wait_for(what, has_effect, stalled_after=timeout, poll=_POLL_INTERVAL_S):
        return
    if planned.undo:
        async with _connect(context, node) as client:
            await _send(context, node, client, planned.undo)
    state = tr("the change was reverted") if planned.undo else tr("the change was kept")
    hint = planned.hint or tr("is that address reachable from the other nodes? fix it by hand")
    if unreachable := ", ".join(name for name in names if name not in views):
        hint = tr(
            "{unreachable} does not answer: start it or let this computer connect to it, then run the command again",
            unreachable=unreachable,
        )
    what = tr(
        "no effect within {timeout:.0f} s ({rule}: {why}); {state}",
        timeout=timeout,
        rule=planned.rule,
        why=planned.why,
        state=state,
    )
    raise EngineError(what, where=node.name, next=hint)


async def _last_pong(context: RepairContext, name: str, node_id: str) -> int:
    """Returns when the node with this name last got a pong from that with the ID, or 0."""
    with contextlib.suppress(WireError, ValueError):
        async with _connect(context, context.inputs.checkup.by_name[name]) as client:
            return pong_times(await client.call("CLUSTER", "NODES")).get(node_id, 0)
    return 0


async def _view(context: RepairContext, node: Node) -> NodeView | None:
    try:
        async with _connect(context, node) as client:
            return await observe(client)
    except WireError:
        return None


async def repair_host(context: RepairContext, step: Step) -> None:
    """Runs a repair's shell script on a host, or on this computer. Raises ``HostError`` if a command fails."""
    planned = context.repairs[step.id]
    assert isinstance(planned, HostRepair)
    host = context.host_sessions[planned.login] if planned.login else LocalHost("local")
    await host.run(planned.script)


ACTIONS = {"repair": repair, "repair-machine": repair_host}


class FixResult(Value):
    """The final check and the completed repairs.

    ``by_apply`` is true if Redkeep manages the deployment, so that ``redkeep apply`` repairs its servers.
    """

    checked: CheckResult
    steps: tuple[StepResult, ...] = ()
    by_apply: bool = False

    @property
    def left(self) -> int:
        """Number of findings that need manual action."""
        return sum(f.severity != "info" for f in self.checked.report.findings)

    def as_json(self) -> dict[str, Any]:
        fix = {"changed": bool(self.steps), "steps": [d.as_json() for d in self.steps], "left": self.left}
        return {**self.checked.as_json(), "fix": fix | ({"next": Run("apply")} if self.by_apply else {})}


def _plan_repairs(
    checked: CheckResult, checkup: Checkup, visitor: Visitor, source: CheckSource, emit: Emit
) -> Round[RepairContext]:
    login, replica_login = visitor.logins.get(None), None
    # If the user gave several logins, it is not known which one is valid for a discovered node.
    if login is not None and login.password and len(set(visitor.logins.values())) == 1:
        replica_login = ReplicaLogin("" if login.user == "default" else login.user, login.password)
    local, findings = source.spec is not None and source.spec.is_local, checked.report.findings
    inputs = RepairInput(
        checkup, findings, replica_login, visitor.policy, visitor.named, visitor.own_ca, is_local=local
    )
    plan, by_id = steps(inputs, [*repairs(inputs), *host_repairs(inputs)])
    return Round(plan, RepairContext(inputs, visitor, by_id, emit, host_sessions=source.points.to_examine))


ShowRepairs = Callable[[Sequence[Repair | HostRepair]], None]


async def fix(
    source: AbstractAsyncContextManager[CheckSource],
    approve: Approve,
    emit: Emit,
    show: ShowRepairs = lambda _: None,
) -> FixResult:
    """Runs the safe repairs.

    If Redkeep manages the deployment, only kernel settings of the operator's computer are repaired. ``redkeep apply``
    repairs the rest. ``show`` receives the repairs that need approval.

    Raises ``RefusedError`` if the user does not approve them, and passes on the errors of the check and the repairs.
    """
    checked: CheckResult
    approved: set[str] = set()

    async def replan(_: str = "") -> Round[RepairContext]:
        """Checks and plans again. A repair can enable further repairs, which also need approval."""
        nonlocal checked
        checked, checkup, visitor = await check_source.check()
        current = _plan_repairs(checked, checkup, visitor, check_source, emit)
        if unapproved := current.plan.ids - approved:
            show([current.context.repairs[step.id] for step in current.plan if step.id in unapproved])
            question = trn("carry out {count} repair?", "carry out {count} repairs?", len(unapproved))
            if not await approve(Approval("ordinary", question)):
                what = (
                    tr("the remaining repairs were not approved")
                    if approved
                    else tr("nothing was done: the repairs were not approved")
                )
                raise RefusedError(
                    what, next=tr("{check} shows the findings, and changes nothing", check=Run("check"))
                )
            approved.update(unapproved)
        return current

    done: list[StepResult] = []
    async with source as check_source:
        initial = await replan()
        try:
            async with check_source.changing() if initial.plan else contextlib.nullcontext():
                await converge(initial, replan, emit=emit, journal=Journal(None), done=done, actions=ACTIONS)
        except (EngineError, WireError) as error:
            if kept := [
                f"{d.step.args['rule']} {d.step.node or d.step.host}" for d in done if d.status == "done"
            ]:
                error.what = tr(
                    "{what}. Other repairs stay in place: {repairs}", what=error.what, repairs=listed(kept)
                )
            raise
        except StuckError as error:  # its usual hint refers to the journal, but repairs write no journal
            error.next = tr(
                "another program undoes or ignores the repair: fix the problem by hand, as redkeep check advises"
            )
            raise
    return FixResult(checked, tuple(done), initial.context.inputs.checkup.spec is not None)
