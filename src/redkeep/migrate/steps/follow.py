"""``redkeep migrate SOURCE``: checks both sides, lists what applications will notice, and copies the keys."""

from __future__ import annotations

from dataclasses import replace

from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.migrate.checks.behaviour import behaviour_warnings, changed_settings, write_settings
from redkeep.migrate.checks.compatibility import application_warnings
from redkeep.migrate.checks.firstlook import first_counts
from redkeep.migrate.checks.lostkeys import refuse_lost_keys, remember_old_server
from redkeep.migrate.checks.modules import require_only_keys
from redkeep.migrate.checks.requirements import (
    check_address,
    check_before_start,
    check_databases,
    check_no_open_slots,
)
from redkeep.migrate.checks.sameserver import require_named_members
from redkeep.migrate.container.services import compose_edit
from redkeep.migrate.copy.bycopy import pause_seconds
from redkeep.migrate.copy.keysteps import Json, KeySteps, compare_result
from redkeep.migrate.copy.keywork import first_step, require_storable
from redkeep.migrate.oldside import Choices
from redkeep.migrate.replication.crashes import remove_append_only_file
from redkeep.migrate.replication.replicate import (
    following_result,
    replica_result,
    replicate_and_compare,
    replicate_from_old,
)
from redkeep.migrate.replication.tls import open_tunnels
from redkeep.migrate.result import Change, MigrationResult
from redkeep.migrate.sides import Sides
from redkeep.migrate.steps.front import direct_clients, front_changes, require_front, stand_in_front
from redkeep.migrate.steps.lockout import lock_out
from redkeep.migrate.steps.oldfiles import keep_old_files, warn_of_snapshot
from redkeep.migrate.steps.settings import stop_replicating
from redkeep.model.events import Note, question
from redkeep.model.modules.makersdata import ONLY_KEYS, SEARCH
from redkeep.run.migrate.observing import folder_of
from redkeep.state.unfinished import FIRST_STEP


async def check_requirements(sides: Sides) -> None:
    """Chooses the method. Raises ``RefusedError`` if the migration is not possible."""
    choices = sides.choices
    check_address(sides)
    await require_named_members(sides)
    await first_counts(sides)  # before the first script or setting
    await check_no_open_slots(sides)
    changes = await changed_settings(sides)
    sides.report(settings=changes)
    if await _offer_settings(sides, changes, choices):
        sides.found(settings_written=True)
        sides.report(phase="settings-written", under_way=sides.resumed)
        return
    if sides.resumed:
        await check_databases(sides)
        if sides.migration.copied or choices.by_copy:
            await require_only_keys(sides)
    else:
        sides.why_no_replication = await check_before_start(sides, by_copy=choices.by_copy)
        sides.migration = replace(sides.migration, copied=bool(sides.why_no_replication))
    users = [change.user for change in changes if change.user]
    # Later runs skip this, except with --sample: the old server's command statistics then include Redkeep's scripts.
    if choices.sample_seconds or not sides.resumed:
        warnings = [
            *await application_warnings(sides, choices.sample_seconds),
            *await behaviour_warnings(sides),
        ]
        for warning in warnings:
            sides.warn(warning)
        sides.migration = replace(
            sides.migration, warnings=[*warnings, *(c.text for c in changes)], named_users=users
        )
    elif added := [c.text for c in changes if c.text not in sides.migration.warnings]:
        sides.migration = replace(
            sides.migration,
            warnings=[*sides.migration.warnings, *added],
            named_users=sorted({*users, *(sides.migration.named_users or ())}),
        )


async def _offer_settings(sides: Sides, changes: list[Change], choices: Choices) -> bool:
    """Lists the settings that differ. Returns whether the command ends here, because of the deployment file."""
    file, writable = sides.deployment.file, [change for change in changes if change.line]
    if changes:
        lines = [
            tr("Applications will notice these differences. The indented lines are for {file}:", file=file)
        ]
        for change in changes:
            lines += [f"  {change.text}", *([f"      {change.line}"] if change.line else [])]
        sides.emit(
            Note(
                "\n".join(
                    lines if writable else [tr("Applications will notice these differences:"), *lines[1:]]
                )
            )
        )
    wanted = choices.write_settings == "yes"
    if writable and choices.write_settings == "ask" and not sides.resumed:
        wanted = await sides.ask(question(tr("write these lines into {file}?", file=file)))
    elif writable and not wanted:
        sides.emit(Note(tr("To write these lines into the file, run this command with --write-settings.")))
    if wanted:
        write_settings(file, writable)
    return wanted


async def may_begin(sides: Sides) -> None:
    why_no_replication = sides.why_no_replication
    count = sum(sides.old_primaries.databases.values())
    text = tr(
        "copy {count:,} keys from {source}, and keep the copy up to date?",
        count=count,
        source=sides.migration.source,
    )
    detail = tr(
        "This step does not affect applications. The old server sends one full copy, as to any replica."
    )
    if why_no_replication:
        note = tr(
            "Keys are copied one by one, without replication from the old server: {reason}.",
            reason=why_no_replication,
        )
        sides.emit(Note(note))
        text = tr("copy {count:,} keys from {source}?", count=count, source=sides.migration.source)
        detail = tr(
            "Applications are not affected. Later, writes must stop while --cut-over copies the last changes."
        )
    elif names := sorted({module.name for module in sides.state.desired.modules} - ONLY_KEYS - SEARCH):
        sides.emit(
            Note(
                tr(
                    "If the deployment has data of {modules} outside keys, that is replaced.",
                    modules=listed(names),
                )
            )
        )
    await require_front(sides)
    await warn_of_snapshot(sides)
    if (found := sides.container) and not found.container.is_kept(await folder_of(sides.old.client) + "/"):
        sides.warn(
            tr("the container's keys are on no lasting volume: run no docker compose down before --finish")
        )
    if relay := sides.migration.relay:
        detail += tr(
            " Until the migration ends, the new Redis reaches the container through port {port} of {host}.",
            port=relay.port,
            host=relay.host,
        )
    await sides.confirm(text, detail, await front_changes(sides))


async def change_to_copy(sides: Sides) -> None:
    await lock_out(sides)
    await stop_replicating(sides)
    await remove_append_only_file(sides)
    await sides.store(copied=True)


async def first_copy(sides: Sides) -> None:
    await sides.store()  # the warnings
    await keep_old_files(sides)
    await stand_in_front(sides)
    before = sides.result
    sides.result = replace(await _copy(sides), settings=before.settings, other_password=before.other_password)
    if sides.container:
        sides.report(compose=await compose_edit(sides, await direct_clients(sides)))


async def follow_again(sides: Sides) -> None:
    """After --back."""
    sides.report(phase="back")
    if not sides.migration.copied:
        await sides.lead_proxies()
        await open_tunnels(sides, restart=False)
        await keep_old_files(sides)
        await replicate_from_old(sides)


async def _copy(sides: Sides) -> MigrationResult:
    answer = await _follow_earlier_run(sides) if sides.resumed else None
    if not sides.migration.copied:
        if answer is not None:
            return await replica_result(sides, answer)
        await open_tunnels(sides, restart=True)
        return await replicate_and_compare(sides)
    if answer is None:
        await lock_out(sides)
        async with sides.open_copy() as target:
            await refuse_lost_keys(sides, target)
            if sides.resumed:
                await require_storable(sides, target)
        await remember_old_server(sides)
        answer = await first_step(sides, KeySteps.first_copy)
    result = following_result(sides, compare_result(answer), await pause_seconds(sides, answer) * 1000)
    return replace(result, follows_changes=bool(answer["follows"]))


async def _follow_earlier_run(sides: Sides) -> Json | None:
    """Returns the result of the first step's job, if it is still running."""
    view = await sides.job.look()
    if not view.running or view.about != FIRST_STEP:
        return None
    note = tr(
        "An earlier command has begun this work, and it still runs on {host}.", host=sides.new_node.host
    )
    sides.emit(Note(note))
    async with sides.kept_alive():
        return dict(await sides.job.follow(sides.emit))
