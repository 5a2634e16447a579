"""Keeps a crash of the new primary from losing the migrated keys.

A full synchronization leaves no snapshot. After a crash, the new server would start empty, and the old server would
replicate the empty dataset. So the keys are written to disk before the cutover, and a server without replicas keeps
an append-only file until the migration ends (``Sides.disk_settings``).
"""

from __future__ import annotations

import asyncio
import shlex

from redkeep.errors import EngineError, RefusedError
from redkeep.migrate.migration import Sides, replication
from redkeep.migrate.replicate import become_replica, stop_monitoring
from redkeep.migrate.tls import local_addresses
from redkeep.model.events import Note
from redkeep.model.plan import Step
from redkeep.model.topology import NodeView
from redkeep.planning.desired import DesiredNode
from redkeep.run.steps.processes import stop
from redkeep.wire import replies

#: The fields of INFO that show whether a snapshot or an append-only file is being written.
_WRITING = ("rdb_bgsave_in_progress", "aof_rewrite_in_progress", "aof_rewrite_scheduled")


async def write_to_disk(sides: Sides) -> None:
    """Waits until each running server has its keys on disk. Raises ``EngineError`` if one cannot write them."""
    fleet = sides.deployment.fleet

    async def wait(node: DesiredNode) -> dict[str, str]:
        while True:
            info = replies.info(await fleet.call(node, "INFO", "persistence"))
            # A failed rewrite stays scheduled.
            if info["aof_last_bgrewrite_status"] != "ok" or all(info[name] == "0" for name in _WRITING):
                return info
            await asyncio.sleep(0.02)

    async def write(node: DesiredNode) -> None:
        info = await wait(node)
        if sides.deployment.spec.rdb:
            # The reply is ignored: BGSAVE fails if another snapshot has begun.
            await (await fleet.client(node)).pipeline([("BGSAVE", "SCHEDULE")])
            info = await wait(node)
        if {info["rdb_last_bgsave_status"], info["aof_last_bgrewrite_status"]} != {"ok"}:
            hint = "make room on its disk (redkeep log shows the error), then repeat the command"
            raise EngineError("the server cannot write its keys to disk", where=node.name, next=hint)

    running = sides.state.observed.views
    await asyncio.gather(*(write(node) for node in sides.state.desired.servers if node.name in running))


async def remove_append_only_file(sides: Sides) -> None:
    """Undoes ``Sides.disk_settings``."""
    if sides.disk_settings:
        await sides.save_settings({})
        await sides.new.client.all([("CONFIG", "SET", "appendonly", "no"), ("CONFIG", "REWRITE")])
        await _in_data_folder(sides, "rm -rf appendonlydir appendonly.aof")


async def recover(sides: Sides) -> None:
    """Starts the new server if it is down, and finds a primary if it crashed during a change of roles.

    After such a crash, ``gate.sh`` delays the server's start until a failover. That failover never comes, because the
    Sentinels are not monitoring. So the server with the newest writes is made the primary: the old server, unless a
    new server has a higher replication offset.
    """
    node, desired, fleet = sides.node, sides.state.desired, sides.deployment.fleet
    others = [n for n in desired.servers if n != node and n.name in sides.state.observed.views]
    view = sides.state.observed.views.get(node.name)
    crashed = view is None or desired.at(view.primary) in others
    if crashed and others and not sides.cluster and sides.migration.phase in ("cut-over", "back"):
        await stop_monitoring(sides)
        await stop(sides.context(), node)
        views = {name: v for name, v in (await fleet.views(others)).items() if isinstance(v, NodeView)}
        best = max(views, key=lambda name: (views[name].role == "primary", views[name].offset))
        old = await replication(sides.old)
        ahead = views[best].offset > int(old["master_repl_offset"])
        if old["role"] == views[best].info["role"] == "master" and ahead:
            raise two_primaries(sides, best)
        back = old["role"] == "master" or not ahead
        primary = node if back else desired.node(best)
        host, port = local_addresses(sides)[0] if back else primary.announced
        newest = sides.old.name if back else best
        sides.emit(Note(f"{node.name} was restarted. The newest writes are on {newest}."))
        await sides.save_settings(sides.replica_settings if back else {})
        role = f"sed -i '/^replicaof /d' node.conf && echo replicaof {shlex.quote(host)} {port} >>node.conf"
        await _in_data_folder(sides, f"{role} && rm -f gate.returns")
        for other in others:
            upstream = ("NO", "ONE") if other == primary else primary.announced
            await (await fleet.client(other)).all([("REPLICAOF", *upstream), ("CONFIG", "REWRITE")])
        if back:
            await become_replica(sides.old, "NO", "ONE")
        await sides.store(phase="following" if back else "moved", node=primary.name)
        sides.node = primary
    elif view:
        return
    await sides.act(Step("start", "start", node.host, node.name))
    await sides.connect_new()


def two_primaries(sides: Sides, name: str) -> RefusedError:
    return RefusedError(
        "both servers accept writes, and a change of roles would delete the writes of one of them",
        where=f"{sides.old.name}, {name}",
        next="stop your applications, and decide which data to keep. Then, on the other server: REPLICAOF 127.0.0.1 1",
    )


async def _in_data_folder(sides: Sides, command: str) -> None:
    """Runs a shell command as the servers' user, in the new server's data folder."""
    script = f"cd {shlex.quote(sides.node.paths.data)} && {command}"
    await sides.context().run_as_server_user(sides.node, f"sh -c {shlex.quote(script)}")
