"""What ``redkeep status`` and ``check`` say about a restore that the hosts have run while no command followed it."""

from __future__ import annotations

import asyncio
import contextlib

from redkeep.errors import RedkeepError
from redkeep.messages import tr
from redkeep.messages.recognition import recognized
from redkeep.model.advice import Run
from redkeep.model.health import Advice, Condition
from redkeep.planning.backup.restore import REQUEST_KEY
from redkeep.planning.derive import State
from redkeep.run.jobs.job import Job, JobView
from redkeep.run.jobs.records import RESTORE_JOB
from redkeep.run.session import Session


async def _unseen_jobs(deployment: Session, state: State) -> list[JobView]:
    """Asks a host only if its facts show that no command has reported the end of its job. The leader comes first."""
    layout = deployment.layout

    async def look(name: str) -> JobView:
        with contextlib.suppress(RedkeepError):
            return await Job(deployment.fleet.hosts[name], layout, RESTORE_JOB).look()
        return JobView()

    names = [
        name for name, facts in state.observed.facts.items() if layout.unseen_restore in facts.existing_paths
    ]
    return sorted(await asyncio.gather(*map(look, names)), key=lambda view: not view.about)


async def restore_lines(deployment: Session, state: State) -> list[str]:
    lines, follow = [], Run("restore", "--follow")
    for view in await _unseen_jobs(deployment, state):
        if view.running and view.about:
            lines.append(
                tr("the hosts are running a restore. To see its progress: {command}", command=follow)
            )
        elif isinstance(view.result, dict):
            summary = recognized(str(view.result.get("summary")))
            lines.append(
                tr(
                    "the last restore has ended: {summary}. For details: {command}",
                    summary=summary,
                    command=follow,
                )
            )
    return lines


async def given_up_conditions(deployment: Session, state: State) -> list[Condition]:
    """A restore that has failed while no command followed it is a problem until a command has shown its error."""
    if deployment.unfinished.requests.get(REQUEST_KEY):
        return []  # the kind ``restore-unfinished`` says how to go on
    views = await _unseen_jobs(deployment, state)
    error = next((view.error for view in views if view.is_given_up), None)
    if error is None:
        return []
    fact = tr("the last restore has failed: {reason}", reason=error.what)
    advice = Advice(tr("For details, and to end this notice"), Run("restore", "--follow"))
    return [
        Condition("deployment", tr("the hosts have given up no work"), "no", "work-given-up", fact, (advice,))
    ]
