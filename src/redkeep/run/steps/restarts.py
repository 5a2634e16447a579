"""Restarts one server or Sentinel with its new files, only while all other nodes are healthy.

Before a primary with a replica is restarted, the plan does a switchover (``planning/rollingrestart.py``). The new files are
written while the node is stopped. So during an upgrade, an unplanned start always finds files that match its version.
"""

from __future__ import annotations

import shlex
import time
from collections.abc import Collection, Mapping

from redkeep.errors import EngineError, RedkeepError, RefusedError
from redkeep.messages import tr
from redkeep.model.plan import Step
from redkeep.model.topology import NodeView, Unreachable
from redkeep.planning.datadisk import move_target
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.provision import is_displaced
from redkeep.run.context import Context
from redkeep.run.steps.datafolder import leave_deleted_folder, require_known_state
from redkeep.run.steps.movedata import check_move, move, move_failed
from redkeep.run.steps.processes import is_linked, launch, stop, wait_until_ready
from redkeep.run.steps.validate import validated_changes
from redkeep.tasks import becomes_true

#: Seconds to wait until the other nodes are healthy.
HEALTHY_LIMIT = 120.0
#: Seconds after which a Sentinel is restarted even if servers are unhealthy. The Sentinel might be the cause:
#: Sentinels with expired certificates reach no server and promote no replica.
SENTINEL_WAIT = 15.0
#: Seconds to wait until a restarted replica is connected to its primary again.
SYNC_LIMIT = 600.0
#: A value for ``save`` that makes a clean shutdown save the data, and otherwise causes at most one snapshot per hour.
SAVE_AT_SHUTDOWN = "3600 1"


async def restart(context: Context, step: Step) -> None:
    """Restarts the node. Raises ``EngineError`` if other nodes are unhealthy, or if this node is unhealthy afterwards."""
    node = context.desired.node(step.node)
    files = await validated_changes(context, node)
    await wait_for_others(context, node)
    moves = bool(move_target(node, context.observed))
    if moves:
        await check_move(context, node)
    if is_displaced(node, context.observed):
        await leave_deleted_folder(context, node)
        wrote_snapshot = context.spec.persistence == "none" and not node.sentinel
    else:
        wrote_snapshot = await _save_at_shutdown(context, node)
    await stop(context, node)
    await context.host(node.host).write(files)
    if context.fleet.systemd:
        await context.host(node.host).run("systemctl daemon-reload")
    not_moved = await move(context, node) if moves else ""
    await launch(context, node)
    await wait_until_ready(context, node)
    if not await becomes_true(lambda: is_linked(context, node), within=SYNC_LIMIT):
        raise _error(tr("{node} runs again, but is not in sync", node=node.name), node)
    if wrote_snapshot:  # without persistence, later starts must not load this snapshot
        await context.run_as_server_user(node, f"rm -f {shlex.quote(node.paths.data)}/dump.rdb")
    if not_moved:
        raise move_failed(node, not_moved)
    await wait_for_others(context, node)


async def wait_for_others(context: Context, node: DesiredNode, *, ignore: Collection[str] = ()) -> None:
    """Waits until all other nodes answer, replicas are connected, the Cluster is up, and the Sentinels agree.

    The nodes in ``ignore`` are not checked.
    """
    problem = ""
    sentinel_deadline = time.monotonic() + SENTINEL_WAIT

    async def healthy() -> bool:
        nonlocal problem
        sentinels_only = node.sentinel and time.monotonic() > sentinel_deadline
        others = context.desired.sentinels if sentinels_only else context.desired.nodes
        views = await context.fleet.views(n for n in others if n != node and n.name not in ignore)
        problem = next((f"{n} {reason}" for n, view in views.items() if (reason := _node_problem(view))), "")
        # Sentinels that were set up by hand, and are not yet taken over, are not checked.
        has_old_sentinels = any(n.name in context.observed.adopted for n in context.desired.sentinels)
        if not problem and context.desired.sentinels and not sentinels_only and not has_old_sentinels:
            problem = _sentinel_problem(context.desired, views, node)
        return not problem

    if not await becomes_true(healthy, within=HEALTHY_LIMIT, poll=0.1):
        raise _error(
            tr(
                "the restart of {node} cannot continue while other nodes are unhealthy: {problem}",
                node=node.name,
                problem=problem,
            ),
            node,
        )


def _sentinel_problem(
    desired: Desired, views: Mapping[str, NodeView | Unreachable], restarted: DesiredNode
) -> str:
    """Returns a message if a Sentinel reports the wrong primary or is in a failover.

    Until the failover ends, SENTINEL MASTERS (used by redis-py) returns the old primary, although
    GET-MASTER-ADDR-BY-NAME already returns the new one.
    """
    primaries = (n for n, v in views.items() if isinstance(v, NodeView) and v.role == "primary")
    primary = next(primaries, restarted.name)
    for sentinel, entry in desired.sentinel_entries(views).items():
        reported = desired.at(entry.address)
        if reported is None or reported.name != primary:
            return tr(
                "{sentinel} still reports {address} as the primary", sentinel=sentinel, address=entry.address
            )
        if "failover_in_progress" in entry.flags:
            return tr("{sentinel} has a failover in progress", sentinel=sentinel)
    return ""


def _node_problem(view: NodeView | Unreachable) -> str:
    if isinstance(view, Unreachable):
        return tr("does not answer ({reason})", reason=view.reason)
    if not view.link_up:
        return tr("has no link to its primary")
    if view.cluster is not None and not view.cluster.state_ok:
        return tr("reports that the Cluster is down")
    return ""


async def _save_at_shutdown(context: Context, node: DesiredNode) -> bool:
    """Makes a primary without persistence save its data for this restart. Returns whether that was needed.

    On SIGTERM, a server saves if it has save points (``prepareForShutdown`` in server.c). Raises ``RefusedError``
    if the disk is too full, because the server would refuse to exit, and would be killed after a timeout.
    """
    if node.sentinel or context.spec.persistence != "none":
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
    return True


def _error(what: str, node: DesiredNode) -> RedkeepError:
    return EngineError(
        what, where=node.host, next=tr("fix what redkeep status shows, and run the command again")
    )
