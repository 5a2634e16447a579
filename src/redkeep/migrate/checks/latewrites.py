"""Notices writes to the old server after the cutover, which the deployment lacks. ``marks.py`` has the evidence."""

from __future__ import annotations

import contextlib

from redkeep.errors import RedkeepError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.messages.recognition import recognized
from redkeep.migrate.checks.marks import take_mark
from redkeep.migrate.copy.keysteps import KeySteps, compare_result
from redkeep.migrate.copy.keywork import check_keys
from redkeep.migrate.sides import Sides
from redkeep.migrate.steps.fence import blocked_writes
from redkeep.model.events import Note
from redkeep.planning.migrate.latewrites import late_writes
from redkeep.wire import replies


async def find_late_writes(sides: Sides) -> None:
    if not sides.old_error:
        sides.found(late_writes=await _late_writes(sides))


async def _late_writes(sides: Sides) -> str:
    """Says that the old server has, or might have, accepted writes since the cutover. Empty if it has not."""
    if sides.migration.late_writes:
        return recognized(sides.migration.late_writes)
    before, blocked = sides.migration.mark, await blocked_writes(sides)
    if not sides.migration.copied and blocked == "all":  # its counters include the writes that it replicates
        return ""
    after = await (
        check_keys(sides, KeySteps.mark)
        if "keys" in before
        else take_mark(sides.old_primaries, with_keys=False)
    )
    if not before and sides.migration.copied:  # an earlier release cut over
        sides.emit(
            Note(tr("warning: it is not known whether the old server has accepted writes since --cut-over"))
        )
    return late_writes(sides.migration, after, blocked=blocked == "all")


async def differing_keys(sides: Sides) -> str:
    """Names the keys to look at. Keys that only the old server has come first."""
    where = sides.migration.source
    with contextlib.suppress(RedkeepError):
        found = compare_result(await check_keys(sides, KeySteps.compare_once, from_old=True)).differences
        if found := sorted(found, key=lambda difference: difference.what != "missing"):
            keys = listed(replies.text(d.key) + " (" + d.description + ")" for d in found)
            where = tr(
                "keys of {source} that differ in the deployment, through writes on either side: {keys}",
                source=where,
                keys=keys,
            )
    return where
