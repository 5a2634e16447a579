"""``check --fix``: plans the safe repairs, shows them, carries out what was approved, and checks again."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import field
from typing import TYPE_CHECKING, Any

from redkeep.doctor.check import Source
from redkeep.doctor.repairs import Case, MachineRepair, Repair, Secret, machine_repairs, repairs, steps
from redkeep.doctor.repairs.base import Command
from redkeep.doctor.rules import Checked
from redkeep.doctor.rules.logins import Login
from redkeep.errors import EngineError, RefusedError, ReplyError, StuckError, WireError
from redkeep.hosts.base import Host
from redkeep.hosts.local import LocalHost
from redkeep.model.checkup import Node
from redkeep.model.events import Approval, Approve, Emit, Note
from redkeep.model.plan import Step
from redkeep.model.topology import NodeView
from redkeep.model.values import Value
from redkeep.observe.visits import Visitor
from redkeep.run.converge import Done, Look, converge
from redkeep.run.journal import Journal
from redkeep.wire.client import Client
from redkeep.wire.observe import observe
from redkeep.wire.replies import text

if TYPE_CHECKING:
    from redkeep.hosts.base import Host
    from redkeep.model.checkup import Checkup

#: Seconds that an effect may take, and between two checks of it.
SETTLE_LIMIT, POLL = 45.0, 0.25

_REWRITE: Command = ("CONFIG", "REWRITE")


class RepairContext(Value):
    """What was observed, how to connect to nodes, and the repair of each step."""

    case: Case
    visitor: Visitor
    repairs: Mapping[str, Repair | MachineRepair]
    emit: Emit
    limit: float = SETTLE_LIMIT
    #: sessions with the machines whose logins the user gave, by name
    machines: Mapping[str, Host] = field(default_factory=dict)


async def repair(context: RepairContext, step: Step) -> None:
    """Raises ``EngineError`` if a guard does not hold, the server refuses, or the repair has no effect."""
    wanted = context.repairs[step.id]
    assert isinstance(wanted, Repair)
    node = context.case.nodes[wanted.node]
    if wanted.sensitive and not context.case.may_see(node):
        raise RefusedError(
            "this node may not be shown a password", where=node.name, next="name it as a target"
        )
    async with _at(context, node) as client:
        for command, answer in wanted.guards:
            if text(await client.call(*_words(context, command))) != answer:
                raise EngineError(
                    f"{_shown(command)} does not say {answer} any more: somebody is at work there",
                    where=node.name,
                    next="wait until it ends, then check again",
                )
        try:
            await _say(context, node, client, wanted.commands)
        except EngineError:
            with contextlib.suppress(EngineError, WireError):
                await _say(context, node, client, wanted.undo)
            raise
    if wanted.settled is not None:
        settled, silent = await _settles(context, wanted)
        if not settled:
            await _take_back(context, node, wanted, silent)


async def _say(context: RepairContext, node: Node, client: Client, commands: Sequence[Command]) -> None:
    """All commands in one write, so that the server gets all of them even if this process is killed."""
    answers = await client.pipeline([_words(context, command) for command in commands])
    for command, answer in zip(commands, answers, strict=True):
        said = answer.what.lower() if isinstance(answer, ReplyError) else ""
        # the node is forgotten already, or the name is not watched any more
        done = ("unknown node" in said and command[1] == "FORGET") or (
            "no such master" in said and command[1] == "REMOVE"
        )
        if not isinstance(answer, ReplyError) or done:
            continue
        refusal = answer.what
        for word in command:  # servers repeat the arguments of a command that they do not know
            if isinstance(word, Secret) and (value := context.case.resolve(word)):
                refusal = refusal.replace(value, str(word))
        if command == _REWRITE:
            context.emit(
                Note(
                    f"warning  {node.name}: set, but not kept in its file: {refusal}; write it there by hand"
                )
            )
            continue
        raise EngineError(
            f"the server refuses {_shown(command)}: {refusal}", where=node.name, next="mend it by hand"
        )


def _words(context: RepairContext, command: Command) -> list[str]:
    return [context.case.resolve(w) if isinstance(w, Secret) else w for w in command]


def _shown(command: Command) -> str:
    return " ".join(map(str, command))


@contextlib.asynccontextmanager
async def _at(context: RepairContext, node: Node) -> AsyncIterator[Client]:
    """A connection to the node, with the same login as in the check. Raises ``WireError`` if another server answers."""
    seen = context.case.checkup.visit(node)
    vouched = seen is not None and seen.login == "ok"
    async with context.visitor.at(node.address, vouched) as met:
        if met.client is None:
            raise WireError(met.visit.detail or "no connection", where=node.name, next="check again")
        known = node.seen.run_id if node.seen else ""
        if met.visit.run_id and met.visit.run_id != known:
            raise WireError("another server answers there now", where=node.name, next="check again")
        yield met.client


def _limit(context: RepairContext, wanted: Repair) -> float:
    return min(context.limit, wanted.within or context.limit)


async def _settles(context: RepairContext, wanted: Repair) -> tuple[bool, tuple[str, ...]]:
    """Whether the repair had its effect in time, and the nodes that did not answer."""
    assert wanted.settled is not None
    deadline = asyncio.get_running_loop().time() + _limit(context, wanted)
    while True:
        names = wanted.settled.asks
        views = await asyncio.gather(*(_view(context, context.case.nodes[n]) for n in names))
        if wanted.settled.holds({n: v for n, v in zip(names, views, strict=True) if v is not None}):
            return True, ()
        if asyncio.get_running_loop().time() > deadline:
            return False, tuple(n for n, v in zip(names, views, strict=True) if v is None)
        await asyncio.sleep(POLL)


async def _view(context: RepairContext, node: Node) -> NodeView | None:
    try:
        async with _at(context, node) as client:
            return await observe(client)
    except WireError:
        return None


async def _take_back(context: RepairContext, node: Node, wanted: Repair, silent: Sequence[str]) -> None:
    """Restores the old state, if that is possible, and raises ``EngineError`` in any case."""
    if wanted.undo:
        async with _at(context, node) as client:
            await _say(context, node, client, wanted.undo)
    state = "it was set back" if wanted.undo else "it was left so"
    hint = "is that address reachable from the other nodes? mend it by hand"
    if silent:
        hint = f"{', '.join(silent)} does not answer: start it or let this machine through, then the same command again"
    raise EngineError(
        f"no effect within {_limit(context, wanted):.0f} s ({wanted.rule}: {wanted.why}); {state}",
        where=node.name,
        next=hint,
    )


async def repair_machine(context: RepairContext, step: Step) -> None:
    """Raises ``HostError`` where a command fails."""
    wanted = context.repairs[step.id]
    assert isinstance(wanted, MachineRepair)
    host = context.machines[wanted.login] if wanted.login else LocalHost("local")
    await host.run(wanted.script)


ACTIONS = {"repair": repair, "repair-machine": repair_machine}


class Fixed(Value):
    """What was done, and the check after it. ``by_apply``: Redkeep made the deployment."""

    checked: Checked
    steps: tuple[Done, ...] = ()
    by_apply: bool = False

    @property
    def left(self) -> int:
        """Number of findings that a person has to take care of."""
        return sum(f.severity != "info" for f in self.checked.report.findings)

    def as_json(self) -> dict[str, Any]:
        fix = {"changed": bool(self.steps), "steps": [d.as_json() for d in self.steps], "left": self.left}
        return {**self.checked.as_json(), "fix": fix | ({"next": "redkeep apply"} if self.by_apply else {})}


def _planned(
    checked: Checked, checkup: Checkup, visitor: Visitor, source: Source, emit: Emit
) -> Look[RepairContext]:
    login, given = visitor.logins.get(None), None
    # with several logins, it is not known which one fits a node that was not named
    if login is not None and login.password and len(set(visitor.logins.values())) == 1:
        given = Login("" if login.user == "default" else login.user, login.password)
    here = source.spec is not None and source.spec.is_local
    case = Case(
        checkup, checked.report.findings, given, visitor.policy, visitor.named, visitor.own_ca, is_here=here
    )
    plan, by_id = steps(case, [*repairs(case), *machine_repairs(case)])
    return Look(plan, RepairContext(case, visitor, by_id, emit, machines=source.points.machines))


Show = Callable[[Sequence[Repair | MachineRepair]], None]


async def fix(
    source: AbstractAsyncContextManager[Source], approve: Approve, emit: Emit, show: Show = lambda _: None
) -> Fixed:
    """In a deployment that Redkeep made, only kernel settings of this machine are changed here: apply does the rest.

    ``show`` gets the repairs that wait for approval. Raises ``RefusedError`` if it was not approved, and what the check and
    the repairs raise.
    """
    async with source as found:
        return await _fix(found, approve, emit, show)


async def _fix(source: Source, approve: Approve, emit: Emit, show: Show) -> Fixed:
    checked: Checked
    approved: set[str] = set()

    async def look(_: str = "") -> Look[RepairContext]:
        """One repair can make another one possible: that one is asked about, too."""
        nonlocal checked
        checked, checkup, visitor = await source.check()
        found = _planned(checked, checkup, visitor, source, emit)
        if fresh := found.plan.ids - approved:
            show([found.context.repairs[step.id] for step in found.plan if step.id in fresh])
            if not await approve(
                Approval("ordinary", f"carry out {len(fresh)} repair{'s' * (len(fresh) != 1)}?")
            ):
                done = "the rest was" if approved else "nothing was done: the repairs were"
                hint = "redkeep check shows the findings, and changes nothing"
                raise RefusedError(f"{done} not approved", next=hint)
            approved.update(fresh)
        return found

    done: list[Done] = []
    begin = await look()
    try:
        await converge(begin, look, emit=emit, journal=Journal(None), done=done, actions=ACTIONS)
    except StuckError as error:  # there is no journal of other people's deployments
        error.next = "another program there undoes or ignores it: repair it by hand, as redkeep check says"
        raise
    return Fixed(checked, tuple(done), begin.context.case.checkup.spec is not None)
