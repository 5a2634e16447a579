"""The notice for the writes that only a lost primary had, when a command promotes its replica."""

from redkeep.planning.copies.bestcopy import complete_until
from redkeep.planning.desired import DesiredNode
from redkeep.planning.failover.switchover import NOWHERE
from redkeep.run.context import Context
from redkeep.run.steps.processes import spawn_gate


async def note_lost_primary(context: Context, replica: DesiredNode) -> None:
    """``context`` is from before the promotion. The replica's host writes the record (``keep/lostprimary.sh``)."""
    views = context.observed.views
    followed = views[replica.name].primary if replica.name in views else None
    if followed in (None, NOWHERE) or context.spec.is_cache or context.spec.is_local:
        return
    old = context.desired.at(followed)
    view = views.get(old.name) if old else None
    if view and view.keys:  # it reports its own loss
        return
    # A server that answers without keys has lost its files, so its return proves nothing.
    awaited = f"{old.announced.host},{old.port}" if old and not view else ""
    since = complete_until(context.observed, replica) or 0
    await spawn_gate(context, replica, f"--replaces={since}:{awaited}")
