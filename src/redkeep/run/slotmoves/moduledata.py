"""Refuses a move of hash slots that would separate keys from their indexes or compaction rules."""

from __future__ import annotations

from collections.abc import Collection

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.finding import listed
from redkeep.model.slots import key_slot
from redkeep.run.slotmoves.transfer import MoveNode
from redkeep.wire.moduledata import search_indexes, series_with_rules
from redkeep.wire.replies import text


async def require_no_indexes(node: MoveNode, modules: Collection[str]) -> None:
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
    """For slots that move key by key."""
    series, moving = await series_with_rules(source.client) if "timeseries" in modules else [], set(slots)
    if keys := [text(key) for key in series if key_slot(key) in moving]:
        raise RefusedError(
            tr(
                "a move key by key would remove the compaction rules of these time series: {keys}",
                keys=listed(keys),
            ),
            where=source.name,
            next=tr("delete the rules (TS.DELETERULE), repeat the command, and create them again"),
        )
