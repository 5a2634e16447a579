"""Makes the new server a replica of the old server, compares their keys, and changes the role of a server."""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import AsyncIterator
from dataclasses import replace

from redkeep.errors import RefusedError, ReplyError
from redkeep.keys.comparing import CompareResult
from redkeep.keys.primaries import Primary
from redkeep.messages import tr
from redkeep.migrate.checks.lostkeys import refuse_lost_keys, remember_old_server
from redkeep.migrate.checks.modules import require_modules
from redkeep.migrate.control import REFUSE_WRITES, config_set, is_primary, replication_info
from redkeep.migrate.copy.keysteps import Json, KeySteps, compare_result
from redkeep.migrate.copy.keywork import check_keys, first_step
from redkeep.migrate.copy.verify import skipped_commands, wait_for_offset
from redkeep.migrate.oldserver import replication_refusal, unsaved_role_warning, why_no_rewrite
from redkeep.migrate.oldside import OldSide
from redkeep.migrate.replication.intocluster import promote_in_cluster, replicate_in_cluster
from redkeep.migrate.replication.link import (
    SyncFailed,
    explain,
    start_reconnecting,
    stop_reconnecting,
    synchronize,
    valid_login,
)
from redkeep.migrate.replication.tls import local_addresses
from redkeep.migrate.result import MigrationResult
from redkeep.migrate.sides import Sides
from redkeep.migrate.steps.lockout import let_in, lock_out_if_empty
from redkeep.model.advice import Run
from redkeep.model.topology import Address
from redkeep.planning.failover.switchover import NOWHERE


async def replicate_and_compare(sides: Sides) -> MigrationResult:
    """Like ``replicate_from_old`` and then ``compare_sides``, but needs this computer only for the start."""
    await _make_replica(sides)
    synchronized = f"{sides.script_folder('reconnect')}/synchronized"
    await start_reconnecting(sides, after=synchronized)
    login = valid_login(sides.migration)
    return await replica_result(
        sides, await first_step(sides, KeySteps.compare_replica, login=login, synchronized=synchronized)
    )


async def compare_sides(sides: Sides) -> MigrationResult:
    return await replica_result(sides, await check_keys(sides, KeySteps.compare_replica))


async def replica_result(sides: Sides, answer: Json) -> MigrationResult:
    """``answer`` is the result of ``KeySteps.compare_replica``."""
    async with _detached_on_failure(sides):
        result = compare_result(answer)
        following = following_result(sides, result, await wait_for_offset(sides.old, sides.new))
    if result.different and await skipped_commands(sides.new) not in ("", "0"):
        cause = tr(
            "{node} could not run some of the old server's commands, such as renamed ones; {log} names them",
            node=sides.new.name,
            log=Run("log"),
        )
        return replace(following, cause=cause)
    return following


def following_result(sides: Sides, result: CompareResult, behind_ms: float) -> MigrationResult:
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
    """Makes the deployment's primary a replica of the old server, and waits until it is synchronized.

    Raises ``RefusedError`` if that would replace the copy with less, and ``SyncFailed``.
    """
    await _make_replica(sides)
    async with _detached_on_failure(sides):
        await synchronize(sides.new, sides.old, valid_login(sides.migration), sides.emit)
    await start_reconnecting(sides)


async def _make_replica(sides: Sides) -> None:
    await require_modules(sides)
    await refuse_lost_keys(sides, sides.new_as_source)
    await stop_reconnecting(sides)
    info = await replication_info(sides.new)
    if (
        sides.resumed
        and info.get("master_link_status") != "up"
        and (why := await replication_refusal(sides.old))
    ):
        raise RefusedError(
            tr("the new server cannot replicate from the old server: {why}", why=why),
            where=sides.old.name,
            next=tr(
                "allow that again, or copy key by key: {copy}",
                copy=Run("migrate", sides.migration.source, "--copy"),
            ),
        )
    await stop_monitoring(sides)
    if info["role"] == "master":  # applications might have written to the new server since the first check
        await lock_out_if_empty(sides)
        await _tell_hosts_it_is_empty(sides)
    await prepare_as_replica(sides)
    await remember_old_server(sides)
    await _point_to(sides, local_addresses(sides)[0])
    await let_in(sides)


async def _tell_hosts_it_is_empty(sides: Sides) -> None:
    """Runs ``keep``, whose last look might have seen keys. It would then record the full synchronization as a loss."""
    deployment = sides.deployment
    for node in sides.state.desired.servers:
        command = shlex.join([deployment.layout.keep, node.paths.folder])
        await deployment.fleet.hosts[node.host].run(command, timeout=120.0, check=False)


async def _point_to(sides: Sides, address: Address) -> None:
    if replicates_from(await replication_info(sides.new), address):
        return
    if sides.into_cluster:
        await replicate_in_cluster(sides, address)
    else:
        await _set_new_role(sides, address.host, address.port)


@contextlib.asynccontextmanager
async def _detached_on_failure(sides: Sides) -> AsyncIterator[None]:
    """After a failed synchronization, the new server stops contacting the old server, and keeps what it has."""
    try:
        yield
    except SyncFailed as error:
        async with sides.only_warn(tr("the cause is not known")):
            await explain(sides, error)
        await stop_reconnecting(sides)
        await _point_to(sides, NOWHERE)
        error.what += tr(". The new server has stopped trying")
        raise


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


async def set_old_role(sides: OldSide, host: str, port: int | str) -> None:
    """Runs REPLICAOF on the old server, and saves the role if it can."""
    if await may_rewrite_old(sides):
        warn_if_unsaved(sides, await _set_role(sides.old, host, port))
    else:
        await sides.old.client.call("REPLICAOF", host, port)


async def may_rewrite_old(sides: OldSide) -> bool:
    """Whether the old server could start again after CONFIG REWRITE. Warns once if not."""
    hazard = await why_no_rewrite(sides.old.client)
    if hazard and not sides.warned_of_file:
        sides.warned_of_file = True
        sides.warn(unsaved_role_warning(hazard))
    return not hazard


def warn_if_unsaved(sides: OldSide, reply: object) -> None:
    """``reply`` is that of CONFIG REWRITE. It fails in a container whose configuration is a mounted file."""
    if not isinstance(reply, ReplyError) or "without a config file" in reply.what:
        return  # behaviour.py warns about a missing file
    if "Rewriting config file" not in reply.what:
        raise reply
    sides.warn(
        tr(
            "the old server cannot save its configuration ({reason}): a restart brings back the role in its file",
            reason=reply.what,
        )
    )


async def _set_new_role(sides: Sides, host: str, port: int | str) -> None:
    if isinstance(reply := await _set_role(sides.new, host, port), ReplyError):
        raise reply


async def _set_role(node: Primary, host: str, port: int | str) -> object:
    """Returns the reply to CONFIG REWRITE."""
    commands: list[tuple[str | int, ...]] = [("REPLICAOF", host, port), ("CONFIG", "REWRITE")]
    try:
        changed, saved = (await node.client.all([("MULTI",), *commands, ("EXEC",)]))[-1]
    except ReplyError as error:
        if error.code != "OOM":
            raise
        changed, saved = await node.client.pipeline(commands)  # a full server queues no command
    if isinstance(changed, ReplyError):
        raise changed
    return saved


async def promote_new(sides: Sides) -> None:
    """Makes the new server a primary, also after a restart."""
    if await is_primary(sides.new):
        return
    if sides.into_cluster:
        await promote_in_cluster(sides)
    else:
        await _set_new_role(sides, "NO", "ONE")
