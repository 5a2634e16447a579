"""Refuses a move of hash slots that would separate keys from their indexes or compaction rules."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.slots import in_ranges, key_slot
from redkeep.planning.derive import State
from redkeep.planning.slots.reshard import SlotMove, current_shards
from redkeep.run.fleet import Fleet
from redkeep.run.slots.transfer import MoveNode, open_node
from redkeep.wire.moduledata import search_indexes, series_with_rules
from redkeep.wire.replies import text


async def require_movable(fleet: Fleet, state: State, moves: Sequence[SlotMove]) -> None:
    """Raises ``RefusedError``. Changes nothing."""
    for shard in current_shards(state.desired, state.observed) if moves else ():
        if modules := state.observed.views[shard.name].module_names:
            async with open_node(fleet, state.desired.node(shard.name)) as node:
                await _require_no_indexes(node, modules)
                if leaving := [part for move in moves if move.source == shard.name for part in move.slots]:
                    await require_no_rules(node, modules, in_ranges(leaving))


async def _require_no_indexes(node: MoveNode, modules: Collection[str]) -> None:
    if indexes := await search_indexes(node.client, modules):
        raise RefusedError(
            tr(
                "hash slots cannot move: indexes do not follow their keys ({indexes})",
                indexes=listed(indexes),
            ),
            where=node.name,
            next=tr("drop the indexes without their documents, and create them again after the move"),
        )


async def require_no_rules(source: MoveNode, modules: Collection[str], slots: Collection[int]) -> None:
    """An atomic move removes the rules too."""
    series, moving = await series_with_rules(source.client) if "timeseries" in modules else [], set(slots)
    if keys := [text(key) for key in series if key_slot(key) in moving]:
        raise RefusedError(
            tr(
                "a move would remove the compaction rules of these time series: {keys}",
                keys=listed(keys),
            ),
            where=source.name,
            next=tr("delete the rules (TS.DELETERULE), repeat the command, and create them again"),
        )
