"""Says how far the first step of a migration has got. That step runs as a job, perhaps for another computer."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

from redkeep.errors import RedkeepError
from redkeep.messages import tr
from redkeep.messages.recognition import recognized
from redkeep.messages.text import advised
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import MigrationStatus
from redkeep.model.events import Progress
from redkeep.model.health import Advice
from redkeep.planning.derive import State
from redkeep.planning.migrate.record import MIGRATE
from redkeep.run.jobs.job import Job
from redkeep.run.jobs.texts import with_marks
from redkeep.run.migrate.storing import stored_migration
from redkeep.run.session import Session
from redkeep.state.unfinished import FIRST_STEP


async def with_first_step(deployment: Session, state: State, status: MigrationStatus) -> MigrationStatus:
    """While the copy is not complete, the next step is to complete it, and not the cut-over."""
    line = await _first_step_line(deployment, state)
    if status.state == "following" and not status.choices and (command := advised(line)):
        return replace(status, next=command, choices=(Advice(line),))
    return replace(status, progress=line)


async def _first_step_line(deployment: Session, state: State) -> str:
    """Empty unless the host of the migration's new server has such a job. Has a command if work is left."""
    migration = stored_migration(deployment)
    if not migration or not migration.takes_keys:
        return ""
    name = next((node.host for node in state.desired.servers if node.name == migration.node), "")
    if name not in deployment.fleet.reachable_hosts:
        return ""
    again = Run("migrate", migration.source)
    try:
        view = await Job(deployment.fleet.hosts[name], deployment.layout, MIGRATE).look()
    except RedkeepError as error:
        return tr(
            "the state of the migration's copy on {host} is not known: {reason}",
            host=name,
            reason=error.what,
        )
    if view.about != FIRST_STEP:
        return ""
    if view.running:
        last = next((event for event in reversed(view.events) if isinstance(event, Progress)), None)
        text = tr("{host} is copying and comparing the keys", host=name)
        if last:
            what, unit = (recognized(" ".join(words.split())) for words in (last.what, last.unit))
            text += tr(
                " ({what}: {done:,.0f} of {total:,.0f} {unit})",
                what=what,
                done=last.done,
                total=last.total,
                unit=unit,
            )
        return text + tr(". To follow: {command}", command=again)
    result = view.result if isinstance(view.result, dict) else {}
    if (
        failure := view.error.what
        if view.error
        else with_marks(result.get("sync_failed", [""]), result.get("marks"))[0]
    ):
        return tr(
            "the copy of the keys is not complete: {failure}. To continue: {command}",
            failure=failure,
            command=again,
        )
    if "equal" not in result:
        return tr("the copy of the keys has ended without a result. To continue: {command}", command=again)
    at = f"{datetime.fromtimestamp(view.ended, UTC):%Y-%m-%d %H:%M} UTC"
    equal, different = int(result["equal"]), int(result["different"])
    # Keys that are copied one by one can differ until --cut-over copies the latest changes.
    if different and not migration.copied:
        return tr(
            "{different:,} of {total:,} keys differed at {at}. To list them: {command}",
            different=different,
            total=equal + different,
            at=at,
            command=again,
        )
    return tr("{total:,} keys were copied and compared at {at}", total=equal + different, at=at)
