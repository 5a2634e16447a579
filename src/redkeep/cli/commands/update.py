"""``redkeep update``"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from redkeep.cli.commands.plan import plan_text
from redkeep.cli.inputs import load_spec
from redkeep.cli.options import DEFAULT_FILE, FileOption, JsonOption, YesOption
from redkeep.cli.output import bullets, err, show
from redkeep.cli.running import ERRORS_FOUND, INCOMPLETE, run
from redkeep.messages import joined, tr
from redkeep.model.advice import Run

if TYPE_CHECKING:
    from redkeep.usecases.update.command import Preview, UpdateResult


def update(yes: YesOption = False, file: FileOption = DEFAULT_FILE, json: JsonOption = False) -> int:
    """Install the newest fix, and restart what is outdated.

    Example: redkeep update

    It shows what runs, what is available and the order of the restarts, and then asks. The release series stays the
    same. Replicas come first, and a switchover precedes the restart of a primary. No other package of the hosts changes.

    The exit status is 3 if a known flaw that needs no password remains.
    """
    spec = load_spec(file)
    from redkeep.backup.setup import BACKUPS
    from redkeep.usecases.update.command import update as use_case

    result = run(
        lambda approve, emit: use_case(
            spec,
            file,
            approve=approve,
            emit=emit,
            show=lambda preview: err(_preview_text(preview)),
            backups=BACKUPS,
        ),
        yes=yes,
    )
    show(result, json, lambda _: _text(result, spec.name))
    if not result.ok or (result.unread and not result.steps):
        return INCOMPLETE
    return ERRORS_FOUND if result.updates.flaws else 0


def _preview_text(preview: Preview) -> str:
    parts = [tr("Installed:\n") + bullets(preview.running)]
    if (lines := preview.updates.lines(time.time())) and preview.report.plan:
        parts.append(tr("Updates:\n") + bullets(lines))
    if preview.report.plan:
        parts.append(plan_text(preview.report))
    elif preview.report.notes:
        parts.append(tr("Notes:\n") + bullets(preview.report.notes))
    return joined("\n\n", parts)


def _text(result: UpdateResult, name: str) -> str:
    if failed := [check.failure for check in result.checks if not check.ok]:
        return tr(
            "These nodes have problems after the restart:\n{problems}\nFor details: {status}",
            problems=bullets(failed),
            status=Run("status"),
        )
    if result.steps:
        text = tr("{name} is updated ({seconds:.1f} s)", name=name, seconds=result.seconds)
    elif result.unread:
        text = tr("{name}: no fix is known, but a source of fixes could not be read", name=name)
    else:
        text = tr("{name}: nothing to install or restart", name=name)
    left = result.updates.lines(time.time())
    left += [fix.advice for fix in result.updates.fixes if not isinstance(fix.advice, Run)][:1]
    return text + tr("\nWhat is left:\n") + bullets(left) if left else text
