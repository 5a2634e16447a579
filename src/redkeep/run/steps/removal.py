"""Steps that remove nodes: stop them and keep their data, and clean up the hosts."""

from __future__ import annotations

import shlex
from datetime import UTC, datetime
from functools import partial

from redkeep.errors import EngineError
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.copies.kept import possible_losses
from redkeep.model.copies.lossnotices import missing_writes
from redkeep.model.plan import Step
from redkeep.model.topology import NodeView
from redkeep.planning.desired import DesiredNode
from redkeep.planning.hostfiles.alerts import remove_alerts_script
from redkeep.planning.hostfiles.layout import Layout
from redkeep.planning.hostfiles.uninstall import (
    remove_copies_script,
    remove_units_script,
    remove_user_script,
)
from redkeep.run.backup import pass_on_owner
from redkeep.run.context import Context
from redkeep.run.replication.replicas import wait_for_node
from redkeep.run.steps.processes import stop_supervised
from redkeep.run.waiting import Pending, wait_for

#: Seconds to wait until a primary has deleted the keys that it migrated.
_KEY_DELETION_TIMEOUT_S = 60.0


async def remove_node(context: Context, step: Step) -> None:
    """Stops a server or Sentinel permanently. Raises ``EngineError`` if the node has data that no other server has."""
    node = context.desired.node(step.node)
    if not node.sentinel:
        await _wait_until_removable(context, node)
    await _take_down(context, node)


async def clear_node(context: Context, step: Step) -> None:
    """Removes a server without keys, so that later steps set it up like a new one. Skips one that has got keys."""
    node = context.desired.node(step.node)
    if isinstance(view := await context.fleet.view(node), NodeView) and not view.keys:
        await _take_down(context, node)


async def _take_down(context: Context, node: DesiredNode) -> None:
    host = context.host(node.host)
    if node.settings.get("shutdown-on-sigterm") and isinstance(await context.fleet.view(node), NodeView):
        # The node needs no failover on shutdown, because by now it is a replica or has no keys.
        await context.fleet.call(node, "CONFIG", "SET", "shutdown-on-sigterm", "default")
    if context.fleet.systemd:
        unit = node.paths.unit
        await host.run(
            f"systemctl disable -q --now {unit} 2>/dev/null || systemctl stop {unit}", timeout=180.0
        )
    else:
        await host.run(stop_supervised(node.paths.data), timeout=60.0)
    context.fleet.drop(node)
    moved = await host.run(_move_aside_script(context.fleet.layout, node), timeout=600.0)
    if context.fleet.systemd:
        await host.run(f"rm -f {shlex.quote(node.paths.unit_file)}; systemctl daemon-reload")
    if folder := moved.stdout.strip():
        context.note(
            tr(
                "{node} is stopped; its data is kept on {host} in {folder}",
                node=node.name,
                host=node.host,
                folder=folder,
            )
        )
        facts = context.observed.facts.get(node.host)
        if facts and (place := facts.data_places.get(node.paths.name)) and place.disk:
            on_disk = f"{place.path.rsplit('/', 2)[0]}.{folder.rpartition('.')[2]}"
            context.note(
                tr("that folder only links to the data files, which are in {on_disk}", on_disk=on_disk)
            )
        if copies := [c for c in possible_losses(context.observed.kept) if c.node == node.name and c.files]:
            context.note(
                tr(
                    "warning  {missing_writes}, and {status} no longer says so. The old files are on {host} in "
                    "{folder}/{paths}/data/kept",
                    missing_writes=missing_writes(copies),
                    host=node.host,
                    folder=folder,
                    paths=node.paths.name,
                    status=Run("status"),
                )
            )


async def _wait_until_removable(context: Context, node: DesiredNode) -> None:
    view = await context.fleet.view(node)
    if isinstance(view, NodeView):
        owns_slots = view.cluster and view.cluster.me.slots
        has_replicas = view.role == "primary" and view.cluster is None and view.replicas
        if owns_slots or has_replicas:
            raise EngineError(
                tr("{node} is to be removed, but is still a primary with replicas or slots", node=node.name),
                where=node.host,
                next=tr("run {apply} again; it does a switchover first", apply=Run("apply")),
            )
    if not await wait_for(
        tr("{node} to delete the moved keys", node=node.name),
        partial(_is_empty, context, node),
        stalled_after=_KEY_DELETION_TIMEOUT_S,
    ):
        raise EngineError(
            tr("{node} owns no hash slots any more, but still has keys", node=node.name),
            where=node.host,
            next=tr(
                "run {reshard} to move the keys to the owners of their slots, then run {apply} again",
                reshard=Run("reshard"),
                apply=Run("apply"),
            ),
        )
    for other in context.desired.servers:
        if (synced := await wait_for_node(context, other)) is not True:
            raise EngineError(
                synced.explain(
                    tr("{other} has not finished synchronizing with its primary", other=other.name)
                ),
                where=other.host,
                next=tr("run {apply} again later", apply=Run("apply")),
            )


async def _is_empty(context: Context, node: DesiredNode) -> bool | Pending:
    """Returns false while a Cluster primary still has keys. A primary deletes moved keys shortly after the move."""
    view = await context.fleet.view(node)
    if not isinstance(view, NodeView) and not view.refused:  # no answer does not mean that the keys are gone
        view = context.observed.views.get(node.name, view)
    if isinstance(view, NodeView) and view.cluster and view.role == "primary" and view.keys:
        return Pending(progress=(-view.keys,))
    return True


def _move_aside_script(layout: Layout, node: DesiredNode) -> str:
    """Returns a script that moves the node's folder aside and prints the new path, or deletes a folder without data."""
    archive = _removed_data_folder(layout)
    return invocation("removal/node", FOLDER=node.paths.folder, DATA=node.paths.data, ARCHIVE=archive)


def _removed_data_folder(layout: Layout) -> str:
    """Returns the path of a new folder for the data of removed nodes."""
    return f"{layout.base}.removed-{datetime.now(UTC):%Y%m%d-%H%M%S}"


async def clean_host(context: Context, step: Step) -> None:
    """Removes Redkeep's files, passwords and firewall rules from a host that has no nodes. Keeps the servers' data."""
    layout = context.fleet.layout
    await pass_on_owner(context, step.host)
    script = [
        remove_units_script(layout) if context.fleet.systemd else remove_alerts_script(layout, systemd=False),
        invocation("removal/base", BASE=layout.base, ARCHIVE=_removed_data_folder(layout)),
        remove_copies_script(layout),
        remove_user_script(layout),
    ]
    await context.host(step.host).run("\n".join(script), timeout=120.0)
