"""Notices a failover on either side during a cutover by copy.

After a failover, the former primary can keep its role and accept writes for many seconds. So its own INFO proves
nothing: its replicas must be asked too.
"""

from __future__ import annotations

import asyncio
import contextlib

from redkeep.errors import RedkeepError, RefusedError, WireError
from redkeep.keys.primaries import Primaries
from redkeep.messages import tr
from redkeep.migrate.oldserver import optional
from redkeep.migrate.sides import Sides
from redkeep.model.advice import Run
from redkeep.planning.desired import DesiredNode
from redkeep.run.replication.replicas import Info, wait_for_replica
from redkeep.wire import replies
from redkeep.wire.client import Client

#: How long writes stay stopped for a new replica that lacks the last keys, or does not answer.
_REPLICA_SECONDS = 3.0
_POLL_SECONDS = 0.01


async def require_old_replica(sides: Sides, name: str, client: Client) -> None:
    """Raises ``RefusedError`` if this old server is a primary whose keys are not copied."""
    info = replies.info(await optional(client, "INFO") or b"")
    copied = {node.info.get("run_id") for node in sides.old_primaries.nodes}
    if info.get("role") == "master" and info.get("run_id") not in copied:
        sides.unsure = True
        raise RefusedError(
            tr("a replica of the old server has become a primary, so applications might write there"),
            where=name,
            next=tr("wait until that failover has ended, then repeat the command"),
        )


async def wait_for_new_replicas(sides: Sides, copy: Primaries) -> None:
    """Waits until the replicas have the copied keys, so that a later failover keeps them.

    Raises ``RefusedError`` if the keys were written to a server that another one has replaced as the primary.
    """

    def failed_over(name: str) -> RefusedError:
        return RefusedError(
            tr(
                "the deployment had a failover during this command, and its new primary might lack the last changes"
            ),
            where=name,
            next=tr(
                "wait until {status} shows no problem, then repeat {cut_over}",
                status=Run("status"),
                cut_over=Run("migrate", "--cut-over"),
            ),
        )

    await copy.refresh()
    for primary in copy.nodes:
        if primary.info["role"] != "master":
            raise failed_over(primary.name)
    offsets = {node.info["master_replid"]: int(node.info["master_repl_offset"]) for node in copy.nodes}

    async def is_promoted(node: DesiredNode) -> bool:
        info: Info = {}

        async def ask() -> Info:
            nonlocal info
            info = replies.info(await sides.deployment.fleet.call(node, "INFO", "replication"))
            if info.get("master_link_status") != "up":
                raise WireError(tr("has no link to its primary"), where=node.name)
            return info

        with contextlib.suppress(RedkeepError, TimeoutError):
            async with asyncio.timeout(
                _REPLICA_SECONDS
            ):  # writes are blocked, so progress does not extend this
                await wait_for_replica(
                    node.name, ask, lambda now: offsets.get(now["master_replid"], 0), poll=_POLL_SECONDS
                )
        # A Cluster can also have a primary without hash slots.
        return info.get("role") == "master" and (not copy.cluster or info["master_replid2"] in offsets)

    primaries = {node.name for node in copy.nodes}
    others = [node for node in sides.state.desired.servers if node.name not in primaries]
    for node, promoted in zip(others, await asyncio.gather(*map(is_promoted, others)), strict=True):
        if promoted:
            raise failed_over(node.name)
