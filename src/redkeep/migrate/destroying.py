"""Protects the old server when ``redkeep destroy`` removes a deployment whose migration is not finished.

After the cutover, the old server replicates from the deployment's address. It would copy the next, empty deployment there.
"""

from __future__ import annotations

import contextlib

from redkeep.errors import RedkeepError
from redkeep.messages import tr
from redkeep.migrate.connecting import connect_old
from redkeep.migrate.copy.verify import wait_for_offset
from redkeep.migrate.observe import observe
from redkeep.migrate.oldside import Choices
from redkeep.migrate.opening import sides_of
from redkeep.migrate.replication.link import stop_reconnecting
from redkeep.migrate.replication.replicate import set_old_role
from redkeep.migrate.replication.tls import close_tunnels
from redkeep.migrate.sides import Sides
from redkeep.migrate.steps.sentinels import remove_monitor
from redkeep.migrate.steps.settings import restore_old
from redkeep.model.advice import Run
from redkeep.model.events import Approve, Emit, Note
from redkeep.planning.derive import State
from redkeep.planning.failover.switchover import NOWHERE
from redkeep.planning.migrate.facts import Facts
from redkeep.planning.migrate.states import old_server_may_follow, state_of
from redkeep.run.migrate.storing import delete_cache, stored_migration
from redkeep.run.session import Session


async def leave_migration(deployment: Session, state: State, approve: Approve, emit: Emit) -> None:
    """Detaches the old server, and ends the migration's scripts. A failure is only a warning."""
    if not (migration := stored_migration(deployment)):
        return
    source = migration.source
    try:
        async with contextlib.AsyncExitStack() as stack:
            sides = sides_of(deployment, state, migration, Choices("abandon"), approve, emit, stack)
            assert isinstance(sides, Sides)
            with contextlib.suppress(RedkeepError):
                await close_tunnels(sides)
                await stop_reconnecting(sides)
            await connect_old(sides, None)
            await _detach(sides, await observe(sides, stale=False))
    except RedkeepError as error:
        warning = tr(
            "warning: the old server {source} might still replicate from this deployment ({reason}). It would "
            "lose its keys to the next deployment at this address. Before {apply}, send it REPLICAOF NO ONE, and "
            "delete the line replicaof from its configuration file",
            source=source,
            reason=error.what,
            apply=Run("apply"),
        )
        emit(Note(warning))


async def _detach(sides: Sides, facts: Facts) -> None:
    if old_server_may_follow(facts):
        if sides.old_error:
            raise sides.old_error
        if facts.old == "replica":
            if sides.migration.primary:  # its Sentinels follow the deployment, and would attach it again
                await remove_monitor(sides)
            if facts.linked:
                async with sides.only_warn(tr("the old server lacks the last writes")):
                    await sides.connect_new()
                    await wait_for_offset(sides.new, sides.old)
            await set_old_role(sides, *NOWHERE)
    if facts.old == "primary" or state_of(facts) in ("source-lost", "source-replaced"):
        if not sides.old_error:
            await restore_old(sides)
        delete_cache(sides.deployment)
        return
    if relay := sides.migration.relay:
        text = tr(
            "The old server {source} keeps its keys, and refuses writes. To use it again, send it REPLICAOF NO ONE and "
            "CONFIG SET min-replicas-to-write 0 in the container {name}, and undo the edit of the Compose file",
            source=sides.migration.source,
            name=relay.container,
        )
        sides.emit(Note(text))
        delete_cache(sides.deployment)
        return
    await sides.store()  # this computer's copy outlives the deployment
    note = tr(
        "The old server {source} keeps its keys, and refuses writes. To use it again: {abandon}",
        source=sides.migration.source,
        abandon=Run("migrate", "--abandon").conditional,
    )
    sides.emit(Note(note))
