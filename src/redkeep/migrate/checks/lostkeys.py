"""Notices that the old server has lost keys that the copy has: it was emptied, or restarted with older data.

The copy might then be the only one, so it must not be made equal to the old server. ``reconnect.sh`` applies the rule
of ``_continues`` on a host, between the commands.
"""

from __future__ import annotations

import asyncio
import time
from typing import NamedTuple

from redkeep.errors import RefusedError
from redkeep.keys.primaries import Primaries, Primary
from redkeep.messages import tr
from redkeep.migrate.checks.requirements import PROBE_PREFIX
from redkeep.migrate.copy.keysteps import KeySteps, compare_result
from redkeep.migrate.copy.keywork import check_keys
from redkeep.migrate.copy.verify import wait_for_offset
from redkeep.migrate.sides import Sides
from redkeep.planning.migrate.facts import few_keys_left
from redkeep.planning.migrate.identity import sighting
from redkeep.planning.migrate.texts import advice, remedy
from redkeep.run.migrate.observing import folder_of
from redkeep.wire import replies

#: The old server also counts as emptied if it had this many times its keys at the last command.
_TIMES_BEFORE = 10
#: Applications can change this many keys at any moment, even if those are all.
_FEW_KEYS = 3


class Loss(NamedTuple):
    what: str
    #: false if the deletion was replicated, so that the copy lacks the keys too
    copy_has_more: bool = True
    #: whether writes of applications after a clean restart would look the same
    might_be_writes: bool = False


async def remember_old_server(sides: Sides) -> None:
    """Stores which processes the copy comes from, and how many keys they have."""
    old = sides.old_primaries
    await old.refresh()
    await sides.store(seen=await sightings(old), keys=sum(old.databases.values()))


async def sightings(old: Primaries) -> dict[str, dict[str, str]]:
    return {node.name: sighting(node.info, await folder_of(node.client), time.time()) for node in old.nodes}


async def lost_keys(sides: Sides, copy: Primaries) -> Loss | None:
    """Says what the old server has lost, if anything."""
    old, migration = sides.old_primaries, sides.migration
    if not sides.resumed:
        return None
    await old.refresh()
    await copy.refresh()
    link = copy.nodes[0].info
    follows = link.get("master_link_status") == "up" and link["master_replid"] == sides.old.info.get(
        "master_replid"
    )
    if follows:
        await wait_for_offset(sides.old, copy.nodes[0])
        await asyncio.gather(old.refresh(), copy.refresh())
    old_keys, copied_keys = (sum(side.databases.values()) for side in (old, copy))
    if (
        not (migration.copied or migration.ending) and copy.nodes[0].info["role"] == "master"
    ):  # it holds no copy yet
        return None
    if (
        not follows
        and (migration.keys or not migration.seen)
        and (few := few_keys_left(old_keys, copied_keys))
    ):
        return Loss(few)
    if old_keys * _TIMES_BEFORE < migration.keys:
        return Loss(
            tr(
                "the old server had {keys:,} keys, and has only {left:,} left",
                keys=migration.keys,
                left=old_keys,
            ),
            not follows and copied_keys > old_keys,
        )
    if follows or not migration.seen or all(_continues(sides, node, copy) for node in old.nodes):
        return None
    # An append-only file restores all values, so a changed value is a later write. A snapshot can be older than the copy.
    has_all_writes = all(node.info.get("aof_enabled") == "1" for node in old.nodes)
    result = compare_result(await check_keys(sides, KeySteps.compare_once, from_old=False))
    found = [d for d in result.differences if not d.key.startswith(PROBE_PREFIX)]
    # Another instance of the same application has the same names, and mostly other values.
    is_twin = not (migration.relay and not sides.named) and len(found) > max(result.equal, _FEW_KEYS)
    lost = [d for d in found if d.what == "missing" or is_twin or not has_all_writes]
    if not lost:
        return None
    return Loss(
        tr(
            "the old server was restarted or replaced, and might have older data than the copy: "
            "{count:,} keys differ, such as {text}",
            count=result.different,
            text=replies.text(lost[0].key),
        ),
        might_be_writes=result.equal >= len(found),
    )


def _continues(sides: Sides, node: Primary, copy: Primaries) -> bool:
    """Whether the server is the process that was copied, or has provably all writes of that process."""
    info, seen = node.info, sides.migration.seen
    if any(before["run_id"] == info.get("run_id", "") for before in seen.values()):
        return True
    for name, before in seen.items():
        position = before if sides.migration.copied else copy.nodes[0].info
        if position.get("master_replid") and position["master_replid"] == info.get("master_replid2"):
            failed_over = name != node.name and (sides.old_primaries.cluster or sides.migration.has_sentinels)
            return failed_over or int(info["second_repl_offset"]) > int(position["master_repl_offset"])
    return False


async def find_lost_keys(sides: Sides) -> None:
    if not sides.resumed or (sides.accept_loss and sides.choices.goal != "finish"):
        return
    async with sides.open_copy() as copy:
        await _find(sides, copy)


async def _find(sides: Sides, copy: Primaries) -> None:
    loss = None if sides.old_error else await lost_keys(sides, copy)
    await copy.refresh()
    what, only_in_copy, might_be_writes = loss or ("", False, False)
    copy_keys = sum(copy.databases.values())
    sides.found(loss=what, only_in_copy=only_in_copy, might_be_writes=might_be_writes, copy_keys=copy_keys)


async def refuse_lost_keys(sides: Sides, copy: Primaries) -> None:
    """Looks again, just before a step changes the copy. Raises ``RefusedError``, unless the user accepts the loss."""
    if sides.accept_loss:
        return
    await _find(sides, copy)
    if loss := sides.facts.found.loss:
        hint = advice(sides.facts, sides.choices.goal, remedy("lost-keys"))
        raise RefusedError(loss, where=sides.migration.source, next=hint)
