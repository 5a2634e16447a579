"""Tells ``redkeep salvage`` whether the backups reach further than the readable part of a server's files."""

from __future__ import annotations

import asyncio

from redkeep.backup.backups import local_time
from redkeep.backup.chains import last_restorable_second
from redkeep.backup.choosing import catalog_of
from redkeep.backup.hosts import read_owner
from redkeep.errors import RedkeepError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.typed.sizes import iso_time
from redkeep.planning.derive import State
from redkeep.run.session import Session

#: A slow store prolongs the outage by at most this number of seconds.
_TIMEOUT_SECONDS = 60.0


async def later_backup(deployment: Session, state: State, salvaged: int) -> tuple[str, Run | None]:
    """Returns a sentence and its command, unless it is known that the backups end before the Unix time ``salvaged``."""
    try:
        async with asyncio.timeout(_TIMEOUT_SECONDS):
            if deployment.spec.backup is None or await read_owner(deployment) is None:
                return "", None
            periods = (await catalog_of(deployment, state, needs_chains=True)).history
    except RedkeepError, TimeoutError:
        command = Run("backup list")
        return tr("The backups might have more, but cannot be read now: {command}", command=command), command
    choices = {
        b.second: Run("restore", b.id).conditional
        for period in periods
        for b in period.backups
        if b.can_be_default
    }
    if last := last_restorable_second([chain for period in periods for chain in period.chains]):
        choices[last] = Run("restore", "--at", iso_time(last)).conditional
    if (newest := max(choices, default=-1)) < salvaged:
        return "", None
    return tr(
        "The backups reach to {time}, and can have writes that the salvaged data lacks. To put all keys of the "
        "deployment back to that time: {command}",
        time=local_time(iso_time(newest)),
        command=choices[newest],
    ), choices[newest]
