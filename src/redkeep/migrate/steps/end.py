"""Ends a migration. The option --finish keeps the new deployment, and the option --cancel keeps the old server."""

from __future__ import annotations

from redkeep.errors import RefusedError
from redkeep.messages import tr
from redkeep.migrate.control import config_get, config_set, delete_all, replication_info
from redkeep.migrate.replication.crashes import remove_append_only_file, write_to_disk
from redkeep.migrate.replication.link import stop_reconnecting
from redkeep.migrate.replication.replicate import promote_new, set_old_role
from redkeep.migrate.replication.tls import close_tunnels
from redkeep.migrate.sides import Sides
from redkeep.migrate.steps.fence import blocked_writes, choose_fence, save_fence, stop_writes
from redkeep.migrate.steps.lockout import let_in, lock_out
from redkeep.migrate.steps.notices import end_false_notices
from redkeep.migrate.steps.proxies import leave_old_server
from redkeep.migrate.steps.sentinels import remove_monitor, warn_about_old_members
from redkeep.migrate.steps.settings import reset_old_settings
from redkeep.migrate.steps.undo import remove_undo
from redkeep.model.advice import Run, for_each
from redkeep.model.events import Note
from redkeep.model.health import as_text
from redkeep.model.plan import Step
from redkeep.planning.desired import DesiredNode
from redkeep.planning.failover.switchover import NOWHERE
from redkeep.planning.migrate.texts import meaning
from redkeep.planning.provision import has_lost_its_files, lost_files_problem
from redkeep.run.migrate.relay import relays_in_use, remove_relay
from redkeep.run.migrate.storing import forget_migration
from redkeep.wire import replies


async def _require_no_follower(sides: Sides) -> None:
    """An old server that stays a replica would load the next, empty deployment at this address."""
    migration = sides.migration
    if sides.accept_loss or migration.copied or migration.has_sentinels or sides.facts.new != "primary":
        return
    for line in replies.replica_lines(await replication_info(sides.new)):
        if line.lag <= 1 and not sides.state.desired.at(line.address):
            named = migration.source if migration.relay else f"redis://{line.address}"
            raise RefusedError(
                tr(
                    "{reason}, but a server outside the deployment replicates from it",
                    reason=sides.facts.old_detail,
                ),
                where=str(line.address),
                next=tr(
                    "if that is the old server: {migrate}. Otherwise: {finish}",
                    migrate=Run("migrate", named),
                    finish=Run("migrate", "--finish", "--accept-loss").conditional,
                ),
            )


async def may_finish(sides: Sides) -> None:
    if sides.old_error:
        await _require_no_follower(sides)
        warning = tr(
            "warning: {reason}, so the old server was not checked for writes since --cut-over",
            reason=sides.facts.old_detail,
        )
        sides.emit(Note(warning))
    else:
        if problem := sides.facts.found.late_writes:
            sides.warn(problem)
        await warn_about_old_members(sides)
    _warn_about_hosts(sides)
    detail = tr("The old server keeps its data. There is no way back to it after this.")
    if sides.deployment.old_server:
        detail += tr(" The proxies of the endpoint close their connections once.")
    await sides.confirm(tr("end the migration from {source}?", source=sides.migration.source), detail)


async def begin_finish(sides: Sides) -> None:
    await sides.store(ending="finish")


async def may_keep_copy(sides: Sides) -> None:
    """For making the deployment the primary without a cutover."""
    found = sides.facts.found
    count, reason = (
        found.copy_keys or 0,
        found.loss or (sides.facts.old_detail if sides.old_error else meaning(sides.facts)),
    )
    changes = [
        tr(
            "they must use the deployment, which lacks all writes since the copy was last updated. They must not use "
            "the old server again: if it comes back, it accepts writes too"
        )
        if sides.old_error
        else tr("they must use the deployment, which lacks their latest writes to the old server")
    ]
    if not sides.old_error:
        changes.append(
            tr("the server at {source} refuses their writes from then on", source=sides.migration.source)
        )
    _warn_about_hosts(sides)
    if count < sides.migration.keys:
        had = tr(
            "the old server had {keys:,} at the last {migrate}",
            keys=sides.migration.keys,
            migrate=Run("migrate"),
        )
        sides.emit(Note(tr("warning: the copy has {count:,} keys, but {had}", count=count, had=had)))
    if sides.migration.copied:
        sides.emit(
            Note(tr("warning: the copy lacks all writes since the last redkeep migrate that copied keys"))
        )
    text = tr(
        "end the migration from {source}, and keep the copy of its {count:,} keys?",
        source=sides.migration.source,
        count=count,
    )
    detail = tr(
        "{reason}. The deployment accepts writes from then on.", reason=reason[0].upper() + reason[1:]
    )
    await sides.confirm(text, detail, changes)


async def begin_keep(sides: Sides) -> None:
    await stop_reconnecting(sides)
    await remove_undo(sides)
    await sides.store(phase="moved", ending="keep")


async def fence_old(sides: Sides) -> None:
    if sides.old_error:
        return
    async with sides.only_warn(tr("the old server still accepts writes")):
        if await blocked_writes(sides) != "all":
            await stop_writes(sides, await choose_fence(sides), undo=False)
        await save_fence(sides)


async def detach_old(sides: Sides) -> None:
    if not sides.old_error:
        await set_old_role(sides, *NOWHERE)  # as a replica of an unused address, it refuses writes
        await reset_old_settings(sides, read_only=True)
        await remove_monitor(sides)
    # Otherwise the new Sentinels would make the old server a replica again.
    for node in sides.state.desired.sentinels:
        await sides.run_step(Step("reset", "reset-sentinel", node.host, node.name))


async def leave_old(sides: Sides) -> None:
    sides.report(phase="finished", way_back=False)
    if not sides.old_error:
        async with sides.only_warn(tr("it is not proven that the old server refuses writes")):
            sides.report(blocked=await blocked_writes(sides))
    await leave_old_server(sides.deployment, sides.state)


async def may_cancel(sides: Sides) -> None:
    _warn_about_hosts(sides)
    if await _has_own_keys(sides):
        await may_forget(sides)
        return
    detail = tr("Applications keep using the old server.")
    if sides.old_error:
        detail = tr("This might be the only copy: {reason}.", reason=sides.facts.old_detail)
    if sides.facts.closed and sides.migration.ending:
        detail += tr(" The writes that --abandon has given up are deleted too.")
    text = tr(
        "cancel the migration from {source}, and delete the copy of its keys?", source=sides.migration.source
    )
    await sides.confirm(text, detail)


async def _has_own_keys(sides: Sides) -> bool:
    """Whether the new server has accepted writes as a primary, while it should have been a replica."""
    if sides.migration.ending or sides.migration.copied or sides.facts.new != "primary":
        return sides.migration.ending == "leave"
    await sides.new_primaries.refresh()
    info = sides.new.info
    just_promoted = int(info["master_repl_offset"]) + 1 == int(info["second_repl_offset"])
    was_copy = any(
        info["master_replid2"] == old.info.get("master_replid") for old in sides.old_primaries.nodes
    )
    return bool(sides.new_primaries.databases) and not (just_promoted and was_copy)


async def begin_cancel(sides: Sides) -> None:
    sides.report(phase="cancelled")
    await sides.store(ending="leave" if await _has_own_keys(sides) else "cancel")
    await stop_reconnecting(sides)


async def delete_copy(sides: Sides) -> None:
    await lock_out(sides)
    if not sides.migration.copied:
        await promote_new(sides)
    async with sides.open_copy() as copy:
        for node in copy.nodes:
            required = await config_get(node.client, ["min-replicas-to-write"])
            await config_set(node.client, dict.fromkeys(required, "0"))
            await delete_all(node.client)
            await config_set(node.client, required)
    if sides.into_cluster and not sides.migration.copied:  # the next redkeep apply assigns the hash slots
        await sides.new.client.call("CLUSTER", "RESET", "HARD")


async def may_forget(sides: Sides) -> None:
    sides.report(phase="cancelled")
    sides.warn(tr("the deployment's keys are not deleted, because they might not be a copy"))
    text = tr("end the migration from {source}?", source=sides.migration.source)
    await sides.confirm(text, tr("Applications keep using the old server."))


def _warn_about_lost_files(sides: Sides) -> list[DesiredNode]:
    """Returns the servers that only ``apply`` can make save again. It waits for the end of the migration."""
    desired, observed = sides.state.desired, sides.state.observed
    nodes = [node for node, _ in desired.answering_servers(observed) if has_lost_its_files(node, observed)]
    for node in nodes:
        sides.warn(as_text(*lost_files_problem(node)))
    return nodes


async def forget(sides: Sides) -> None:
    if sides.facts.missing != "removed":
        await sides.job.remove()
        if sides.migration.ending == "cancel":
            await end_false_notices(sides)
        await write_to_disk(sides, without=_warn_about_lost_files(sides))
        await remove_append_only_file(sides)
    await close_tunnels(sides)
    await let_in(sides)  # last, because a repeated --cancel deletes all keys again
    await forget_migration(sides.deployment)
    if (relay := sides.migration.relay) and relay not in relays_in_use(sides.deployment):
        await remove_relay(sides.deployment, relay)


def _warn_about_hosts(sides: Sides) -> None:
    if missing := sides.missing_hosts:
        warning = tr(
            "warning: these hosts do not answer, so the migration ends without them: {hosts}. When they are "
            "back, run {apply}. If they are lost, replace them in the deployment file, then: {command}",
            hosts=", ".join(missing),
            apply=Run("apply"),
            command=Run("apply", *for_each("--lost", missing)).conditional,
        )
        sides.emit(Note(warning))
