"""``redkeep drill``: causes a fault, and measures what clients notice."""

from __future__ import annotations

import asyncio
import contextlib
import shlex
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

from redkeep.clients.libraries import find
from redkeep.drill import clientprograms, targeting
from redkeep.drill.clientprograms import BuiltProgram
from redkeep.drill.clientwatch import client_load, remove_keys
from redkeep.drill.eventlog import EventLog, record_events
from redkeep.drill.inject import PreparedFault, prepare
from redkeep.drill.proxyload import proxy_load, wait_for_proxies
from redkeep.errors import HostError, RedkeepError, RefusedError
from redkeep.hosts.base import Host
from redkeep.hosts.facts.keptcopies import read_kept, record_now
from redkeep.messages import tr
from redkeep.meter.load import Load, WriteStream, audit
from redkeep.model.advice import Run
from redkeep.model.copies.kept import KeptCopy
from redkeep.model.copies.lossnotices import noticed_losses
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.drill import (
    FAULTS,
    LASTING_FAULTS,
    SLICE_MS,
    Drill,
    DrillRun,
    FaultKind,
    FaultTarget,
    NodeEvent,
    ShardImpact,
)
from redkeep.model.events import Approval, Approve, Emit, Note
from redkeep.model.values import Value
from redkeep.planning.derive import State
from redkeep.run import drillrecord, measure
from redkeep.run.door import begin_change
from redkeep.run.observing import current_state
from redkeep.run.opening import open_deployment
from redkeep.run.session import Session
from redkeep.state.localstate import LocalState
from redkeep.usecases import client as client_settings

#: Seconds of undisturbed load before the fault and after the recovery.
BASELINE_S = 1.5
#: Seconds between the reads that check whether a shard returns its last acknowledged write.
READ_INTERVAL_S = 0.02


class DrillOptions(Value):
    faults: tuple[FaultKind, ...]
    #: the node, host or shard to break; by default the first suitable one
    target: str | None = None
    runs: int = 1
    #: seconds until the fault is undone
    hold: float | None = None
    #: writes per second to each shard
    rate: int = 500
    #: leave the test keys in the deployment until they expire
    keep: bool = False
    #: the hosts on the two sides of a partition, such as "a,b/c"
    groups: str | None = None
    #: the name of a client library whose outage is measured as well
    client: str | None = None


async def drill(
    spec: Spec, file: Path, options: DrillOptions, *, approve: Approve, emit: Emit, base: str | None = None
) -> Drill:
    """Runs the drill. Each run starts and ends with a healthy deployment.

    Raises ``RefusedError`` if drills are not allowed, or if the deployment is unhealthy or would not recover.
    """
    targeting.check_allowed(spec, str(file))
    if options.groups:
        targeting.parse_groups(options.groups, [h.name for h in spec.hosts])
    async with (
        _build_client(spec, file, options.client, approve, emit) as client,
        open_deployment(spec, file, save_state=False, approve=approve, base=base, proxies=True) as deployment,
    ):
        state = await begin_change(deployment, "drill")
        targets = [_target(deployment, state, kind, options) for kind in options.faults]
        for target in targets:  # all faults must be possible before the first one is caused
            prepare(deployment, state, target)
        what = ", ".join(dict.fromkeys(options.faults)) + f" of {targets[0].subject}"
        if options.runs > 1:
            what += f", {options.runs} times"
        question = tr("break {deployment} on purpose: {what}?", deployment=spec.name, what=what)
        if not await approve(Approval("ordinary", question, FAULTS[options.faults[0]])):
            raise RefusedError(
                tr("nothing was broken"), next=tr("run {drill} again and confirm", drill=Run("drill"))
            )
        runs: list[DrillRun] = []
        began = datetime.now(UTC)
        try:
            async with deployment.locked("drill"), _crash_limit_suspended(deployment):
                for kind in options.faults * options.runs:
                    current = await _wait_for_next_run(deployment, state) if runs else state
                    emit(
                        Note(
                            tr(
                                "run {number} of {total}: {kind}",
                                number=len(runs) + 1,
                                total=options.runs * len(options.faults),
                                kind=kind,
                            )
                        )
                    )
                    target = _target(deployment, current, kind, options)
                    run = await _run_once(deployment, current, target, options, emit, client)
                    runs.append(run)
                    summary = tr(
                        "{kind} of {subject}: {window_ms:.0f} ms, {lost} writes lost",
                        kind=kind,
                        subject=run.subject,
                        window_ms=run.window_ms,
                        lost=run.lost,
                    )
                    deployment.journal("drill").note(summary)
        except BaseException:
            if runs:
                saved = _save_record(deployment, state, options, runs, began)
                emit(
                    Note(
                        tr(
                            "stopped early; the results of {count} finished run(s) are in {report}",
                            count=len(runs),
                            report=saved.report,
                        )
                    )
                )
            raise
        saved = _save_record(deployment, state, options, runs, began)
        return replace(saved, kept=await _new_kept_copies(deployment, state))


async def _new_kept_copies(deployment: Session, before: State) -> tuple[str, ...]:
    layout, known = deployment.layout, {copy.id for copy in before.observed.kept}

    async def look(host: Host) -> tuple[KeptCopy, ...]:
        with contextlib.suppress(HostError):
            await record_now(host, layout.keep)
            return await read_kept(host, layout.base, layout.user)
        return ()

    found = await asyncio.gather(*map(look, deployment.fleet.reachable_hosts.values()))
    return tuple(
        copy.id
        for copies in found
        for copy in noticed_losses(copies, deployment.spec)
        if copy.id not in known
    )


async def _wait_for_next_run(deployment: Session, state: State) -> State:
    await measure.wait_until(
        partial(measure.is_healthy, deployment, state), tr("the deployment is not healthy")
    )
    # After a vote, a primary waits two node timeouts before it votes for that shard again (see
    # clusterSendFailoverAuthIfNeeded). Sentinels also wait. Without a pause, the next run would measure that wait.
    timing = deployment.spec.timing
    pause_ms = 2 * timing.detection_ms if deployment.spec.mode == "cluster" else timing.failover_timeout_ms
    await asyncio.sleep(pause_ms / 1000 + 1.0)
    return await current_state(deployment, state)


def _save_record(
    deployment: Session, state: State, options: DrillOptions, runs: Sequence[DrillRun], began: datetime
) -> Drill:
    result = Drill(
        name=deployment.spec.name,
        mode=deployment.spec.mode,
        engine=str(state.expected_engine),
        began=f"{began:%Y-%m-%dT%H:%M:%SZ}",
        fault=options.faults[0] if len(options.faults) == 1 else "sequence",
        settings={
            "detection_ms": deployment.spec.timing.detection_ms,
            "rate": options.rate,
            "target": options.target,
            "hold_seconds": options.hold,
            "clients": measure.connector_for_load(deployment, state)[1],
            "client": options.client,
        },
        runs=tuple(runs),
    )
    return drillrecord.save_drill(deployment.local_state.folder, result, began)


@contextlib.asynccontextmanager
async def _crash_limit_suspended(deployment: Session) -> AsyncIterator[None]:
    """Lets ``crashed.sh`` handle every crash during the drill, for at most half an hour.

    That script runs on a host when a server has crashed. Normally it handles only one crash of a shard in ten minutes.
    """
    path = shlex.quote(deployment.layout.drill_until)
    hosts = list(deployment.fleet.reachable_hosts.values())
    await asyncio.gather(*(h.run(f"echo $(( $(date +%s) + 1800 )) >{path}; chmod 644 {path}") for h in hosts))
    try:
        yield
    finally:
        await asyncio.shield(asyncio.gather(*(h.run(f"rm -f {path}") for h in hosts), return_exceptions=True))


def _target(deployment: Session, state: State, kind: FaultKind, options: DrillOptions) -> FaultTarget:
    return targeting.choose_target(
        kind,
        state.desired,
        state.observed,
        state.placement,
        requested=options.target,
        groups=options.groups,
        hold=options.hold,
    )


@contextlib.asynccontextmanager
async def _build_client(
    spec: Spec, file: Path, name: str | None, approve: Approve, emit: Emit
) -> AsyncIterator[BuiltProgram | None]:
    """Builds the test program for a client library, with the settings that ``redkeep client`` prints."""
    if name is None:
        yield None
        return
    library = find(name)
    program = clientprograms.require_program(library.name)
    settings = await client_settings.client(spec, file, library, approve=approve, for_drill=True, direct=True)
    with tempfile.TemporaryDirectory(prefix="redkeep-client-") as folder:
        emit(Note(tr("building a program with {title}; the first build downloads it", title=library.title)))
        texts = {f.name: f.text for f in settings.files}
        built = await asyncio.to_thread(program.build, texts, Path(folder) / "program")
        yield replace(built, library=program.version or library.tested_with)


async def _run_once(
    deployment: Session,
    state: State,
    target: FaultTarget,
    options: DrillOptions,
    emit: Emit,
    client: BuiltProgram | None,
) -> DrillRun:
    """Writes test keys, causes one fault, waits for the recovery, and reads all test keys back."""
    fault = prepare(deployment, state, target)
    shards = await measure.current_primaries(deployment, state)
    connect, _ = measure.connector_for_load(deployment, state, avoid=target.hosts)
    tags = measure.new_hash_tags({name: slot for name, (_, slot) in shards.items()})
    load = Load(connect, tags, interval=1 / options.rate, read_interval=READ_INTERVAL_S)
    through_proxies = proxy_load(deployment, state, target, options.rate)
    affected_shards = set(map(measure.shard_name, target.shards))
    affected = [stream for stream in load.streams if stream.shard in affected_shards]
    async with (
        measure.cleanup_on_error(
            deployment, state, [*load.streams, *through_proxies.streams], keep=options.keep
        ),
        record_events(deployment, state) as log,
        client_load(client, measure.app_access(deployment, state), load.streams) as program,
    ):
        await load.start()
        await through_proxies.start()
        try:
            await load.wait_for_writes()
            await through_proxies.wait_for_writes()
            await asyncio.sleep(BASELINE_S)
            emit(Note(f"{target.fault}: {target.subject}"))
            fault_time, recovery_s = await _cause_and_undo(deployment, state, target, fault, affected, log)
            await wait_for_proxies(through_proxies)
            client_impact = await program.impact(load.streams, affected, fault_time) if program else None
            await asyncio.sleep(BASELINE_S)
        finally:
            await asyncio.gather(load.stop(), through_proxies.stop())
    async with measure.primary_clients(deployment, state) as clients:
        impacts = [await _shard_impact(stream, fault_time, clients) for stream in load.streams]
        of_proxies = [await _shard_impact(stream, fault_time, clients) for stream in through_proxies.streams]
        if not options.keep:
            await measure.remove_test_keys(clients, [*load.streams, *through_proxies.streams])
        if client:
            await remove_keys(clients, load.streams)
    affected_impacts = [impact for impact in impacts if impact.shard in affected_shards] or impacts
    events = tuple(NodeEvent((when - fault_time) * 1000, node, what) for when, node, what in log.events)
    promotions = [e for e in events if e.at_ms > 0 and e.what == "is primary" and e.node not in target.nodes]
    return DrillRun(
        fault=target.fault,
        subject=target.subject,
        impacts=tuple(impacts),
        window_ms=max((impact.window_ms for impact in affected_impacts), default=0.0),
        voted_ms=min((event.at_ms for event in promotions), default=None),
        redundant_again_ms=recovery_s * 1000,
        stale_reads=sum(stream.stale for stream in load.streams),
        reordered=sum(stream.reordered for stream in load.streams),
        reads=sum(stream.reads for stream in load.streams),
        events=events,
        client=client_impact,
        proxies=tuple(of_proxies),
    )


async def _cause_and_undo(
    deployment: Session,
    state: State,
    target: FaultTarget,
    fault: PreparedFault,
    affected: Sequence[WriteStream],
    log: EventLog,
) -> tuple[float, float]:
    """Causes the fault and always undoes it. Returns its start time (monotonic) and the seconds until recovery."""
    at = time.monotonic()
    try:
        await fault.cause()
        log.add(target.subject, target.fault)
        await _drop_connections(deployment, state, target)
        if target.fault in ("full-disk", "slow-disk"):
            await _start_snapshots(deployment, state, target)
        if target.fault in LASTING_FAULTS:
            await asyncio.sleep(max(0.0, target.hold - (time.monotonic() - at)))
    finally:
        await asyncio.shield(fault.undo())
    if target.fault in LASTING_FAULTS:
        log.add(target.subject, "undone")
        await _drop_connections(deployment, state, target)
    if target.fault == "full-disk":
        await _start_snapshots(deployment, state, target)
    else:
        for stream in affected:
            failure = tr("writes to {shard} did not come back", shard=stream.shard)
            await measure.wait_until(partial(_writes_resumed, stream, at), failure)
    await measure.wait_until(
        lambda: measure.is_healthy(deployment, state), tr("the deployment did not recover")
    )
    return at, time.monotonic() - at


async def _drop_connections(deployment: Session, state: State, target: FaultTarget) -> None:
    """Closes our connections to the broken servers, so that the next check opens new ones."""
    for name in target.nodes:
        deployment.fleet.drop(state.desired.node(name))
    await asyncio.sleep(0)  # let the event loop close the sockets


async def _writes_resumed(stream: WriteStream, at: float) -> bool:
    """Whether writes are acknowledged again after the fault at the time ``at``, or were never interrupted."""
    now = time.monotonic()
    error_times = [t for t, _ in stream.errors if t >= at]
    last_write = stream.times[-1] if stream.times else 0.0
    return last_write > (error_times[-1] if error_times else at) and now - last_write < 0.5 and now - at > 1.0


async def _start_snapshots(deployment: Session, state: State, target: FaultTarget) -> None:
    """Starts a snapshot. A server notices a full disk only when a snapshot fails, and recovers when one succeeds."""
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


async def _shard_impact(stream: WriteStream, at: float, clients: dict[str, Any]) -> ShardImpact:
    totals = await audit([stream], partial(measure.read_test_keys, clients))
    return ShardImpact(
        shard=stream.shard,
        window_ms=stream.outage_seconds(at) * 1000,
        longest_gap_ms=stream.longest_gap(at) * 1000,
        acknowledged=totals.acknowledged,
        lost=totals.lost,
        errors=len(stream.errors),
        keys=stream.key(0)[:-1],  # the prefix of the keys, without the number
        sent=stream.sent,
        unacknowledged=tuple(sorted(set(range(stream.sent)) - set(stream.acknowledged))),
        series=_series(stream, at),
    )


def _series(stream: WriteStream, at: float) -> tuple[tuple[float, int, float, int], ...]:
    """Returns ``ShardImpact.series``: one entry for each time slice of ``SLICE_MS``.

    An entry has the slice's start in milliseconds after the fault, the number of acknowledged writes, their highest
    latency in milliseconds, and the number of errors.
    """

    def slice_of(when: float) -> float:
        return (when - at) * 1000 // SLICE_MS * SLICE_MS

    latencies: dict[float, list[float]] = defaultdict(list)
    for when, latency in zip(stream.times, stream.latencies, strict=True):
        latencies[slice_of(when)].append(latency * 1000)
    errors = Counter(slice_of(when) for when, _ in stream.errors)
    return tuple(
        (start, len(latencies[start]), round(max(latencies[start], default=0.0), 2), errors[start])
        for start in sorted({*latencies, *errors})
    )


def history(spec: Spec, file: Path) -> list[dict[str, Any]]:
    """Returns the saved results of all drills, the oldest first."""
    return drillrecord.saved_drills(LocalState(file, spec.name).folder)
