"""Measures on a host why a server does not run: a CPU limit, other processes, the hypervisor, or swap."""

from __future__ import annotations

import re
from collections.abc import Sequence

from redkeep import hostscripts
from redkeep.hosts.base import Host
from redkeep.model.doctor.usage import HostPressure
from redkeep.model.values import Value

#: /proc counts processor time in this number of ticks per second, on every architecture that Redkeep supports.
_TICKS = 100
#: A line of /proc/PID/stat: name, state, major page faults, user time and system time (proc_pid_stat(5)).
_STAT = re.compile(r"^/proc/(\d+)/stat:\d+ \((.*)\) (\w) (?:\S+ ){8}(\d+) \S+ (\d+) (\d+)", re.MULTILINE)


class _Process(Value):
    name: str
    state: str
    page_faults: int
    ticks: int


async def pressure(host: Host, pids: Sequence[int]) -> dict[int, HostPressure]:
    """Takes a second. Omits a PID that is not a server's, as happens with containers. Raises ``HostError``."""
    result = await host.run(hostscripts.invocation("facts/pressure", *pids), check=False, root=False)
    looks = result.stdout.split("@look\n")[1:]
    if len(looks) != 2 or (seconds := _rise(looks, r"/proc/uptime:([\d.]+)")) <= 0:
        return {}
    before, after = (
        {int(p): _Process(n, s, int(f), int(u) + int(k)) for p, n, s, f, u, k in _STAT.findall(look)}
        for look in looks
    )
    used = {
        pid: (p.ticks - before[pid].ticks) / _TICKS / seconds for pid, p in after.items() if pid in before
    }
    # The first eight columns of the line "cpu" add up to the time of all processors. The eighth is steal.
    columns = [_rise(looks, rf"/proc/stat:cpu +(?:\d+ ){{{i}}}(\d+)") for i in range(8)]
    pressures = {}
    for pid in (p for p in pids if p in used and re.search("redis|valkey|keydb", after[p].name)):
        neighbour = max(used.keys() - {pid}, key=used.__getitem__, default=pid)
        throttled, limit = _throttling(looks, pid)
        pressures[pid] = HostPressure(
            waiting=min(1.0, _rise(looks, rf"/proc/{pid}/schedstat:\d+ (\d+)") / 1e9 / seconds),
            throttled=min(1.0, throttled / seconds),
            limit=limit,
            stolen=columns[7] / (sum(columns) or 1),
            page_faults=(after[pid].page_faults - before[pid].page_faults) / seconds,
            neighbour=f"{after[neighbour].name} (PID {neighbour})" if neighbour != pid else "",
            stopped="T" in (before[pid].state, after[pid].state),
        )
    return pressures


def _rise(looks: Sequence[str], pattern: str) -> float:
    first, second = (re.search(f"^{pattern}", look, re.MULTILINE) for look in looks)
    return max(0.0, float(second[1]) - float(first[1])) if first and second else 0.0


def _throttling(looks: Sequence[str], pid: int) -> tuple[float, float]:
    """Returns the seconds for which a control group stopped the process, and that group's limit in processors."""
    groups = [(0.0, 0.0)]
    for folder in map(
        re.escape, re.findall(rf"^({pid}/sys/.*)/cpu\.stat:throttled_", looks[1], re.MULTILINE)
    ):
        seconds = _rise(looks, rf"{folder}/cpu\.stat:throttled_usec (\d+)") / 1e6
        seconds += _rise(looks, rf"{folder}/cpu\.stat:throttled_time (\d+)") / 1e9
        quota = re.search(
            rf"^{folder}/cpu\.(?:max|cfs_quota_us):(\d+)\s(?:\S+:)?([1-9]\d*)", looks[1], re.MULTILINE
        )
        groups.append((seconds, int(quota[1]) / int(quota[2]) if quota else 0.0))
    return max(groups)
