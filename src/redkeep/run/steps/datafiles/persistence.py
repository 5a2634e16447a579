"""Steps that bring a server's data files up to date before its configuration relies on them (``edits/heldback.py``)."""

from __future__ import annotations

import shlex
from functools import partial

from redkeep.errors import EngineError, NodeUnreachable, ReplyError, StuckError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.plan import Step
from redkeep.planning.desired import DesiredNode
from redkeep.planning.edits.heldback import files_for
from redkeep.run.context import Context
from redkeep.run.replication.replicas import wait_for_writes_of
from redkeep.run.snapshots import save_snapshot, wait_for_disk


async def set_persistence(context: Context, step: Step) -> None:
    """The old kind of file stays in use until the new kind has all keys."""
    node, fleet = context.desired.node(step.node), context.fleet
    if context.spec.aof:
        try:
            await fleet.call(node, "CONFIG", "SET", "appendonly", "yes")
            await _wait_for_rewrite(context, node)
        except (EngineError, ReplyError) as error:
            await fleet.call(node, "CONFIG", "SET", "appendonly", "no")
            raise _not_written(node) from error
    elif node.settings["save"]:
        if not await save_snapshot(node.name, partial(fleet.call, node)):
            raise _not_written(node)
        await fleet.call(node, "CONFIG", "SET", "save", node.settings["save"])
    else:  # a server loads a snapshot even if it writes none, and would come back with ever older values
        await fleet.call(node, "CONFIG", "SET", "save", "")
        old = f"{node.paths.data}/dump.rdb"
        rename = '[ ! -e "$0" ] || { mv -f "$0" "$0.unused" && echo moved; }'
        if (await context.run_as_server_user(node, shlex.join(["sh", "-c", rename, old]))).stdout:
            context.note(
                tr("{node}: its last snapshot is kept as {path}", node=node.name, path=f"{old}.unused")
            )
    await context.host(node.host).write(files_for(node, context.observed, "persistence"))
    for name in ("save", "appendonly"):
        await fleet.call(node, "CONFIG", "SET", name, node.settings[name])


async def rewrite_then_save_users(context: Context, step: Step) -> None:
    node = context.desired.node(step.node)
    await rewrite_aof(context, node)
    await context.host(node.host).write(files_for(node, context.observed, "rewrite"))


async def rewrite_aof(context: Context, node: DesiredNode) -> None:
    """Afterwards, the append-only file has no command from before this call. Raises ``EngineError``."""

    primary = context.desired.at(context.observed.views[node.name].primary)
    if primary and not await wait_for_writes_of(context, primary, node):
        raise _not_written(node)
    await _when_not_rewriting(context, node)  # a rewrite that is under way keeps the commands since its start
    try:
        await context.fleet.call(node, "BGREWRITEAOF")
    except ReplyError as error:
        if "already in progress" not in error.what:  # that one has begun just now
            raise _not_written(node) from error
    await _wait_for_rewrite(context, node)


async def _wait_for_rewrite(context: Context, node: DesiredNode) -> None:
    if await _when_not_rewriting(context, node) != "ok":
        raise _not_written(node)


async def _when_not_rewriting(context: Context, node: DesiredNode) -> str:
    """Returns the result of the last rewrite."""
    try:
        status = await wait_for_disk(node.name, partial(context.fleet.call, node))
    except (NodeUnreachable, StuckError) as error:
        raise _not_written(node) from error
    return status["aof_last_bgrewrite_status"]


def _not_written(node: DesiredNode) -> EngineError:
    return EngineError(
        tr("{node} could not write its keys to disk, so it keeps its previous configuration", node=node.name),
        where=f"{node.host}: {node.paths.data}",
        next=tr("fix what {status} shows, and run the command again", status=Run("status")),
    )
