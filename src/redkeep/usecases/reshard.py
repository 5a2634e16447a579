"""Moves hash slots between shards while applications keep running.

The user's request is first resolved to a goal, which gives the new owner of each slot. The goal is stored on the hosts,
so a second run finishes an interrupted reshard.

Before any move, two kinds of slots are repaired. An *open* slot is in the middle of a move. A *stray* slot has keys on
a node that does not own the slot.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import field
from pathlib import Path
from typing import Any

from redkeep.errors import EngineError, NodeUnreachable, RefusedError, UsageError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approval, Approve, Emit, Note, confirm
from redkeep.model.plan import Plan
from redkeep.model.slots import SLOTS, in_ranges, ranges_text
from redkeep.model.topology import Observed
from redkeep.model.values import Value
from redkeep.planning.cluster import cluster_views
from redkeep.planning.derive import State
from redkeep.planning.desired import Desired
from redkeep.planning.memory.capacity import check_keys_fit, eviction_risk, memory_overflows
from redkeep.planning.modules.slotmoves import require_same_modules, staying_data
from redkeep.planning.replication.synccost import move_bytes
from redkeep.planning.slots import reshard as planning
from redkeep.planning.slots.reshard import (
    BalanceBy,
    Shard,
    SlotMove,
    primary_of_node,
    remaining_moves,
    unsettled_slots,
)
from redkeep.run.converge import Round, converge
from redkeep.run.door import begin_change
from redkeep.run.measure import ProbeResult, probing
from redkeep.run.observing import current_state
from redkeep.run.opening import open_deployment
from redkeep.run.preconditions import require_all_hosts
from redkeep.run.session import Session
from redkeep.run.slots.emptyshards import keep_empty_shards
from redkeep.run.slots.keycounts import stray_slots, with_key_counts
from redkeep.run.slots.moduledata import require_movable
from redkeep.run.slots.movestate import MAX_LATENCY, MoveState
from redkeep.run.slots.slotsizes import slot_bytes
from redkeep.run.slots.transfer import open_node
from redkeep.run.stagehooks import around_stage
from redkeep.run.steps import ACTIONS, Context
from redkeep.run.verify import Check, Verified, verify
from redkeep.run.waiting import Pending, wait_for
from redkeep.state.unfinished import ReshardGoal
from redkeep.usecases.apply.risks import confirm_risk

#: Maximum wait before the move, for servers that are starting or failing over.
_HEALTHY_SECONDS = 30.0
#: Maximum wait after the move, until all servers agree on the owners of the slots.
_READY_SECONDS = 60.0
#: Assumed throughput, for time estimates. The method "atomic" moves whole slots, and "migrate" moves key by key.
_KEYS_PER_SECOND = {"atomic": 300_000.0, "migrate": 80_000.0}
_BYTES_PER_SECOND = {"atomic": 100e6, "migrate": 50e6}


class ReshardRequest(Value):
    """The options of ``redkeep reshard``. An empty request finishes an interrupted reshard.

    ``sources``, ``target`` and the keys of ``weights`` are node names. ``empty`` names a node whose shard gives away
    all its slots. ``max_latency`` and ``max_pause`` are in seconds, see ``MoveState``.
    """

    sources: tuple[str, ...] = ()
    target: str = ""
    slots: int | None = None
    rebalance: BalanceBy | None = None
    weights: Mapping[str, float] = field(default_factory=dict)
    empty: str = ""
    abandon: bool = False
    max_latency: float = MAX_LATENCY
    max_pause: float | None = None
    probe: bool = False

    def __str__(self) -> str:
        """Returns the options as they are typed. The text also identifies the request in a later run."""
        if self.empty:
            return f"--empty {self.empty}"
        if self.rebalance:
            weights = "".join(f" --weight {n}={w:g}" for n, w in sorted(self.weights.items()))
            return f"--rebalance --by {self.rebalance}{weights}"
        if self.target:
            return f"--from {','.join(self.sources)} --to {self.target} --slots {self.slots}"
        return ""


class MoveEstimate(Value):
    """One planned move, with its number of keys, and the bytes of memory that they use."""

    move: SlotMove
    keys: int
    size: float
    method: str

    @property
    def seconds(self) -> float:
        return max(self.keys / _KEYS_PER_SECOND[self.method], self.size / _BYTES_PER_SECOND[self.method])


class ReshardPreview(Value):
    name: str
    request: str
    estimates: tuple[MoveEstimate, ...]
    #: the number of open and stray slots
    slots_to_repair: int
    #: whether the goal is from an interrupted run
    resumed: bool
    #: the bytes that cross networks, if any do
    between_networks: int | None = None


class ReshardResult(Verified, Value):
    move_state: MoveState
    seconds: float
    checks: tuple[Check, ...] = ()
    #: the effect on clients; ``None`` without ``--probe``
    probed: ProbeResult | None = None

    def as_json(self) -> dict[str, Any]:
        move_state, probed = self.move_state, self.probed
        return {
            "moved_slots": move_state.moved_slots,
            "moved_keys": move_state.moved_keys,
            "seconds": round(self.seconds, 3),
            "keys_per_second": round(move_state.moved_keys / self.seconds) if self.seconds else 0,
            "longest_pause_ms": round(probed.window_ms, 1) if probed else None,
            "method": "+".join(sorted(move_state.methods)) or None,
            "settled_slots": move_state.repaired_slots,
            "acknowledged": probed.audit.acknowledged if probed else None,
            "lost": probed.audit.lost if probed else None,
            "both_sides": {
                "keys": move_state.duplicate_keys,
                "saved": str(move_state.duplicates_file) if move_state.duplicates_file else None,
            },
            "verified": self.verified,
        }


async def reshard(
    spec: Spec,
    file: Path,
    request: ReshardRequest,
    *,
    approve: Approve,
    emit: Emit,
    show: Callable[[ReshardPreview], None] = lambda _: None,
) -> ReshardResult:
    """Shows the moves, asks for confirmation, and runs them.

    Raises ``UsageError`` for invalid options, and ``RefusedError`` if another reshard is unfinished or the user says no.
    """
    if spec.mode != "cluster":
        raise UsageError(
            tr("only a deployment with mode: cluster has hash slots"),
            where=f"{file}: mode",
            next=tr("{status} shows the mode and the servers", status=Run("status")),
        )
    async with open_deployment(spec, file, save_state=True, approve=approve) as deployment:
        state = await _wait_until_healthy(deployment, emit)
        unfinished_before = deployment.unfinished.requests
        goal, resumed = await _goal(deployment, state, request)
        stray = await stray_slots(deployment.fleet, state.desired, state.observed)
        if not _plan(state, goal, stray):
            async with deployment.locked("reshard"):
                _require_unchanged(deployment, unfinished_before)
                await deployment.unfinished.put("reshard", None)
            return ReshardResult(MoveState(), 0.0)
        moves = _remaining_moves(state, goal)
        require_same_modules(state.desired, state.observed, moves)
        await require_movable(deployment.fleet, state, moves)
        if note := staying_data(state.observed, moves):
            emit(Note(note))
        preview = await _preview(deployment, state, goal, stray, request, resumed=resumed)
        show(preview)
        await _check_memory(preview, state, spec, approve)
        approval = Approval(
            "ordinary", tr("move these hash slots?") if goal.slots else tr("repair these hash slots?")
        )
        await confirm(
            approve, approval, next=tr("{status} shows the slots of each shard", status=Run("status"))
        )
        async with deployment.locked("reshard"):
            _require_unchanged(deployment, unfinished_before)
            if goal.slots and not resumed:
                await deployment.unfinished.put_reshard(goal)
            result = await _converge(deployment, state, goal, stray, request, approve, emit)
            await deployment.unfinished.put("reshard", None)
            return result


async def _converge(
    deployment: Session,
    state: State,
    goal: ReshardGoal,
    stray: Sequence[int],
    request: ReshardRequest,
    approve: Approve,
    emit: Emit,
) -> ReshardResult:
    """Observes, plans and moves until the goal is met; the caller holds the lock. Only round 1 repairs stray slots."""
    move_state = MoveState(request.max_latency, request.max_pause, deployment.local_state.folder)

    async def observe(last_stage: str) -> Round[Context]:
        nonlocal state
        state = await current_state(deployment, state, hosts=last_stage == "", engine=False)
        require_all_hosts(deployment, state)
        plan = _plan(state, goal, () if last_stage else stray)
        context = Context(deployment.fleet, state.desired, state.observed, approve, emit, {}, move_state)
        return Round(plan, context)

    first = await observe("")
    started = time.monotonic()
    emptied = planning.emptied_shards(_shards(state), _remaining_moves(state, goal))
    async with keep_empty_shards(deployment, state, emptied):
        slots = {f"hash slot {s}": s for s in planning.probe_slots(_shards(state), first.plan)}
        async with probing(deployment, state, slots) if request.probe else nullcontext() as probed:
            journal = deployment.journal("reshard")
            try:
                await converge(
                    first, observe, emit=emit, journal=journal, done=[], actions=ACTIONS, around=around_stage
                )
            except NodeUnreachable as error:
                error.next = tr(
                    "once the server is back or a replica has taken over, run {reshard} to continue",
                    reshard=Run("reshard"),
                )
                raise
            seconds = time.monotonic() - started
        checks = await verify(deployment, state, seconds=_READY_SECONDS)
    return ReshardResult(move_state, seconds, tuple(checks), probed)


def _plan(state: State, goal: ReshardGoal, stray: Sequence[int]) -> Plan:
    """Plans the repair of open and stray slots, then the remaining moves."""
    repairs = planning.settle_steps(state.desired, state.observed, stray_slots=stray)
    why = f"redkeep reshard {goal.request}"
    return Plan.of([*repairs, *planning.move_steps(state.desired, _remaining_moves(state, goal), why=why)])


def _remaining_moves(state: State, goal: ReshardGoal) -> tuple[SlotMove, ...]:
    wanted = {_primary_name(name, state): in_ranges(ranges) for name, ranges in goal.slots.items()}
    return remaining_moves(_shards(state), wanted)


async def _goal(deployment: Session, state: State, request: ReshardRequest) -> tuple[ReshardGoal, bool]:
    """Returns the goal for the request, and whether that goal is from an interrupted run."""
    if request.abandon:
        return ReshardGoal("--abandon", {}), False
    if (unfinished := deployment.unfinished.reshard) is not None:
        where = tr("since {time}: redkeep reshard {request}", time=unfinished.at, request=unfinished.request)
        if removed := sorted(unfinished.slots.keys() - {n.name for n in state.desired.servers}):
            raise RefusedError(
                tr(
                    "an unfinished reshard moves slots to {removed}, which are no longer in this deployment",
                    removed=", ".join(removed),
                ),
                where=where,
                next=tr(
                    "run {reshard} to cancel it and repair open slots, then start a new reshard",
                    reshard=Run("reshard", "--abandon"),
                ),
            )
        if str(request) in ("", unfinished.request):
            return unfinished, True
        if _plan(state, unfinished, ()):
            raise RefusedError(
                tr("a different reshard is unfinished"),
                where=where,
                next=tr(
                    "run {reshard} to continue it, or add --abandon to leave the slots where they are now",
                    reshard=Run("reshard"),
                ),
            )
    if not str(request):
        return ReshardGoal("", {}), False
    shards, wanted = _shards(state), deployment.spec.shards
    moves = _requested_moves(await with_key_counts(deployment.fleet, state.desired, shards), state, request)
    if request.rebalance and not moves and len(shards) < wanted:
        raise RefusedError(
            tr("the Cluster has only {count} of its {total} shards", count=len(shards), total=wanted),
            where=deployment.spec.name,
            next=tr("{apply}, then repeat this command", apply=Run("apply")),
        )
    return ReshardGoal(str(request), planning.slots_by_target(moves)), False


def _require_unchanged(deployment: Session, unfinished_before: Mapping[str, Any]) -> None:
    """Raises ``RefusedError`` if another command started or ended before we took the lock."""
    if deployment.unfinished.requests != unfinished_before:
        raise RefusedError(
            tr("another command started or ended in the meantime"),
            where=deployment.spec.name,
            next=tr("run the command again"),
        )


def _shards(state: State) -> tuple[Shard, ...]:
    return planning.current_shards(state.desired, state.observed)


def _requested_moves(shards: Sequence[Shard], state: State, request: ReshardRequest) -> tuple[SlotMove, ...]:
    try:
        if request.empty:
            return planning.drain_shard(shards, _primary_name(request.empty, state))
        if request.rebalance:
            weights = {_primary_name(name, state): weight for name, weight in request.weights.items()}
            return planning.rebalance(shards, by=request.rebalance, weights=weights)
        sources = [_primary_name(name, state) for name in request.sources]
        return planning.take_slots(shards, sources, _primary_name(request.target, state), request.slots or 0)
    except ValueError as error:
        raise UsageError(
            str(error),
            where=f"redkeep reshard {request}",
            next=tr("{status} shows the slots of each shard", status=Run("status")),
        ) from None


def _primary_name(name: str, state: State) -> str:
    """Returns the name of the current primary of a node's shard."""
    node = state.desired.server(name, "redkeep reshard")
    primary = primary_of_node(node.name, state.desired, state.observed)
    if primary is None:
        raise EngineError(
            tr("it is unknown which shard {name} belongs to", name=name),
            where=name,
            next=tr("check with {status} that the node is running", status=Run("status")),
        )
    return primary.name


async def _preview(
    deployment: Session,
    state: State,
    goal: ReshardGoal,
    stray: Sequence[int],
    request: ReshardRequest,
    *,
    resumed: bool,
) -> ReshardPreview:
    shards = {s.name: s for s in await with_key_counts(deployment.fleet, state.desired, _shards(state))}
    estimates = []
    for move in _remaining_moves(state, goal):
        shard = shards[move.source]
        counts = {slot: int(shard.sizes.get(slot, 0)) for slot in in_ranges(move.slots)}
        keys = sum(counts.values())
        async with open_node(deployment.fleet, state.desired.node(move.source)) as source:
            size = await slot_bytes(source, counts, shard.memory / max(shard.keys, 1))
        method = planning.move_method(state.observed, move.source, move.target, request.max_pause)
        estimates.append(MoveEstimate(move, keys, size, method))
    to_repair = {*unsettled_slots(cluster_views(state.desired, state.observed)), *stray}
    crossing = move_bytes(state, (estimate.move for estimate in estimates))
    return ReshardPreview(
        deployment.spec.name, goal.request, tuple(estimates), len(to_repair), resumed, crossing
    )


async def _check_memory(preview: ReshardPreview, state: State, spec: Spec, approve: Approve) -> None:
    """Raises ``RefusedError`` if the targets lack memory, or if the user does not accept that keys are evicted."""
    moves = ((estimate.move, estimate.keys, estimate.size) for estimate in preview.estimates)
    shortages = memory_overflows(state.desired, state.observed, moves)
    instead = tr("choose another target or fewer slots (--abandon cancels this request)")
    check_keys_fit(shortages, where=f"redkeep reshard {preview.request}", instead=instead)
    await confirm_risk(approve, spec, "eviction", eviction_risk(shortages))


async def _wait_until_healthy(deployment: Session, emit: Emit) -> State:
    """Returns the first observation in which slots can move. Waits for servers that are starting or failing over."""
    state = await begin_change(deployment, "reshard")

    async def healthy() -> bool | Pending:
        nonlocal state
        state = await current_state(deployment, state, hosts=False)
        problem = _why_slots_cannot_move(state.desired, state.observed)
        return Pending(problem[0]) if problem else True

    if problem := _why_slots_cannot_move(state.desired, state.observed):
        emit(Note(tr("waiting: {what} ({where})", what=problem[0], where=problem[1])))
        await wait_for(tr("all nodes to be healthy"), healthy, stalled_after=_HEALTHY_SECONDS, poll=0.3)
    if problem := _why_slots_cannot_move(state.desired, state.observed):
        hint = tr(
            "run {check} for advice, or {apply} if nothing is deployed yet",
            check=Run("check"),
            apply=Run("apply"),
        )
        raise EngineError(problem[0], where=problem[1], next=hint)
    if unreachable := ", ".join(n for n in state.observed.nodes if n not in state.observed.views):
        emit(
            Note(
                tr(
                    "warning  {unreachable}: no answer; it learns the new slot owners when it is back",
                    unreachable=unreachable,
                )
            )
        )
    return state


def _why_slots_cannot_move(desired: Desired, observed: Observed) -> tuple[str, str] | None:
    """Returns why no slot can move now, and the nodes or slots concerned. Returns ``None`` if slots can move."""
    views = cluster_views(desired, observed)
    unreachable = ", ".join(n for n in observed.nodes if n not in observed.views)
    if not views:
        return tr("no server answers"), unreachable
    unhealthy = [n for n, v in views.items() if not v.state_ok]
    served = {slot for v in views.values() if v.me.is_primary for slot in in_ranges(v.me.slots)}
    missing = set(range(SLOTS)) - served - set(unsettled_slots(views))
    if missing and not unreachable:
        return tr("{count} hash slots have no owner", count=len(missing)), ranges_text(missing)[:80]
    if missing:
        return tr("{count} hash slots are not served by any reachable node", count=len(missing)), unreachable
    return (tr("not every server reports a healthy cluster"), ", ".join(unhealthy)) if unhealthy else None
