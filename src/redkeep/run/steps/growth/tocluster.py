"""The steps that turn plain servers into a Cluster of one shard. ``planning/growth/tocluster.py`` has their order."""

from __future__ import annotations

import shlex
from dataclasses import replace

from redkeep.errors import EngineError
from redkeep.hosts.detach import detached
from redkeep.hostscripts import script
from redkeep.messages import tr
from redkeep.messages.recognition import recognized
from redkeep.model.advice import Run
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.plan import Step
from redkeep.model.slots import SLOTS
from redkeep.model.topology import NodeView
from redkeep.planning.desired import DesiredNode
from redkeep.planning.edits.heldback import files_for
from redkeep.planning.growth.forms import serves_keys
from redkeep.planning.growth.tocluster import node_id, require_database_0
from redkeep.planning.hostfiles.gate import shell_variables
from redkeep.run.context import Context, reports_primary
from redkeep.run.replication.replicas import wait_for_node
from redkeep.run.steps.cluster import MEET_LIMIT, cluster_id
from redkeep.run.steps.datafiles.persistence import rewrite_aof
from redkeep.run.steps.failover.switchover import cluster_failover
from redkeep.run.steps.processes import Exited, launch_and_wait, stop, wait_until_linked
from redkeep.run.steps.restarts.node import save_at_shutdown, uninterrupted, write_and_reload
from redkeep.run.waiting import wait_for
from redkeep.wire import replies

#: The origin does not answer on the Cluster bus. A deputy that has marked it as failing would refuse writes for seconds
#: after its promotion. So it starts with this node timeout: one day.
_PATIENT_MS = 86_400_000
_TIMEOUT = "cluster-node-timeout"


async def enable_cluster(context: Context, step: Step) -> None:
    """Restarts a server in Cluster mode: as a replica of ``args["primary"]``, or else as the owner of all slots."""
    desired, observed = context.desired, context.observed
    node, host = desired.node(step.node), context.host(step.host)
    primary = desired.node(step.args["primary"]) if step.args else None
    cluster = observed.views[primary.name].cluster if primary else None
    is_origin = cluster and cluster.by_id(node_id(desired, node, "origin"))
    own_id = node_id(
        desired, node, "origin" if is_origin else "deputy" if primary and not cluster else "other"
    )
    epoch = cluster.me.config_epoch if cluster else 1
    owner = f"master - 0 0 {epoch} connected 0-{SLOTS - 1}"
    lines = [f"{own_id} {_address(node)} myself,{owner}"]
    if primary:
        primary_id = cluster.my_id if cluster else node_id(desired, primary, "origin")
        lines = [
            f"{primary_id} {_address(primary)} {owner}",
            f"{own_id} {_address(node)} myself,slave {primary_id} 0 0 0 connected",
        ]
    nodes_conf = "\n".join([*lines, f"vars currentEpoch {epoch} lastVoteEpoch 0\n"])
    files = files_for(replace(node, plain_files=()), observed)
    managed = first = next(file for file in files if file.path == node.paths.managed)
    if primary and not cluster:
        first = replace(managed, content=managed.content + f"{_TIMEOUT} {_PATIENT_MS}\n".encode())
    if not is_origin:  # ``take_slots`` has done that, while applications could still write
        await _drop_other_databases(context, node)
    wrote_snapshot = await save_at_shutdown(context, node)

    async def stop_and_start() -> None:
        await stop(context, node)
        await host.write(
            [RemoteFile(node.paths.nodes_conf, nodes_conf.encode(), 0o600)], user=context.fleet.layout.user
        )
        await host.write([first])  # this file decides the mode, also for the start gate
        await write_and_reload(context, node, [file for file in files if file != managed])
        try:
            await launch_and_wait(context, node)
        except Exited:
            if primary is None:  # as after a write to another database in the last moment
                await stop(context, node)
                await write_and_reload(context, node, files_for(node, observed))
                await launch_and_wait(context, node)
            raise

    await uninterrupted(context, node, stop_and_start())
    if first != managed:
        await host.write([managed])
    if wrote_snapshot:
        await context.run_as_server_user(node, f"rm -f {shlex.quote(node.paths.data)}/dump.rdb")
    if primary and cluster:
        await _introduce(context, node, primary)
    await _require_sync(context, node)


def _address(node: DesiredNode) -> str:
    return f"{node.announced.host}:{node.port}@{node.bus_port}"


async def _drop_other_databases(context: Context, node: DesiredNode) -> None:
    """In Cluster mode, a server would replay old writes to other databases into database 0."""
    if context.observed.views[node.name].config.get("appendonly") == "yes":
        await rewrite_aof(context, node)
    keyspace = replies.info(await context.fleet.call(node, "INFO", "keyspace"))
    require_database_0(node, [int(name.removeprefix("db")) for name in keyspace])


async def _require_sync(context: Context, node: DesiredNode) -> None:
    if (linked := await wait_until_linked(context, node)) is not True:
        raise _error(linked.explain(tr("{node} runs again, but is not in sync", node=node.name)), node)


async def _introduce(context: Context, node: DesiredNode, primary: DesiredNode) -> None:
    """Waits until the primary lists the node as its replica."""
    own_id = await cluster_id(context, node)
    cluster = context.observed.views[primary.name].cluster
    if cluster and not cluster.by_id(own_id):
        await context.fleet.call(primary, "CLUSTER", "MEET", *node.announced, node.bus_port)

    async def is_listed() -> bool:
        lines = replies.cluster_nodes(await context.fleet.call(primary, "CLUSTER", "NODES"))
        return any(line.id == own_id and line.primary_id and line.link_up for line in lines)

    if not await wait_for(tr("the nodes to find each other"), is_listed, stalled_after=MEET_LIMIT):
        raise _error(
            tr("the nodes did not find each other within {meet_limit:.0f} s", meet_limit=MEET_LIMIT), node
        )


async def take_slots(context: Context, step: Step) -> None:
    """Moves the primary role to the deputy, with a script on the origin's host that finishes without Redkeep."""
    deputy, origin = context.desired.node(step.node), context.desired.node(step.args["primary"])
    fleet, host = context.fleet, context.host(origin.host)
    await _drop_other_databases(context, origin)
    if (synced := await wait_for_node(context, deputy)) is not True:
        raise _error(synced.explain(tr("{node} runs again, but is not in sync", node=deputy.name)), deputy)
    assert fleet.login is not None
    values: dict[str, object] = {}
    for side, (address, port) in (
        ("FROM", ("127.0.0.1", origin.port)),
        ("TO", deputy.announced),
        ("FOLLOW", deputy.announced),
    ):
        values |= {f"{side}_HOST": address, f"{side}_PORT": port}
        values |= {f"{side}_USER": fleet.login.user, f"{side}_PASSWORD": fleet.login.password}
    values |= {"CLUSTER": "TO", "NO_WRITES": "none", "MIN_REPLICAS": "", "MUST_SAVE": "yes", "SKIPPED": 0}
    values |= {"TLS_SETTINGS": origin.paths.gate_env if origin.network.tls else ""}
    values |= {"LOCK": _lock(context), "COMPLETE": "yes"}
    path = f"{fleet.layout.base}/bin/cutover"
    await host.write([RemoteFile(path, script("migrate/cutover").encode(), 0o755)])
    result = await host.run(
        f"{detached(path, wait=True)}; rm -f {shlex.quote(path)}",
        stdin=shell_variables(values).encode(),
        timeout=60,
    )
    outcome, _, reason = result.stdout.strip().partition(" ")
    if outcome == "back":
        raise _error(tr("the primary was not changed: {reason}", reason=recognized(reason)), origin)
    if outcome != "moved":
        raise _error(
            tr("it is not certain which server is the primary: {reason}", reason=recognized(reason)), origin
        )
    # Until the origin has a link, a crash of the deputy would lose the newest writes.
    await wait_for_node(context, origin)


def _lock(context: Context) -> str:
    return context.fleet.layout.base + "/bin/cutover.lock"


async def take_role_back(context: Context, step: Step) -> None:
    origin, deputy = context.desired.node(step.node), context.desired.node(step.args["primary"])
    await _introduce(context, origin, deputy)
    await _require_sync(context, origin)
    await context.fleet.call(deputy, "CONFIG", "SET", _TIMEOUT, deputy.settings[_TIMEOUT])
    await cluster_failover(context, deputy, origin)  # the deputy has never voted, so it can vote at once

    async def follows() -> bool:
        return not await reports_primary(context, deputy)

    await wait_for(tr("all nodes to learn the new roles"), follows, stalled_after=MEET_LIMIT)
    await _require_sync(context, deputy)


async def resume_writes(context: Context, step: Step) -> None:
    """Promotes a server after the script of ``take_slots`` has died with its host, or after a host was lost."""
    node, lock = context.desired.node(step.node), shlex.quote(_lock(context))
    for host in context.observed.facts:  # that script might still run
        await context.host(host).run(f"[ ! -e {lock} ] || flock {lock} true", timeout=60)
    views = await context.fleet.views(
        [other for other, _ in context.desired.answering_servers(context.observed)]
    )
    if any(not isinstance(view, NodeView) or serves_keys(view) for view in views.values()):
        return
    if node.plain_files:
        await (await context.fleet.client(node)).all([("REPLICAOF", "NO", "ONE"), ("CONFIG", "REWRITE")])
    else:
        await context.fleet.call(node, "CLUSTER", "FAILOVER", "TAKEOVER")


def _error(what: str, node: DesiredNode) -> EngineError:
    return EngineError(
        what,
        where=node.name,
        next=tr("see {status}, then run {apply} again", status=Run("status"), apply=Run("apply")),
    )
