"""Whether the scheduled backups are recent and verified. Each function that returns a text returns "" if all is well."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.checkup import BackupTimes
from redkeep.model.finding import Command, listed
from redkeep.model.health import LAST_BACKUP_WORKED, STORE_IS_WHOLE, TIMERS_HAVE_PROGRAMS, Condition
from redkeep.model.sizes import duration

#: The timer starts the first backup within five minutes. Taking and verifying a large snapshot can need the rest.
_FIRST_BACKUP_S = 3600
#: New writes are backed up every minute. The limit is higher, because a large snapshot can delay that backup.
_MAX_WRITES_AGE_S = 600
#: Backed-up writes are verified when the next snapshot is taken, once a day.
_MAX_UNVERIFIED_S = 3 * 86400
#: Each host looks every five minutes, except while it takes a snapshot, which can need as long as the first one.
_MAX_LOOK_AGE_S = _FIRST_BACKUP_S
_TAKE_ONE = tr("To take one, or to see why that fails")


def backup_conditions(times: BackupTimes, interval: int, now: float, name: str) -> Iterator[Condition]:
    """``interval`` is the number of seconds between snapshots, and ``name`` is the deployment's name."""
    take_one = _TAKE_ONE, Run("backup now")
    log = where_to_look(times, name)
    if not (times.is_known or times.unreadable):
        yield Condition("backups", tr("the backup records can be read"), "unknown")
        return
    yield from _evidence_conditions(times, now, log)
    unreadable = listed(times.unreadable)
    yield Condition.unless(
        unreadable
        and tr(
            "the backup records on {hosts} cannot be read. For the cause: {check}",
            hosts=unreadable,
            check=Run("check"),
        ),
        "backups",
        tr("the backup records can be read"),
        "unknown",
    )
    other = listed(times.other_store)
    yield Condition.unless(
        other
        and tr(
            "{hosts}: backups go to another store, or use another key. To correct that: {command}",
            hosts=other,
            command=Run("apply"),
        ),
        "backups",
        tr("the hosts use the store of the deployment file"),
        command=Run("apply"),
    )
    yield Condition.unless(
        unscheduled() if times.unscheduled else "",
        "backups",
        tr("backups are scheduled"),
        command=Run("explain", "backup-overdue"),
    )
    yield last_backup_condition(times)
    for title, problem, (advice, command) in (
        (tr("no snapshot is overdue"), overdue_snapshot(times, interval, now), take_one),
        (tr("new writes are backed up"), overdue_writes(times, now), log),
        (tr("the backed-up writes are verified"), unverified_writes(times, now), log),
    ):
        yield Condition.unless(
            problem and problem + ". " + advice + ": " + command, "backups", title, command=command
        )


def _evidence_conditions(times: BackupTimes, now: float, log: tuple[str, str]) -> Iterator[Condition]:
    """Whether what the hosts have recorded is still true."""
    for host, program in times.missing_programs.items():
        is_ours = program.startswith("/")
        text = tr("{host} takes no backups, because {program} is missing. {advice}").format(
            host=host,
            program=program,
            advice=tr("To repair that: {command}", command=Run("apply"))
            if is_ours
            else tr("Install it there"),
        )
        yield Condition("backups", TIMERS_HAVE_PROGRAMS, "no", text, Run("apply"), by_hand=not is_ours)
    if times.lost:
        text = tr(
            "{age} ago, the store had lost a verified backup, and it might have lost older ones. Look for a lifecycle "
            "rule or a cleanup that deletes them. To take a new one, and end this notice: {command}",
            age=duration(max(0, now - times.lost)),
            command=Run("backup now"),
        )
        yield Condition("backups", STORE_IS_WHOLE, "no", text, Run("backup now"))
    elif times.looked and now - times.looked > _MAX_LOOK_AGE_S and not (times.unscheduled or times.problem):
        text = tr("no host has seen the store for {age}", age=duration(now - times.looked))
        yield Condition("backups", STORE_IS_WHOLE, "unknown", text + ". " + log[0] + ": " + log[1], log[1])


def where_to_look(times: BackupTimes, name: str) -> tuple[str, str]:
    """Returns the advice and the command for scheduled runs that failed or did not happen."""
    if times.node_ahead:
        return _restart(times.node_ahead)
    if times.journal:
        return tr("To see why, on the hosts"), Command(f"journalctl -u 'redkeep-{name}-backup*'")
    return tr("Without systemd, use cron. To see its two lines"), Run("explain", "backup-overdue")


def _restart(node_ahead: str) -> tuple[str, Run]:
    """A server's timestamps never decrease while it runs, so no new backup helps."""
    return tr("Restart it once; backups then recover within a few minutes"), Run("restart", node_ahead)


def last_backup_condition(times: BackupTimes) -> Condition:
    problem = tr("the last backup failed on {problem}", problem=times.problem)
    advice, command = _restart(times.node_ahead) if times.node_ahead else (_TAKE_ONE, Run("backup now"))
    text = times.problem and problem + ". " + advice + ": " + command
    return Condition.unless(text, "backups", LAST_BACKUP_WORKED, command=command)


def overdue_snapshot(times: BackupTimes, interval: int, now: float) -> str:
    if not times.is_known:
        return ""
    required = tr("the deployment file requires one every {interval}", interval=duration(interval))
    if times.snapshot:
        age = now - times.snapshot
        return (
            tr("the newest verified backup is {age} old; {required}", age=duration(age), required=required)
            if age >= 2 * interval
            else ""
        )
    if times.scheduled_since is not None and now - times.scheduled_since < min(2 * interval, _FIRST_BACKUP_S):
        return ""
    return tr("no backup is verified yet; {required}", required=required)


def overdue_writes(times: BackupTimes, now: float) -> str:
    if times.writes_awaited_since and now - times.writes_awaited_since > _MAX_WRITES_AGE_S:
        return tr("for at least one shard, no host that answers has backed up the new writes")
    if times.writes is None or now - times.writes <= _MAX_WRITES_AGE_S:
        return ""
    return tr("new writes have not been backed up for {duration}", duration=duration(now - times.writes))


def unverified_writes(times: BackupTimes, now: float) -> str:
    if times.unverified_since is None or (age := now - times.unverified_since) <= _MAX_UNVERIFIED_S:
        return ""
    return tr(
        "the writes backed up in the last {age} were never verified by a test restore", age=duration(age)
    )


def unscheduled() -> str:
    return tr(
        "nothing takes the backups of backup.every, because systemd is not in use. Remove that key, or use cron. "
        "To see how: {command}",
        command=Run("explain", "backup-overdue"),
    )
