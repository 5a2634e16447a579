"""Swaps the roles of the old server and the new server, for ``redkeep migrate --cut-over`` and ``--back``.

``cutover.sh`` does the swap on a host. ``Migration.phase`` is stored before and after, so an interrupted run can resume.
In the phase "following", the old server is the primary; in "moved", the new one is. "cut-over" and "back" are the swaps.
"""

from __future__ import annotations

import asyncio
import shlex
from dataclasses import replace
from pathlib import Path

from redkeep.errors import EngineError, RefusedError
from redkeep.hostscripts import script
from redkeep.migrate.bycopy import allow_writes, copy_all, save_copy, stop_writes_and_copy
from redkeep.migrate.crashes import recover_new_server, two_primaries_error, write_to_disk
from redkeep.migrate.intocluster import forget_old_server
from redkeep.migrate.migration import (
    IMPOSSIBLE_REPLICA_COUNT,
    Sides,
    config_get,
    config_set,
    is_primary,
    open_sides,
    replication_info,
)
from redkeep.migrate.oldsentinels import disable_failover, enable_failover
from redkeep.migrate.replicate import (
    MigrationResult,
    compare_sides,
    prepare_as_replica,
    promote,
    replicate_from_old,
    stop_monitoring,
    wait_for_sync,
)
from redkeep.migrate.rollback import (
    can_full_sync,
    replicate_from_new,
    replication_login,
    save_old_config,
    why_incompatible,
    why_no_rollback,
)
from redkeep.migrate.tls import local_addresses, new_address, open_tunnels
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.engine import Capability
from redkeep.model.events import Approve, Emit
from redkeep.model.files import RemoteFile
from redkeep.model.plan import Step
from redkeep.planning.hostfiles.acl import ADMIN
from redkeep.planning.hostfiles.gate import shell_variables
from redkeep.planning.switchover import NOWHERE
from redkeep.wire import replies

#: Settings of the old server that a cutover changes.
_CHANGED_SETTINGS = (
    *("masteruser", "masterauth", "replica-priority", "repl-diskless-load", "tls-replication"),
    *("min-replicas-max-lag", "min-replicas-to-write"),
)
#: Timeout for cutover.sh. The timeouts inside the script are shorter.
_TIMEOUT_S = 60.0


async def cut_over(spec: Spec, file: Path, *, approve: Approve, emit: Emit) -> MigrationResult:
    """Makes the new server the primary, and disconnects the old server's clients. Resumes an interrupted run."""
    async with open_sides(spec, file, approve, emit, start=False) as sides:
        await recover_new_server(sides)
        result, pause_ms = MigrationResult("following", sides.migration.source), None
        if sides.migration.copied:
            return await _cut_over_copied(sides)
        await open_tunnels(sides, restart=False)
        await _check_one_primary(sides)
        if sides.migration.phase == "back":
            await _abort_swap(sides)
        if sides.migration.phase == "following":
            await replicate_from_old(sides)
            result = await compare_sides(sides)
            if result.different:
                return result
            await write_to_disk(sides)
            await _confirm_swap(sides, f"make {spec.name} the primary instead of {result.source}?")
            await _prepare_old(sides)
            await sides.store(phase="cut-over")
        if sides.migration.phase == "cut-over":
            pause_ms = await _swap_roles(sides, back=False)
        elif await is_primary(sides.old):
            raise RefusedError(
                "the old server accepts writes again: it was restarted without a configuration file",
                where=sides.old.name,
                next="stop the old server, then run redkeep migrate --finish",
            )
        await reset_new_settings(sides)
        await sides.store(phase="moved")
        way_back = await replicate_from_new(sides)
        clients = await _disconnect_clients(sides)
        return replace(result, phase="cut-over", writes_held_ms=pause_ms, clients=clients, way_back=way_back)


async def _cut_over_copied(sides: Sides) -> MigrationResult:
    """The cutover of a migration that copies keys instead of replicating them."""
    result = MigrationResult("cut-over", sides.migration.source, way_back=False, copied=True)
    if sides.migration.phase != "moved":
        # Copy again also after an interrupted cutover: applications might have written since then.
        _, seconds = await copy_all(sides)
        await write_to_disk(sides)
        text = f"make {sides.deployment.spec.name} the primary instead of {result.source}?"
        await _confirm_swap(sides, text, copy_seconds=seconds)
        await sides.store(phase="cut-over")
        final_copy, pause_ms = await stop_writes_and_copy(sides)
        await sides.store(phase="moved")
        result = replace(result, keys=final_copy.equal, writes_held_ms=pause_ms)
    clients = await _disconnect_clients(sides)
    await save_copy(sides)
    return replace(result, clients=clients)


async def go_back(spec: Spec, file: Path, *, approve: Approve, emit: Emit) -> MigrationResult:
    """Makes the old server the primary again without losing writes. The deployment then replicates from it."""
    async with open_sides(spec, file, approve, emit, start=False) as sides:
        await recover_new_server(sides)
        source, pause_ms = sides.migration.source, None
        if sides.migration.copied:
            if sides.migration.phase == "moved":
                raise RefusedError(
                    "the old server does not have the writes of the new deployment",
                    where=source,
                    next="there is no way back: redkeep migrate --finish",
                )
            await allow_writes(sides)
            return MigrationResult("back", source, copied=True)
        await open_tunnels(sides, restart=False)
        await _check_one_primary(sides)
        if sides.migration.phase == "cut-over":
            await _abort_swap(sides)
        if sides.migration.phase == "moved":
            if not await replicate_from_new(sides) and (why_incompatible(sides) or not can_full_sync(sides)):
                raise RefusedError(
                    why_incompatible(sides)
                    or "the old server has missed too much data, and cannot load a snapshot from a newer version",
                    where=sides.old.name,
                    next="there is no way back: redkeep migrate --finish",
                )
            await wait_for_sync(sides.old, emit)
            await _confirm_swap(sides, f"make {source} the primary again?")
            await sides.store(phase="back", node=sides.new_node.name)
        if sides.migration.phase == "back":
            await _check_no_failover(sides)
            await stop_monitoring(sides)
            await prepare_as_replica(sides)
            pause_ms = await _swap_roles(sides, back=True)
            await sides.store(phase="following")
        await reset_old_settings(sides)
        await enable_failover(sides)
        await replicate_from_old(sides)
        return MigrationResult("back", source, writes_held_ms=pause_ms)


async def _confirm_swap(sides: Sides, text: str, *, copy_seconds: float = 0) -> None:
    """Lists what applications must change, and asks the user. ``copy_seconds`` is the expected time of the final copy."""
    detail = "Writes fail for a moment. No acknowledged write is lost. The current primary becomes a read-only replica."
    changes = [  # "they" are the applications
        "they must use the new primary: prepare their new settings, and restart them right after this change"
    ]
    if sides.migration.copied:
        detail = f"Writes fail for about {max(1, round(copy_seconds))} s, until the last changes are copied."
        changes.append("they cannot return to the old server, which does not get their new writes")
    elif sides.migration.phase == "following":
        if reason := await why_no_rollback(sides):
            changes.append(f"they cannot return to the old server: {reason}")
        elif not can_full_sync(sides):
            detail += (
                f" {sides.old.engine.name} cannot load a snapshot from {sides.new.engine.name}:"
                " if replication is interrupted for long, there is no way back."
            )
    if sides.into_cluster and not sides.old_primaries.cluster:
        changes.append("they must use a Cluster client")
    await sides.confirm(text, detail, [*changes, *sides.migration.warnings])


async def _check_one_primary(sides: Sides) -> None:
    """Refuses if both servers are primaries: a restart or an operator might have promoted the old one again."""
    if sides.migration.phase != "following" and await is_primary(sides.old) and await is_primary(sides.new):
        raise two_primaries_error(sides, sides.new_node.name)


async def _check_no_failover(sides: Sides) -> None:
    """Refuses if the Sentinels have promoted another server meanwhile: that server would remain a primary."""
    if sides.into_cluster:
        return
    views = (await sides.deployment.observe()).observed.views
    others = [name for name, view in views.items() if view.role == "primary" and name != sides.new_node.name]
    if others:
        await sides.store(phase="moved")
        raise RefusedError(
            "another server has become the primary meanwhile", where=others[0], next="redkeep migrate --back"
        )


async def _abort_swap(sides: Sides) -> None:
    """Aborts an interrupted swap: the former primary gets its role back, unless its replica is already promoted."""
    forward = sides.migration.phase == "cut-over"
    primary, replica = (sides.old, sides.new) if forward else (sides.new, sides.old)
    lock = shlex.quote(_lock_path(sides))
    # wait if cutover.sh still runs
    await sides.new_host.run(f"[ ! -e {lock} ] || flock {lock} true", timeout=_TIMEOUT_S)
    promoted = await is_primary(replica)
    if not promoted:
        await promote(sides, primary)
    new_is_primary = promoted if forward else not promoted
    await sides.store(phase="moved" if new_is_primary else "following")


async def _swap_roles(sides: Sides, *, back: bool) -> int:
    """Runs ``cutover.sh`` and returns the milliseconds without writes. If ``back`` is true, promotes the old server.

    Raises ``RefusedError`` if the script gave up and left the roles as they were.
    """
    migration, deployment = sides.migration, sides.deployment
    old_address, local_new_address = local_addresses(sides)
    old = (*old_address, migration.user, migration.password)
    new = (*local_new_address, ADMIN, deployment.secrets.admin)
    primary, replica = (new, old) if back else (old, new)
    # The address from which the former primary replicates afterwards.
    if back:
        upstream = old_address
    elif why_incompatible(sides):
        upstream = NOWHERE
    else:
        upstream = new_address(sides)
    can_pause = sides.old.engine.supports(Capability.PAUSE_WRITES)
    values = {
        **dict(zip(("FROM_HOST", "FROM_PORT", "FROM_USER", "FROM_PASSWORD"), primary, strict=True)),
        **dict(zip(("TO_HOST", "TO_PORT", "TO_USER", "TO_PASSWORD"), replica, strict=True)),
        "FOLLOW_HOST": upstream.host,
        "FOLLOW_PORT": upstream.port,
        "CLUSTER": ("FROM" if back else "TO") if sides.into_cluster else "",
        "NO_WRITES": IMPOSSIBLE_REPLICA_COUNT,
        "MIN_REPLICAS": "" if back or can_pause else migration.settings["min-replicas-to-write"],
        "LOCK": _lock_path(sides),
        "COMPLETE": "yes",
    }
    path, stdin = f"{deployment.layout.base}/bin/cutover", shell_variables(values).encode()
    await sides.new_host.write([RemoteFile(path, script("migrate/cutover").encode(), 0o755)])
    result = await sides.new_host.run(
        f"exec setsid --wait {shlex.quote(path)}", stdin=stdin, timeout=_TIMEOUT_S
    )
    outcome, _, rest = result.stdout.strip().partition(" ")
    if outcome == "moved":
        return int(rest)
    if outcome == "back":
        await sides.store(phase="moved" if back else "following")
        if back:
            await reset_new_settings(sides)
        else:
            await reset_old_settings(sides)
            await enable_failover(sides)
        raise RefusedError(
            f"the primary was not changed: {rest}",
            where=sides.new_node.name,
            next="wait until there are fewer writes, then try again",
        )
    raise EngineError(
        f"it is not certain which server is the primary: {rest or result.stderr.strip()}",
        where=f"{sides.old.name}, {sides.new_node.name}",
        next="make sure that both servers run, then repeat the command to finish the change",
    )


def _lock_path(sides: Sides) -> str:
    """``cutover.sh`` holds this lock while it runs."""
    return f"{sides.deployment.layout.base}/migrate.lock"


async def _prepare_old(sides: Sides) -> None:
    """Configures the old server to replicate from the deployment, and never to be promoted by a Sentinel."""
    await disable_failover(sides)
    if not sides.migration.settings:
        await sides.store(settings=await config_get(sides.old.client, _CHANGED_SETTINGS))
    # A replica deletes its keys before it loads a snapshot, even one that it cannot read. With the value "swapdb", it
    # deletes them only after it has loaded the snapshot.
    safe_load = {} if can_full_sync(sides) else {"repl-diskless-load": "swapdb"}
    settings = {} if why_incompatible(sides) else replication_login(sides) | safe_load
    await config_set(sides.old.client, {**settings, "replica-priority": "0"})


async def reset_old_settings(sides: Sides) -> None:
    """Restores the settings that the old server had before the cutover."""
    if not sides.migration.settings:
        return
    await config_set(sides.old.client, sides.migration.settings)
    await save_old_config(sides)
    await sides.store(settings={})


async def reset_new_settings(sides: Sides) -> None:
    """Restores the new server's normal settings.

    A Cluster then forgets the old server. Sentinels resume monitoring the new server.
    """
    await sides.save_settings(sides.disk_settings)
    normal = {**sides.new_node.settings, **sides.disk_settings}
    await config_set(sides.new.client, {name: normal[name] for name in sides.replica_settings})
    if sides.into_cluster:
        await forget_old_server(sides)
    await sides.deployment.fleet.call(sides.new_node, "CONFIG", "REWRITE")
    if sides.state.desired.sentinels:
        # A Sentinel reads the list of replicas when it starts monitoring, and then only every ten seconds. So first
        # wait up to two seconds for the replicas to connect.
        replicas = len(sides.state.desired.servers)  # the other new servers, and the old one
        for _ in range(100):
            if int((await replication_info(sides.new))["connected_slaves"]) >= replicas:
                break
            await asyncio.sleep(0.02)
        await sides.run_step(
            Step("monitor", "watch-again", "", args={"primary": sides.new_node.name, "keep": True})
        )


async def _disconnect_clients(sides: Sides) -> list[str]:
    """Lists and disconnects the old server's clients: many libraries look up the primary only when they reconnect."""
    clients = []
    for node in sides.old_primaries.nodes:
        text = replies.text(await node.client.call("CLIENT", "LIST", "TYPE", "normal"))
        own_id = str(await node.client.call("CLIENT", "ID"))
        for line in text.splitlines():
            info = replies.client_fields(line)
            if info["id"] != own_id and not info.get("name", "").startswith("sentinel-"):
                clients.append(info["addr"] + (f" ({info['name']})" if info.get("name") else ""))
        await node.client.pipeline([("CLIENT", "KILL", "TYPE", "normal")])  # managed services can refuse it
    return clients
