"""Lets the host keep a server's files before Redkeep makes that server copy another server's data.

``hostscripts/keep/`` links the files, and turns the links into a kept copy when a full sync has replaced the data.
"""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import AsyncIterator
from functools import partial

from redkeep.errors import EngineError
from redkeep.hosts.facts.keptcopies import read_kept
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.copies.kept import KeptCopy
from redkeep.model.copies.lossnotices import cause, missing_writes
from redkeep.model.topology import NodeView, Observed
from redkeep.planning.desired import Desired, DesiredNode
from redkeep.planning.failover.switchover import NOWHERE
from redkeep.run.context import Context
from redkeep.run.snapshots import save_snapshot


def awaiting_notice(desired: Desired, observed: Observed) -> list[DesiredNode]:
    """Returns the former primaries whose data a full sync has replaced since their host's last look."""
    return [
        node
        for node, view in desired.answering_servers(observed)
        # Several switchovers in a minute also change the history, but without a full sync.
        if view.info.get("second_repl_offset") == "-1" and (facts := observed.facts.get(node.host))
        if (heard := facts.heard.get(node.paths.name)) and heard.awaits_notice(view.info)
    ]


@contextlib.asynccontextmanager
async def old_files_kept(context: Context, node: DesiredNode) -> AsyncIterator[None]:
    """The block attaches the node to another primary. Raises ``EngineError`` before it if the data cannot be kept."""
    view = await context.fleet.view(node)
    if isinstance(view, NodeView) and not view.keys:
        if view.role == "replica":  # the host must know that a shard was emptied on purpose
            await _look(context, node)
        yield
        return
    before = await _look(context, node)
    if not isinstance(view, NodeView):
        raise EngineError(
            tr("{node} does not answer: {reason}", node=node.name, reason=view.reason),
            where=node.host,
            next=Run("check"),
        )
    # A replica with a link has nothing that its primary lacks.
    if view.info.get("aof_enabled") != "1" and (view.role == "primary" or not view.link_up):
        if view.role == "primary" and view.cluster is None:  # later writes would not be in the snapshot
            await context.fleet.call(node, "REPLICAOF", *NOWHERE)
        await _save(context, node)
        await _look(context, node)
        if context.spec.persistence == "none":  # later starts must not load this snapshot; the link stays
            await context.run_as_server_user(node, f"rm -f {shlex.quote(node.paths.data)}/dump.rdb")
    yield
    for copy in await _look(context, node):
        if copy not in before and copy.node == node.name:
            context.note(
                tr(
                    "warning  {loss}: {cause}. See: {kept_show}",
                    loss=missing_writes([copy]),
                    cause=cause(copy),
                    kept_show=Run("kept show", copy.id),
                )
            )


async def _look(context: Context, node: DesiredNode) -> tuple[KeptCopy, ...]:
    host, layout = context.host(node.host), context.fleet.layout
    command = shlex.join([layout.keep, node.paths.folder])
    await host.run(command, timeout=120.0, title=tr("keeping the files of {node}", node=node.name))
    return await read_kept(host, layout.base, layout.user)


async def _save(context: Context, node: DesiredNode) -> None:
    if await save_snapshot(node.name, partial(context.fleet.call, node)):
        return
    raise EngineError(
        tr(
            "{node} has keys that might exist nowhere else, and cannot save them; its data was not replaced",
            node=node.name,
        ),
        where=f"{node.host}: {node.paths.data}/server.log",
        next=tr("make room on that disk, then run the command again"),
    )
