"""Tests the connections that a deployment will need: between hosts, and from this computer.

No listener is needed: a refused connection means that the port is reachable. A timeout means that a firewall blocks it.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection, Mapping
from dataclasses import replace

from redkeep.errors import HostError
from redkeep.hosts.base import Host
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.model.doctor.checkup import Outcome
from redkeep.model.grouping import by_key
from redkeep.planning.network.probes import HERE, Probe

#: Seconds until a port counts as blocked; long enough for one retransmission of a lost packet.
TIMEOUT_SECONDS = 3
#: Maximum number of concurrent connections from this computer.
_MAX_CONNECTIONS = 64
#: Maximum number of concurrent probes of a host, and of hosts that probe. Each probe takes three processes.
_PROBES_AT_ONCE, _HOSTS_AT_ONCE = 24, 8


async def probe(hosts: Mapping[str, Host], wanted: Collection[Probe]) -> list[Probe]:
    """Probes from an unreachable host are omitted from the result. A busy host can miss an answer, so it asks twice."""
    probes = await _once(hosts, wanted)
    silent = [p for p in probes if p.outcome == "timeout" and p.source != HERE]
    answers = {(p.source, p.address, p.port): p for p in await _once(hosts, silent) if p.passed}
    return [
        replace(p, outcome=again.outcome, detail=again.detail)
        if (again := answers.get((p.source, p.address, p.port)))
        else p
        for p in probes
    ]


async def _once(hosts: Mapping[str, Host], wanted: Collection[Probe]) -> list[Probe]:
    semaphore = asyncio.Semaphore(_HOSTS_AT_ONCE)

    async def run(source: str, probes: list[Probe]) -> list[Probe]:
        if source == HERE:
            return await _from_here(probes)
        async with semaphore:
            return await _from_host(hosts[source], probes)

    runs = (run(*group) for group in by_key((item.source, item) for item in wanted).items())
    return [p for probes in await asyncio.gather(*runs) for p in probes]


async def _from_here(wanted: list[Probe]) -> list[Probe]:
    semaphore = asyncio.Semaphore(_MAX_CONNECTIONS)

    async def connect(item: Probe) -> Probe:
        async with semaphore:
            try:
                async with asyncio.timeout(TIMEOUT_SECONDS):
                    _, writer = await asyncio.open_connection(item.address, item.port)
                writer.close()
                return replace(item, outcome="open")
            except TimeoutError:
                return replace(
                    item,
                    outcome="timeout",
                    detail=tr("no answer within {seconds} s", seconds=TIMEOUT_SECONDS),
                )
            except ConnectionRefusedError:
                return replace(item, outcome="refused")
            except OSError as error:
                return replace(item, outcome="unreachable", detail=str(error))

    return list(await asyncio.gather(*map(connect, wanted)))


async def _from_host(host: Host, wanted: list[Probe]) -> list[Probe]:
    targets = (word for item in wanted for word in (item.address, str(item.port)))
    timeout = 30 + TIMEOUT_SECONDS * (1 + len(wanted) // _PROBES_AT_ONCE)
    try:
        result = await host.run(
            invocation("facts/ports", *targets, LIMIT=TIMEOUT_SECONDS, AT_ONCE=_PROBES_AT_ONCE),
            timeout=timeout,
            check=False,
        )
    except HostError:
        return []
    probes = []
    for line in result.stdout.splitlines():
        if (match := re.fullmatch(r"(\d+) (\d+) ?(.*)", line)) and int(match[1]) < len(wanted):
            item, status, message = wanted[int(match[1])], int(match[2]), match[3]
            reason = message.strip().rpartition(": ")[2][-200:]
            probes.append(replace(item, outcome=outcome(status, message), detail=reason))
    return probes


def outcome(status: int, message: str) -> Outcome:
    """Interprets a probe's exit status and message. 124 is the status of the ``timeout`` program after a timeout."""
    if status == 0:
        return "open"
    if "refused" in message.lower():  # on a busy host, the time can be over after the answer
        return "refused"
    return "timeout" if status == 124 else "unreachable"
