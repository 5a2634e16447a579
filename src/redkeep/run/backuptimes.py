"""When the hosts last stored and verified backups. ``backup/main.sh`` and ``redkeep backup`` record these times."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Iterable, Mapping

from redkeep.errors import RedkeepError
from redkeep.hosts.base import Host
from redkeep.model.checkup import BackupTimes
from redkeep.model.files import RemoteFile
from redkeep.run.deployment import Deployment


async def backup_times(deployment: Deployment, hosts: Mapping[str, Host]) -> BackupTimes | None:
    """Returns the times and the first problem that the hosts recorded, or ``None`` if no backups are scheduled."""
    settings = deployment.spec.backup
    if settings is None or settings.every is None:
        return None
    folder = f"{deployment.layout.base}/backup"

    unreadable: set[str] = set()

    async def read(name: str, file_name: str) -> str:
        """Returns the printable characters in the file's first 500 bytes. Empty if there is no such file."""
        try:
            content = await hosts[name].read(f"{folder}/{file_name}") or b""
        except RedkeepError:
            unreadable.add(name)
            return ""
        return "".join(filter(str.isprintable, content[:500].decode(errors="replace")))

    async def read_all(file_name: str) -> list[str]:
        return await asyncio.gather(*(read(name, file_name) for name in hosts))

    proved, written, write_problems, snapshot_problems = await asyncio.gather(
        *map(read_all, ("proved", "writes", "problem-writes", "problem-due"))
    )
    # the file "proved" holds the time of the newest verified snapshot
    snapshots = [times[0] for text in proved if (times := _times(text))]
    if not (
        deployment.systemd or snapshots or any(snapshot_problems)
    ):  # without systemd, no timer runs the backup script
        return None
    problems = [
        f"{host}: {write_problem or snapshot_problem}"
        for host, write_problem, snapshot_problem in zip(
            hosts, write_problems, snapshot_problems, strict=True
        )
        if write_problem or snapshot_problem
    ]
    # The file "writes" holds the time up to which writes are backed up. If some of these writes are not verified yet,
    # it also holds the time of the oldest unverified write.
    writes = [times for text in written if (times := _times(text))]
    return BackupTimes(
        snapshot=max(snapshots, default=0),
        writes=min((times[0] for times in writes), default=None),
        unverified_since=min((times[1] for times in writes if len(times) > 1), default=None),
        problem=problems[0] if problems else "",
        scheduled_since=None if snapshots else await _scheduled_since(deployment, hosts),
        unreadable=tuple(sorted(unreadable)),
    )


async def record_verified(deployment: Deployment, hosts: Iterable[str], time: int) -> None:
    """Records a verified backup that a command took. It ends the problems of earlier snapshots, like a scheduled one."""
    folder = shlex.quote(f"{deployment.layout.base}/backup")
    # Without systemd, no timer would take the next backup, so this one must not make the next one due.
    skip = "false" if deployment.systemd else "[ ! -e proved ]"
    script = f"cd {folder} && rm -f problem-due && {{ {skip} || echo {time} >proved; }}"
    await asyncio.gather(*(deployment.fleet.hosts[name].run(script) for name in hosts))


async def record_problem(deployment: Deployment, host: str, problem: str) -> None:
    """Records that the newest backup failed its verification."""
    file = RemoteFile(f"{deployment.layout.base}/backup/problem-due", f"{problem}\n".encode(), 0o600)
    await deployment.fleet.hosts[host].write([file])


async def _scheduled_since(deployment: Deployment, hosts: Mapping[str, Host]) -> int | None:
    """Returns when the oldest link that enables the timer was made. Enabling it again keeps the link."""
    link = f"/etc/systemd/system/timers.target.wants/redkeep-{deployment.spec.name}-backup.timer"
    runs = (host.run(f"stat -c %Y {link}", check=False) for host in hosts.values())
    results = await asyncio.gather(*runs, return_exceptions=True)
    return min(
        (t for r in results if not isinstance(r, BaseException) for t in _times(r.stdout)), default=None
    )


def _times(text: str) -> list[int]:
    return [int(word) for word in text.split() if word.isdecimal()]
