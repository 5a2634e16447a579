"""Ends the wait of barred replicas for one with newer data (``planning/copies/awaiting.py``)."""

from __future__ import annotations

from functools import partial

from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.plan import Step
from redkeep.model.topology import NodeView
from redkeep.planning.desired import DesiredNode
from redkeep.run.context import Context
from redkeep.run.steps.failover.switchover import repoint_replicas
from redkeep.run.steps.replication.sentinels import point_sentinels_to
from redkeep.run.waiting import wait_or_fail

#: Seconds for an election, or for the Sentinels to read a server's role, which they do every 10 s.
_SPREAD_SECONDS = 30


async def make_primary(context: Context, node: DesiredNode) -> None:
    """No election can succeed meanwhile, because all replicas are barred. The Sentinels would elect none of them either
    after a long loss of its link, so they are told the result.
    """
    desired = context.desired
    entries = desired.sentinel_entries(context.observed.nodes).values()
    # The Sentinels first: if they still named the old primary, they would undo the promotion, with its writes.
    if any(desired.at(entry.address) != node for entry in entries):
        await point_sentinels_to(context, node, reset=False)
    client = await context.fleet.client(node)
    await client.all([("MULTI",), ("REPLICAOF", "NO", "ONE"), ("CONFIG", "REWRITE"), ("EXEC",)])
    # The same steps as ``lift_bar`` in hostscripts/bar/common.sh.
    await client.call("CONFIG", "SET", "replica-priority", node.settings.get("replica-priority", "100"))
    await client.call("CONFIG", "SET", "cluster-replica-no-failover", "no")
    await client.call("CONFIG", "REWRITE")
    await repoint_replicas(context, node, [n for n, _ in desired.answering_servers(context.observed)])


async def end_wait(context: Context, step: Step) -> None:
    node, timing = context.desired.node(step.node), context.spec.timing
    await make_primary(context, node)
    await wait_or_fail(
        tr("{node} to become the primary", node=node.name),
        partial(_has_primary, context),
        stalled_after=(timing.detection_ms + 2 * timing.failover_timeout_ms) / 1000 + _SPREAD_SECONDS,
        where=node.host,
        next=Run("check"),
        poll=0.2,
    )


async def _has_primary(context: Context) -> bool:
    """Whether all Sentinels that answer name a running primary. That can be the old one, if it has just returned."""
    desired = context.desired
    views = await context.fleet.views(n for n in desired.nodes if n.name in context.observed.views)
    entries = desired.sentinel_entries(views).values()
    named = {server.name if (server := desired.at(entry.address)) else "" for entry in entries}
    if len(named) != 1 or "" in named or any("s_down" in entry.flags for entry in entries):
        return False
    view = await context.fleet.view(desired.node(*named))
    return isinstance(view, NodeView) and view.role == "primary"
