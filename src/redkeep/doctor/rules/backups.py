"""Rules on scheduled backups."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.model.checkup import Checkup
from redkeep.model.finding import Command
from redkeep.model.sizes import duration

#: New writes are backed up every minute. The limit is higher, because a large snapshot can delay that backup.
_MAX_WRITES_AGE_S = 600

#: Backed-up writes are verified when the next snapshot is taken, once a day.
_MAX_UNVERIFIED_S = 3 * 86400


@rule("backup-overdue", "error")
def backup_overdue(checkup: Checkup) -> Iterator[FindingDraft]:
    interval = checkup.spec.backup.every if checkup.spec and checkup.spec.backup else None
    if interval is None or checkup.backup is None:
        return
    now, snapshot, writes = checkup.time.timestamp(), checkup.backup.snapshot, checkup.backup.writes
    if now - snapshot >= 2 * interval:
        state = (
            f"the newest verified backup is {duration(now - snapshot)} old"
            if snapshot
            else "no backup is verified yet"
        )
        command = Command(f"redkeep backup now -f {shlex.quote(checkup.target)}")
        fix = "Take a backup now. If it fails, the command shows why:", command
        yield FindingDraft(
            "deployment", f"{state}; the deployment file requires one every {duration(interval)}", fix
        )
    elif writes is not None and now - writes > _MAX_WRITES_AGE_S:
        fix = "see the log on the hosts:", Command(f"journalctl -u {_backup_unit(checkup)}-writes")
        yield FindingDraft(
            "deployment", f"new writes have not been backed up for {duration(now - writes)}", fix
        )


@rule("backup-unproven", "warning")
def backup_unproven(checkup: Checkup) -> Iterator[FindingDraft]:
    since = checkup.backup.unverified_since if checkup.backup else None
    if checkup.backup and checkup.backup.problem:
        evidence = f"the last backup failed on {checkup.backup.problem}"
        yield FindingDraft(
            "deployment", evidence, f"see the log on that host: journalctl -u '{_backup_unit(checkup)}*'"
        )
    elif since is not None and (age := checkup.time.timestamp() - since) > _MAX_UNVERIFIED_S:
        evidence = f"the writes backed up in the last {duration(age)} were never verified by a test restore"
        fix = "see the log on the hosts:", Command(f"journalctl -u {_backup_unit(checkup)}")
        yield FindingDraft("deployment", evidence, fix)


def _backup_unit(checkup: Checkup) -> str:
    return f"redkeep-{checkup.spec.name if checkup.spec else 'NAME'}-backup"
