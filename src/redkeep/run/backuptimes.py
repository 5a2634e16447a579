"""Reads when the hosts last stored and verified backups. ``backup/backup.sh`` records these times."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from redkeep.errors import RedkeepError
from redkeep.hosts.base import Host
from redkeep.model.checkup import BackupTimes
from redkeep.run.deployment import Deployment


async def backup_times(deployment: Deployment, hosts: Mapping[str, Host]) -> BackupTimes | None:
    """Returns ``None`` if no backups are scheduled."""
    spec = deployment.spec.backup
    if spec is None or spec.every is None:
        return None
    folder = f"{deployment.layout.base}/backup"
    snapshots = await asyncio.gather(*(_numbers(host, f"{folder}/proved") for host in hosts.values()))
    if not deployment.systemd and not any(snapshots):  # no timer, and nothing else runs the script
        return None
    files = [(name, f"{folder}/problem-{command}") for name in hosts for command in ("writes", "due")]
    texts = await asyncio.gather(*(_text(hosts[name], path) for name, path in files))
    writes = await asyncio.gather(*(_numbers(host, f"{folder}/writes") for host in hosts.values()))
    unproved = [numbers[1] for numbers in writes if len(numbers) > 1]
    return BackupTimes(
        max((numbers[0] for numbers in snapshots if numbers), default=0),
        min((numbers[0] for numbers in writes if numbers), default=None),
        min(unproved, default=None),
        next((f"{name}: {text}" for (name, _), text in zip(files, texts, strict=True) if text), ""),
    )


async def _text(host: Host, path: str) -> str:
    try:
        content = await host.read(path) or b""
    except RedkeepError:
        return ""
    return "".join(filter(str.isprintable, content[:500].decode(errors="replace")))


async def _numbers(host: Host, path: str) -> list[int]:
    return [int(word) for word in (await _text(host, path)).split() if word.isdecimal()]
