"""Swaps the roles of the old server and the new server, for ``redkeep migrate --cut-over`` and ``--back``.

``cutover.sh`` does the swap on a host. The record says before and after it which swap runs.
"""

from __future__ import annotations

import shlex
import time
from dataclasses import replace

from redkeep.errors import EngineError, RedkeepError, RefusedError
from redkeep.hosts.detach import detached
from redkeep.hostscripts import script
from redkeep.messages import tr
from redkeep.messages.recognition import recognized
from redkeep.migrate.checks.lateusers import late_user_changes
from redkeep.migrate.checks.lostkeys import refuse_lost_keys, remember_old_server
from redkeep.migrate.checks.marks import take_mark
from redkeep.migrate.checks.modules import require_modules
from redkeep.migrate.checks.requirements import check_databases, check_room, require_readable
from redkeep.migrate.checks.sameserver import require_named_members
from redkeep.migrate.control import (
    config_set,
    is_primary,
)
from redkeep.migrate.copy.verify import skipped_commands
from redkeep.migrate.oldside import OldSide
from redkeep.migrate.replication.crashes import (
    start_sentinels,
    write_to_disk,
)
from redkeep.migrate.replication.link import SyncFailed, start_reconnecting, stop_reconnecting, wait_for_sync
from redkeep.migrate.replication.replicate import (
    compare_sides,
    may_rewrite_old,
    prepare_as_replica,
    replicate_from_old,
    set_old_role,
    stop_monitoring,
)
from redkeep.migrate.replication.rollback import (
    can_full_sync,
    replicate_from_new,
    why_incompatible,
    why_no_rollback,
)
from redkeep.migrate.replication.skipped import (
    Repair,
    allow_new_writes,
    old_server_is_equal,
    send_to_old_replicas,
    stop_writes_and_repair,
)
from redkeep.migrate.replication.tls import local_addresses, new_address, open_tunnels
from redkeep.migrate.sides import Sides
from redkeep.migrate.steps.clients import disconnect_clients
from redkeep.migrate.steps.copyswap import verify_copied
from redkeep.migrate.steps.fence import blocked_writes
from redkeep.migrate.steps.front import cutover_changes, hold_connections, password_problem, require_front
from redkeep.migrate.steps.notices import end_false_notices
from redkeep.migrate.steps.oldfiles import keep_old_files, warn_of_snapshot
from redkeep.migrate.steps.pause import pause_through_proxies
from redkeep.migrate.steps.sentinels import check_redirection, warn_about_old_members
from redkeep.migrate.steps.settings import (
    AS_REPLICA,
    prepare_old,
    reset_new_settings,
    restore_old,
    stop_replicating,
)
from redkeep.model.advice import Run
from redkeep.model.engine.versions import Capability
from redkeep.model.hostfiles import RemoteFile
from redkeep.planning.failover.switchover import NOWHERE
from redkeep.planning.hostfiles.acl import ADMIN
from redkeep.planning.hostfiles.gate import shell_variables
from redkeep.planning.migrate.facts import IMPOSSIBLE_REPLICA_COUNT
from redkeep.planning.migrate.texts import advice
from redkeep.planning.provision import has_lost_its_files
from redkeep.run.observing import current_state
from redkeep.run.waiting import wait_for

_SWAP_DETAIL = tr(
    "Writes stop for a moment. No acknowledged write is lost. The current primary becomes a read-only replica."
)
#: Timeout for cutover.sh. The timeouts inside the script are shorter.
_TIMEOUT_S = 60.0


async def compare(sides: Sides) -> None:
    await require_named_members(sides)
    await require_front(sides)
    await sides.lead_proxies()
    await open_tunnels(sides, restart=False)
    await sides.old_primaries.refresh()
    await check_databases(sides)
    await keep_old_files(sides)  # it might have restarted since the first step
    await replicate_from_old(sides)
    await require_readable(sides)
    await check_room(sides, back=False)
    sides.skipped = await skipped_commands(sides.new)
    sides.result = await compare_sides(sides)
    if sides.result.different:
        sides.found(keys_differ=True)
    else:
        await write_to_disk(sides)
        await end_false_notices(sides)


async def may_swap(sides: Sides) -> None:
    detail, changes = _SWAP_DETAIL, await late_user_changes(sides)
    if reason := await why_no_rollback(sides):
        changes.append(tr("they cannot return to the old server: {reason}", reason=reason))
    elif not can_full_sync(sides):
        detail += tr(
            " {old} cannot load a snapshot from {new}."
            " So --back works only while the old server stays connected, and gets each new write.",
            old=sides.old.engine.name,
            new=sides.new.engine.name,
        )
    await warn_of_snapshot(sides)
    await sides.confirm_cutover(detail, [*await cutover_changes(sides), *changes])


async def swap(sides: Sides) -> None:
    await refuse_lost_keys(sides, sides.new_as_source)  # the question might have waited for long
    await check_room(sides, back=False)
    await require_modules(sides)
    await require_front(sides)
    async with pause_through_proxies(sides):
        await prepare_old(sides)
        await sides.store(phase="cut-over", moved_at=time.time())
        await stop_reconnecting(sides)
        sides.report(writes_held_ms=await _swap_roles(sides, back=False, skipped=sides.skipped))
        await verify(sides)


async def complete_swap(sides: Sides) -> None:
    """An earlier command has promoted the new server."""
    await start_sentinels(sides)
    await open_tunnels(sides, restart=False)
    await _swap_roles(sides, back=False)
    await keep_new(sides)


async def verify(sides: Sides) -> None:
    """Makes sure that the old server follows and refuses writes, and disconnects its clients."""
    async with sides.only_warn(tr("the passwords of the two sides were not compared")):
        await password_problem(sides)
    if sides.migration.copied:
        await verify_copied(sides)
        return
    await reset_new_settings(sides)
    await sides.settle("moved")
    sides.report(phase="cut-over", way_back=False)
    async with sides.only_warn(tr("the old server does not replicate from the deployment")):
        await open_tunnels(sides, restart=False)
        sides.report(way_back=await replicate_from_new(sides))
    async with sides.only_warn(tr("it is not proven that the old server refuses writes")):
        await config_set(sides.old.client, AS_REPLICA)
        sides.report(blocked=await blocked_writes(sides))
        await sides.store(mark=await take_mark(sides.old_primaries, with_keys=False))
    await warn_about_old_members(sides)
    async with sides.only_warn(tr("the old server's clients were not disconnected")):
        sides.report(client_details=await disconnect_clients(sides))
    await check_redirection(sides)


async def compare_back(sides: Sides) -> None:
    await open_tunnels(sides, restart=False)
    await replicate_from_new(sides)
    try:
        await wait_for_sync(sides.old, sides.new, sides.emit)
    except SyncFailed as error:
        await set_old_role(sides, *NOWHERE)  # ends its attempts
        error.next = advice(replace(sides.facts, no_way_back=error.what), "back", error.next)
        raise
    await check_room(sides, back=True)
    await config_set(sides.old.client, AS_REPLICA)
    sides.skipped, started = await skipped_commands(sides.old), time.monotonic()
    if not await old_server_is_equal(sides) or sides.skipped != await skipped_commands(sides.old):
        sides.repair_seconds = time.monotonic() - started


async def may_return(sides: Sides) -> None:
    detail = tr(
        "{old} could not run some writes of {new}, or keys changed while they were compared. "
        "Writes fail until all keys are compared again and those that differ are copied, "
        "for at least {seconds} s. No acknowledged write is lost.",
        old=sides.old.engine.name,
        new=sides.new.engine.name,
        seconds=max(1, round(sides.repair_seconds or 0)),
    )
    await password_problem(sides)
    await sides.confirm_cutover(_SWAP_DETAIL if sides.repair_seconds is None else detail, [], back=True)


async def swap_back(sides: Sides) -> None:
    await check_room(sides, back=True)  # the question might have waited for long
    await require_front(sides)
    async with pause_through_proxies(sides):
        await _return(sides)


async def _return(sides: Sides) -> None:
    await sides.store(phase="back", node=sides.new_node.name)
    await _check_no_failover(sides)
    equal = sides.repair_seconds is None and sides.skipped == await skipped_commands(sides.old)
    stopped = time.monotonic()
    repair = Repair([], sides.skipped) if equal else await stop_writes_and_repair(sides)
    await stop_monitoring(sides)
    await prepare_as_replica(sides)
    pause_ms = await _swap_roles(sides, back=True, skipped=repair.skipped)
    pause_ms = pause_ms if equal else int((time.monotonic() - stopped) * 1000)
    sides.report(writes_held_ms=pause_ms, repaired=len(repair.keys))
    await _note_return(sides)
    await send_to_old_replicas(sides, repair.keys)


async def complete_return(sides: Sides) -> None:
    """An earlier command has promoted the old server."""
    await open_tunnels(sides, restart=False)
    await prepare_as_replica(sides)
    await _swap_roles(sides, back=True)
    await _note_return(sides)


async def _note_return(sides: Sides) -> None:
    if not sides.into_cluster:
        await allow_new_writes(sides)  # it is a replica now
    await remember_old_server(sides)
    await sides.settle("following", mark={}, moved_at=0)


async def keep_old(sides: Sides) -> None:
    """Undoes a swap that has not promoted the new server."""
    await set_old_role(sides, "NO", "ONE")
    await sides.settle("following", moved_at=0)
    await restore_old(sides)


async def keep_new(sides: Sides) -> None:
    """Undoes a return that has not promoted the old server."""
    await start_sentinels(sides)
    await _check_no_failover(sides)
    await stop_replicating(sides)
    await sides.settle("moved")


async def _keep_roles(sides: Sides, *, back: bool) -> None:
    if back:
        await keep_new(sides)
    else:
        await keep_old(sides)
        await start_reconnecting(sides)


async def wait_for_script(sides: OldSide) -> None:
    if not isinstance(sides, Sides) or not sides.reaches_new_host:
        return
    lock, host = shlex.quote(_lock_path(sides)), sides.new_host

    async def has_ended() -> bool:
        return (await host.run(f"[ ! -e {lock} ] || flock -n {lock} true", check=False)).ok

    async with sides.kept_alive():
        if not await wait_for(
            tr("the change of roles of an earlier command"), has_ended, stalled_after=_TIMEOUT_S
        ):
            raise EngineError(
                tr("a step of the migration is running"), where=host.name, next=tr("repeat the command")
            )


async def _check_no_failover(sides: Sides) -> None:
    """Refuses if the Sentinels have promoted another server meanwhile: that server would remain a primary."""
    if sides.into_cluster:
        return
    views = (await current_state(sides.deployment, sides.state)).observed.views
    others = [name for name, view in views.items() if view.role == "primary" and name != sides.new_node.name]
    if others:
        await sides.settle("moved")
        raise RefusedError(
            tr("another server has become the primary meanwhile"),
            where=others[0],
            next=Run("migrate", "--back"),
        )


async def _swap_roles(sides: Sides, *, back: bool, skipped: str = "") -> int:
    """Runs ``cutover.sh`` and returns the milliseconds without writes. If ``back`` is true, promotes the old server.

    ``skipped`` is the result of ``skipped_commands`` from before the keys were compared.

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
        "MUST_SAVE": "yes" if back and not has_lost_its_files(sides.new_node, sides.state.observed) else "",
        "UNSAVED": "" if await may_rewrite_old(sides) else "TO" if back else "FROM",
        "SKIPPED": skipped,
        "LOCK": _lock_path(sides),
        "COMPLETE": "yes",
    }
    path, stdin = f"{deployment.layout.base}/bin/cutover", shell_variables(values).encode()
    await sides.new_host.write([RemoteFile(path, script("migrate/cutover").encode(), 0o755)])
    try:
        await hold_connections(sides)
    except RedkeepError:
        if not await is_primary(sides.old if back else sides.new):  # applications could not follow the swap
            await _keep_roles(sides, back=back)
            raise
    result = await sides.new_host.run(f"exec {detached(path, wait=True)}", stdin=stdin, timeout=_TIMEOUT_S)
    outcome, _, rest = result.stdout.strip().partition(" ")
    if outcome == "moved":
        return int(rest)
    if outcome == "back":
        await _keep_roles(sides, back=back)
        raise RefusedError(
            tr("the primary was not changed: {reason}", reason=recognized(rest)),
            where=sides.new_node.name,
            next=tr(
                "repeat the command, which compares the keys again; if possible, when there are fewer writes"
            ),
        )
    sides.unsure = True
    raise EngineError(
        tr(
            "it is not certain which server is the primary: {reason}",
            reason=recognized(rest) or result.stderr.strip(),
        ),
        where=f"{sides.old.name}, {sides.new_node.name}",
        next=tr("make sure that both servers run, then repeat the command to finish the change"),
    )


def _lock_path(sides: Sides) -> str:
    """``cutover.sh`` holds this lock while it runs."""
    return f"{sides.deployment.layout.base}/migrate.lock"
