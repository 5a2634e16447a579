"""Goes on with the old server at the address that the command has named."""

from __future__ import annotations

from redkeep.messages import tr
from redkeep.migrate.checks.lostkeys import sightings
from redkeep.migrate.checks.sameserver import require_same_from_proxies
from redkeep.migrate.container.relay import keep_relay
from redkeep.migrate.oldside import OldSide
from redkeep.migrate.replication.tls import close_tunnels
from redkeep.migrate.sides import Sides
from redkeep.migrate.steps.front import record_front, why_not_in_front
from redkeep.migrate.steps.proxies import require_reachable_proxies
from redkeep.model.events import Note
from redkeep.run.migrate.relay import relays_in_use, remove_relay


async def readdress(sides: OldSide) -> None:
    migration, before = sides.migration, relays_in_use(sides.deployment)
    if isinstance(sides, Sides):
        require_reachable_proxies(sides.deployment)
        await require_same_from_proxies(sides)
        await keep_relay(sides)
    mark, reverts = migration.mark, migration.reverts
    if len(migration.seen) == 1 and not sides.old_primaries.cluster:  # the record has its server by address
        names = {next(iter(migration.seen)): sides.old.name}
        reverts = {names.get(name, name): commands for name, commands in reverts.items()}
        mark = mark and mark | {
            "servers": {names.get(name, name): each for name, each in mark["servers"].items()}
        }
    sides.named = ""
    await sides.store(seen=await sightings(sides.old_primaries), mark=mark, reverts=reverts)
    sides.report(phase="readdressed", source=migration.source)
    sides.emit(Note(tr("The migration goes on with {source}.", source=migration.source)))
    if not isinstance(sides, Sides):
        return
    if sides.old_uses_tls:
        await close_tunnels(sides)
    if sides.endpoint and not why_not_in_front(sides):
        await record_front(sides)
        await sides.lead_proxies()
    for relay in (relay for relay in before if relay not in relays_in_use(sides.deployment)):
        await remove_relay(sides.deployment, relay)
