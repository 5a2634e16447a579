"""Makes sure that the old server has every write before ``redkeep migrate --back`` promotes it.

A newer version replicates some writes as commands that an older version lacks: Redis 8 sends HINCRBYFLOAT as HSETEX. The
replica skips such a command, and its link stays up. So all keys are compared, and those that differ are copied.
``cutover.sh`` then promotes the replica only if it has skipped no further command.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from typing import NamedTuple

from redkeep.errors import RedkeepError, RefusedError
from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.scanning import map_databases
from redkeep.messages import tr
from redkeep.migrate.control import CLOSED, config_set
from redkeep.migrate.copy.keysteps import KeySteps, compare_result
from redkeep.migrate.copy.keywork import check_keys, require_storable
from redkeep.migrate.copy.verify import (
    compare_all,
    copy_again,
    diff_keys,
    examples,
    skipped_commands,
    wait_for_offset,
)
from redkeep.migrate.oldserver import optional
from redkeep.migrate.sides import Sides
from redkeep.migrate.steps.undo import cancel_undo, remove_undo, undo_on_new_if_interrupted
from redkeep.model.advice import Run
from redkeep.model.events import Note

#: Writes a key again with its own value, so that the server sends it to its replicas.
_REWRITE_SCRIPT = """
local value = redis.call('DUMP', KEYS[1])
if value then
  redis.call('RESTORE', KEYS[1], math.max(0, redis.call('PTTL', KEYS[1])), value, 'REPLACE')
else
  redis.call('SET', KEYS[1], '')
  redis.call('DEL', KEYS[1])
end"""


class Repair(NamedTuple):
    #: the database and name of each key that was copied to the old server
    keys: list[tuple[int, bytes]]
    #: the result of ``skipped_commands`` when all keys were equal
    skipped: str


async def old_server_is_equal(sides: Sides) -> bool:
    """Compares all keys while applications write. Raises ``RefusedError`` if the old server cannot store some."""
    await _require_storable(sides)
    result = compare_result(await check_keys(sides, KeySteps.compare_replica, back=True))
    if result.different:
        sides.emit(Note(tr("keys that differ on the old server: {examples}", examples=examples(result))))
    return not result.different


async def _require_storable(sides: Sides) -> None:
    try:
        await map_databases(sides.new_as_source, sides.old_primaries, None)
        await require_storable(sides, sides.new_as_source, back=True)
    except RefusedError as error:
        error.next = tr(
            "change or delete that in the deployment, and repeat {back}; {way_out}",
            way_out=_way_out(),
            back=Run("migrate", "--back"),
        )
        raise


async def stop_writes_and_repair(sides: Sides) -> Repair:
    """Makes the new server refuse writes, and copies the keys that differ. After an error, it accepts writes again."""
    new, old = sides.new_as_source, sides.old_primaries
    copied: list[tuple[int, bytes]] = []

    async def repair(source: Primaries, target: Primaries, keys: list[bytes]) -> dict[bytes, str]:
        # Equal keys of modules can be among them, and RESTORE would cut their links to other keys.
        if sides.state.desired.modules and not (keys := list(await diff_keys(source, target, keys))):
            return {}
        copied.extend((sides.old.database, key) for key in keys)
        async with _writable(sides.old):
            return await copy_again(source, target, keys)

    normal = sides.new_node.settings.get("min-replicas-to-write", "0")
    await undo_on_new_if_interrupted(sides, ("CONFIG", "SET", "min-replicas-to-write", normal))
    try:
        await config_set(sides.new.client, CLOSED)
        await wait_for_offset(sides.new, sides.old)
        skipped = await skipped_commands(sides.old)
        await _require_storable(sides)
        result = await compare_all(new, old, sides.emit, repair)
        if result.different:
            raise RefusedError(
                tr("{count:,} keys cannot be copied back to the old server", count=result.different),
                where=examples(result),
                next=tr(
                    "write these keys again or delete them, and repeat {back}; {way_out}",
                    way_out=_way_out(),
                    back=Run("migrate", "--back"),
                ),
            )
        await cancel_undo(sides, Run("migrate", "--back"))
    except RedkeepError:
        await allow_new_writes(sides)
        await remove_undo(sides)
        await sides.settle("moved")
        raise
    return Repair(copied, skipped)


async def allow_new_writes(sides: Sides) -> None:
    """Undoes what ``stop_writes_and_repair`` did to the new server."""
    settings = sides.new_node.settings
    await config_set(sides.new.client, {name: settings[name] for name in CLOSED})


@contextlib.asynccontextmanager
async def _writable(replica: Primary) -> AsyncIterator[None]:
    await replica.client.call("CONFIG", "SET", "replica-read-only", "no")
    try:
        yield
    finally:
        await replica.client.call("CONFIG", "SET", "replica-read-only", "yes")


async def send_to_old_replicas(sides: Sides, keys: list[tuple[int, bytes]]) -> None:
    """Repairs the old server's own replicas, once it is the primary: a replica does not pass on its local writes."""
    for database, key in keys:
        await sides.old_primaries.select(database)
        if await optional(sides.old.client, "EVAL", f"{_REWRITE_SCRIPT} return 1", 1, key) is None:
            text = tr(
                "replicas of the old server lack the repaired keys, if it has any: give them a full synchronization"
            )
            sides.emit(Note(tr("warning: {text}", text=text)))
            return


def _way_out() -> str:
    return tr("or stay with the deployment: {finish}", finish=Run("migrate", "--finish").conditional)
