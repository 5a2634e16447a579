"""The rule on snapshots that are written too often. Each one forks the server and writes all of its data."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from redkeep.doctor.registry import FindingDraft, Fix, rule
from redkeep.doctor.rulehelpers.commands import set_and_save
from redkeep.doctor.rulehelpers.risingerrors import clients_of
from redkeep.messages import tr
from redkeep.model.doctor.checkup import Checkup, Node, number
from redkeep.model.doctor.usage import Usage
from redkeep.model.logs.timeline import started_at
from redkeep.model.typed.sizes import duration, human

#: The shortest interval of the engines' default save points is 60 s.
_OFTEN_S = 45
#: Snapshots of less data than this cost little, however often they are written.
_MIN_BYTES = 4 * 1024**2
#: With longer intervals: the fraction of the time spent on snapshots, and the bytes per second, that are reported.
_BUSY_SHARE, _NOTABLE_RATE = 0.33, 2 * 1024**2
#: The default save points wait this long, unless this number of keys has changed.
_USUAL_S, _MANY_CHANGES = 300, 10_000
#: The bytes per second (40 GiB a day) from which snapshots that come sooner than that are a warning.
_WASTEFUL_RATE = 40 * 1024**3 / 86400
_MIN_SAVES = 3
#: The default of auto-aof-rewrite-percentage is 100.
_SMALL_PERCENTAGE = 50
#: The default of auto-aof-rewrite-min-size is 64 MiB.
_SMALL_FILE_BYTES = 16 * 1024**2


class _Cause(NamedTuple):
    #: the seconds between two snapshots
    interval: float
    reason: str
    fix: Fix
    #: whether each snapshot follows many changes
    after_many_changes: bool = False


@rule("snapshots-too-often", "warning")
def snapshots_too_often(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, view in checkup.servers:
        size = number(view.info.get("used_memory_dataset"), view.memory)
        if not node.usage or size < _MIN_BYTES:
            continue
        if not (causes := [c for find in (_rewrites, _cause) if (c := find(checkup, node, node.usage))]):
            continue
        interval, reason, fix, after_many_changes = min(causes, key=lambda cause: cause.interval)
        wasteful = interval < _USUAL_S and not after_many_changes and size / interval >= _WASTEFUL_RATE
        busy = node.usage.now("rdb_last_bgsave_time_sec") >= interval * _BUSY_SHARE
        harmful = interval < _OFTEN_S or busy or (wasteful and not checkup.spec)
        if harmful or wasteful or size / interval >= _NOTABLE_RATE:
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


def _rewrites(checkup: Checkup, node: Node, usage: Usage) -> _Cause | None:
    """Like ``_cause``, for rewrites of the append-only file, each of which begins with a snapshot.

    With the default settings, rewrites write at most twice as much as the clients do, however frequent they are.
    """
    field = "aof_rewrites" if "aof_rewrites" in usage.second else "total_forks"  # since 7.0 and 6.2
    count, rise = usage.now(field), usage.rise(field)
    interval = usage.seconds / rise if rise >= 2 else usage.now("uptime_in_seconds") / max(1.0, count)
    if not usage.now("aof_enabled") or count < _MIN_SAVES or not 0 < interval < _USUAL_S:
        return None
    if usage.now("cmdstat_bgrewriteaof") * 2 >= count:
        sender = clients_of(node, ["bgrewriteaof"], int(2 * interval) + 2) or tr("a client")
        advice = tr("find the job or application that sends BGREWRITEAOF, and let it do that less often")
        return _Cause(interval, tr("{sender} sends BGREWRITEAOF", sender=sender), advice)
    percentage = number(node.setting("auto-aof-rewrite-percentage"))
    minimum = number(node.setting("auto-aof-rewrite-min-size"), _SMALL_FILE_BYTES)
    is_small = max(minimum, usage.now("aof_base_size")) < _SMALL_FILE_BYTES
    fix = [tr("let the file grow further:")]
    if is_small:
        fix.append(set_and_save(checkup, node, "auto-aof-rewrite-min-size", "64mb"))
    if 0 < percentage < _SMALL_PERCENTAGE and (rise or usage.rise("aof_current_size")):
        fix.append(set_and_save(checkup, node, "auto-aof-rewrite-percentage", "100"))
        reason = tr(
            "it rewrites its append-only file when that has grown by {percentage}% (auto-aof-rewrite-percentage)",
            percentage=percentage,
        )
        return _Cause(interval, reason, fix)
    if percentage and rise and is_small:
        return _Cause(interval, tr("auto-aof-rewrite-min-size is only {size}", size=human(minimum)), fix)
    return None


def _cause(checkup: Checkup, node: Node, usage: Usage) -> _Cause | None:
    """Returns what starts the snapshots; ``None`` if they have stopped."""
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
        return _Cause(
            interval, tr("{sender} sends {command}", sender=sender, command=command.upper()), advice
        )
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
        # A shorter average is from before a change of the setting.
        fits_average = seconds * 0.9 <= average < max(2 * shortest, _USUAL_S if changes == 1 else 0)
        reached = changes_per_s * shortest >= changes or usage.rise("rdb_last_save_time")
        interval = shortest if reached else max(shortest, average)
        repeated = since_start > 1 and (saves >= 2 or "rdb_saves" not in usage.second)
        # Two snapshots take minutes with such a point. Writes that go on show that they will come.
        writes_go_on = (saves and reached) or usage.rate("rdb_changes_since_last_save") * shortest >= changes
        expected = _OFTEN_S <= seconds < _USUAL_S and changes < _MANY_CHANGES and writes_go_on
        if (reached or fits_average) and age <= 2 * interval and (repeated or expected):
            fix = (
                tr(
                    "save less often. After a crash, the writes since the last snapshot are lost, unless a replica or the "
                    "append-only file (appendonly yes) has them:"
                ),
                set_and_save(checkup, node, "save", "3600 1 300 100" if seconds < 300 else "3600 1"),
            )
            return _Cause(
                interval,
                tr("of the save point {seconds} {changes}", seconds=seconds, changes=changes),
                fix,
                changes >= _MANY_CHANGES,
            )
    return None
