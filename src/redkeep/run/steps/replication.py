"""Steps that configure Sentinels, and that promote a server when there is no primary."""

from __future__ import annotations

import asyncio
import shlex
from dataclasses import replace

from redkeep.errors import EngineError, ReplyError
from redkeep.hosts.shell import as_user
from redkeep.model.plan import Step
from redkeep.model.topology import NodeView
from redkeep.planning.desired import DesiredNode
from redkeep.planning.hostfiles.acl import HELLO
from redkeep.planning.hostfiles.redisconf import sentinel_settings
from redkeep.planning.placing.placement import majority
from redkeep.planning.quorum import HIGHEST_EPOCH
from redkeep.run.steps.context import Context, in_failover, until
from redkeep.run.steps.processes import spawn_gate, wait_until_ready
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
    node, spec = context.desired.node(step.node), context.desired.spec

    async def has_primary() -> bool:
        views = await context.fleet.views(context.desired.servers)
        return any(isinstance(v, NodeView) and v.role == "primary" for v in views.values())

    if context.desired.sentinels:
        context.note("waiting for the Sentinels to promote a replica")
        limit = (spec.timing.detection_ms + ELECTION_MS) / 1000
        failure = EngineError(
            "no server accepts writes, and the Sentinels promote no replica",
            where="SENTINEL FAILOVER",
            next="run redkeep check to find the reason, then run redkeep apply again",
        )
        try:
            await until(has_primary, seconds=limit, failure=failure, poll=0.2)
            return
        except EngineError:
            views = await context.fleet.views(context.desired.servers)
            if any(isinstance(v, NodeView) for name, v in views.items() if name != node.name):
                raise
            # If a majority of Sentinels answer and all name this node, they promoted no other server.
            sentinels = context.desired.sentinels
            entries = context.desired.sentinel_entries(await context.fleet.views(sentinels)).values()
            agree = all(context.desired.at(e.address) == node for e in entries)
            if not agree or len(entries) < majority(len(sentinels)):
                raise
    if await has_primary():
        return  # a former primary has come back meanwhile
    client = await context.fleet.client(node)
    if await in_failover(context, node):  # its target died; REPLICAOF is refused until the abort
        await client.call("FAILOVER", "ABORT")
    await client.all([("MULTI",), ("REPLICAOF", "NO", "ONE"), ("CONFIG", "REWRITE"), ("EXEC",)])
    if not context.desired.sentinels:
        await spawn_gate(context, node, "--fence")


async def start_anyway(context: Context, step: Step) -> None:
    """A former primary that waits at its start gate becomes the primary again, with the data that it has."""
    node = context.desired.node(step.node)
    # Otherwise the Sentinels would still name the lost primary, and this server would replicate from it.
    await watch_again(context, replace(step, args={"primary": node.name}))
    host = context.desired.hosts[node.host]
    user, file = as_user(host.layout.user), shlex.quote(f"{node.paths.data}/start-anyway")
    await context.host(node.host).run(f"{user}touch {file}", root=True, check=True)
    try:
        await wait_until_ready(context, node)
    finally:  # the gate may have ended before it saw the file
        await context.host(node.host).run(f"{user}rm -f {file}", root=True)


async def save_role(context: Context, step: Step) -> None:
    """Saves the server's current role in its configuration file."""
    await context.fleet.call(context.desired.node(step.node), "CONFIG", "REWRITE")


async def monitor(context: Context, step: Step) -> None:
    """Configures a new Sentinel with the primary's address, the credentials and the timeouts."""
    await _watch(context, context.desired.node(step.node), context.desired.node(step.args["primary"]))


async def _watch(context: Context, node: DesiredNode, primary: DesiredNode) -> None:
    spec = context.desired.spec
    host, port = primary.announced
    client = await context.fleet.client(node)
    wanted = sentinel_settings(spec)
    answers = await client.pipeline(
        [
            ("SENTINEL", "MONITOR", spec.name, host, port, wanted.pop("quorum")),
            ("SENTINEL", "SET", spec.name, "auth-user", "sentinel"),
            ("SENTINEL", "SET", spec.name, "auth-pass", context.passwords["sentinel"]),
            *(("SENTINEL", "SET", spec.name, key, value) for key, value in wanted.items()),
        ]
    )
    for answer in answers[1:]:
        if isinstance(answer, ReplyError):
            raise answer


async def watch_again(context: Context, step: Step) -> None:
    """Points all Sentinels to the primary, in a way that a returning Sentinel with an old address cannot undo.

    A Sentinel accepts a hello message with a higher config epoch (``sentinelProcessHelloMessage`` in sentinel.c,
    Redis 7.0). So each gets one, in another Sentinel's name, with an epoch above all their votes. SENTINEL REMOVE and
    MONITOR would start at epoch 0: a removed host that came back then made its old server the primary again
    (measured).

    With the argument ``keep``, the Sentinels are not reset: for ten seconds after a reset, they know no replica.
    """
    name, primary = context.desired.spec.name, context.desired.node(step.args["primary"])
    nodes = [n for n in context.desired.all_nodes if n.sentinel]
    nodes = [n for n in nodes if n.name in context.observed.views]
    await asyncio.gather(*(_watch(context, node, primary) for node in nodes))
    if not nodes:
        return
    epoch = max(await asyncio.gather(*(_epoch(context, node) for node in nodes))) + _EPOCH_MARGIN
    if epoch > HIGHEST_EPOCH:
        raise EngineError(
            f"the Sentinels' epoch {epoch} did not come from failovers, and keeps them from accepting a new address",
            where=", ".join(n.name for n in nodes),
            next="redkeep explain sentinel-epoch",
        )
    ids = await asyncio.gather(*(context.fleet.call(n, "SENTINEL", "MYID") for n in nodes))
    host, port = primary.announced

    hellos = [
        (
            "PUBLISH",
            HELLO,
            ",".join(map(str, (*n.announced, replies.text(id_), epoch, name, host, port, epoch))),
        )
        for n, id_ in zip(nodes, ids, strict=True)
    ]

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
    user = as_user(context.desired.hosts[node.host].layout.user)
    read = f"{user}sed -n 's/^sentinel current-epoch //p' {shlex.quote(node.paths.own_config)}"
    result = await context.host(node.host).run(read, root=True, check=True)
    return int(result.stdout or 0)


async def announce(context: Context, step: Step) -> None:
    """Changes a Sentinel's announced address. The others recognize it by its run ID and update the address."""
    node = context.desired.node(step.node)
    await context.fleet.call(node, "SENTINEL", "CONFIG", "SET", "announce-ip", node.network.announce)


async def set_sentinel(context: Context, step: Step) -> None:
    spec = context.desired.spec
    client = await context.fleet.client(context.desired.node(step.node))
    wanted = sentinel_settings(spec)
    for key in step.args["settings"]:
        await client.call("SENTINEL", "SET", spec.name, key, wanted[key])


async def set_sentinel_password(context: Context, step: Step) -> None:
    """Sets the password for servers, then the one for other Sentinels. The second proves that the first was set.

    Connections to servers stay open; those to other Sentinels are reopened.
    """
    client = await context.fleet.client(context.desired.node(step.node))
    password = context.passwords["sentinel"]
    await client.call("SENTINEL", "SET", context.desired.spec.name, "auth-pass", password)
    await client.call("SENTINEL", "CONFIG", "SET", "sentinel-pass", password)
    await client.call("SENTINEL", "FLUSHCONFIG")


ACTIONS = {
    "promote": promote,
    "start-anyway": start_anyway,
    "save-role": save_role,
    "monitor": monitor,
    "set-sentinel": set_sentinel,
    "watch-again": watch_again,
    "announce": announce,
    "set-sentinel-password": set_sentinel_password,
}
