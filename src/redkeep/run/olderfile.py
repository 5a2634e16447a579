"""Notices if the deployment file would undo a change that a colleague has applied."""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime

from redkeep.errors import RefusedError
from redkeep.messages import joined, tr
from redkeep.model.deploymentfile.affects import MEMBERS, PER_COMPUTER
from redkeep.planning.derive import State
from redkeep.planning.edits.newdefault import is_new_default
from redkeep.run.session import Session


def older_file_risk(deployment: Session, state: State) -> RefusedError | None:
    """Returns an error if another computer has changed a key, and this file still has the value from before.

    Without a record of an ``apply`` on this computer, a file is older if it was saved before that change.
    """
    applied = deployment.unfinished.applied
    edit = deployment.unfinished.edit(deployment.written) if deployment.written else deployment.edit
    undone = [
        change
        for change in edit.of_hosts
        if PER_COMPUTER not in change.affects and not (MEMBERS in change.affects and state.request.removed)
    ]
    if applied is None or not undone:
        return None
    if seen := deployment.last_seen():
        undone = [change for change in undone if change.new == seen.keys.get(change.key)]
    else:
        undone = [change for change in undone if not is_new_default(change, deployment.spec)]
        with suppress(OSError):
            undone = undone if deployment.file.stat().st_mtime < applied.at else []
    if not undone:
        return None
    return RefusedError(
        tr(
            "this file is older than the one that {operator} applied at {time:%Y-%m-%d %H:%M} UTC. It would undo: "
            "{changes}",
            operator=applied.operator,
            time=datetime.fromtimestamp(applied.at, UTC),
            changes=joined("; ", (change.text for change in undone)),
        ),
        where=str(deployment.file),
        next=tr("get the current file, or write the applied values into this one"),
    )


def might_be_older(deployment: Session) -> str:
    """Returns a sentence to append if this computer cannot tell an edit from a new copy of an older file."""
    applied = deployment.unfinished.applied
    if applied is None or not deployment.edit.of_hosts or deployment.last_seen():
        return ""
    return tr(
        ". If you did not edit it, it is older than the one that {operator} applied at {time:%Y-%m-%d %H:%M} UTC",
        operator=applied.operator,
        time=datetime.fromtimestamp(applied.at, UTC),
    )
