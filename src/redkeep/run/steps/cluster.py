"""Cluster steps: assign hash slots, introduce nodes, and remove stale node entries."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Sequence
from typing import Any

from redkeep.errors import EngineError, ReplyError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.plan import Step
from redkeep.model.slots import in_ranges
from redkeep.model.topology import REFILL_MARK, ClusterView
from redkeep.planning.cluster import FULL_MESH_MAX_NODES, have_met, in_creation, is_met, meet_pairs
from redkeep.planning.desired import DesiredNode
from redkeep.planning.hostfiles.redisconf import creation_settings
from redkeep.run.context import Context, reports_primary
from redkeep.run.waiting import wait_for
from redkeep.tasks import raise_first_error
from redkeep.wire import replies

#: Seconds to wait until all nodes know each other.
MEET_LIMIT = 120.0
#: Seconds to wait until all nodes have forgotten a node. It must be well below CLUSTER FORGET's ban of 60 s.
FORGET_LIMIT = 40.0
#: Added to the highest epoch, because hosts that are off might have reached a higher one.
_EPOCH_MARGIN = 100


async def assign_slots(context: Context, step: Step) -> None:
    """Assigns slots and a unique config epoch. The epoch can be set only while the node knows no other node."""
    client = await context.fleet.client(context.desired.node(step.node))
    slots = in_ranges(step.args["slots"])
    # ADDSLOTS comes first. The node might compute cluster_state between the two commands, and without slots it
    # would take longer to become ready.
    added, _ = await client.pipeline(
        [("CLUSTER", "ADDSLOTS", *slots), ("CLUSTER", "SET-CONFIG-EPOCH", int(step.args["epoch"]))]
    )
    if isinstance(added, ReplyError):
        raise added


async def claim_slots(context: Context, step: Step) -> None:
    """Gives a refilled server the slots of a primary that is gone. Its higher epoch makes the other nodes accept that."""
    node = context.desired.node(step.node)
    view, client = _cluster_view(context, node), await context.fleet.client(node)
    assert view is not None
    slots = set(in_ranges(step.args["slots"])) - set(
        in_ranges(view.me.slots)
    )  # it takes the slots of its keys
    of_others = slots.intersection(slot for n in view.nodes for slot in in_ranges(n.slots))
    views = [_cluster_view(context, n) for n in context.desired.all_servers]
    epoch = max(v.current_epoch for v in views if v) + _EPOCH_MARGIN + node.shard
    if of_others:
        await client.call("CLUSTER", "DELSLOTS", *of_others)
    if slots:
        await client.call("CLUSTER", "ADDSLOTS", *slots)
    try:
        await client.call("CLUSTER", "SET-CONFIG-EPOCH", epoch)
    except ReplyError:  # it has an epoch already, or knows other nodes
        await client.call("CLUSTER", "BUMPEPOCH")
    await client.call("CLUSTER", "SAVECONFIG")
    await context.run_as_server_user(node, shlex.join(["rm", "-f", f"{node.paths.data}/{REFILL_MARK}"]))


async def meet(context: Context, step: Step) -> None:
    """Introduces the nodes to each other, and waits until every node knows all others.

    A new Cluster gets short timeouts until the next step. A running Cluster keeps its timeouts.
    """
    # Include the reachable nodes that are being removed, because the new nodes copy data from them.
    leaving = (n for n in context.desired.leaving if not n.sentinel and _cluster_view(context, n))
    nodes = [*context.desired.servers, *leaving]
    await _share_functions(context, nodes)
    creating = in_creation(context.desired, context.observed)
    clients = await asyncio.gather(*(context.fleet.client(n) for n in nodes))
    # For each node, the MEET commands for the other nodes that it does not know yet.
    meets: list[list[tuple[Any, ...]]] = [[] for _ in nodes]
    for a, b in meet_pairs(len(nodes)):
        own, other = _cluster_view(context, nodes[a]), _cluster_view(context, nodes[b])
        if not (own and other and is_met(own.by_id(other.my_id), other.me)):
            meets[a].append(("CLUSTER", "MEET", *nodes[b].announced, nodes[b].bus_port))
    views = [_cluster_view(context, n) for n in context.desired.all_servers]
    highest_epoch = max((v.current_epoch for v in views if v), default=0)

    async def introduce(index: int) -> None:
        set_epoch = ("CLUSTER", "SET-CONFIG-EPOCH", max(len(nodes), highest_epoch) + index + 1)
        timeouts = creation_settings(nodes[index].settings, len(nodes)) if creating else {}
        set_timeouts = [("CONFIG", "SET", key, value) for key, value in timeouts.items()]
        answers = await clients[index].pipeline([set_epoch, *set_timeouts, *meets[index]])
        # SET-CONFIG-EPOCH fails on nodes that know other nodes, and on primaries: assign_slots has set their epoch.
        raise_first_error(answers[1:])

    await asyncio.gather(*map(introduce, range(len(nodes))))
    ids = set(await asyncio.gather(*(cluster_id(context, n) for n in nodes)))

    async def all_known() -> bool:
        # Check the count first: CLUSTER INFO is much shorter than CLUSTER NODES.
        infos = await _call_all(context, nodes, "CLUSTER", "INFO")
        if any(int(replies.info(i).get("cluster_known_nodes", 0)) < len(ids) for i in infos):
            return False
        listings = await _call_all(context, nodes, "CLUSTER", "NODES")
        return have_met(
            [replies.cluster_nodes(reply) for reply in listings],
            with_client_addresses=any(n.network.client_announce for n in nodes),
        )

    if not await wait_for(
        tr("the nodes to find each other"),
        all_known,
        stalled_after=MEET_LIMIT,
        poll=0.02 if len(nodes) <= FULL_MESH_MAX_NODES else 0.25,
    ):
        ports = sorted({n.bus_port for n in context.desired.servers})
        raise EngineError(
            tr("the nodes did not find each other within {meet_limit:.0f} s", meet_limit=MEET_LIMIT),
            where=tr("cluster bus, TCP port {ports} of every host", ports=", ".join(map(str, ports))),
            next=tr(
                "open the bus port between all hosts in the security group, then run {apply} again",
                apply=Run("apply"),
            ),
        )


async def _share_functions(context: Context, nodes: Sequence[DesiredNode]) -> None:
    """Copies functions (FUNCTION LOAD) to the primaries that have none. A Cluster does not copy them to new nodes."""
    try:
        listings = await _call_all(context, nodes, "FUNCTION", "LIST")
    except ReplyError:  # Redis 6.2 has no functions
        return
    source = next((node for node, functions in zip(nodes, listings, strict=True) if functions), None)
    if source is None:
        return
    dump: Any = await context.fleet.call(source, "FUNCTION", "DUMP")
    for node, functions in zip(nodes, listings, strict=True):
        if not functions and await reports_primary(context, node):
            await context.fleet.call(node, "FUNCTION", "RESTORE", dump)


def _cluster_view(context: Context, node: DesiredNode) -> ClusterView | None:
    view = context.observed.views.get(node.name)
    return view.cluster if view else None


async def _call_all(context: Context, nodes: Sequence[DesiredNode], *command: str) -> list[Any]:
    """Runs a command on all nodes. Waits for every reply even if one fails, so that no connection stays busy."""
    answers = await asyncio.gather(*(context.fleet.call(n, *command) for n in nodes), return_exceptions=True)
    raise_first_error(answers)
    return answers


async def cluster_id(context: Context, node: DesiredNode) -> str:
    """Returns the node ID from the last observation, or queries it."""
    if view := _cluster_view(context, node):
        return view.my_id
    return replies.text(await context.fleet.call(node, "CLUSTER", "MYID"))


async def forget(context: Context, step: Step) -> None:
    """Runs CLUSTER FORGET on all nodes at once.

    A node ignores gossip about the forgotten node for only 60 s. After that, a node that still has the entry would
    spread it again.

    Repeats the command if a replica still has the forgotten node as its primary ("Can't forget my master!").
    """
    pending = list(context.desired.servers)

    async def forgotten() -> bool:
        answers = await asyncio.gather(
            *(context.fleet.call(n, "CLUSTER", "FORGET", step.args["id"]) for n in pending),
            return_exceptions=True,
        )
        for node, answer in zip(tuple(pending), answers, strict=True):
            message = answer.what if isinstance(answer, ReplyError) else ""
            if not isinstance(answer, BaseException) or "Unknown node" in message:
                pending.remove(node)
            elif "forget my " not in message:
                raise answer
        return not pending

    if not await wait_for(tr("the nodes to forget a removed node"), forgotten, stalled_after=FORGET_LIMIT):
        raise EngineError(
            tr("a removed node is still the primary of a replica"),
            where=", ".join(n.name for n in pending),
            next=tr("see {status}, then run {apply} again", status=Run("status"), apply=Run("apply")),
        )
