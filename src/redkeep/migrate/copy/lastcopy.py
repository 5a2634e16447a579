"""The last copy of a migration that copies keys. It counts only if the old server accepted no write meanwhile."""

from __future__ import annotations

import asyncio

from redkeep.errors import RefusedError
from redkeep.keys.comparing import CompareResult
from redkeep.keys.primaries import Primaries
from redkeep.messages import tr
from redkeep.migrate.checks.marks import take_mark
from redkeep.migrate.copy.changes import MissedChanges
from redkeep.migrate.copy.mirror import Mirror
from redkeep.migrate.copy.verify import examples
from redkeep.migrate.result import Blocked
from redkeep.model.advice import Run
from redkeep.planning.migrate.latewrites import Mark, was_written

#: The final comparison is repeated if a write happened during it.
_MAX_COMPARISONS = 3
#: If writes cannot be blocked, none may arrive for at least this time.
QUIET_SECONDS = 1.0
#: The first look for writes is shorter, because stopped applications wait for it.
_GLANCE_SECONDS = 0.1


async def refuse_steady_writes(old: Primaries) -> None:
    """Saves a copy that could not count. Only for a server that cannot block writes; it needs write counters."""
    before = await take_mark(old, with_keys=False)
    for seconds in (_GLANCE_SECONDS, *[QUIET_SECONDS] * _MAX_COMPARISONS):
        await asyncio.sleep(seconds)
        after = await take_mark(old, with_keys=False)
        # With this flag, the counters of another process behind a proxy prove nothing.
        if not was_written(before | {"unfenced": True}, after):
            return
        before = after
    raise _still_written(old, "none")


async def copy_until_quiet(mirror: Mirror, blocked: Blocked) -> tuple[CompareResult, Mark]:
    """Copies the changes until no write arrives meanwhile. Raises ``RefusedError`` if that fails."""
    fenced = blocked == "all"
    if mirror.follows:
        try:
            # A server that reports its changes has shown that its counters count all writes. So no digest is needed.
            result, mark = await _until_quiet(mirror, blocked, with_keys=False)
            _require_equal(result, mirror.target)
            await mirror.check_counts()
            return result, mark if fenced else mark | {"unfenced": True}
        except MissedChanges as missed:
            await mirror.give_up(missed)
    result, mark = await _until_quiet(mirror, blocked, with_keys=not fenced)
    _require_equal(result, mirror.target)
    return result, mark


async def _until_quiet(mirror: Mirror, blocked: Blocked, *, with_keys: bool) -> tuple[CompareResult, Mark]:
    old = mirror.source
    before = await take_mark(old, with_keys=with_keys)

    async def writes_go_on() -> bool:
        return blocked != "all" and bool(was_written(before, await take_mark(old, with_keys=False)))

    for _ in range(_MAX_COMPARISONS):
        copy = mirror.copy_changes(writes_go_on) if mirror.follows else mirror.copy_differences()
        result, _ = await asyncio.gather(copy, asyncio.sleep(0 if blocked == "all" else QUIET_SECONDS))
        after = await take_mark(old, with_keys=with_keys)
        written = was_written(before, after)
        if result is not None and (written is False or (written is None and blocked == "all")):
            return result, after
        before = after
    raise _still_written(old, blocked)


def _still_written(old: Primaries, blocked: Blocked) -> RefusedError:
    if blocked == "all":
        return RefusedError(
            tr(
                "the old server accepted writes again during the last copy; perhaps this computer lost its connection"
            ),
            where=old.nodes[0].name,
            next=Run("migrate", "--cut-over"),
        )
    what = (
        tr("applications still write to the old server in Lua scripts, and Redkeep cannot block those writes")
        if blocked == "commands"
        else tr("applications still write to the old server, and Redkeep cannot block those writes")
    )
    return RefusedError(
        what,
        where=old.nodes[0].name,
        next=tr("stop your applications, then try again"),
    )


def _require_equal(result: CompareResult, target: Primaries) -> None:
    if result.different:
        what = tr("{count:,} keys cannot be copied exactly", count=result.different)
        evicts = any(node.info.get("evicted_keys", "0") != "0" for node in target.nodes)
        raise RefusedError(
            what + ": " + tr("the deployment evicts keys") if evicts else what,
            where=examples(result),
            next=tr(
                "{cancel}, then raise maxmemory in the deployment file, and run {apply}",
                cancel=Run("migrate", "--cancel"),
                apply=Run("apply"),
            )
            if evicts
            else tr("write these keys again on the old server, or delete them, then try again"),
        )
