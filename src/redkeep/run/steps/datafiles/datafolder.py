"""Brings a running node's data back to the disk, after its data folder or the files in it were deleted.

Until then, the node's memory can be the last copy of its keys.
"""

from __future__ import annotations

import shlex
from contextlib import suppress

from redkeep.errors import EngineError, RedkeepError, ReplyError, WireError
from redkeep.hostscripts import invocation
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.hostfiles import RemoteFile
from redkeep.model.topology import NodeView, Unreachable
from redkeep.planning.desired import DesiredNode
from redkeep.run.context import Context
from redkeep.wire import replies

#: Writes wait while the keys are saved, but no longer than this.
_PAUSE_S = 900


async def save_again(context: Context, node: DesiredNode) -> None:
    """Makes a running node write all of its files again."""
    commands: list[tuple[str, ...]] = [("SENTINEL", "FLUSHCONFIG")] if node.sentinel else []
    if not node.sentinel:
        commands += [("CLUSTER", "SAVECONFIG")] if context.spec.mode == "cluster" else []
        commands += [("BGREWRITEAOF",)] if context.spec.aof else []
        commands += [("BGSAVE", "SCHEDULE")] if context.spec.rdb else []
    for command in commands:
        try:
            await context.fleet.call(node, *command)
        except ReplyError as error:
            if "already in progress" not in error.what:
                raise


def require_known_state(node: DesiredNode, view: NodeView | Unreachable) -> None:
    """Before the stop of a server that would not save: raises ``EngineError`` if it might run, but does not answer."""
    if isinstance(view, Unreachable) and not view.refused:
        raise EngineError(
            tr(
                "{node} does not answer ({reason}), and its memory might have the only copy of its keys",
                node=node.name,
                reason=view.reason,
            ),
            where=node.host,
            next=tr("it was not stopped. When it answers again, run the same command again"),
        )


async def leave_deleted_folder(context: Context, node: DesiredNode, *, is_copy: bool = False) -> None:
    """Prepares the restart of a server that cannot save, because it still works in a deleted folder.

    Raises ``EngineError`` if a primary's keys could not be saved. The server must then keep running.
    With ``is_copy``, the caller knows that another server has the keys, so they are not saved.
    """
    if node.sentinel:
        return
    view = await context.fleet.view(node)
    require_known_state(node, view)
    if not isinstance(view, NodeView):
        return
    host, user = context.host(node.host), context.fleet.layout.user
    if view.cluster:  # with this file, the server keeps its ID and its hash slots
        nodes = replies.text(await context.fleet.call(node, "CLUSTER", "NODES"))
        epoch = view.cluster.current_epoch
        text = f"{nodes.rstrip()}\nvars currentEpoch {epoch} lastVoteEpoch {epoch}\n"
        await host.write([RemoteFile(node.paths.nodes_conf, text.encode(), 0o600, user or "root")], user=user)
    if is_copy:  # a server does not stop while it tries to write its first append-only file
        await context.fleet.call(node, "CONFIG", "SET", "appendonly", "no")
    elif view.role == "primary" or not (view.link_up or await _follows_a_primary_with_keys(context, view)):
        # Every version loads a snapshot with the name of the single append-only file.
        name = "appendonly.aof" if context.spec.aof else "dump.rdb"
        script = invocation("nodes/savememory", node.paths.folder, name, SERVER_USER=user)
        await context.fleet.call(node, "CLIENT", "PAUSE", _PAUSE_S * 1000, "WRITE")
        try:
            await host.run(
                f"bash -c {shlex.quote(script)}", timeout=_PAUSE_S - 60, title=tr("saving the keys")
            )
        except BaseException as error:
            with suppress(WireError):
                await context.fleet.call(node, "CLIENT", "UNPAUSE")
            if not isinstance(error, RedkeepError):
                raise
            raise EngineError(
                tr(
                    "the data folder of {node} was deleted, and its keys could not be saved: {reason}",
                    node=node.name,
                    reason=error.what,
                ),
                where=f"{node.host}: {node.paths.data}",
                next=tr("do not stop this server. Correct that, then run {apply} again", apply=Run("apply")),
            ) from error
    await context.fleet.call(node, "CONFIG", "SET", "save", "")  # or the server would refuse to stop


async def _follows_a_primary_with_keys(context: Context, replica: NodeView) -> bool:
    """Such a replica only lacks its link because it cannot store the copy, which is about to replace its keys."""
    primary = context.desired.at(replica.primary)
    view = await context.fleet.view(primary) if primary else None
    return isinstance(view, NodeView) and view.role == "primary" and view.keys > 0
