"""Adds what the hosts have logged about each node to a ``Checkup``. ``model/logs/timeline.py`` interprets it."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime, timedelta
from pathlib import PurePosixPath

from redkeep.errors import HostError
from redkeep.hosts.base import Host
from redkeep.hosts.local import LocalHost
from redkeep.hosts.logs.pastevents import HostEvents, LogSource, events_of_deployment, events_of_servers
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.model.grouping import by_key
from redkeep.model.logs.serverlog import LogEvent
from redkeep.model.logs.timeline import CHECKED_PERIOD, started_at
from redkeep.planning.hostfiles.layout import Layout

#: All time zones differ by multiples of this.
_ZONE_STEP_S = 900


async def with_events(
    checkup: Checkup, ssh_hosts: Mapping[str, Host], since: datetime | None = None
) -> Checkup:
    """For servers that Redkeep did not create, on this computer and on ``ssh_hosts``.

    Their processes and stopped units must have been read before. ``since`` is by default the period of a check.
    """
    results: list[HostEvents] = []
    # Without its process, a server might be at the other end of a tunnel, and the log that of another server.
    known = (n for n in checkup.nodes if n.host in checkup.hosts and (n.process or n.log))

    async def read(login: str, nodes: list[Node]) -> None:
        host, start = ssh_hosts[login] if login else LocalHost(), since or checkup.time - CHECKED_PERIOD
        with suppress(HostError):
            results.append(await events_of_servers(host, nodes[0].host, [*map(_source, nodes)], start))

    by_login = by_key((checkup.hosts[node.host].login, node) for node in known)
    await asyncio.gather(*map(read, by_login, by_login.values(), strict=False))
    return with_results(checkup, results)


async def deployment_events(
    hosts: Mapping[str, Host], layout: Layout, since: datetime
) -> dict[str, HostEvents | HostError]:
    """For a deployment that Redkeep created. Returns the result of each host."""

    async def read(name: str, host: Host) -> HostEvents | HostError:
        try:
            return await events_of_deployment(
                host, name, since, deployment=layout.name, base=layout.base, user=layout.user
            )
        except HostError as error:
            return error

    return dict(
        zip(hosts, await asyncio.gather(*map(read, hosts, hosts.values(), strict=False)), strict=True)
    )


def with_results(checkup: Checkup, results: Sequence[HostEvents | HostError]) -> Checkup:
    read = [result for result in results if isinstance(result, HostEvents)]
    by_node = {name: events for result in read for name, events in result.by_node.items()}
    nodes = tuple(
        replace(n, events=_in_true_zone(checkup, n, by_node[n.name])) if n.name in by_node else n
        for n in checkup.nodes
    )
    return replace(checkup, nodes=nodes, events=(*checkup.events, *(e for r in read for e in r.own)))


def _source(node: Node) -> LogSource:
    settings = node.log.settings if node.log else {}
    file, folder = (
        node.setting(name) or (settings.get(name, ""), *node.file_values(name))[-1].strip("\"'")
        for name in ("logfile", "dir")
    )
    pid = node.process.pid if node.process else 0
    if file and pid and not folder:
        folder = f"/proc/{pid}/cwd"
    unit = node.process.supervisor if node.process else node.log.unit if node.log else ""
    is_file = file and not file.startswith("/dev/")
    path = str(PurePosixPath("/", folder, file)) if is_file else ""
    if path and node.container:  # the host can have another server's log at that path
        path = node.container.host_path(path) or f"/proc/{pid}/root{path}"
    return LogSource(node.name, unit if unit.endswith(".service") else "", path, pid)


def _in_true_zone(checkup: Checkup, node: Node, events: Sequence[LogEvent]) -> tuple[LogEvent, ...]:
    """Corrects the log of a server that has another time zone than its host, as in a container."""
    start, pid = started_at(checkup, node), node.info.get("process_id")
    logged = next((e.time for e in reversed(events) if e.kind == "started" and e.detail == pid), None)
    if start is None or logged is None:
        return tuple(events)
    error = (start - logged).total_seconds()
    shift = round(error / _ZONE_STEP_S) * _ZONE_STEP_S
    if not shift or abs(error - shift) > 60 or abs(shift) > 26 * 3600:
        return tuple(events)
    return tuple(
        sorted(e._replace(time=e.time + timedelta(seconds=shift)) if e.zone_assumed else e for e in events)
    )
