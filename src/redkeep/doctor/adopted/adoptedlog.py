"""``redkeep log`` for servers that Redkeep did not create: given by address, or by a file with ``adopted: true``."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import replace
from datetime import UTC, datetime

from redkeep.doctor.check import CheckSource, raise_unreachable
from redkeep.doctor.rulehelpers.startfailures import start_failure
from redkeep.errors import WireError
from redkeep.hosts.containers.stopped import by_place, log_with_settings, stopped_containers
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.failover.pastfailovers import timeline
from redkeep.model.grouping import by_key
from redkeep.model.logs.serverlog import LogEvent, unit_events
from redkeep.model.topology import Unreachable
from redkeep.model.typed.targets import Target
from redkeep.observe.pastevents import with_events
from redkeep.observe.vantages import VantagePoints
from redkeep.usecases.log import Timeline, in_period


async def adopted_log(
    source: AbstractAsyncContextManager[CheckSource],
    since: datetime,
    known: Timeline,
    targets: Sequence[Target] = (),
) -> Timeline:
    """Adds the servers' events to the ``known`` ones. Raises the errors of ``redkeep check``."""
    async with source as opened:
        try:
            checkup, _ = await opened.observe()
        except WireError:
            if events := await _of_stopped_containers(targets, opened.points):
                return replace(known, events=in_period(events, since))
            raise
        if not checkup.answering and (events := await _of_stopped_containers(targets, opened.points)):
            return replace(known, events=in_period(events, since))
        checkup = await with_events(checkup, opened.points.to_examine, since)
    if not checkup.answering and not any(node.events for node in checkup.nodes):
        raise_unreachable(checkup)
    events = in_period([*known.events, *timeline(checkup)], since)
    return replace(known, events=events, missing=list(_missing(checkup)))


async def _of_stopped_containers(targets: Sequence[Target], points: VantagePoints) -> list[LogEvent]:
    """Empty unless all targets are containers that do not run."""
    events: list[LogEvent] = []
    for target in targets:
        if not (name := target.container):
            return []
        host = points.host_of(name.host)
        if not (stopped := by_place(await stopped_containers(host)).get(f"name:{name.name}")):
            return []
        events += (e for e in unit_events(str(name), stopped.timed_log) if e.text and e.kind != "vanished")
        if stopped.has_failed:
            cause = start_failure(await log_with_settings(host, stopped)).log_line
            ended = datetime.fromtimestamp(stopped.ended, UTC) if stopped.ended > 0 else datetime.now(UTC)
            events.append(LogEvent(ended, str(name), tr("does not start: {line}", line=cause), "exited"))
    return sorted(events, key=lambda event: event.time)


def _quiet_log(node: Node) -> bool:
    """Whether the node's log file was read, and has no events."""
    return node.events is not None and not (node.setting("logfile") or "/dev/").startswith("/dev/")


def _missing(checkup: Checkup) -> Iterator[str]:
    yield from (f"{host.name}: {host.reason}" for host in checkup.skipped_hosts)
    reasons = []
    for node in (n for n in checkup.nodes if not n.events and not _quiet_log(n)):
        if isinstance(node.view, Unreachable):
            reasons.append((node.view.reason, node))
        elif node.host not in checkup.hosts:
            reasons.append((tr("crashes are only in the logs on the host. Add --ssh USER@HOST"), node))
        else:
            reasons.append((tr("no readable log file or journal was found (logfile)"), node))
    yield from (f"{listed(nodes)}: {reason}" for reason, nodes in by_key(reasons).items())
