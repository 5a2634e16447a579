"""What ``redkeep status`` says about a restore that the hosts have run while no command followed it."""

from __future__ import annotations

import asyncio
import contextlib

from redkeep.errors import RedkeepError
from redkeep.messages import tr
from redkeep.messages.recognition import recognized
from redkeep.model.advice import Run
from redkeep.planning.derive import State
from redkeep.run.jobs.job import Job
from redkeep.run.jobs.records import RESTORE_JOB
from redkeep.run.session import Session


async def restore_lines(deployment: Session, state: State) -> list[str]:
    """Asks a host only if its facts show that no command has reported the end of its job."""
    layout = deployment.layout

    async def line(name: str) -> str:
        with contextlib.suppress(RedkeepError):
            view = await Job(deployment.fleet.hosts[name], layout, RESTORE_JOB).look()
            if view.running:
                return tr(
                    "the hosts are running a restore. To see its progress: {command}",
                    command=Run("restore", "--follow"),
                )
            if view.error:
                return tr(
                    "the last restore has failed: {reason}. For details: {command}",
                    reason=view.error.what,
                    command=Run("restore", "--follow"),
                )
            if isinstance(view.result, dict):
                return tr(
                    "the last restore has ended: {summary}. For details: {command}",
                    summary=recognized(str(view.result.get("summary"))),
                    command=Run("restore", "--follow"),
                )
        return ""

    names = [
        name for name, facts in state.observed.facts.items() if layout.unseen_restore in facts.existing_paths
    ]
    return list(filter(None, await asyncio.gather(*map(line, names))))
