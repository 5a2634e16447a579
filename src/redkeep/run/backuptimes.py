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
    if spec is None or spec.every is None or not deployment.systemd:
        return None
    folder = f"{deployment.layout.base}/backup"
    snapshots = await asyncio.gather(*(_numbers(host, f"{folder}/proved") for host in hosts.values()))
    writes = await asyncio.gather(*(_numbers(host, f"{folder}/writes") for host in hosts.values()))
    unproved = [numbers[1] for numbers in writes if len(numbers) > 1]
    return BackupTimes(
        max((numbers[0] for numbers in snapshots if numbers), default=0),
        min((numbers[0] for numbers in writes if numbers), default=None),
        min(unproved, default=None),
    )


async def _numbers(host: Host, path: str) -> list[int]:
    try:
        return [int(word) for word in (await host.read(path) or b"").split()]
    except (RedkeepError, ValueError):
        return []
