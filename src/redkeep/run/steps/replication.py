"""Steps that configure Sentinels, and that promote a server when there is no primary."""

from __future__ import annotations

import asyncio
import shlex
from dataclasses import replace

from redkeep.errors import EngineError
from redkeep.model.plan import Step
from redkeep.model.topology import NodeView
from redkeep.planning.desired import DesiredNode
from redkeep.planning.hostfiles.acl import HELLO
from redkeep.planning.hostfiles.redisconf import sentinel_settings
from redkeep.planning.placing.placement import majority
from redkeep.planning.quorum import HIGHEST_EPOCH
from redkeep.run.steps.context import Context, in_failover
from redkeep.run.steps.processes import spawn_gate, wait_until_ready
from redkeep.run.tasks import becomes_true, raise_first_error
from redkeep.wire import replies

#: Milliseconds, beyond ``down-after-milliseconds``, for Sentinels to replace a primary that reports itself as a
#: replica: two INFO periods (``sentinelCheckSubjectivelyDown``) and two elections.
ELECTION_MS = 60_000

#: Epochs reserved for elections that start while the Sentinels are given the new address.
_EPOCH_MARGIN = 100


async def promote(context: Context, step: Step) -> None:
    """Promotes a server when all servers are replicas. Leaves that to the Sentinels unless no other server is
    running: they could promote another server at the same time, which would give two primaries.
    """
    node = context.desired.node(step.node)

    async def has_primary() -> bool:
        views = await context.fleet.views(context.desired.servers)
        return any(isinstance(v, NodeView) and v.role == "primary" for v in views.values())

    if context.desired.sentinels:
        context.note("waiting for the Sentinels to promote a replica")
        limit = (context.spec.timing.detection_ms + ELECTION_MS) / 1000
        if await becomes_true(has_primary, within=limit, poll=0.2):
            return
        if not await _is_only_candidate(context, node):
            raise EngineError(
                "no server accepts writes, and the Sentinels promote no replica",
                where="SENTINEL FAILOVER",
                next="run redkeep check to find the reason, then run redkeep apply again",
            )
    if await has_primary():
        return  # a former primary has come back meanwhile
    client = await context.fleet.client(node)
    if await in_failover(context, node):  # its target died; REPLICAOF is refused until the abort
        await client.call("FAILOVER", "ABORT")
    await client.all([("MULTI",), ("REPLICAOF", "NO", "ONE"), ("CONFIG", "REWRITE"), ("EXEC",)])
    if not context.desired.sentinels:
        await spawn_gate(context, node, "--fence")


async def _is_only_candidate(context: Context, node: DesiredNode) -> bool:
    """Whether no other server answers, and the Sentinels have promoted no other server."""
    views = await context.fleet.views(context.desired.servers)
    if any(isinstance(v, NodeView) for name, v in views.items() if name != node.name):
        return False
    sentinels = context.desired.sentinels
    entries = context.desired.sentinel_entries(await context.fleet.views(sentinels)).values()
    all_name_node = all(context.desired.at(e.address) == node for e in entries)
    return all_name_node and len(entries) >= majority(len(sentinels))


async def start_anyway(context: Context, step: Step) -> None:
    """Lets a former primary that waits at its start gate become the primary again, with the data that it has."""
    node = context.desired.node(step.node)
    # Otherwise the Sentinels would still name the lost primary, and this server would replicate from it.
    await watch_again(context, replace(step, args={"primary": node.name}))
    file = shlex.quote(f"{node.paths.data}/start-anyway")
    await context.run_as_server_user(node, f"touch {file}")
    try:
        await wait_until_ready(context, node)
    finally:  # the gate may have ended before it saw the file
        await context.run_as_server_user(node, f"rm -f {file}")


async def save_role(context: Context, step: Step) -> None:
    """Saves the server's current role in its configuration file."""
    await context.fleet.call(context.desired.node(step.node), "CONFIG", "REWRITE")


async def monitor(context: Context, step: Step) -> None:
    """Configures a new Sentinel with the primary's address, the credentials and the timeouts."""
    await _watch(context, context.desired.node(step.node), context.desired.node(step.args["primary"]))


async def _watch(context: Context, node: DesiredNode, primary: DesiredNode) -> None:
    name, settings = context.spec.name, sentinel_settings(context.spec)
    commands: list[tuple[str | int, ...]] = [
        ("SENTINEL", "MONITOR", name, *primary.announced, settings.pop("quorum")),
        ("SENTINEL", "SET", name, "auth-user", "sentinel"),
        ("SENTINEL", "SET", name, "auth-pass", context.passwords["sentinel"]),
        *(("SENTINEL", "SET", name, key, value) for key, value in settings.items()),
    ]
    answers = await (await context.fleet.client(node)).pipeline(commands)
    raise_first_error(answers[1:])  # MONITOR fails if the Sentinel already has this name


async def watch_again(context: Context, step: Step) -> None:
    """Points all Sentinels to the primary, in a way that a returning Sentinel with an old address cannot undo.

    A Sentinel accepts a hello message with a higher config epoch (``sentinelProcessHelloMessage`` in sentinel.c,
    Redis 7.0). So each gets one, in another Sentinel's name, with an epoch above all their votes. SENTINEL REMOVE and
    MONITOR would start at epoch 0: a removed host that came back then made its old server the primary again
    (measured).

    With the argument ``keep``, the Sentinels are not reset: for ten seconds after a reset, they know no replica.
    """
    name, primary = context.spec.name, context.desired.node(step.args["primary"])
    nodes = [n for n in context.desired.all_nodes if n.sentinel and n.name in context.observed.views]
    if not nodes:
        return
    await asyncio.gather(*(_watch(context, node, primary) for node in nodes))
    epoch = max(await asyncio.gather(*(_epoch(context, node) for node in nodes))) + _EPOCH_MARGIN
    if epoch > HIGHEST_EPOCH:
        raise EngineError(
            f"the Sentinels' epoch {epoch} did not come from failovers, and keeps them from accepting a new address",
            where=", ".join(n.name for n in nodes),
            next="redkeep explain sentinel-epoch",
        )
    ids = await asyncio.gather(*(context.fleet.call(n, "SENTINEL", "MYID") for n in nodes))
    hellos = []
    for node, run_id in zip(nodes, ids, strict=True):
        fields = (*node.announced, replies.text(run_id), epoch, name, *primary.announced, epoch)
        hellos.append(("PUBLISH", HELLO, ",".join(map(str, fields))))
    reset = [] if step.args.get("keep") else [("SENTINEL", "RESET", name)]

    async def send_hellos(number: int, node: DesiredNode) -> None:
        others = hellos[:number] + hellos[number + 1 :]
        # The reset drops old addresses, which the Sentinel would keep connecting to. It also drops the other
        # Sentinels, and no failover is possible until their next hello, so they are introduced again at once.
        client = await context.fleet.client(node)
        await client.all([(others or hellos)[0], *reset, *others])

    await asyncio.gather(*(send_hellos(number, node) for number, node in enumerate(nodes)))


async def _epoch(context: Context, node: DesiredNode) -> int:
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
    """Sets the password for servers, then the one for other Sentinels. Planning checks only the second.

    Connections to servers stay open; those to other Sentinels are reopened.
    """
    client = await context.fleet.client(context.desired.node(step.node))
    password = context.passwords["sentinel"]
    await client.call("SENTINEL", "SET", context.spec.name, "auth-pass", password)
    await client.call("SENTINEL", "CONFIG", "SET", "sentinel-pass", password)
    await client.call("SENTINEL", "FLUSHCONFIG")
