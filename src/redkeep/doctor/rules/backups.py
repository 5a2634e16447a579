"""Rules on scheduled backups."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.doctor.checkup import BackupTimes, Checkup
from redkeep.planning.health.backups import overdue_snapshot, overdue_writes, unverified_writes, where_to_look


@rule("backup-overdue", "error")
def backup_overdue(checkup: Checkup) -> Iterator[FindingDraft]:
    interval = checkup.spec.backup.every if checkup.spec and checkup.spec.backup else None
    if interval is None or checkup.backup is None:
        return
    now = checkup.time.timestamp()
    if evidence := overdue_snapshot(checkup.backup, interval, now):
        fix = _look(checkup, checkup.backup) if checkup.backup.is_key_refused else _take_one()
        yield FindingDraft(tr("deployment"), evidence, fix)
    elif evidence := overdue_writes(checkup.backup, now):
        yield FindingDraft(tr("deployment"), evidence, _look(checkup, checkup.backup))


@rule("backup-unproven", "warning")
def backup_unproven(checkup: Checkup) -> Iterator[FindingDraft]:
    if checkup.backup and checkup.backup.problem:
        evidence = tr("the last backup failed on {problem}", problem=checkup.backup.problem)
        scheduled = checkup.spec and checkup.spec.backup and checkup.spec.backup.every
        yield FindingDraft(
            tr("deployment"),
            evidence,
            _look(checkup, checkup.backup)
            if checkup.backup.node_ahead
            or checkup.backup.is_key_refused
            or (checkup.backup.journal and scheduled)
            else _take_one(),
        )
    elif checkup.backup and (evidence := unverified_writes(checkup.backup, checkup.time.timestamp())):
        yield FindingDraft(tr("deployment"), evidence, _look(checkup, checkup.backup))


def _take_one() -> tuple[str, str]:
    return tr("Take a backup now. If it fails, the command shows why:"), Run("backup now")


def _look(checkup: Checkup, times: BackupTimes) -> tuple[str, str]:
    advice = where_to_look(times, checkup.spec.name if checkup.spec else "NAME")
    return advice.action + ":", advice.command
