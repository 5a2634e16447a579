"""Ends a migration. The option --finish keeps the new deployment, and the option --cancel keeps the old server."""

from __future__ import annotations

from pathlib import Path

from redkeep.errors import RefusedError
from redkeep.migrate.bycopy import allow_writes, delete_copy
from redkeep.migrate.crashes import remove_append_only_file, write_to_disk
from redkeep.migrate.cutover import reset_new_settings, reset_old_settings
from redkeep.migrate.migration import Sides, delete_all, is_primary, open_sides, replication_info
from redkeep.migrate.oldsentinels import enable_failover, remove_monitor
from redkeep.migrate.replicate import MigrationResult, become_replica, promote
from redkeep.migrate.tls import close_tunnels
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, Emit, Note
from redkeep.model.plan import Step
from redkeep.planning.switchover import NOWHERE
from redkeep.state.unfinished import MIGRATE


async def finish(spec: Spec, file: Path, *, approve: Approve, emit: Emit) -> MigrationResult:
    """Ends the migration. After this, applications cannot return to the old server."""
    async with open_sides(spec, file, approve, emit, ending=True) as sides:
        source, copied = sides.migration.source, sides.migration.copied
        old_answers = bool(sides.old_primaries.nodes)
        if sides.migration.phase == "moved":
            if old_answers and not copied and sides.old.info["role"] == "master":
                text = "warning: the old server is a primary again, and might have writes that the deployment lacks"
                emit(Note(text))
            detail = (
                "The old server keeps its data and refuses writes. There is no way back to it after this."
            )
            await sides.confirm(f"end the migration from {source}?", detail)
            if old_answers and not copied:
                # As a replica of an unused address, the old server refuses writes.
                await become_replica(sides.old, NOWHERE.host, NOWHERE.port)
                await reset_old_settings(sides)
                await remove_monitor(sides)
            # Reset the new Sentinels. Otherwise they would make the old server a replica again.
            if not copied:
                for node in sides.state.desired.sentinels:
                    await sides.run_step(Step("reset", "reset-sentinel", node.host, node.name))
        elif old_answers and sides.migration.phase == "following":
            raise RefusedError(
                "applications still use the old server",
                where=source,
                next="first run redkeep migrate --cut-over; or cancel the migration: redkeep migrate --cancel",
            )
        elif old_answers:
            raise RefusedError(
                "a change of roles was interrupted",
                where=source,
                next="redkeep migrate --cut-over completes it; redkeep migrate --back undoes it",
            )
        elif (await replication_info(sides.new)).get("master_link_status") == "up":
            raise RefusedError(
                "this address does not answer, but the old server still runs: the deployment replicates from it",
                where=source,
                next="start its Sentinel, then redkeep migrate --cut-over; or stop the old server, then try again",
            )
        else:  # without the old server, neither --cut-over nor --back can resume
            detail = "The old server does not answer. The deployment accepts writes from then on."
            applications = ["they must not use the old server again: if it comes back, it accepts writes too"]
            text = f"end the migration from {source}, and keep the copy of its keys?"
            await sides.confirm(text, detail, applications)
            if not copied:
                if not await is_primary(sides.new):
                    await promote(sides, sides.new)
                await reset_new_settings(sides)
        await _clean_up(sides)
        return MigrationResult("finished", source, copied=copied)


async def cancel(spec: Spec, file: Path, *, approve: Approve, emit: Emit) -> MigrationResult:
    """Cancels the migration. The old server stays the primary, and the deployment is emptied."""
    async with open_sides(spec, file, approve, emit, ending=True) as sides:
        source = sides.migration.source
        if not sides.old_primaries.nodes:
            raise RefusedError(
                "the old server does not answer, and the deployment may have the only copy of its keys",
                where=source,
                next="redkeep migrate --finish keeps the keys",
            )
        if sides.migration.copied and sides.migration.phase == "cut-over":
            await allow_writes(sides)
        if sides.migration.phase != "following":
            raise RefusedError(
                "the new deployment may have writes that the old server lacks",
                where=source,
                next="redkeep migrate --back returns to the old server; then --cancel cancels the migration",
            )
        detail = "Applications keep using the old server."
        text = f"cancel the migration from {source}, and delete the copy of its keys?"
        await sides.confirm(text, detail)
        if sides.migration.copied:
            await delete_copy(sides)
        else:
            await reset_old_settings(sides)
            await enable_failover(sides)
            if not await is_primary(sides.new):  # a primary keeps its keys: applications might use it
                await promote(sides, sides.new)
                await delete_all(sides.new.client)
                if sides.into_cluster:  # the next redkeep apply assigns the hash slots
                    await sides.new.client.call("CLUSTER", "RESET", "HARD")
            await reset_new_settings(sides)
        await _clean_up(sides)
        return MigrationResult("cancelled", source, copied=sides.migration.copied)


async def _clean_up(sides: Sides) -> None:
    await write_to_disk(sides)
    await remove_append_only_file(sides)
    await sides.deployment.unfinished.put(MIGRATE, None)
    await close_tunnels(sides)
