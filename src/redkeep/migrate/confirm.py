"""The confirmation before a cutover or a rollback."""

from __future__ import annotations

from typing import TYPE_CHECKING

from redkeep.errors import RefusedError
from redkeep.migrate.rollback import can_full_sync, rollback_obstacle
from redkeep.model.events import question

if TYPE_CHECKING:
    from redkeep.migrate.migration import Sides


async def confirm_cutover(sides: Sides, text: str, *, seconds: float = 0) -> None:
    """Lists what applications must change, and asks. Raises ``RefusedError``. ``seconds``: duration of the final
    copy.
    """
    detail = "Writes fail for a moment, and none is lost. The other server becomes a read-only replica."
    changes = [
        "they must use the new primary: have their new settings ready, and restart them right after this"
    ]
    if sides.migration.copied:
        detail = f"Writes fail for about {max(1, round(seconds))} s, until the last changes are copied, too."
        changes.append("they cannot return to the old server, which does not get their new writes")
    elif sides.migration.phase == "following":
        if reason := await rollback_obstacle(sides):
            changes.append(f"they cannot return to the old server: {reason}")
        elif not can_full_sync(sides):
            detail += (
                f" {sides.old.engine.name} cannot read a full copy by {sides.new.engine.name}:"
                " after a long disconnection, there is no way back."
            )
    if sides.cluster and not sides.source.cluster:
        changes.append("they must use a Cluster client")
    changes += sides.migration.warnings
    if not await sides.approve(question(text, detail, applications=changes)):
        raise not_confirmed()


def not_confirmed() -> RefusedError:
    return RefusedError("nothing was changed: not confirmed", next="the same command asks again")
