"""Steps that configure running Sentinels."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Mapping

from redkeep.errors import EngineError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.engine.versions import Version
from redkeep.model.plan import Step
from redkeep.model.topology import Address, NodeView, SentinelEntry
from redkeep.planning.desired import DesiredNode
from redkeep.planning.failover.quorum import MAX_PLAUSIBLE_EPOCH, ORDERED_EPOCHS, epoch_of, refusing_peers
from redkeep.planning.hostfiles.redisconf import sentinel_settings
from redkeep.planning.replication.sentinelfile import known_nodes, pointing_edit, script_edit
from redkeep.run.context import Context
from redkeep.run.steps.processes import restart_with_edit
from redkeep.run.waiting import wait_for
from redkeep.tasks import raise_first_error

#: Added to the highest current epoch (the Sentinels' election counter), in case elections start during the change.
_EPOCH_MARGIN = 100
#: Seconds to wait for new logins. A Sentinel connects again within one second.
_LOGIN_SECONDS = 5.0
#: Seconds to wait until a primary no longer lists a removed replica. If the replica's host lost power, the primary
#: notices that only after ``repl-timeout``, which is 60 s.
_REPLICA_GONE_TIMEOUT_S = 90.0
#: Seconds for a Sentinel to rediscover the replicas and other Sentinels. Sentinels send a hello message every 2 s, and
#: query the primary for its replicas every 10 s.
_DISCOVERY_TIMEOUT_S = 90.0


async def monitor(context: Context, step: Step) -> None:
    """Configures a new Sentinel with the primary's address, the credentials and the timeouts."""
    await _configure(context, context.desired.node(step.node), context.desired.node(step.args["primary"]))


async def _configure(context: Context, node: DesiredNode, primary: DesiredNode) -> None:
    name, settings = context.spec.name, sentinel_settings(context.spec)
    commands: list[tuple[str | int, ...]] = [
        ("SENTINEL", "MONITOR", name, *primary.announced, settings.pop("quorum")),
        ("SENTINEL", "SET", name, "auth-user", "sentinel"),
        ("SENTINEL", "SET", name, "auth-pass", context.passwords["sentinel"]),
        *(("SENTINEL", "SET", name, key, value) for key, value in settings.items()),
    ]
    answers = await (await context.fleet.client(node)).pipeline(commands)
    raise_first_error(answers[1:])  # MONITOR fails if the Sentinel already monitors this name


async def watch_again(context: Context, step: Step) -> None:
    """Makes the step's Sentinel, or else all, monitor ``args["primary"]``.

    All Sentinels forget the replicas and the absent Sentinels, unless ``args["keep"]`` is set.
    """
    primary = context.desired.node(step.args["primary"])
    if step.node:
        await _point(context, context.desired.node(step.node), primary, step.args["epoch"], {}, reset=False)
    else:
        await point_sentinels_to(context, primary, reset=not step.args.get("keep"))


async def point_sentinels_to(context: Context, primary: DesiredNode, *, reset: bool) -> None:
    """Makes all Sentinels monitor this primary. A Sentinel that comes back with an old address cannot undo that.

    Among Sentinels, the address with the highest config epoch wins. No command sets that epoch, so each Sentinel is
    restarted with an edited file. SENTINEL REMOVE and MONITOR start at epoch 0: in a test with these commands, a removed
    host came back and made its old server the primary again.
    """
    nodes = [n for n in context.desired.all_nodes if n.sentinel and n.name in context.observed.views]
    if not nodes:
        return
    entries = context.desired.sentinel_entries(await context.fleet.views(nodes))
    await asyncio.gather(*(_configure(context, node, primary) for node in nodes))
    stored = await asyncio.gather(*(_id_and_epoch(context, node) for node in nodes))
    epoch = max(epoch for _, epoch in stored) + _EPOCH_MARGIN
    epoch += -epoch % ORDERED_EPOCHS
    if epoch > MAX_PLAUSIBLE_EPOCH:
        raise EngineError(
            tr(
                "the Sentinels' epoch {epoch} is too high to come from failovers, "
                "and keeps them from accepting a new address",
                epoch=epoch,
            ),
            where=", ".join(n.name for n in nodes),
            next=Run("explain", "sentinel-epoch"),
        )
    ids = {node.announced: run_id for node, (run_id, _) in zip(nodes, stored, strict=True)}
    # The primary's host and the proxies follow a minority only while it lists no majority: see ``decides_alone``.
    reset = reset or len(nodes) < context.spec.quorum

    async def point(node: DesiredNode) -> None:
        peers = {address: run_id for address, run_id in ids.items() if address != node.announced}
        await _point(context, node, primary, epoch, peers, reset=reset)

    # Those that did not name this server restart together, so that none can begin a failover with a higher epoch.
    # The others restart one at a time, so that applications always get an answer.
    agreeing = [n for n in nodes if n.name in entries and entries[n.name].address == primary.announced]
    raise_first_error(
        await asyncio.gather(*(point(n) for n in nodes if n not in agreeing), return_exceptions=True)
    )
    for node in agreeing:
        await point(node)


async def _point(
    context: Context,
    node: DesiredNode,
    primary: DesiredNode,
    epoch: int,
    peers: Mapping[Address, str],
    *,
    reset: bool,
) -> None:
    """Restarts a Sentinel with this primary and epoch, and checks that it reports both.

    It lists ``peers`` at once, because it cannot take part in a failover until it knows the other Sentinels.
    """
    replicas: list[Address] = []
    if not reset and (before := await _entry(context, node)):
        replicas, peers = known_nodes(before, primary.announced, peers)
    edit = pointing_edit(context.spec.name, primary.announced, epoch, replicas, peers)
    await restart_with_edit(context, node, edit)
    entry = await _entry(context, node)
    if entry is None or entry.address != primary.announced or epoch_of(entry) < epoch:
        raise EngineError(
            tr(
                "{node} was restarted with {primary} as the primary, but does not report that",
                node=node.name,
                primary=primary.name,
            ),
            where=f"{node.host}: {node.paths.own_config}",
            next=tr("see which server is the primary: {status}", status=Run("status")),
        )


async def _entry(context: Context, node: DesiredNode) -> SentinelEntry | None:
    return context.desired.sentinel_entries(await context.fleet.views([node])).get(node.name)


async def _id_and_epoch(context: Context, node: DesiredNode) -> tuple[str, int]:
    """Reads the Sentinel's ID and its current epoch from its file. No command shows that epoch."""
    await context.fleet.call(node, "SENTINEL", "FLUSHCONFIG")
    program = r"s/^sentinel (myid|current-epoch|config-epoch [^ ]+) /\1 /p"
    result = await context.run_as_server_user(
        node, shlex.join(["sed", "-nE", program, node.paths.own_config])
    )
    lines = [line.replace('"', "").split() for line in result.stdout.splitlines()]
    ids = [words[-1] for words in lines if words[0] == "myid"]
    epochs = [int(words[-1]) for words in lines if words[0] != "myid" and words[-1].isdecimal()]
    if not ids or not epochs:
        raise EngineError(
            tr("the file of {node} lacks its ID or its epoch", node=node.name),
            where=f"{node.host}: {node.paths.own_config}",
            next=tr("if this engine is newer than Redkeep, update Redkeep"),
        )
    return ids[0], max(epochs)


async def announce(context: Context, step: Step) -> None:
    """Changes a Sentinel's announced address. The others recognize it by its run ID and update the address."""
    node = context.desired.node(step.node)
    await context.fleet.call(node, "SENTINEL", "CONFIG", "SET", "announce-ip", node.network.announce)


async def set_sentinel(context: Context, step: Step) -> None:
    client = await context.fleet.client(context.desired.node(step.node))
    settings = sentinel_settings(context.spec)
    for key in step.args["settings"]:
        await client.call("SENTINEL", "SET", context.spec.name, key, settings[key])


async def set_sentinel_script(context: Context, step: Step) -> None:
    edit = script_edit(context.spec.name, context.fleet.layout.notify_script)
    await restart_with_edit(context, context.desired.node(step.node), edit)


async def set_sentinel_password(context: Context, step: Step) -> None:
    """Sets the password that the Sentinel sends to servers, and then the one that it sends to other Sentinels.

    The order matters, because the planner checks only the second password to see whether this step is done.
    Connections to servers stay open; those to other Sentinels are reopened.
    """
    client = await context.fleet.client(context.desired.node(step.node))
    password = context.passwords["sentinel"]
    await client.call("SENTINEL", "SET", context.spec.name, "auth-pass", password)
    await client.call("SENTINEL", "CONFIG", "SET", "sentinel-pass", password)
    await client.call("SENTINEL", "FLUSHCONFIG")


async def restore_sentinel(context: Context, step: Step) -> None:
    """Sets the logins and the announced address in ``args["settings"]`` again, and removes renamed commands."""
    node, password = context.desired.node(step.node), context.passwords["sentinel"]
    values = {
        "auth-user": "sentinel",
        "auth-pass": password,
        "sentinel-user": "sentinel",
        "sentinel-pass": password,
    }
    values |= {"announce-ip": node.network.announce, "announce-port": str(node.port)}
    client = await context.fleet.client(node)
    for key in step.args["settings"]:
        match key.split():
            case [directive]:
                await client.call("SENTINEL", "CONFIG", "SET", directive, values[directive])
            case [directive, name]:
                await client.call("SENTINEL", "SET", name, directive, values[directive])
            case [directive, name, command]:  # renaming a command to itself removes the entry
                await client.call("SENTINEL", "SET", name, directive, command, command)
    await client.call("SENTINEL", "FLUSHCONFIG")
    view = await context.fleet.view(node)
    if isinstance(view, NodeView) and view.engine.version < Version(7, 0):
        # Before 7.0, a Sentinel keeps the connections on which its login failed.
        await client.call("SENTINEL", "RESET", context.spec.name)

    async def logged_in() -> bool:
        entry = await _entry(context, node)
        flags = [*entry.flags, *(f for peer in entry.replica_details for f in peer.flags)] if entry else []
        return entry is not None and not refusing_peers(entry) and "disconnected" not in flags

    await wait_for(
        tr("{node} to log in to the other nodes", node=node.name), logged_in, stalled_after=_LOGIN_SECONDS
    )


async def reset_sentinel(context: Context, step: Step) -> None:
    """Runs SENTINEL RESET, and waits until the Sentinel has rediscovered all nodes and can take part in a failover."""
    node, name = context.desired.node(step.node), context.spec.name
    removed = {n.announced for n in context.desired.leaving}
    replica_count = len(context.desired.servers) - 1
    other_sentinel_count = len(context.desired.sentinels) - 1

    async def removed_replicas_gone() -> bool:
        views = [await context.fleet.view(n) for n in context.desired.servers]
        listed = {r.address for v in views if isinstance(v, NodeView) for r in v.replicas}
        return not listed & removed

    # a Sentinel that is reset too early would read the removed replicas from the primary again
    if not await wait_for(
        tr("the nodes to forget a removed node"),
        removed_replicas_gone,
        stalled_after=_REPLICA_GONE_TIMEOUT_S,
        poll=1.0,
    ):
        raise EngineError(
            tr("the primary still lists replicas that are gone"),
            where=node.host,
            next=tr("run {apply} again in a minute", apply=Run("apply")),
        )
    await context.fleet.call(node, "SENTINEL", "RESET", name)

    async def rediscovered() -> bool:
        entry = context.desired.sentinel_entries({node.name: await context.fleet.view(node)}).get(node.name)
        if entry is None:
            return False
        listed = {*entry.replicas, *entry.sentinels}
        found_all = len(entry.replicas) >= replica_count and len(entry.sentinels) >= other_sentinel_count
        return found_all and not listed & removed

    if not await wait_for(
        tr("the nodes to find each other"), rediscovered, stalled_after=_DISCOVERY_TIMEOUT_S, poll=0.1
    ):
        raise EngineError(
            tr("{node} was reset, but has not found all Sentinels and replicas again", node=node.name),
            where=node.host,
            next=tr(
                "run {check} to see which nodes it cannot reach, then run {apply} again",
                check=Run("check"),
                apply=Run("apply"),
            ),
        )
