"""``redkeep migrate SOURCE``: the new server becomes a replica of the old server, and every key is compared."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from redkeep.errors import RefusedError, ReplyError, WireError
from redkeep.keys.comparing import CompareResult, Difference
from redkeep.keys.primaries import Primary
from redkeep.migrate.bycopy import copy_all, save_copy
from redkeep.migrate.checks import check_before_start, check_empty
from redkeep.migrate.compatibility import application_warnings
from redkeep.migrate.intocluster import promote_in_cluster, replicate_in_cluster
from redkeep.migrate.migration import REFUSE_WRITES, Sides, config_set, open_sides, replication_info
from redkeep.migrate.tls import local_addresses, open_tunnels
from redkeep.migrate.verify import compare_live, wait_for_offset
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, Emit, Note, Progress
from redkeep.model.targets import Access
from redkeep.model.topology import Address
from redkeep.model.values import Value
from redkeep.wire import replies

#: Seconds without progress after which the initial synchronization fails.
_STALL_SECONDS = 30.0


class MigrationResult(Value):
    #: "following" (the old server is the primary), "cut-over" (the new server is the primary), "back" (the old server
    #: is the primary again), "finished" or "cancelled"
    phase: str
    #: the old server's URL
    source: str
    #: the number of keys that were compared, and the number of those that differ
    keys: int = 0
    different: int = 0
    #: the replication delay; with ``copied``, the expected duration of the final copy
    behind_ms: float = 0.0
    #: how long writes were stopped while the servers swapped roles
    writes_held_ms: int | None = None
    #: the remaining connections to the old server, each as "ADDRESS" or "ADDRESS (NAME)"
    clients: Sequence[str] = ()
    #: whether the old server replicates from the new server, so that a rollback is possible
    way_back: bool = True
    #: whether Redkeep copies the keys one by one, because replication is not possible
    copied: bool = False
    warnings: Sequence[str] = ()
    differences: Sequence[Difference] = ()

    def as_json(self) -> dict[str, Any]:
        differences = [
            {"database": d.database, "key": d.key.decode(errors="backslashreplace"), "what": d.what}
            for d in self.differences
        ]
        return {**super().as_json(), "compared": self.keys, "differences": differences}


async def migrate(
    spec: Spec,
    file: Path,
    url: str,
    access: Access,
    *,
    sample_seconds: float = 0,
    approve: Approve,
    emit: Emit,
) -> MigrationResult:
    """Starts or resumes a migration. Raises ``RefusedError`` before any change if the migration is not possible."""
    async with open_sides(spec, file, approve, emit, url=url, access=access) as sides:
        migration = sides.migration
        if migration.phase != "following":
            await sides.store()  # the user might have given a new password
            raise RefusedError(
                "--cut-over has already run, or --cut-over or --back was interrupted",
                where=migration.source,
                next="redkeep migrate --cut-over continues, and redkeep migrate --back returns to the old server",
            )
        why_no_replication = "" if sides.resumed else await check_before_start(sides)
        # Later runs skip this, except with --sample: the old server's command statistics then include Redkeep's scripts.
        if sample_seconds or not sides.resumed:
            warnings = await application_warnings(sides, sample_seconds)
            sides.migration = replace(migration, warnings=warnings)
            for warning in warnings:
                emit(Note(f"warning: {warning}"))
        if not sides.resumed:
            sides.migration = replace(sides.migration, copied=bool(why_no_replication))
            count = sum(sides.old_primaries.databases.values())
            text = f"copy {count:,} keys from {migration.source}, and keep the copy up to date?"
            detail = "Applications are not affected. The old server sends one full copy, as to any replica."
            if why_no_replication:
                detail = (
                    "Applications are not affected. Replication from the old server is not possible: "
                    f"{why_no_replication}. So --cut-over stops writes until the last changes are copied."
                )
            await sides.confirm(text, detail)
        if sides.migration.copied:
            await sides.store()
            result, seconds = await copy_all(sides)
            await save_copy(sides)
            return _replication_result(sides, result, seconds * 1000)
        await open_tunnels(sides, restart=True)
        await replicate_from_old(sides)
        return await compare_sides(sides)


async def compare_sides(sides: Sides) -> MigrationResult:
    result = await compare_live(sides.old_primaries, sides.new_primaries, sides.emit)
    return _replication_result(sides, result, await wait_for_offset(sides.old, sides.new))


def _replication_result(sides: Sides, result: CompareResult, behind_ms: float) -> MigrationResult:
    return MigrationResult(
        "following",
        sides.migration.source,
        result.equal + result.different,
        result.different,
        behind_ms,
        differences=result.differences,
        copied=sides.migration.copied,
        warnings=sides.migration.warnings,
    )


async def replicate_from_old(sides: Sides) -> None:
    """Makes the deployment's primary a replica of the old server, and waits until it is synchronized."""
    await sides.store()
    await stop_monitoring(sides)
    info = await replication_info(sides.new)
    address, _ = local_addresses(sides)
    if info["role"] == "master":  # applications might have written to the new server since the first check
        await sides.new_primaries.refresh()
        await check_empty(sides)
    await prepare_as_replica(sides)
    if not replicates_from(info, address):
        if sides.into_cluster:
            await replicate_in_cluster(sides)
        else:
            await become_replica(sides.new, address.host, address.port)
    await wait_for_sync(sides.new, sides.emit)


def replicates_from(info: dict[str, str], address: Address) -> bool:
    return (info.get("master_host"), info.get("master_port")) == (address.host, str(address.port))


async def prepare_as_replica(sides: Sides) -> None:
    """Configures the new server to replicate from the old one, also after a restart."""
    settings = after_restart = sides.replica_settings
    if sides.into_cluster and "master_host" not in await replication_info(sides.new):
        # Until nodes.conf lists the old server as its primary, the new server would restart as a second primary.
        after_restart = settings | REFUSE_WRITES
        del settings["min-replicas-to-write"]
    await sides.save_settings(after_restart)
    await config_set(sides.new.client, settings)


async def stop_monitoring(sides: Sides) -> None:
    """Makes the deployment's Sentinels stop monitoring its primary.

    Otherwise they would treat the primary as down once it is a replica, and start a failover.
    """
    for sentinel in sides.state.desired.sentinels:
        try:
            await sides.deployment.fleet.call(sentinel, "SENTINEL", "REMOVE", sides.deployment.spec.name)
        except ReplyError as error:
            if "No such master" not in error.what:
                raise


async def become_replica(node: Primary, host: str, port: int | str) -> None:
    """Runs REPLICAOF, and saves the role if the server has a configuration file."""
    answers = await node.client.all([("MULTI",), ("REPLICAOF", host, port), ("CONFIG", "REWRITE"), ("EXEC",)])
    for answer in answers[-1]:
        if isinstance(answer, ReplyError) and "without a config file" not in answer.what:
            raise answer


async def promote(sides: Sides, node: Primary) -> None:
    """Makes the node a primary, also after a restart."""
    if sides.into_cluster and node is sides.new:
        await promote_in_cluster(sides)
    else:
        await become_replica(node, "NO", "ONE")


async def wait_for_sync(node: Primary, emit: Emit) -> None:
    """Waits until the replication link is up, and reports progress."""
    loop = asyncio.get_running_loop()
    last_progress, last_state = loop.time(), ""
    while (info := await replication_info(node)).get("master_link_status") != "up":
        done, total = (int(info.get(f"master_sync_{k}_bytes") or 0) for k in ("read", "total"))
        if info.get("master_sync_in_progress") == "1":
            emit(Progress("copying", round(done / 2**20, 1), round(max(done, total) / 2**20, 1), "MiB"))
        state = f"{done} {info.get('master_sync_in_progress')}"
        persistence = replies.info(await node.client.call("INFO", "persistence"))
        if state != last_state or persistence.get("loading") == "1":
            last_progress, last_state = loop.time(), state
        if loop.time() - last_progress > _STALL_SECONDS:
            raise WireError(
                f"{node.name} receives no data from {info.get('master_host')}:{info.get('master_port')}",
                where=node.name,
                next="redkeep log and the old server's log show why; the user needs the permissions +psync +replconf +ping",
            )
        await asyncio.sleep(0.2)
