"""A planned change of primary, without losing a write.

A request is relative ("shard 2: another node"), so what it comes to is stored on the hosts before anything is done
(``unfinished``): these primaries hand over to these replicas. Run again after a cut, it goes on to that. Once done the note
is gone, and the next request is a new one. A request that names its node (``switchover local:7000``: away from there;
``--to local:7003``: to there) can be repeated: where that holds already there is nothing to do. It overrules what an earlier
run began.
"""

from __future__ import annotations

import re
import time
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any

from redkeep.errors import RefusedError, UsageError
from redkeep.model.events import Approve, Emit, Note, confirm, question
from redkeep.model.plan import Plan, Step
from redkeep.model.spec import Spec
from redkeep.model.values import Value
from redkeep.planning.applications import change_of_primary
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.switchover import (
    Move,
    asks_again,
    check_known,
    choose,
    displaced,
    exists,
    leads,
    primary_of,
    switchover_step,
    without_primary,
)
from redkeep.run.converge import Done, Look, converge
from redkeep.run.deployment import Deployment, State
from redkeep.run.measure import primaries, probing, shard_name
from redkeep.run.opening import opened
from redkeep.run.preconditions import require_majority
from redkeep.run.steps import ACTIONS, Context


class Request(Value):
    """``what``: a shard's number, a node, or a host (all primaries there); empty where there is one shard."""

    what: str = ""
    to: str | None = None
    restore: bool = False
    probe: bool = False
    #: only what an earlier run began
    resume: bool = False


class Moved(Value):
    """``window_ms``, ``acknowledged`` and ``lost`` only where a probe wrote meanwhile. ``seconds`` until all is settled."""

    shard: int
    primary: str
    replica: str
    seconds: float
    window_ms: float | None = None
    acknowledged: int | None = None
    lost: int | None = None

    def as_json(self) -> dict[str, Any]:
        return {
            "shard": self.shard + 1,
            "from": self.primary,
            "to": self.replica,
            "seconds": round(self.seconds, 3),
            "window_ms": None if self.window_ms is None else round(self.window_ms, 1),
            "acknowledged": self.acknowledged,
            "lost": self.lost,
        }


class Switched(Value):
    """What changed. ``at``: where things stood already, if nothing had to be done."""

    moves: tuple[Moved, ...]
    at: str = ""

    @property
    def ok(self) -> bool:
        return not any(m.lost for m in self.moves)

    def as_json(self) -> dict[str, Any]:
        """One move's keys at the top as well; with several or none they are null there."""
        keys = ("shard", "from", "to", "window_ms", "acknowledged", "lost")
        first = self.moves[0].as_json() if len(self.moves) == 1 else dict.fromkeys(keys)
        return {
            **{k: first[k] for k in keys},
            "changed": bool(self.moves),
            "moves": [m.as_json() for m in self.moves],
        }


async def switchover(
    spec: Spec, file: Path, request: Request, *, approve: Approve, emit: Emit, base: str | None = None
) -> Switched:
    """Raises ``UsageError`` for unknown names, ``RefusedError`` if it would not be safe or was not confirmed."""
    async with opened(spec, file, keep=True, approve=approve, base=base) as deployment:
        state = await deployment.look(engine=True)
        require_majority(deployment, state)
        _require_running(deployment, state)
        moves, unfinished = _targets(deployment, state, request, emit)
        if not moves:
            if deployment.unfinished.switchover:  # apply would go on with it
                async with deployment.locked("switchover"):
                    await deployment.unfinished.put_switchover(())
            return Switched((), _where_things_stand(request))
        if not unfinished or {m.shard for m in moves} - {m.shard for m in unfinished}:
            await _agreed(state.desired, moves, approve)
        async with deployment.locked("switchover"):
            return await _carry_out(deployment, request, moves, unfinished, approve, emit)


def _require_running(deployment: Deployment, state: State) -> None:
    if without_primary(state.desired, state.observed):
        raise RefusedError(
            "no server accepts writes",
            where=str(deployment.file),
            next="redkeep apply promotes the replica that has most; then run this again",
        )
    if deployment.vault.contents() is None or not any(
        leads(state.observed, n) for n in state.desired.servers
    ):
        deployment.require_all(state)
        raise RefusedError(
            "no primary of this deployment answers",
            where=str(deployment.file),
            next="see redkeep status; redkeep apply creates what does not exist yet",
        )


# What is wanted ------------------------------------------------------------------------------------------------------

_TO = "redkeep switchover --to"


def _targets(
    deployment: Deployment, state: State, request: Request, emit: Emit
) -> tuple[tuple[Move, ...], tuple[Move, ...]]:
    """What to do, and which of it an earlier run began."""
    begun = [
        m
        for m in deployment.unfinished.switchover
        if exists(state.desired, m) and not asks_again(state.desired, state.observed, m)
    ]
    unfinished = tuple(move for m in begun if (move := _still_wanted(state, request, m)))
    for move in unfinished:
        if leads(state.observed, state.desired.node(move.replica)):
            emit(
                Note(
                    f"an earlier switchover was interrupted after {move.replica} became the primary. It is finished, and "
                    f"nothing else moves. To move on from there: redkeep switchover {move.replica}"
                )
            )
        else:
            emit(Note(f"a switchover is left to do: {move}"))
    if request.resume:
        return unfinished, unfinished
    busy = {m.shard for m in unfinished}
    try:
        wanted = _wanted(state, request, busy)
    except RefusedError:
        if not unfinished:
            raise
        wanted = ()
    except UsageError:
        if not unfinished or request.what or request.to:
            raise
        wanted = ()  # without a word: the unfinished one
    return (*unfinished, *(m for m in wanted if m.shard not in busy)), unfinished


def _still_wanted(state: State, request: Request, move: Move) -> Move | None:
    """What an interrupted move comes to after this request. One that names nodes says where the primary may be: if it is
    there, only the end of the move is left."""
    desired = state.desired
    servers = [n for n in desired.servers if n.shard == move.shard]
    primary = primary_of(desired, state.observed, move.shard)
    # Sentinels promote a replica of their choice where a change was interrupted
    now = move if primary is None or primary.name == move.replica else replace(move, primary=primary.name)
    if request.restore:
        good = {n.name for n in servers if n.initial_role == "primary"}
    elif request.to is not None and (node := desired.server(request.to, _TO)) in servers:
        good = {node.name}
    elif any(request.what in (n.name, n.host) for n in servers):
        good = {n.name for n in servers if request.what not in (n.name, n.host)}
    else:
        return now
    if primary is not None and primary.name in good:
        return None if primary.name == move.primary else replace(move, replica=primary.name)
    return now if move.replica in good else None


def _wanted(state: State, request: Request, busy: set[int]) -> tuple[Move, ...]:
    desired, observed = state.desired, state.observed
    if request.restore:
        return displaced(desired, observed)
    if request.to is not None:
        node = desired.server(request.to, _TO)
        if request.what and node.shard not in _named(state, request.what):
            raise UsageError(
                f"{request.to} is of shard {node.shard + 1}, not of {request.what}",
                where=_TO,
                next="redkeep status shows the replicas of each primary",
            )
        if leads(observed, node):
            return ()
        primary = _primary(state, node.shard)
        return (Move(node.shard, primary.name, choose(desired, observed, primary, to=node.name).name),)
    elsewhere = request.what in desired.hosts
    return tuple(
        Move(p.shard, p.name, choose(desired, observed, p, elsewhere=elsewhere).name)
        for p in _sources(state, request.what)
        if p.shard not in busy
    )


def _sources(state: State, what: str) -> list[DesiredNode]:
    """The primaries that ``what`` stands for; none for a node that is no primary, which is what is wanted."""
    desired = state.desired
    if what in desired.hosts or what in {n.name for n in desired.servers}:
        named = [n for n in desired.servers if what in (n.name, n.host)]
        check_known(desired, state.observed, named)
        return [n for n in named if leads(state.observed, n)]
    return [_primary(state, shard) for shard in sorted(_named(state, what))]


def _named(state: State, what: str) -> set[int]:
    """The shards that ``what`` is about."""
    servers = state.desired.servers
    shards = {n.shard for n in servers}
    if found := {n.shard for n in servers if what in (n.name, n.host)}:
        return found
    number = re.fullmatch(r"(?:shard[ -]?)?(\d+)", what)
    if number and int(number[1]) - 1 in shards:
        return {int(number[1]) - 1}
    if not what and len(shards) == 1:
        return shards
    raise UsageError(
        f"no such shard, node or host: {what}" if what else "which shard?",
        where="redkeep switchover",
        next=f"name a shard (1 to {len(shards)}), a node or a host; redkeep status shows them",
    )


def _primary(state: State, shard: int) -> DesiredNode:
    primary = primary_of(state.desired, state.observed, shard)
    if primary is None:
        raise RefusedError(
            "there is not one primary that answers, so a switchover without loss is impossible",
            where=f"shard {shard + 1}",
            next="see redkeep status; a dead primary is replaced by the engine's own failover",
        )
    return primary


def _where_things_stand(request: Request) -> str:
    if request.restore:
        return "every primary that can be is where the placement wants it"
    if request.to is not None:
        return f"{request.to} is the primary already"
    return f"there is no primary on {request.what}"


async def _agreed(desired: Desired, moves: Sequence[Move], approve: Approve) -> None:
    text = "; ".join(map(str, moves))
    detail = "Writes pause for a moment, and none is lost"
    changes = [line for m in moves for line in change_of_primary(desired, m.primary, m.replica)]
    if not changes:
        detail += ". Clients find the new primary by themselves"
    asked = question(f"{text}: continue?", detail, applications=changes)
    await confirm(approve, asked, next="redkeep switchover asks again")


# Doing it ------------------------------------------------------------------------------------------------------------


async def _carry_out(
    deployment: Deployment,
    request: Request,
    moves: tuple[Move, ...],
    begun: tuple[Move, ...],
    approve: Approve,
    emit: Emit,
) -> Switched:
    left, moved, done = list(moves), list[Moved](), list[Done]()
    state: State

    async def look(after: str) -> Look[Context]:
        nonlocal state
        state = await deployment.look(hosts=False)
        changed = {d.step.args["to"] for d in done if d.status == "done"}
        for move in list(left):
            # one that was interrupted is gone through to its end once in any case
            again = move in begun and move.replica not in changed
            if leads(state.observed, state.desired.node(move.replica)) and not again:
                left.remove(move)
        await deployment.unfinished.put_switchover(left)
        plan = Plan.of(switchover_step(state.desired, m.primary, m.replica, "asked for") for m in left)
        return Look(plan, Context(deployment.fleet, state.desired, state.observed, approve, emit))

    async def hand_over(context: Context, step: Step) -> None:
        move = next(m for m in left if m.replica == step.args["to"])
        moved.append(await _measured(deployment, state, move, context, step, probe=request.probe))

    try:
        await converge(
            await look(""),
            look,
            emit=emit,
            journal=deployment.journal("switchover"),
            done=done,
            actions={**ACTIONS, "hand-over": hand_over},
        )
    except RefusedError:
        await deployment.unfinished.put_switchover(())  # nothing was changed: the next request is a new one
        raise
    return Switched(tuple(moved), "" if moved else "it was done meanwhile")


async def _measured(
    deployment: Deployment, state: State, move: Move, context: Context, step: Step, *, probe: bool
) -> Moved:
    name = shard_name(move.shard)
    slots = {name: (await primaries(deployment, state))[name][1]} if probe else {}
    async with probing(deployment, state, slots) if probe else nullcontext() as probed:
        begun = time.monotonic()
        await ACTIONS["hand-over"](context, step)
        seconds = time.monotonic() - begun
    found = Moved(move.shard, move.primary, move.replica, seconds)
    if probed is None:
        return found
    seen = probed.audit
    return replace(found, window_ms=probed.window_ms, acknowledged=seen.acknowledged, lost=seen.lost)
