"""Makes the Sentinels forget the former addresses of running servers, before a switchover.

A Sentinel takes each address for another replica. After a failover it points them all to the new primary, so a new
primary whose former address still works becomes a replica of itself.
"""

from __future__ import annotations

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.topology import NodeView, Observed, SentinelEntry, Unreachable
from redkeep.planning.desired import DesiredNode
from redkeep.run.context import Context
from redkeep.run.waiting import wait_for

#: Seconds for a Sentinel to list the other nodes again. It asks the primary for its replicas every 10 s.
_DISCOVERY_LIMIT = 45.0


async def forget_former_addresses(context: Context, observed: Observed, primary: DesiredNode) -> bool:
    """Resets one Sentinel after the other, so that the rest can still fail over. Returns whether any needed it."""
    desired, changed = context.desired, False
    servers = {view.run_id for _, view in desired.answering_servers(observed)}
    linked = {line.address for line in observed.views[primary.name].replicas}
    for node in desired.all_nodes:  # a Sentinel that is being removed still acts on its list
        if not (entry := _entry(context, observed.views.get(node.name))):
            continue
        listed = {peer.address for peer in entry.replica_details if peer.run_id in servers}
        if any(desired.at(address) is None for address in listed - linked):
            await _reset(context, node, len(linked), _live_sentinels(entry))
            changed = True
    return changed


def _entry(context: Context, view: NodeView | Unreachable | None) -> SentinelEntry | None:
    entries = view.monitored if isinstance(view, NodeView) else ()
    return next((entry for entry in entries if entry.name == context.spec.name), None)


def _live_sentinels(entry: SentinelEntry) -> int:
    return len(entry.sentinels) - len(entry.down_sentinels)


async def _reset(context: Context, node: DesiredNode, replicas: int, sentinels: int) -> None:
    await context.fleet.call(node, "SENTINEL", "RESET", context.spec.name)

    async def found() -> bool:
        entry = _entry(context, await context.fleet.view(node))
        return entry is not None and len(entry.replicas) >= replicas and _live_sentinels(entry) >= sentinels

    if not await wait_for(
        tr("the nodes to find each other"), found, stalled_after=_DISCOVERY_LIMIT, poll=0.2
    ):
        raise RefusedError(
            tr("{node} was reset, but has not found all Sentinels and replicas again", node=node.name),
            where=node.host,
            next=tr(
                "run {check} to find the nodes that cannot reach each other, then run the command again",
                check=Run("check"),
            ),
        )
