"""``redkeep drill``: causes a fault, and measures what clients notice."""

from __future__ import annotations

import asyncio
import contextlib
import shlex
import tempfile
import time
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from redkeep.clients import find
from redkeep.drill import clientprograms, drilling
from redkeep.drill.clientprograms import Command
from redkeep.drill.clientwatch import remove_keys, writing
from redkeep.drill.faulting import Prepared, drop_connections, prepare
from redkeep.errors import RedkeepError, RefusedError
from redkeep.meter.load import Lane, Load, audit
from redkeep.model.drill import FAULTS, HELD, SLICE_MS, ClientFelt, Drill, Felt, Happened, Kind, Run, Target
from redkeep.model.events import Approval, Approve, Emit, Note
from redkeep.model.values import Value
from redkeep.run import drillrecord, measure
from redkeep.run.deployment import Deployment, State
from redkeep.run.opening import opened
from redkeep.run.watching import Log, watching
from redkeep.usecases import client as settings

if TYPE_CHECKING:
    from redkeep.model.spec import Spec

#: Seconds of calm load before the fault and after everything is well again.
CALM = 1.5
#: Seconds between a shard's reads of what was acknowledged last.
READ_INTERVAL = 0.02


class Wanted(Value):
    """``target``: node, host or shard; by default the first that fits. ``rate``: writes a second to each shard.
    ``keep``: the test keys stay until they expire. ``groups``: of a partition. ``client``: a client library that is
    measured, too."""

    faults: tuple[Kind, ...]
    target: str | None = None
    runs: int = 1
    hold: float | None = None
    rate: int = 500
    keep: bool = False
    groups: str | None = None
    client: str | None = None


async def drill(
    spec: Spec, file: Path, wanted: Wanted, *, approve: Approve, emit: Emit, base: str | None = None
) -> Drill:
    """All runs, one after the other. Each begins and ends with a deployment without problems.

    Raises ``RefusedError`` if drills are not allowed, or if the deployment has problems or would not recover.
    """
    drilling.check_allowed(spec, str(file))
    if wanted.groups:
        drilling.parse_groups(wanted.groups, [h.name for h in spec.hosts])
    async with (
        _client(spec, file, wanted.client, approve, emit) as client,
        opened(spec, file, keep=False, approve=approve, base=base) as deployment,
    ):
        state = await deployment.look()
        deployment.require_all(state)
        targets = [_target(deployment, state, kind, wanted) for kind in wanted.faults]
        for target in targets:  # all faults must be possible before the first one is caused
            prepare(deployment, state, target)
        what = ", ".join(dict.fromkeys(wanted.faults)) + f" of {targets[0].subject}"
        question = f"break {spec.name} on purpose: {what}{f', {wanted.runs} times' * (wanted.runs > 1)}?"
        if not await approve(Approval("ordinary", question, FAULTS[wanted.faults[0]])):
            raise RefusedError("nothing was broken", next="redkeep drill asks again")
        runs: list[Run] = []
        began = datetime.now(UTC)
        try:
            async with deployment.locked("drill"), _crashes_allowed(deployment):
                await _runs(deployment, state, wanted, emit, client, runs)
        except BaseException:
            if runs:
                kept = _kept(deployment, state, wanted, runs, began)
                emit(Note(f"cut short; what {len(runs)} of the runs measured is in {kept.report}"))
            raise
        return _kept(deployment, state, wanted, runs, began)


async def _runs(
    deployment: Deployment, state: State, wanted: Wanted, emit: Emit, client: Command | None, done: list[Run]
) -> None:
    """One after the other; each is added to ``done``."""
    for kind in wanted.faults * wanted.runs:
        if done:
            await measure.until(partial(measure.whole, deployment, state), "the deployment is not whole")
            # A primary votes once in two node timeouts for the same lost primary, and Sentinels wait, too (Redis and
            # Valkey, cluster_legacy.c: clusterSendFailoverAuthIfNeeded). A faster run would measure that pause.
            timing = deployment.spec.timing
            pause = (
                2 * timing.detection_ms if deployment.spec.mode == "cluster" else timing.failover_timeout_ms
            )
            await asyncio.sleep(pause / 1000 + 1.0)
            state = await deployment.look()
        emit(Note(f"run {len(done) + 1} of {wanted.runs * len(wanted.faults)}: {kind}"))
        target = _target(deployment, state, kind, wanted)
        done.append(await _run(deployment, state, target, wanted, emit, client))
        deployment.journal("drill").note(
            f"{kind} of {done[-1].subject}: {done[-1].window_ms:.0f} ms, {done[-1].lost} lost"
        )


def _kept(
    deployment: Deployment, state: State, wanted: Wanted, runs: Sequence[Run], began: datetime
) -> Drill:
    found = Drill(
        name=deployment.spec.name,
        mode=deployment.spec.mode,
        engine=str(deployment.expected),
        began=f"{began:%Y-%m-%dT%H:%M:%SZ}",
        fault=wanted.faults[0] if len(wanted.faults) == 1 else "sequence",
        settings={
            "detection_ms": deployment.spec.timing.detection_ms,
            "rate": wanted.rate,
            "target": wanted.target,
            "hold_seconds": wanted.hold,
            "clients": measure.connector(deployment, state)[1],
            "client": wanted.client,
        },
        runs=tuple(runs),
    )
    return drillrecord.keep(deployment.vault.folder, found, began)


@contextlib.asynccontextmanager
async def _crashes_allowed(deployment: Deployment) -> AsyncIterator[None]:
    """The crash hook handles one crash of a shard in ten minutes. This suspends that limit, at most for half an hour."""
    path = shlex.quote(deployment.layout.drill_until)
    hosts = list(deployment.fleet.answering.values())
    await asyncio.gather(*(h.run(f"echo $(( $(date +%s) + 1800 )) >{path}; chmod 644 {path}") for h in hosts))
    try:
        yield
    finally:
        await asyncio.shield(asyncio.gather(*(h.run(f"rm -f {path}") for h in hosts), return_exceptions=True))


def _target(deployment: Deployment, state: State, kind: Kind, wanted: Wanted) -> Target:
    """Chosen anew for each run: a failover moves the primary, and ``--target shard 1`` means its current primary."""
    if kind == "partition" and wanted.groups:
        groups = drilling.parse_groups(wanted.groups, [h.name for h in deployment.spec.hosts])
        target = drilling.part(groups, state.desired, state.observed, deployment.placement, hold=wanted.hold)
    else:
        target = drilling.choose(kind, state.desired, state.observed, wanted=wanted.target, hold=wanted.hold)
    drilling.check_survivable(target, state.desired, state.observed, deployment.placement)
    return target


@contextlib.asynccontextmanager
async def _client(
    spec: Spec, file: Path, name: str | None, approve: Approve, emit: Emit
) -> AsyncIterator[Command | None]:
    """The program of the user's client library, with the settings that ``redkeep client`` prints."""
    if name is None:
        yield None
        return
    library = find(name)
    program = clientprograms.of(library.name)
    printed = await settings.client(spec, file, library, approve=approve)
    with tempfile.TemporaryDirectory(prefix="redkeep-client-") as folder:
        emit(Note(f"building a program with {library.title}; the first time its registry is asked"))
        texts = {f.name: f.text for f in printed.files}
        command = await asyncio.to_thread(program.build, texts, Path(folder) / "program")
        yield replace(command, library=program.version or library.proven)


async def _run(
    deployment: Deployment,
    state: State,
    target: Target,
    wanted: Wanted,
    emit: Emit,
    client: Command | None = None,
) -> Run:
    """Writes, causes one fault, waits for the recovery, and reads everything back."""
    fault = prepare(deployment, state, target)
    shards = await measure.primaries(deployment, state)
    connect, _ = measure.connector(deployment, state, avoid=target.hosts)
    load = Load(
        connect,
        measure.tags({name: slot for name, (_, slot) in shards.items()}),
        interval=1 / wanted.rate,
        read_interval=READ_INTERVAL,
    )
    felt_by: ClientFelt | None = None
    async with (
        measure.swept(deployment, state, load.lanes, keep=wanted.keep),
        watching(deployment, state) as log,
        writing(client, measure.access(deployment, state), load.lanes) as program,
    ):
        await load.start()
        try:
            await load.flowing()
            await asyncio.sleep(CALM)
            emit(Note(f"{target.fault}: {target.subject}"))
            at, redundant = await _break(deployment, state, target, fault, load, log)
            felt_by = await program.felt(load.lanes, at, target) if program else None
            await asyncio.sleep(CALM)
        finally:
            await load.stop()
    async with measure.owners(deployment, state) as clients:
        felt = [await _felt(lane, at, clients) for lane in load.lanes]
        if not wanted.keep:
            await measure.remove(clients, load.lanes)
        if client:
            await remove_keys(clients, load.lanes)
    return replace(_result(target, load.lanes, felt, log, at, redundant), client=felt_by)


async def _break(
    deployment: Deployment, state: State, target: Target, fault: Prepared, load: Load, log: Log
) -> tuple[float, float]:
    """The time of the fault, and the seconds until the recovery. The fault is undone in any case."""
    hit = [lane for lane in load.lanes if lane.shard in {measure.shard_name(s) for s in target.shards}]
    at = time.monotonic()
    try:
        await fault.cause()
        log.add(target.subject, target.fault)
        await drop_connections(deployment, state, target)
        if target.fault in ("full-disk", "slow-disk"):
            await _snapshot(deployment, state, target)
        if target.fault in HELD:
            await asyncio.sleep(max(0.0, target.hold - (time.monotonic() - at)))
    finally:
        await asyncio.shield(fault.undo())
    if target.fault in HELD:
        log.add(target.subject, "undone")
        await drop_connections(deployment, state, target)
    if target.fault == "full-disk":
        await _snapshot(deployment, state, target)
    else:
        for lane in hit:
            await measure.until(partial(_through, lane, at), f"writes to {lane.shard} did not come back")
    await measure.until(lambda: measure.whole(deployment, state), "the deployment is not whole again")
    return at, time.monotonic() - at


async def _through(lane: Lane, at: float) -> bool:
    """Writes are acknowledged again, or were never interrupted."""
    now = time.monotonic()
    failed = [t for t, _ in lane.errors if t >= at]
    last = lane.times[-1] if lane.times else 0.0
    return last > (failed[-1] if failed else at) and now - last < 0.5 and now - at > 1.0


async def _snapshot(deployment: Deployment, state: State, target: Target) -> None:
    """A full disk has its effect at the next snapshot. The next successful snapshot ends it."""
    for name in target.nodes:
        node = state.desired.node(name)
        if node.sentinel or not deployment.spec.rdb:
            continue
        try:
            await deployment.fleet.call(node, "BGSAVE")
        except RedkeepError as error:
            if "in progress" not in error.what:
                raise
    await asyncio.sleep(1.0)


async def _felt(lane: Lane, at: float, clients: dict[str, Any]) -> Felt:
    counted = await audit([lane], partial(measure.read, clients))
    return Felt(
        shard=lane.shard,
        window_ms=lane.window(at) * 1000,
        longest_gap_ms=lane.longest_gap(at) * 1000,
        acknowledged=counted.acknowledged,
        lost=counted.lost,
        errors=len(lane.errors),
        keys=lane.key(0)[:-1],
        sent=lane.sent,
        unacknowledged=tuple(sorted(set(range(lane.sent)) - set(lane.acknowledged))),
        series=_series(lane, at),
    )


def _series(lane: Lane, at: float) -> tuple[tuple[float, int, float, int], ...]:
    slices: dict[int, list[float]] = {}
    for when, latency in zip(lane.times, lane.latencies, strict=True):
        entry = slices.setdefault(int((when - at) * 1000 // SLICE_MS), [0, 0.0, 0])
        entry[0] += 1
        entry[1] = max(entry[1], latency * 1000)
    for when, _ in lane.errors:
        slices.setdefault(int((when - at) * 1000 // SLICE_MS), [0, 0.0, 0])[2] += 1
    return tuple(
        (float(n * SLICE_MS), int(a), round(worst, 2), int(e)) for n, (a, worst, e) in sorted(slices.items())
    )


def _result(
    target: Target, lanes: Sequence[Lane], felt: Sequence[Felt], log: Log, at: float, redundant: float
) -> Run:
    hit = {measure.shard_name(s) for s in target.shards}
    windows = [f.window_ms for f in felt if f.shard in hit] or [f.window_ms for f in felt]
    happened = tuple(Happened((when - at) * 1000, node, what) for when, node, what in log.seen)
    voted = [
        h.at_ms for h in happened if h.at_ms > 0 and h.what == "is primary" and h.node not in target.nodes
    ]
    return Run(
        fault=target.fault,
        subject=target.subject,
        felt=tuple(felt),
        window_ms=max(windows, default=0.0),
        voted_ms=min(voted) if voted else None,
        redundant_again_ms=redundant * 1000,
        stale_reads=sum(lane.stale for lane in lanes),
        reordered=sum(lane.reordered for lane in lanes),
        reads=sum(lane.reads for lane in lanes),
        happened=happened,
    )


def history(spec: Spec, file: Path) -> list[dict[str, Any]]:
    """All drills on record, the oldest first."""
    from redkeep.run.vault import Vault

    return drillrecord.records(Vault(file, spec.name).folder)
