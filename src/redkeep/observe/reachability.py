"""Tries the connections that a deployment will need, before anything is changed: host to host, and from here.

Nothing has to listen at the other end: a port that refuses is reached, one that stays silent is filtered.
"""

from __future__ import annotations

import asyncio
import re
from collections import defaultdict
from collections.abc import Collection, Mapping
from dataclasses import replace

from redkeep.errors import HostError
from redkeep.hosts.base import Host
from redkeep.planning.placing.probes import HERE, Outcome, Probe

#: Seconds after which silence counts as filtered: more than a lost packet's first retransmission.
LIMIT = 3

#: bash connects by itself, so that no tool is needed on the host. One line a target: number, status, message.
_SCRIPT = r"""
try() {{ e=$(timeout {limit} bash -c ": </dev/tcp/$2/$3" 2>&1); echo "$1 $? $(echo $e | tr '\n' ' ')"; }}
{calls}
wait
"""


async def probe(hosts: Mapping[str, Host], wanted: Collection[Probe]) -> list[Probe]:
    """All probes, those of one source at the same time. A source that is lost gives no probes."""
    by_source: dict[str, list[Probe]] = defaultdict(list)
    for item in wanted:
        by_source[item.source].append(item)
    results = await asyncio.gather(
        *(
            _from_here(items) if source == HERE else _from_host(hosts[source], items)
            for source, items in by_source.items()
        )
    )
    return [p for found in results for p in found]


async def _from_here(wanted: list[Probe]) -> list[Probe]:
    room = asyncio.Semaphore(64)

    async def one(item: Probe) -> Probe:
        async with room:
            try:
                async with asyncio.timeout(LIMIT):
                    _, writer = await asyncio.open_connection(item.address, item.port)
                writer.close()
                return replace(item, outcome="open")
            except TimeoutError:
                return replace(item, outcome="timeout", detail=f"no answer within {LIMIT} s")
            except ConnectionRefusedError:
                return replace(item, outcome="refused")
            except OSError as error:
                return replace(item, outcome="unreachable", detail=str(error))

    return list(await asyncio.gather(*map(one, wanted)))


async def _from_host(host: Host, wanted: list[Probe]) -> list[Probe]:
    calls = "\n".join(f"try {i} {item.address} {item.port} &" for i, item in enumerate(wanted))
    try:
        result = await host.run(
            _SCRIPT.format(limit=LIMIT, calls=calls),
            timeout=30 + LIMIT * (1 + len(wanted) // 50),
            check=False,
        )
    except HostError:
        return []
    found = []
    for line in result.stdout.splitlines():
        if (match := re.fullmatch(r"(\d+) (\d+) ?(.*)", line)) and int(match[1]) < len(wanted):
            reason = match[3].strip().rpartition(": ")[2][-200:]
            found.append(
                replace(wanted[int(match[1])], outcome=outcome(int(match[2]), match[3]), detail=reason)
            )
    return found


def outcome(status: int, message: str) -> Outcome:
    """What bash's exit status and message say; 124 is that of ``timeout``."""
    if status == 0:
        return "open"
    if status == 124:
        return "timeout"
    return "refused" if "refused" in message.lower() else "unreachable"
