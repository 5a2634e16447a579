"""Says, before a copy is promoted, whether the backup store has writes that this copy might lack."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.sizes import iso_time
from redkeep.model.slots import SLOTS, SlotRange
from redkeep.planning.derive import State
from redkeep.planning.desired import DesiredNode
from redkeep.planning.recovery import complete_until
from redkeep.planning.refill import Refill
from redkeep.run.session import Session

#: Returns shard -> the Unix time up to which the store has its data; 0 for none. Empty if no host can read the store.
Look = Callable[[Session, State, Sequence[Refill]], Awaitable[Mapping[int, int]]]


async def newer_in_store(
    look: Look, deployment: Session, state: State, copies: Sequence[DesiredNode]
) -> dict[int, str]:
    """Returns shard -> a sentence, unless its copy is known to have all that the store has."""
    if not (copies and deployment.spec.backup):
        return {}
    stored = await look(deployment, state, [Refill(node, _slots(state, node)) for node in copies])
    lines = {}
    # One second for all shards. Beyond the end of its old primary's writes, a shard would get the copy's keys again.
    common = min(
        (
            stored[n.shard]
            for n in copies
            if stored.get(n.shard, 0) > (complete_until(state.observed, n) or 0)
        ),
        default=0,
    )
    for node in copies:
        second, own = stored.get(node.shard), complete_until(state.observed, node)
        if second is None:
            lines[node.shard] = tr("The backup store cannot be read now, and might be newer")
        elif second > (own or 0):
            lines[node.shard] = tr(
                "The backup store can be newer: it has the writes up to {stored}, and {node} is {known}. To use the "
                "store, keep the applications stopped, and afterwards set all keys to that time: {restore}",
                stored=iso_time(common),
                node=node.name,
                known=tr("known to have them only up to {time}", time=iso_time(own))
                if own
                else tr("of unknown age"),
                restore=Run("restore", "--at", iso_time(common)).conditional,
            )
    return lines


def _slots(state: State, node: DesiredNode) -> tuple[SlotRange, ...]:
    if state.desired.spec.mode != "cluster":
        return (SlotRange(0, SLOTS - 1),)
    for view in filter(None, [state.observed.views.get(node.name), *state.observed.views.values()]):
        for entry in view.cluster.nodes if view.cluster else ():
            if view.cluster and state.desired.at(entry.address) == node:
                return (view.cluster.by_id(entry.primary_id) or entry).slots
    return ()
