"""When the hosts last stored and verified backups. ``backup/main.sh`` and ``redkeep backup`` record these times."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import re
import time
from collections.abc import Iterable, Mapping

from redkeep.errors import RedkeepError
from redkeep.hosts.base import Host
from redkeep.hosts.tools import NEEDED
from redkeep.hostscripts import invocation
from redkeep.messages.recognition import recognized
from redkeep.model.backup.running import RunningBackup
from redkeep.model.doctor.checkup import BackupTimes
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.slots import SLOTS, in_ranges, parse_ranges
from redkeep.model.troubles import limit_of
from redkeep.planning.derive import State
from redkeep.planning.health.clocks import MAX_CLOCK_ERROR_S, wrong_by
from redkeep.run.session import Session
from redkeep.state.secrets.passwords import BACKUP

#: Without systemd, the script counts as scheduled for this number of seconds after a run. It should run every 300.
_SCHEDULER_SILENCE_S = 900
#: What ``check_clock`` in ``backup/clock.sh`` records, and ``upload_writes`` after the server's restart.
_WRONG_TIMESTAMPS = re.compile(r"the clock of \S+ was ahead; (\S+) writes (?:wrong timestamps|(a new base)) ")
#: What ``store_failed`` in ``backup/common.sh`` records.
_REFUSED_KEY = re.compile(r"the backup store refuses the access key")
#: The errors of hostscripts/backup/sftp.sh that ``apply`` ends.
_REFUSED_SSH_KEY = re.compile(r"redkeep apply (installs|repairs)")


def store_id(address: str, key: str) -> str:
    """Returns a value that changes with the store or its key."""
    return hashlib.sha256(f"{address}\n{key}".encode()).hexdigest()[:16]


async def recorded_on(host: Host, base: str) -> dict[str, str]:
    programs = (*NEEDED["every deployment"], *NEEDED["backups"])
    result = await host.run(invocation("backup/state", *programs, FOLDER=f"{base}/backup"), brief=True)
    pairs = (line.partition(" ") for line in result.stdout.split("\n"))
    return {key: "".join(filter(str.isprintable, text)) for key, _, text in pairs}


async def backup_times(deployment: Session, state: State) -> BackupTimes | None:
    """Returns the times and the first problem that the hosts recorded, or ``None`` without backups.

    The times of a host whose clock is wrong are converted to this computer's clock.
    """
    facts = state.observed.facts
    hosts = {
        name: host for name, host in deployment.fleet.reachable_hosts.items() if name in state.observed.hosts
    }
    settings = deployment.spec.backup
    if settings is None:
        return None
    states: dict[str, dict[str, str]] = {}

    async def read(name: str) -> None:
        with contextlib.suppress(RedkeepError):
            states[name] = await hosts[name].ahead.take(recorded_on, hosts[name], deployment.layout.base)

    await asyncio.gather(*map(read, hosts))

    def times_of(host: str, key: str) -> list[int]:
        offset = wrong_by(facts[host]) if host in facts else 0
        return [second - offset for second in _times(states[host].get(key, ""))]

    def times_in(key: str) -> list[list[int]]:
        return [times for host in states if (times := times_of(host, key))]

    def latest(key: str) -> int:
        return max((times[0] for times in times_in(key)), default=0)

    # What a host has seen before another one missed a backup no longer counts. Neither does a time from a clock that
    # was ahead then.
    lost, limit = latest("lost"), time.time() + MAX_CLOCK_ERROR_S
    sightings = [
        (second, looked)
        for host in states
        for second in times_of(host, "proved")[:1]
        if lost <= (looked := max(times_of(host, "looked"), default=0)) and second < limit
    ]
    snapshot, looked = max(sightings, default=(0, 0))
    recorded = {
        host: problem
        for host, record in sorted(states.items())
        if (problem := record.get("problem-writes") or record.get("problem-due"))
    }
    problems = [f"{host}: " + recognized(problem) for host, problem in recorded.items()]
    first_problem = next(iter(recorded.values()), "")
    ahead, is_key_refused = _WRONG_TIMESTAMPS.match(first_problem), bool(_REFUSED_KEY.search(first_problem))
    is_ssh_key = bool(_REFUSED_SSH_KEY.search(first_problem))
    is_key_refused |= is_ssh_key
    has_restarted = False
    if ahead:  # the record stays until the timer's next run
        host, key = next(iter(recorded)), f"ahead-{ahead[1].rpartition(':')[2]}"
        process, view = states[host].get(key, "").partition(" ")[2], state.observed.views.get(ahead[1])
        has_ended = any(second <= time.time() + MAX_CLOCK_ERROR_S for second in times_of(host, key)[:1])
        has_restarted = bool(ahead[2] or has_ended or (process and view and view.run_id != process))
    lines = (
        text
        for _, record in sorted(states.items())
        for key, text in record.items()
        if key.startswith("running-")
    )
    running = tuple(filter(None, map(RunningBackup.read, lines)))
    if settings.every is None:
        return BackupTimes(
            0,
            problem=problems[0] if problems else "",
            running=running,
            is_key_refused=is_key_refused,
            is_ssh_key=is_ssh_key,
        )
    # The file "writes" has the time of the last run without a failure, and perhaps that of the oldest unverified write.
    runs = times_in("writes")
    uploaders = [host for host, record in states.items() if record.get("stores-writes") == "yes"]
    writes = stored_until(
        (second, text.partition(" ")[2])
        for host in uploaders
        for key, text in states[host].items()
        if key.startswith("chain-")
        for second in times_of(host, key)[:1]
        if second < limit
    )
    # Another server takes over the uploads after a change, or while a host is off. Its runs fail if it cannot.
    awaited = max(latest("settings"), latest("unfinished.json"))
    if any(node.host not in states for node in state.desired.servers):
        awaited = max(awaited, min((times[0] for times in runs), default=0))
    since = None if snapshot else await _scheduled_since(deployment, hosts)
    wanted = store_id(settings.to, deployment.secrets_file.passwords.get(BACKUP, ""))
    other_store = [
        host for host, record in sorted(states.items()) if record.get("store", "") not in ("", wanted)
    ]
    loss_counts = 0 <= limit - lost < limit_of("backup-lost", "counts_s")
    return BackupTimes(
        snapshot=snapshot,
        running=running,
        looked=looked or None,
        lost=lost if loss_counts else None,
        missing_programs={host: record["missing"] for host, record in states.items() if "missing" in record},
        is_known=any(node.host in states for node in state.desired.servers),
        is_complete=all(node.host in states for node in state.desired.servers),
        writes=writes,
        writes_awaited_since=awaited if uploaders and not writes else None,
        unverified_since=min((times[1] for times in runs if len(times) > 1), default=None),
        problem=problems[0] if problems else "",
        node_ahead=ahead[1] if ahead and not has_restarted else "",
        is_recovering=has_restarted,
        is_key_refused=is_key_refused,
        is_ssh_key=is_ssh_key,
        scheduled_since=since and max(since, latest("store-changed")),
        unreadable=tuple(sorted(hosts.keys() - states.keys())),
        other_store=tuple(other_store) if not deployment.edit.waits else (),
        journal=deployment.systemd,
        unscheduled=not deployment.systemd and time.time() - latest("due-ran") > _SCHEDULER_SILENCE_S,
    )


def stored_until(chains: Iterable[tuple[int, str]]) -> int | None:
    """Returns the last second that every hash slot has reached. Each chain is its last second and its slots."""
    covered: set[int] = set()
    for second, slots in sorted(chains, reverse=True):
        with contextlib.suppress(ValueError):
            covered.update(range(SLOTS) if slots == "all" else in_ranges(parse_ranges(slots)))
        if len(covered) == SLOTS:
            return second
    return None


async def record_verified(deployment: Session, hosts: Iterable[str], second: int) -> None:
    """Records a verified backup that a command took. It ends the problems of earlier snapshots, like a scheduled one."""
    script = invocation("backup/verified", FOLDER=f"{deployment.layout.base}/backup", SECOND=second)
    await asyncio.gather(*(deployment.fleet.hosts[name].run(script, check=False) for name in hosts))


async def record_problem(deployment: Session, host: str, problem: str) -> None:
    """Records that the newest backup failed its verification."""
    file = RemoteFile(f"{deployment.layout.base}/backup/problem-due", f"{problem}\n".encode(), 0o600)
    await deployment.fleet.hosts[host].write([file])


async def _scheduled_since(deployment: Session, hosts: Mapping[str, Host]) -> int | None:
    """Returns when the oldest link that enables the timer was made. Enabling it again keeps the link."""
    link = f"/etc/systemd/system/timers.target.wants/redkeep-{deployment.spec.name}-backup.timer"
    runs = (host.run(f"stat -c %Y {link}", check=False) for host in hosts.values())
    results = await asyncio.gather(*runs, return_exceptions=True)
    return min(
        (t for r in results if not isinstance(r, BaseException) for t in _times(r.stdout)), default=None
    )


def _times(text: str) -> list[int]:
    return [int(word) for word in text.split() if word.isdecimal()]
