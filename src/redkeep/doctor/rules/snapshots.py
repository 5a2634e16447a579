"""The rule on snapshots that are written too often. Each one forks the server and writes all of its data."""

from __future__ import annotations

from collections.abc import Iterator

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.commands import set_and_save
from redkeep.doctor.rulehelpers.risingerrors import clients_of
from redkeep.messages import tr
from redkeep.model.checkup import Checkup, Node, number
from redkeep.model.sizes import duration, human
from redkeep.model.timeline import started_at
from redkeep.model.usage import Usage

#: The shortest interval of the engines' default save points is 60 s.
_OFTEN_S = 45
#: Snapshots of less data than this cost little, however often they are written.
_MIN_BYTES = 4 * 1024**2
#: With longer intervals: the fraction of the time spent on snapshots, and the bytes per second, that are reported.
_BUSY_SHARE, _NOTABLE_RATE = 0.33, 10 * 1024**2
_MIN_SAVES = 3
#: The default of auto-aof-rewrite-percentage is 100.
_SMALL_PERCENTAGE = 50


@rule("snapshots-too-often", "warning")
def snapshots_too_often(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, view in checkup.servers:
        size = number(view.info.get("used_memory_dataset"), view.memory)
        if not node.usage or size < _MIN_BYTES:
            continue
        if not (cause := _rewrites(checkup, node, node.usage) or _cause(checkup, node, node.usage)):
            continue
        interval, reason, fix = cause
        busy = node.usage.now("rdb_last_bgsave_time_sec") >= interval * _BUSY_SHARE
        harmful = interval < _OFTEN_S or busy
        if harmful or size / interval >= _NOTABLE_RATE:
            yield FindingDraft(
                node.name,
                tr(
                    "it writes a snapshot of {size} of data about every {interval}, which is "
                    "up to {daily} a day, because {reason} (INFO persistence)",
                    size=human(size),
                    interval=duration(round(interval, 1)),
                    daily=human(int(size / interval * 86400)),
                    reason=reason,
                ),
                fix,
                severity=None if harmful else "info",
            )


def _rewrites(checkup: Checkup, node: Node, usage: Usage) -> tuple[float, str, Fix] | None:
    """Like ``_cause``, for rewrites of the append-only file, each of which begins with a snapshot.

    With the default settings, rewrites write at most twice as much as the clients do, however frequent they are.
    """
    field = "aof_rewrites" if "aof_rewrites" in usage.second else "total_forks"  # since 7.0 and 6.2
    count, rise = usage.now(field), usage.rise(field)
    interval = usage.seconds / rise if rise >= 2 else usage.now("uptime_in_seconds") / max(1.0, count)
    if not usage.now("aof_enabled") or count < _MIN_SAVES or not 0 < interval < _OFTEN_S:
        return None
    if usage.now("cmdstat_bgrewriteaof") * 2 >= count:
        sender = clients_of(node, ["bgrewriteaof"], int(2 * interval) + 2) or tr("a client")
        advice = tr("find the job or application that sends BGREWRITEAOF, and let it do that less often")
        return interval, tr("{sender} sends BGREWRITEAOF", sender=sender), advice
    percentage = number(node.setting("auto-aof-rewrite-percentage"))
    if 0 < percentage < _SMALL_PERCENTAGE and (rise or usage.rise("aof_current_size")):
        fix = (
            tr("let the file grow further:"),
            set_and_save(checkup, node, "auto-aof-rewrite-percentage", "100"),
        )
        reason = tr(
            "it rewrites its append-only file when that has grown by {percentage}% (auto-aof-rewrite-percentage)",
            percentage=percentage,
        )
        return interval, reason, fix
    return None


def _cause(checkup: Checkup, node: Node, usage: Usage) -> tuple[float, str, Fix] | None:
    """Returns the seconds between two snapshots, what starts them, and the fix; ``None`` if they have stopped."""
    if not (start := started_at(checkup, node)):
        return None
    uptime = max(1.0, usage.now("uptime_in_seconds"))
    since_start = usage.now("rdb_last_save_time") - start.timestamp()
    age = 0.0 if usage.now("rdb_bgsave_in_progress") else uptime - since_start
    took = max(0.0, usage.now("rdb_last_bgsave_time_sec"))
    command = max(("bgsave", "save"), key=lambda name: usage.now(f"cmdstat_{name}"))
    field = f"cmdstat_{command}"
    calls, rise = (read(field) - read(field, "failed_calls") for read in (usage.now, usage.rise))
    interval = usage.seconds / rise if rise >= 2 else uptime / max(1.0, calls)
    if calls >= _MIN_SAVES and age <= 2 * interval + 2:
        sender = clients_of(node, [command], int(2 * interval) + 2) or tr("a client")
        advice = tr(
            "find the job or application that sends {command}, and let it do that less often",
            command=command.upper(),
        )
        return interval, tr("{sender} sends {command}", sender=sender, command=command.upper()), advice
    words = [number(word) for word in (node.setting("save") or "").split()]
    points = sorted(zip(words[::2], words[1::2], strict=False))
    # The counter of changes restarts with each snapshot.
    changes_per_s = max(
        usage.rate("rdb_changes_since_last_save"), usage.now("rdb_changes_since_last_save") / max(1.0, age)
    )
    saves = usage.now("rdb_saves")  # since 7.0
    average = uptime / saves if saves >= _MIN_SAVES else float("inf")
    for seconds, changes in points:
        shortest = seconds + max(1.0, took)
        reached = (
            changes_per_s * shortest >= changes or usage.rise("rdb_last_save_time") or average < 2 * shortest
        )
        if (
            reached
            and age <= 2 * shortest
            and since_start > 1
            and (saves >= 2 or "rdb_saves" not in usage.second)
        ):
            fix = (
                tr(
                    "save less often. After a crash, the writes since the last snapshot are lost, unless a replica or the "
                    "append-only file (appendonly yes) has them:"
                ),
                set_and_save(checkup, node, "save", "3600 1 300 100" if seconds < 300 else "3600 1"),
            )
            return (
                shortest,
                tr("of the save point {seconds} {changes}", seconds=seconds, changes=changes),
                fix,
            )
    return None
