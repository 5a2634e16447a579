"""Restarts one server or Sentinel with its new files, when ``stopping.py`` allows it.

Before a primary with a replica is restarted, the plan does a switchover (``planning/restarts/rolling.py``). The new
files are written while the node is stopped. So during an upgrade, an unplanned start always finds files that match its
version.
"""

from __future__ import annotations

import asyncio
import shlex
import time
from collections.abc import Awaitable, Sequence
from dataclasses import replace

from redkeep.errors import EngineError, RedkeepError, RefusedError
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.model.advice import Run
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.modules.installed import UNLOADS_MARK
from redkeep.model.plan import Step
from redkeep.model.topology import NodeView, Observed
from redkeep.planning.datafiles.datadisk import move_target
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.edits.heldback import files_for, until_rewritten, until_saved
from redkeep.planning.edits.replay import denied_writes
from redkeep.planning.edits.settings import edited_settings
from redkeep.planning.engine.upgrade import program_is_replaced, replaced_files, upgrade_reason
from redkeep.planning.failover.switchover import replicas_of
from redkeep.planning.hostfiles.managedconf import saved_settings
from redkeep.planning.migrate.filesettings import persistence_of
from redkeep.planning.modules.running import awaits_modules, foreign_modules, lacking_modules
from redkeep.planning.provision import changed_files, is_displaced
from redkeep.planning.replication.differingkeys import DIFFERS_MARK, differing_replicas
from redkeep.planning.restarts.nextstart import due_rewrite, repair_lacks_room
from redkeep.planning.restarts.stopping.guard import unwritable_file
from redkeep.planning.restarts.stopping.health import node_problem
from redkeep.run.backup import store_missed_writes
from redkeep.run.context import Context
from redkeep.run.edits.aofscan import unreplayable
from redkeep.run.edits.harm import Harm
from redkeep.run.replication.replicas import (
    MAX_FULL_SYNCS,
    wait_until_close,
)
from redkeep.run.steps.datafiles.datafolder import leave_deleted_folder, require_known_state
from redkeep.run.steps.datafiles.movedata import check_move, move, move_failed
from redkeep.run.steps.datafiles.persistence import rewrite_aof
from redkeep.run.steps.packages import undo_packages
from redkeep.run.steps.processes import Exited, launch, launch_and_wait, stop, wait_until_linked
from redkeep.run.steps.restarts.stopping import wait_for_others, wait_until_it_may_stop

#: A value for ``save`` that makes a clean shutdown save the data, and otherwise causes at most one snapshot per hour.
SAVE_AT_SHUTDOWN = "3600 1"


async def restart(context: Context, step: Step) -> None:
    """Restarts the node. Raises ``EngineError`` if other nodes are unhealthy, or if this node is unhealthy afterwards."""
    node = context.desired.node(step.node)
    files = changed_files(files_for(node, context.observed, "restart"), context.observed.facts.get(node.host))
    is_urgent = step.stage == "start"  # the other nodes might need later steps to become healthy
    await wait_until_it_may_stop(context, [node], is_urgent=is_urgent)
    if not is_urgent:
        await wait_until_close(context, node, replicas_of(context.desired, context.observed, node))
    await prepare_replay(context, node)
    host = context.host(node.host)
    # Only an empty modules.conf makes the gate take the modules out of the server's own file.
    previous = [
        replace(file, content=old or b"")
        for file in files
        if (old := await host.read(file.path)) or file.path == node.paths.modules
    ]
    moves = bool(move_target(node, context.observed))
    if moves:
        await check_move(context, node)
    if is_displaced(node, context.observed):
        await leave_deleted_folder(context, node)
        wrote_snapshot = context.spec.persistence == "none" and not node.sentinel
    else:
        wrote_snapshot = await save_at_shutdown(context, node)
    if mark := _full_sync_mark(context.desired, context.observed, node):
        await context.run_as_server_user(node, shlex.join(["touch", f"{node.paths.data}/{mark}"]))

    async def stop_and_start() -> tuple[str, Harm | None]:
        await stop(context, node)
        await write_and_reload(context, node, files)
        return await move(context, node) if moves else "", await _start_or_go_back(context, node, previous)

    not_moved, harm = await uninterrupted(context, node, stop_and_start())
    if not (is_urgent and node_problem(node.name, context.observed.nodes[node.name])):
        await _wait_for_sync(context, node)
    if wrote_snapshot:  # without persistence, later starts must not load this snapshot
        await context.run_as_server_user(node, f"rm -f {shlex.quote(node.paths.data)}/dump.rdb")
    if harm:
        raise harm
    if not_moved:
        raise move_failed(node, not_moved)
    if not is_urgent:
        await wait_for_others(context, node)
        await store_missed_writes(context, [node])


def _full_sync_mark(desired: Desired, observed: Observed, node: DesiredNode) -> str:
    """Returns the file that makes a replica copy all keys at its next start, if it must."""
    view = observed.views[node.name]
    if view.role != "replica":
        return ""
    if foreign_modules(desired, view):
        return UNLOADS_MARK
    has_dropped_writes = any(module.usable for module in lacking_modules(desired, view))
    return DIFFERS_MARK if has_dropped_writes or node.name in differing_replicas(desired, observed) else ""


async def uninterrupted[T](context: Context, node: DesiredNode, stop_and_start: Awaitable[T]) -> T:
    """Lets a restart finish after the first Ctrl-C."""
    restarting = asyncio.ensure_future(stop_and_start)
    try:
        return await asyncio.shield(restarting)
    except asyncio.CancelledError:
        context.note(
            tr("waiting until {node} runs again. Another Ctrl-C can leave it stopped", node=node.name)
        )
        await restarting
        raise


async def _wait_for_sync(context: Context, node: DesiredNode) -> None:
    """Raises ``Harm`` if the primary begins one full sync after the other."""
    views, what = context.observed.views, tr("{node} runs again, but is not in sync", node=node.name)
    primary, counted_at = context.desired.at(views[node.name].primary), time.monotonic()

    async def count_full_syncs() -> None:
        nonlocal counted_at
        if primary and primary.name in views and time.monotonic() - counted_at > 2:
            now, counted_at = await context.fleet.view(primary), time.monotonic()
            before = int(views[primary.name].info["sync_full"])
            if isinstance(now, NodeView) and int(now.info["sync_full"]) - before >= MAX_FULL_SYNCS:
                raise Harm(what, node, next=Run("check"))

    if (linked := await wait_until_linked(context, node, count_full_syncs)) is not True:
        raise _error(linked.explain(what), node)


async def write_and_reload(context: Context, node: DesiredNode, files: Sequence[RemoteFile]) -> None:
    await context.host(node.host).write(files)
    if context.fleet.systemd:
        await context.host(node.host).run("systemctl daemon-reload")


async def _start_or_go_back(
    context: Context, node: DesiredNode, previous: Sequence[RemoteFile]
) -> Harm | None:
    """If the node exits with new settings, modules or a new engine, starts it as it ran before, and returns the error."""
    view = context.observed.views[node.name]
    upgrades = upgrade_reason(context.desired, context.observed, node, view)
    suspects = [*edited_settings(node, view), *(["engine"] if upgrades else [])]
    suspects += ["modules"] if awaits_modules(context.desired, context.observed, node) else []
    if upgrades and not node.sentinel:
        # The server has copied Redkeep's settings into its own file, and the other engine might lack one of them.
        names = "|".join(saved_settings(context.observed.facts[node.host], node.paths).values)
        await context.run_as_server_user(
            node, shlex.join(["sed", "-i", "-E", f"/^({names}) /d", node.paths.own_config])
        )
    try:
        await launch_and_wait(context, node)
    except EngineError as error:
        is_new_program = upgrades or program_is_replaced(replaced_files(context.observed, node))
        if not (is_new_program or (suspects and isinstance(error, Exited))):
            raise
        await stop(context, node)
        if await undo_packages(context, node):
            suspects = list(dict.fromkeys([*suspects, "engine"]))
        elif not suspects:
            await launch(context, node)  # systemd goes on trying
            raise
        await write_and_reload(context, node, previous)
        program = view.info.get("executable") or node.command[0]
        await launch_and_wait(context, replace(node, command=(program, *node.command[1:])))
        return Harm(error.what, node, [name for name in suspects if name in error.what] or suspects)
    return None


async def prepare_replay(context: Context, node: DesiredNode) -> None:
    """Makes sure that the server will replay its append-only file correctly. Raises ``RefusedError`` otherwise."""
    observed = context.observed
    running = observed.views[node.name].config
    if running.get("appendonly") != "yes" or is_displaced(node, observed):
        return
    if observed.views[node.name].role == "primary" and repair_lacks_room(node, observed):
        refusal = unwritable_file(node.name)
        raise RefusedError(refusal.reason, where=f"{node.host}: {node.paths.data}", next=refusal.cure)
    databases = int(node.settings.get("databases", running["databases"]))
    if due_rewrite(node, observed) or databases < int(running["databases"]):
        await rewrite_aof(context, node)  # a database that is empty now can have writes in the file
    denied = denied_writes(node.acl, node.engine) - until_rewritten(node, observed)
    if denied and (commands := (await unreplayable(context.fleet, node, databases, denied)).commands):
        raise RefusedError(
            tr(
                "{node} would lose writes at a restart: transactions in its append-only file have {commands}, "
                "which the user default may not run",
                node=node.name,
                commands=listed(commands),
            ),
            where="application.deny",
            next=tr(
                "it was not stopped. Remove that from application.deny, and run {apply}. When you deny it again, "
                "apply rewrites the file first",
                apply=Run("apply"),
            ),
        )


async def save_at_shutdown(context: Context, node: DesiredNode) -> bool:
    """Makes a primary without persistence save its data for this restart. Returns whether to delete that file later.

    On SIGTERM, a server saves if it has save points (``prepareForShutdown`` in server.c). Raises ``RefusedError``
    if the disk is too full, because the server would refuse to exit, and would be killed after a timeout.
    """
    if node.sentinel:
        return False
    settings = until_saved(node, context.observed) or node.settings
    running = context.observed.views[node.name].config
    without_persistence = persistence_of(settings["save"], settings["appendonly"]) == "none"
    if settings["appendonly"] == "yes" or (running.get("save") and not without_persistence):
        return False
    view, facts = await context.fleet.view(node), context.observed.facts.get(node.host)
    require_known_state(node, view)
    if not isinstance(view, NodeView) or view.role != "primary" or not view.keys:
        return False
    if facts and facts.disk_free < view.memory:
        raise RefusedError(
            tr(
                "{node} has no persistence, and there is not enough disk space to save its data for the restart",
                node=node.name,
            ),
            where=tr(
                "{host}: {disk_free} MiB free, {memory} MiB of data",
                host=node.host,
                disk_free=facts.disk_free // 1024**2,
                memory=view.memory // 1024**2,
            ),
            next=tr("make room on the disk, or give the server a replica; nothing was changed"),
        )
    await context.fleet.call(node, "CONFIG", "SET", "save", SAVE_AT_SHUTDOWN)
    return without_persistence


def _error(what: str, node: DesiredNode) -> RedkeepError:
    return EngineError(
        what,
        where=node.host,
        next=tr("fix what {status} shows, and run the command again", status=Run("status")),
    )
