"""Judges whether the old server has accepted writes between two marks. ``migrate/checks/marks.py`` takes them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from redkeep.messages import tr
from redkeep.messages.recognition import recognized
from redkeep.model.engine.commands import commands_in
from redkeep.model.modules.makersdata import WRITE_COMMAND
from redkeep.planning.migrate.record import Migration

#: A JSON object, which is stored in ``Migration.mark``.
Mark = dict[str, Any]

#: A write command that changes nothing with an empty range, and that is refused whenever a real write is. It needs no
#: memory, so a full server does not answer OOM instead.
TEST_COMMAND = "zremrangebylex"
#: An expiry that is computed from the remaining time can be wrong by this much.
_EXPIRY_TOLERANCE_MS = 2000


def write_commands() -> frozenset[str]:
    """The commands that change keys. Servers before 7.0 count XGROUP without its subcommand."""
    return commands_in("@write") | {"xgroup"}


def counters_of(info: Mapping[str, str], calls: Mapping[str, int] | None) -> dict[str, Any]:
    """One server's part of a mark. A counter that the server does not report is ``None``."""
    names = write_commands() - {TEST_COMMAND}
    return {
        "run": info.get("run_id"),
        "saved": info.get("rdb_last_save_time"),
        "changes": info.get("rdb_changes_since_last_save"),
        "calls": calls
        and sum(count for name, count in calls.items() if name in names or WRITE_COMMAND.fullmatch(name)),
    }


def late_writes(migration: Migration, now: Mark, *, blocked: bool) -> str:
    """Says that the old server has, or might have, accepted writes since the cutover. Empty if nothing shows that."""
    before = migration.mark
    if migration.late_writes or (migration.copied and not before):
        return recognized(migration.late_writes) if migration.late_writes else ""
    written = was_written(before, now) if before else None
    if not migration.copied and written and _runs(before) == _runs(now):
        written = None  # its counters include the writes that it has replicated
    if written is None and not blocked:
        return tr(
            "the old server accepts writes, and might have some since --cut-over that the deployment lacks"
        )
    return (
        tr("the old server has accepted writes since --cut-over, and the deployment lacks them")
        if written
        else ""
    )


def _runs(mark: Mark) -> list[str]:
    return [counters["run"] for counters in mark["servers"].values()]


def was_written(before: Mark, after: Mark) -> bool | None:
    """Whether the old server accepted a write between two marks. ``None`` means unknown."""
    by_keys = "keys" in before and "keys" in after
    # Without a fence, the server can have accepted writes before a restart, which resets its counters.
    trust_restart = not by_keys and "unfenced" not in before
    answers = [
        _counters_differ(before["servers"].get(name), counters, trust_restart=trust_restart)
        for name, counters in after["servers"].items()
    ]
    if any(answers):
        return True
    if not by_keys:
        return None if None in answers else False
    old, new = before["keys"], after["keys"]
    return bool(
        new["lasting"] != old["lasting"]
        or new["last_expiry"] > old["last_expiry"] + _EXPIRY_TOLERANCE_MS
        or (new["expiring_count"] >= old["expiring_count"] and new["expiring"] != old["expiring"])
    )


def _counters_differ(
    before: dict[str, Any] | None, after: dict[str, Any], *, trust_restart: bool
) -> bool | None:
    if not before or not before["run"] or not after["run"]:
        return None
    if before["run"] != after["run"]:  # the counters began at 0 again
        return after["calls"] > 0 if trust_restart and after["calls"] is not None else None
    # A snapshot resets the number of changes. The number of calls includes commands that changed nothing.
    counter = "changes" if before["saved"] is not None and before["saved"] == after["saved"] else "calls"
    return None if None in (before[counter], after[counter]) else before[counter] != after[counter]
