"""Protects the migrated keys against a crash of the new server.

A full synchronization leaves no snapshot on disk. After a crash, the new server would start empty, and the old server
would replicate the empty dataset. So the keys are written to disk before the servers swap roles. Also, a new server
without replicas keeps an append-only file until the migration ends (``Sides.disk_settings``).
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Sequence
from functools import partial

from redkeep.errors import EngineError
from redkeep.messages import tr
from redkeep.migrate.control import replication_info
from redkeep.migrate.replication.link import stop_reconnecting
from redkeep.migrate.replication.replicate import set_old_role, stop_monitoring
from redkeep.migrate.replication.tls import local_addresses, open_tunnels
from redkeep.migrate.sides import Sides
from redkeep.model.advice import Run
from redkeep.model.events import Note
from redkeep.model.plan import Step
from redkeep.model.topology import NodeView
from redkeep.planning.desired import DesiredNode
from redkeep.planning.migrate.facts import newest_server
from redkeep.planning.provision import has_lost_its_files, is_started
from redkeep.run.observing import current_state
from redkeep.run.snapshots import save_snapshot, wait_for_disk
from redkeep.run.steps.processes import stop


async def write_to_disk(sides: Sides, without: Sequence[DesiredNode] = ()) -> None:
    """Waits until each running server has its keys on disk. Raises ``EngineError`` if one cannot write them."""
    fleet = sides.deployment.fleet

    async def write(node: DesiredNode) -> None:
        call = partial(fleet.call, node)
        saved = not sides.deployment.spec.rdb or await save_snapshot(node.name, call)
        info = await wait_for_disk(node.name, call)
        if not saved or {info["rdb_last_bgsave_status"], info["aof_last_bgrewrite_status"]} != {"ok"}:
            hint = tr(
                "{status} names the cause and its repair, such as a full disk; then repeat the command",
                status=Run("status"),
            )
            raise EngineError(tr("the server cannot write its keys to disk"), where=node.name, next=hint)

    running_nodes = sides.state.observed.views.keys() - {node.name for node in without}
    await asyncio.gather(*(write(node) for node in sides.state.desired.servers if node.name in running_nodes))


async def remove_append_only_file(sides: Sides) -> None:
    """Turns off and deletes the append-only file, if the new server had it only for the migration."""
    if sides.disk_settings:
        await sides.save_settings({})
        await sides.new.client.call("CONFIG", "SET", "appendonly", "no")
        if has_lost_its_files(sides.new_node, sides.state.observed):
            return
        await sides.new.client.call("CONFIG", "REWRITE")
        await _in_data_folder(sides, "rm -rf appendonlydir appendonly.aof")


async def start_new(sides: Sides) -> None:
    await sides.run_step(Step("start", "start", sides.new_node.host, sides.new_node.name))
    await sides.connect_new()


async def start_nodes(sides: Sides) -> None:
    """Starts the nodes that do not run, because ``apply`` is refused."""
    if not sides.new_primaries.nodes:
        await start_new(sides)
    if not sides.into_cluster:
        await _start_stopped(sides, sides.state.desired.all_nodes)


async def start_sentinels(sides: Sides) -> None:
    await _start_stopped(sides, sides.state.desired.sentinels)


async def _start_stopped(sides: Sides, nodes: Sequence[DesiredNode]) -> None:
    desired, facts = sides.state.desired, sides.state.observed.facts
    stopped = [
        node
        for node in nodes
        if node.name != sides.new_node.name and node not in desired.leaving
        if node.host in facts and node.paths.own_config in facts[node.host].existing_paths
        if not is_started(node, desired.hosts[node.host], facts[node.host])
    ]
    for node in stopped:
        sides.emit(Note(tr("{node} is not running, and is started", node=node.name)))
        async with sides.only_warn(tr("{node} does not start", node=node.name)):
            await sides.run_step(Step("start", "start", node.host, node.name))
    if stopped:
        sides.state = await current_state(sides.deployment, sides.state)


async def elect(sides: Sides) -> None:
    """The new server has crashed while the servers swapped roles. Makes the server with the newest writes the primary.

    The start script ``gate/main.sh`` delays the server's start until a failover. That failover never comes, because the
    Sentinels do not monitor during the swap.
    """
    await open_tunnels(sides, restart=False)
    await start_sentinels(sides)
    node, desired, fleet = sides.new_node, sides.state.desired, sides.deployment.fleet
    others = [n for n in desired.servers if n.name != node.name and n.name in sides.state.observed.views]
    await stop_reconnecting(sides)
    await stop_monitoring(sides)
    await stop(sides.context(), node)
    views = {name: v for name, v in (await fleet.views(others)).items() if isinstance(v, NodeView)}
    best = newest_server(await replication_info(sides.old), views)
    primary = desired.node(best) if best else node
    host, port = primary.announced if best else local_addresses(sides)[0]
    note = tr(
        "{node} was restarted. The newest writes are on {newest}.",
        node=node.name,
        newest=best or sides.old.name,
    )
    sides.emit(Note(note))
    await sides.save_settings({} if best else sides.replica_settings)
    set_role = f"sed -i '/^replicaof /d' node.conf && echo replicaof {shlex.quote(host)} {port} >>node.conf"
    # If the file gate.returns remained, gate/main.sh would make this server the primary again.
    await _in_data_folder(sides, f"{set_role} && rm -f gate.returns")
    for other in others:
        upstream = ("NO", "ONE") if other.name == best else primary.announced
        await (await fleet.client(other)).all([("REPLICAOF", *upstream), ("CONFIG", "REWRITE")])
    if not best:
        await set_old_role(sides, "NO", "ONE")
    await sides.store(phase="cut-over" if best else "following", node=primary.name)
    sides.new_node = primary
    await sides.run_step(Step("start", "start", node.host, node.name))
    await sides.connect_new()


async def _in_data_folder(sides: Sides, command: str) -> None:
    """Runs a shell command as the servers' user, in the new server's data folder."""
    script = f"cd {shlex.quote(sides.new_node.paths.data)} && {command}"
    await sides.context().run_as_server_user(sides.new_node, f"sh -c {shlex.quote(script)}")
