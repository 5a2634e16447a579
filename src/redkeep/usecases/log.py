"""A timeline of events from the servers, their hosts' logs, and Redkeep's journal.

Redkeep's journal is a file in the local state. It lists the steps that commands have run (``state/journal.py``).
"""

from __future__ import annotations

import asyncio
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from redkeep.errors import RedkeepError
from redkeep.hosts.facts.keptcopies import parse_kept, parse_missed_restores, query_kept
from redkeep.messages import tr
from redkeep.model.backup.flushes import Flush, way_back
from redkeep.model.copies.kept import KeptCopy, with_missed_restores
from redkeep.model.copies.lossnotices import noticed_losses
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.events import Approve
from redkeep.model.failover.pastfailovers import failovers, timeline
from redkeep.model.logs.commandruns import BEGAN, ENDED, command_events
from redkeep.model.logs.serverlog import LogEvent
from redkeep.model.logs.switchovers import fold_promotions, fold_switchovers
from redkeep.model.logs.timeline import node_events
from redkeep.model.topology import Address, NodeView, Unreachable
from redkeep.model.values import Value
from redkeep.observe.pastevents import deployment_events, with_results
from redkeep.observe.visits import examine_node
from redkeep.planning.desired import DesiredNode
from redkeep.run.backup import stored_flushes
from redkeep.run.observing import current_state
from redkeep.run.opening import open_deployment
from redkeep.run.session import Session
from redkeep.state.journal import is_running, read_journal
from redkeep.state.localstate import LocalState

#: How far a host's clock may run ahead of this computer's. Events further in the future are dropped.
_MAX_SKEW = timedelta(minutes=1)
#: The hosts notice the end of a round or a window within this time.
_SAME_END = timedelta(seconds=100)


class Timeline(Value):
    #: the entries of Redkeep's journal
    entries: Sequence[dict[str, Any]]
    #: sorted by time
    events: Sequence[LogEvent]
    #: hosts whose logs could not be read, with the reason
    missing: Sequence[str]
    #: the records which say that writes may be missing, however old they are
    kept: Sequence[KeptCopy] = ()


def journal(spec: Spec, file: Path) -> list[dict[str, Any]]:
    """Returns the steps and notes of Redkeep's journal, oldest first."""
    return [
        entry for entry in read_journal(_journal_path(spec, file)) if entry.get("event") not in (BEGAN, ENDED)
    ]


def _journal_path(spec: Spec, file: Path) -> Path:
    return LocalState(file, spec.name).folder / "journal.jsonl"


async def log(spec: Spec, file: Path, *, hours: float, approve: Approve) -> Timeline:
    """Returns the events of the last ``hours``. Raises ``RefusedError`` if an SSH host key is unknown.

    For adopted servers it returns only Redkeep's own events; ``doctor/adopted/adoptedlog.py`` adds the others.
    """
    since = period_start(hours)
    entries, path = journal(spec, file), _journal_path(spec, file)
    events = list(command_events([*read_journal(path)], is_running=is_running(path)))
    if spec.adopted:
        return Timeline(entries, in_period(events, since), [])
    async with open_deployment(spec, file, save_state=False, as_running=True, approve=approve) as deployment:
        hosts, layout = deployment.fleet.reachable_hosts, deployment.layout
        errors: dict[str, RedkeepError] = dict(deployment.fleet.failed)
        by_host, nodes, flushes, copies = await asyncio.gather(
            deployment_events(hosts, layout, since),
            _answering_nodes(deployment),
            stored_flushes(deployment.fleet),
            asyncio.gather(
                *(query_kept(h, layout.base, layout.user) for h in hosts.values()), return_exceptions=True
            ),
        )
    hosts_by_address = defaultdict(set)
    for host in spec.hosts:
        for address in filter(None, (host.private, host.public, host.ssh_host)):
            hosts_by_address[address].add(host.name)
    kept: list[KeptCopy] = []
    missed: list[tuple[str, int]] = []
    for (name, result), of_host in zip(by_host.items(), copies, strict=True):
        if isinstance(of_host, RedkeepError):
            errors[name] = of_host
        elif isinstance(of_host, BaseException):
            raise of_host
        else:
            kept += parse_kept(of_host, name)
            missed += parse_missed_restores(of_host)
        if isinstance(result, RedkeepError):
            errors.setdefault(name, result)
            continue
        for address in result.addresses:
            hosts_by_address[address].add(name)
        for node in result.by_node.keys() - nodes.keys():
            nodes[node] = Node(node, Address(name, 0), name, Unreachable(tr("no answer")))
    checkup = with_results(Checkup(str(file), datetime.now(UTC), tuple(nodes.values())), [*by_host.values()])
    events += [*timeline(checkup), *map(_flush_event, flushes)]
    # ``timeline`` leaves out a request without a text, as a Cluster logs it.
    events += [e for of_node in checkup.cached(node_events).values() for e in of_node if not e.text]
    events = list(_without_repeats(fold_promotions(fold_switchovers(events, checkup.cached(failovers)))))
    events = _with_addresses(events, checkup)
    events = [event._replace(text=_with_host_names(event.text, hosts_by_address)) for event in events]
    missing = [f"{name}: {error.what}" for name, error in errors.items()]
    return Timeline(
        entries, in_period(events, since), missing, noticed_losses(with_missed_restores(kept, missed), spec)
    )


def _without_repeats(events: Iterable[LogEvent]) -> Iterator[LogEvent]:
    """Each host logs how a window has ended, with the reason that it has seen last."""
    seen: dict[str, datetime] = {}
    for event in sorted(events):
        if (event.kind, event.subject) == ("window", "deployment"):
            news = event.text.partition(": ")[0]
            if news in seen and event.time - seen[news] < _SAME_END:
                continue
            seen[news] = event.time
        yield event


def _flush_event(flush: Flush) -> LogEvent:
    text = tr("{command} deleted keys. {advice}", command=flush.command, advice=way_back(flush.second - 1))
    return LogEvent(datetime.fromtimestamp(flush.second, UTC), "deployment", text, "flushed")


def period_start(hours: float) -> datetime:
    now = datetime.now(UTC)
    return now - timedelta(hours=min(hours, now.timestamp() / 3600))


def in_period(events: Iterable[LogEvent], since: datetime) -> list[LogEvent]:
    return sorted(e for e in events if since <= e.time < datetime.now(UTC) + _MAX_SKEW)


async def _answering_nodes(deployment: Session) -> dict[str, Node]:
    """Reads what only the servers know: long commands and flushes. The logs are shown even if this fails."""
    nodes = {}

    async def read(node: DesiredNode) -> None:
        with suppress(RedkeepError):
            report = await examine_node(await deployment.fleet.client(node))
            nodes[node.name] = Node(node.name, node.announced, node.host, report.view, report.details)

    with suppress(RedkeepError):
        state = await current_state(deployment, engine=False)
        views = state.observed.nodes
        await asyncio.gather(*(read(n) for n in state.desired.nodes if isinstance(views[n.name], NodeView)))
    return nodes


def _with_addresses(events: Iterable[LogEvent], checkup: Checkup) -> list[LogEvent]:
    """Replaces the short IDs of Cluster nodes with their addresses, if a node that answers still lists them."""
    clusters = [view.cluster for _, view in checkup.answering if view.cluster]
    known = {line.id[:8]: str(line.address) for c in clusters for line in c.nodes if line.address.host}
    short_id = re.compile(r"(?<=the node )[0-9a-f]{8}\b")
    return [e._replace(text=short_id.sub(lambda m: known.get(m[0], m[0]), e.text)) for e in events]


def _with_host_names(text: str, hosts_by_address: Mapping[str, set[str]]) -> str:
    """Replaces addresses with host names, except addresses that several hosts share."""
    for address, (name, *others) in hosts_by_address.items():
        if not others:
            text = re.sub(rf"(?<![\w.:]){re.escape(address)}(?=:\d)", name, text)
    return text
