"""Steps that configure running Sentinels."""

from __future__ import annotations

import asyncio
import shlex

from redkeep.errors import EngineError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.engine import Version
from redkeep.model.plan import Step
from redkeep.model.topology import Address, NodeView
from redkeep.planning.desired import DesiredNode
from redkeep.planning.hostfiles.acl import HELLO
from redkeep.planning.hostfiles.redisconf import sentinel_settings
from redkeep.planning.quorum import MAX_PLAUSIBLE_EPOCH, ORDERED_EPOCHS, refusing_peers
from redkeep.run.context import Context
from redkeep.run.waiting import wait_for
from redkeep.tasks import raise_first_error
from redkeep.wire import replies

#: Added to the highest current epoch (the Sentinels' election counter), in case elections start during the change.
_EPOCH_MARGIN = 100
#: Seconds to wait for new logins. A Sentinel connects again within one second.
_LOGIN_SECONDS = 5.0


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
    """Makes all Sentinels monitor ``args["primary"]``, then runs SENTINEL RESET unless ``args["keep"]`` is set.

    After a reset, a Sentinel lists no replica for ten seconds.
    """
    await point_sentinels_to(
        context, context.desired.node(step.args["primary"]), reset=not step.args.get("keep")
    )


async def point_sentinels_to(context: Context, primary: DesiredNode, *, reset: bool) -> None:
    """Makes all Sentinels monitor this primary. A Sentinel that comes back with an old address cannot undo that.

    A Sentinel accepts the address in a hello message that has a higher config epoch (``sentinelProcessHelloMessage``
    in sentinel.c, Redis 7.0). So Redkeep sends each Sentinel the hello messages of the others, with a new highest
    epoch.

    SENTINEL REMOVE and MONITOR do not work here, because they start at epoch 0. In a test with these commands, a
    removed host came back and made its old server the primary again.
    """
    name = context.spec.name
    nodes = [n for n in context.desired.all_nodes if n.sentinel and n.name in context.observed.views]
    if not nodes:
        return
    await asyncio.gather(*(_configure(context, node, primary) for node in nodes))
    epoch = max(await asyncio.gather(*(_current_epoch(context, node) for node in nodes))) + _EPOCH_MARGIN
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
    ids = await asyncio.gather(*(context.fleet.call(n, "SENTINEL", "MYID") for n in nodes))
    senders = {node.announced: replies.text(run_id) for node, run_id in zip(nodes, ids, strict=True)}
    entries = context.desired.sentinel_entries(context.observed.nodes)
    # The proxies follow a minority only while it lists no majority: see ``decides_alone``.
    reset = reset or bool(context.spec.endpoint and len(nodes) < context.spec.quorum)

    def hello(sender: Address, run_id: str) -> tuple[str, ...]:
        fields = (*sender, run_id, epoch, name, *primary.announced, epoch)
        return "PUBLISH", HELLO, ",".join(map(str, fields))

    async def send_hellos(node: DesiredNode) -> None:
        own_id = senders[node.announced]
        others = [hello(address, run_id) for address, run_id in senders.items() if run_id != own_id]
        # A Sentinel lists the sender of each hello as a voter, even itself. So the last Sentinel gets the hello of one
        # that it lists already, or else its own and a reset.
        peers = entries[node.name].sentinel_details if node.name in entries else ()
        known = others or [hello(peer.address, peer.run_id) for peer in peers if peer.run_id != own_id]
        # The reset drops old addresses, which the Sentinel would keep connecting to. It also drops the other
        # Sentinels, which prevents a failover until their next hello. So their hellos follow the reset at once.
        resets = [("SENTINEL", "RESET", name)] if reset or not known else []
        client = await context.fleet.client(node)
        await client.all([known[0] if known else hello(node.announced, own_id), *resets, *others])
        await client.call("SENTINEL", "FLUSHCONFIG")  # a reset alone is not saved

    await asyncio.gather(*map(send_hellos, nodes))


async def _current_epoch(context: Context, node: DesiredNode) -> int:
    """Reads the Sentinel's current epoch from its file. No command shows it."""
    await context.fleet.call(node, "SENTINEL", "FLUSHCONFIG")
    command = f"sed -n 's/^sentinel current-epoch //p' {shlex.quote(node.paths.own_config)}"
    return int((await context.run_as_server_user(node, command)).stdout or 0)


async def announce(context: Context, step: Step) -> None:
    """Changes a Sentinel's announced address. The others recognize it by its run ID and update the address."""
    node = context.desired.node(step.node)
    await context.fleet.call(node, "SENTINEL", "CONFIG", "SET", "announce-ip", node.network.announce)


async def set_sentinel(context: Context, step: Step) -> None:
    client = await context.fleet.client(context.desired.node(step.node))
    settings = sentinel_settings(context.spec)
    for key in step.args["settings"]:
        await client.call("SENTINEL", "SET", context.spec.name, key, settings[key])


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
        entry = context.desired.sentinel_entries(await context.fleet.views([node])).get(node.name)
        flags = [*entry.flags, *(f for peer in entry.replica_details for f in peer.flags)] if entry else []
        return entry is not None and not refusing_peers(entry) and "disconnected" not in flags

    await wait_for(
        tr("{node} to log in to the other nodes", node=node.name), logged_in, stalled_after=_LOGIN_SECONDS
    )
