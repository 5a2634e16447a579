"""Moves a server's data to or from ``data_dir`` while the server is stopped for a restart."""

from __future__ import annotations

from redkeep.errors import EngineError, RefusedError
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.topology import NodeView
from redkeep.planning.datafiles.datadisk import move_target
from redkeep.planning.desired import DesiredNode
from redkeep.planning.provision import is_displaced
from redkeep.run.context import Context
from redkeep.run.steps.datafiles.datafolder import require_known_state

#: Seconds for copying the data. Enough for 500 GB on a slow cloud disk.
_COPY_LIMIT = 4 * 3600.0


async def check_move(context: Context, node: DesiredNode) -> None:
    """Before the stop: raises ``RefusedError`` unless the server can save its keys, and they fit on the new disk."""
    view, facts = await context.fleet.view(node), context.observed.facts[node.host]
    require_known_state(node, view)
    saves = isinstance(view, NodeView) and view.keys > 0 and not is_displaced(node, context.observed)
    snapshot = view.memory if saves and isinstance(view, NodeView) else 0
    failed = isinstance(view, NodeView) and "err" in (
        view.info.get("rdb_last_bgsave_status"),
        view.info.get("aof_last_write_status"),
    )
    if saves and (failed or facts.disk_free < snapshot):
        raise RefusedError(
            tr(
                "{node} must save its keys before its data moves, and its present disk has no room for that",
                node=node.name,
            ),
            where=f"{node.host}: {node.paths.data}",
            next=tr(
                "make {megabytes} MB of room there, then run {apply} again; the server still runs",
                megabytes=snapshot // 1024**2 + 1,
                apply=Run("apply"),
            ),
        )
    result = await context.host(node.host).run(_script(context, node, "check", extra=snapshot), check=False)
    if not result.ok:
        raise RefusedError(
            tr("the data of {node} cannot move: {reason}", node=node.name, reason=_reason(result.stderr)),
            where=node.host,
            next=tr(
                "correct that, or undo the change of data_dir; the server still runs, and its data has not moved"
            ),
        )


async def move(context: Context, node: DesiredNode) -> str:
    """Returns the reason if the move failed. The data is then still in its old folder."""
    result = await context.host(node.host).run(
        _script(context, node), check=False, timeout=_COPY_LIMIT, title=tr("moving the data")
    )
    return "" if result.ok else _reason(result.stderr)


def move_failed(node: DesiredNode, reason: str) -> EngineError:
    return EngineError(
        tr("the data of {node} could not be moved: {reason}", node=node.name, reason=reason),
        where=node.host,
        next=tr(
            "the server runs again with all its data. Correct that, then run {apply} again",
            apply=Run("apply"),
        ),
    )


def _script(context: Context, node: DesiredNode, *arguments: str, extra: int = 0) -> str:
    target = move_target(node, context.observed)
    return invocation(
        "nodes/movedata",
        *arguments,
        NODE=node.paths.folder,
        TARGET="" if target == node.paths.data else target,
        SERVER_USER=context.fleet.layout.user,
        UNIT=node.paths.unit if context.fleet.systemd else "",
        EXTRA_KB=extra // 1024,
    )


def _reason(errors: str) -> str:
    return (errors.strip().splitlines() or [tr("no reason given")])[0]
