"""Steps that change a server's role: make it a replica, or promote it when there is no primary."""

from __future__ import annotations

import shlex
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial

from redkeep.errors import EngineError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.plan import Step
from redkeep.model.topology import NodeView
from redkeep.planning.copies.awaiting import current_wait, is_needlessly_barred
from redkeep.planning.desired import DesiredNode
from redkeep.planning.placement.assignment import majority
from redkeep.planning.provision import is_displaced
from redkeep.planning.replication.replicas import sentinels_are_blind
from redkeep.run.context import Context, in_failover, reports_primary
from redkeep.run.keeping import old_files_kept
from redkeep.run.replication.replicas import wait_for_node
from redkeep.run.steps.cluster import cluster_id
from redkeep.run.steps.endwait import make_primary
from redkeep.run.steps.processes import launch, spawn_gate, wait_until_ready
from redkeep.run.steps.replication.sentinels import point_sentinels_to
from redkeep.run.waiting import wait_for, wait_or_fail

#: Time that Sentinels need, in addition to ``down-after-milliseconds``, to replace a primary that reports itself as a
#: replica. It covers two INFO periods (``sentinelCheckSubjectivelyDown``) and two elections.
ELECTION_MS = 60_000

#: How long ``apply`` waits for a primary that is taking its role back.
TAKE_BACK_S = 600.0


async def replicate(context: Context, step: Step) -> None:
    """Makes a node the replica of a primary, and waits until it has synchronized."""
    node, primary = context.desired.node(step.node), context.desired.node(step.args["primary"])
    async with old_files_kept(context, node):
        await _attach(context, node, primary)


async def _attach(context: Context, node: DesiredNode, primary: DesiredNode) -> None:
    if context.spec.mode == "cluster":
        await context.fleet.call(node, "CLUSTER", "REPLICATE", await cluster_id(context, primary))
    else:
        await context.fleet.call(node, "REPLICAOF", *primary.announced)
        await context.fleet.call(node, "CONFIG", "REWRITE")

    if (synced := await wait_for_node(context, node)) is not True:
        raise EngineError(
            synced.explain(
                tr(
                    "{node} has not finished synchronizing with {primary}",
                    node=node.name,
                    primary=primary.name,
                )
            ),
            where=tr("{host} to {announced}", host=node.host, announced=primary.announced),
            next=tr(
                "check that the replica can reach that address, then run {apply} again", apply=Run("apply")
            ),
        )


async def promote(context: Context, step: Step) -> None:
    """Promotes a server when all servers are replicas.

    If there are Sentinels, waits for them to promote a replica. If they do not, Redkeep promotes the server, but only
    if no other server is running. Otherwise the Sentinels could promote another server at the same time, and there
    would be two primaries. That cannot happen if the primary was lost before they learned of its replicas.
    """
    node = context.desired.node(step.node)

    async def has_primary() -> bool:
        views = await context.fleet.views(context.desired.servers)
        return any(isinstance(v, NodeView) and v.role == "primary" for v in views.values())

    async def sentinels_report_a_primary() -> bool:
        views = await context.fleet.views(context.desired.nodes)
        primaries = [name for name, v in views.items() if isinstance(v, NodeView) and v.role == "primary"]
        reported = [context.desired.at(e.address) for e in context.desired.sentinel_entries(views).values()]
        return bool(reported) and all(server and server.name in primaries for server in reported)

    source = context.desired.at(context.observed.views[node.name].primary)
    is_lost = source is not None and source.host in context.desired.lost_hosts
    entries = context.desired.sentinel_entries(context.observed.nodes).values()
    if context.desired.sentinels and (not is_lost or any(entry.replicas for entry in entries)):
        is_waiting = current_wait(context.desired, context.observed)
        if is_waiting and is_needlessly_barred(context.desired, context.observed, node):
            await make_primary(context, node)
            return
        context.note(tr("waiting for the Sentinels to promote a replica"))
        limit = (context.spec.timing.detection_ms + ELECTION_MS) / 1000
        if await wait_for(
            tr("the Sentinels to finish a failover"), has_primary, stalled_after=limit, poll=0.2
        ):
            # While a Sentinel still reports the old primary, the next plan would make the new one its replica.
            await wait_for(
                tr("all nodes to learn the new roles"),
                sentinels_report_a_primary,
                stalled_after=limit,
                poll=0.2,
            )
            return
        cannot_elect = is_lost and sentinels_are_blind(context.desired, context.observed)
        if not (cannot_elect or await _is_only_candidate(context, node)):
            raise EngineError(
                tr("no server accepts writes, and the Sentinels did not promote a replica"),
                where="SENTINEL FAILOVER",
                next=tr(
                    "run {check} to find the reason, then run {apply} again",
                    check=Run("check"),
                    apply=Run("apply"),
                ),
            )
    else:
        await wait_for_take_back(context)
    if await has_primary():
        return  # a former primary has come back meanwhile
    client = await context.fleet.client(node)
    # If the target of a FAILOVER has died, the server refuses REPLICAOF until FAILOVER ABORT.
    if await in_failover(context, node):
        await client.call("FAILOVER", "ABORT")
    await client.all([("MULTI",), ("REPLICAOF", "NO", "ONE"), ("CONFIG", "REWRITE"), ("EXEC",)])
    if not context.desired.sentinels:
        await _note_fences(context, node)
        await spawn_gate(context, node, "--fence")


async def _note_fences(context: Context, node: DesiredNode) -> None:
    """A former primary might come back. ``fence_others`` in gate/after.sh keeps it from accepting writes.

    That script needs seconds to find the silent servers. A stop of the host in that time must not lose the fence.
    """
    silent = [n for n in context.desired.all_servers if n != node and n.name not in context.observed.views]
    if listed := "".join(f" {n.announced.host},{n.port}" for n in silent):
        script = '{ cd "$1" && echo "$2" >gate.fences && sync gate.fences .; } 2>&1 || true'
        stored = await context.run_as_server_user(
            node, shlex.join(["sh", "-c", script, "sh", node.paths.data, listed])
        )
        if reason := stored.stdout.strip():  # a full disk must not prolong the outage
            text = tr("{host} might lose this change in a power cut: {reason}", host=node.host, reason=reason)
            context.note(tr("warning: {text}", text=text))


async def resume(context: Context, step: Step) -> None:
    """Starts a former primary that waits for servers that might have replaced it. They follow it when they return."""
    node = context.desired.node(step.node)
    if context.desired.sentinels:
        await point_sentinels_to(context, node, reset=False)
    else:
        await _note_fences(context, node)
    async with open_gate(context, node):
        await launch(context, node)
        await wait_until_ready(context, node)
    await wait_or_fail(
        tr("{node} to become the primary", node=node.name),
        partial(reports_primary, context, node),
        stalled_after=ELECTION_MS / 1000,
        where=node.host,
        next=Run("check"),
        poll=0.2,
    )
    if not context.desired.sentinels:
        await spawn_gate(context, node, "--fence")


async def wait_for_take_back(context: Context) -> bool:
    """Waits while ``take_back`` in gate/after.sh is at work, and returns whether it was.

    It makes a replica the primary for a moment, and would undo any other change of the roles.
    """
    if context.spec.mode != "standalone" or len(context.desired.servers) < 2:
        return False
    name = await _returning_primary(context)
    if not name:
        return False

    async def finished() -> bool:
        return not await _returning_primary(context)

    context.note(tr("waiting for the former primary, which copies newer writes from its replica"))
    if not await wait_for(
        tr("{node} to become the primary", node=name), finished, stalled_after=TAKE_BACK_S, poll=0.5
    ):
        raise EngineError(
            tr("the former primary is still copying newer writes from its replica"),
            where=name,
            next=Run("explain", "gate"),
        )
    return True


async def _returning_primary(context: Context) -> str:
    """Returns the name of the server whose ``take_back`` is running, or an empty string."""
    for name, view in (await context.fleet.views(context.desired.servers)).items():
        node = context.desired.node(name)
        marker = shlex.quote(f"{node.paths.data}/gate.returns")
        # take_back holds a lock on that file while it runs
        test = f"[ ! -e {marker} ] || flock -n 3 3<{marker} || echo held"
        command = f"sh -c {shlex.quote(test)}"
        is_replica = isinstance(view, NodeView) and view.role == "replica"
        if is_replica and (await context.run_as_server_user(node, command)).stdout:
            return name
    return ""


async def _is_only_candidate(context: Context, node: DesiredNode) -> bool:
    """Whether no other server answers, and the Sentinels have promoted no other server."""
    views = await context.fleet.views(context.desired.servers)
    if any(isinstance(v, NodeView) for name, v in views.items() if name != node.name):
        return False
    sentinels = context.desired.sentinels
    entries = context.desired.sentinel_entries(await context.fleet.views(sentinels)).values()
    all_report_node = all(context.desired.at(e.address) == node for e in entries)
    return all_report_node and len(entries) >= majority(len(sentinels))


async def start_anyway(context: Context, step: Step) -> None:
    """Lets a former primary that is waiting to start become the primary again, with the data that it has.

    The start gate (``gate/main.sh``) makes a server wait if its start could lose data.
    """
    node = context.desired.node(step.node)
    # Otherwise the Sentinels would still report the lost primary, and this server would replicate from it.
    await point_sentinels_to(context, node, reset=True)
    async with open_gate(context, node):
        await wait_until_ready(context, node)


@asynccontextmanager
async def open_gate(context: Context, node: DesiredNode) -> AsyncIterator[None]:
    """Within this block, the node's gate lets it start once without waiting."""
    file = shlex.quote(f"{node.paths.data}/start-anyway")
    await context.run_as_server_user(node, f"touch {file}")
    try:
        yield
    finally:  # gate/main.sh might have ended before it saw the file
        await context.run_as_server_user(node, f"rm -f {file}")


async def save_role(context: Context, step: Step) -> None:
    """Saves the server's current role in its configuration file."""
    node = context.desired.node(step.node)
    view = context.observed.views.get(node.name)
    primary = context.desired.at(view.primary) if view else None
    if not (primary and is_displaced(node, context.observed)):
        await context.fleet.call(node, "CONFIG", "REWRITE")
        return
    # Its folder was deleted, and its sandbox does not let it write into the new one.
    role = f"replicaof {primary.announced.host} {primary.announced.port}\n"
    file = replace(node.initial_config, content=role.encode())
    await context.host(node.host).write([file], user=context.fleet.layout.user)
