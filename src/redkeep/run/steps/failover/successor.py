"""Steps that replace a primary whose files are gone (``planning/failover/successor.py``), or that the operator has
given up.
"""

from __future__ import annotations

from functools import partial

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.plan import Step
from redkeep.model.topology import NodeView
from redkeep.planning.cluster import cluster_views
from redkeep.planning.copies.awaiting import current_wait
from redkeep.planning.desired import DesiredNode
from redkeep.planning.failover.quorum import can_elect
from redkeep.planning.placement.assignment import majority
from redkeep.planning.provision import is_started
from redkeep.run.context import Context, reports_primary
from redkeep.run.steps.cluster import cluster_id
from redkeep.run.steps.failover.promote import require_silence
from redkeep.run.steps.failover.switchover import VOTE_LIMIT, repoint_replicas
from redkeep.run.steps.processes import launch, wait_until_ready
from redkeep.run.steps.replication.roles import ELECTION_MS
from redkeep.run.steps.replication.sentinels import point_sentinels_to
from redkeep.run.waiting import wait_for, wait_or_fail

#: Seconds, in addition to the detection time, until all nodes know the new primary.
_SPREAD_SECONDS = 30.0


async def start_survivor(context: Context, step: Step) -> None:
    """Starts a node with the files that it has, and waits until it has loaded them."""
    node, facts = context.desired.node(step.node), context.observed.facts[step.host]
    if node.paths.own_config not in facts.existing_paths:
        raise RefusedError(
            tr(
                "{node} might have the last copy of the data, but its file node.conf is missing",
                node=node.name,
            ),
            where=f"{node.host}: {node.paths.data}",
            next=tr(
                "put that file back, or move this folder away to give up its data. Then run {apply} again",
                apply=Run("apply"),
            ),
        )
    if not is_started(node, context.desired.hosts[node.host], facts):
        await launch(context, node)
    await wait_until_ready(context, node)


async def replace_primary(context: Context, step: Step) -> None:
    """Ends when the shard has a primary with its data, and no server follows ``args["lost"]``."""
    lost, node = context.desired.node(step.args["lost"]), context.desired.node(step.node)
    view = context.observed.views[node.name]
    if view.role == "replica" and lost.name not in context.observed.views:
        # The old machine might still run at that address, if the deployment file leads SSH to another one.
        await require_silence(context, lost, node)
    await (_in_cluster(context, lost, node) if view.cluster else _in_replication(context, node))


async def _in_cluster(context: Context, lost: DesiredNode, node: DesiredNode) -> None:
    desired, views = context.desired, cluster_views(context.desired, context.observed)
    members = [desired.node(name) for name, view in views.items() if view.by_id(views[node.name].my_id)]
    replicas = [n for n in members if desired.at(context.observed.views[n.name].primary) == lost]

    async def successor() -> DesiredNode | None:
        """The Cluster can elect another replica meanwhile."""
        return next(iter([n for n in (node, *replicas) if await reports_primary(context, n)]), None)

    async def has_successor() -> bool:
        return await successor() is not None

    what = tr("{node} to become the primary", node=node.name)
    voters = sum(bool(view.me.slots) for view in views.values())
    if voters >= majority(sum(bool(n.slots) for n in views[node.name].nodes)) and not await has_successor():
        await context.fleet.call(node, "CLUSTER", "FAILOVER", "FORCE")
        await wait_for(what, has_successor, stalled_after=VOTE_LIMIT)
    if not await has_successor():
        # TAKEOVER needs no votes. The old primary's ID and data are gone, or the operator has accepted the risk.
        await context.fleet.call(node, "CLUSTER", "FAILOVER", "TAKEOVER")
        await wait_or_fail(what, has_successor, stalled_after=VOTE_LIMIT, where=node.host, next=Run("check"))
    primary = await successor() or node
    primary_id = await cluster_id(context, primary)

    async def is_known() -> bool:
        for view in (await context.fleet.views(members)).values():
            if isinstance(view, NodeView) and view.cluster:
                entry = view.cluster.by_id(primary_id)
                if not (entry and entry.slots) or desired.at(view.primary) == lost:
                    return False
        return True

    await wait_or_fail(
        tr("all nodes to learn the new roles"),
        is_known,
        stalled_after=context.spec.timing.detection_ms / 1000 + _SPREAD_SECONDS,
        where=primary.name,
        next=Run("check"),
        poll=0.1,
    )


async def _in_replication(context: Context, node: DesiredNode) -> None:
    desired, detection_ms = context.desired, context.spec.timing.detection_ms
    entries = desired.sentinel_entries(context.observed.nodes).values()
    if can_elect(entries) and not current_wait(desired, context.observed):
        # Promoting a replica during their election could lead to two primaries.
        await wait_for(
            tr("the Sentinels to finish a failover"),
            partial(_sentinels_agree, context),
            stalled_after=(detection_ms + ELECTION_MS) / 1000,
            poll=0.2,
        )
    views = await context.fleet.views(n for n in desired.all_nodes if n.name in context.observed.views)
    named = [desired.at(entry.address) for entry in desired.sentinel_entries(views).values()]
    primaries = [
        n
        for n in (*filter(None, named), node, *desired.all_servers)
        if isinstance(view := views.get(n.name), NodeView) and view.role == "primary" and view.keys
    ]
    primary = primaries[0] if primaries else node
    # The Sentinels first: if they still named the old primary, they would undo the promotion, with its writes.
    if any(server != primary for server in named):
        await point_sentinels_to(context, primary, reset=False)
    if not primaries:
        client = await context.fleet.client(node)
        await client.all([("MULTI",), ("REPLICAOF", "NO", "ONE"), ("CONFIG", "REWRITE"), ("EXEC",)])
    await repoint_replicas(context, primary, [n for n, _ in desired.answering_servers(context.observed)])


async def _sentinels_agree(context: Context) -> bool:
    """Whether all Sentinels that answer name one server, and that server is a primary."""
    desired = context.desired
    answering = (node for node in desired.sentinels if node.name in context.observed.views)
    entries = desired.sentinel_entries(await context.fleet.views(answering)).values()
    named = [desired.at(entry.address) for entry in entries]
    if not named or named[0] is None or any(server != named[0] for server in named):
        return False
    view = await context.fleet.view(named[0]) if named[0].name in context.observed.views else None
    return isinstance(view, NodeView) and view.role == "primary"
