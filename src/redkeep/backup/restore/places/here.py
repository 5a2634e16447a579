"""A restore whose keys pass through the operator's computer: into a file, or if the hosts cannot do the work."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from dataclasses import dataclass
from typing import Any

from redkeep.backup.absenthosts import start_guard
from redkeep.backup.backups import Backup
from redkeep.backup.create import host_for, take_while_locked
from redkeep.backup.download import needs_redis, temporary_folders
from redkeep.backup.expired import KeyCounts
from redkeep.backup.hosts import record_owner, script_on
from redkeep.backup.owners import Owner
from redkeep.backup.restore.fill.keys import Part, download_all
from redkeep.backup.restore.guards import Examination
from redkeep.backup.restore.request import (
    Copied,
    Restored,
    RestorePlan,
    SavedFile,
)
from redkeep.backup.restore.steps import run_steps
from redkeep.backup.safetycopy import empty_server, keep_only_overwritten, save_to_file
from redkeep.keys.lockout import close_files, reopen_if_abandoned
from redkeep.keys.primaries import Primaries
from redkeep.keys.savedvalues import SavedValues, unpack
from redkeep.keys.tempserver import binary_at
from redkeep.model.events import Approval, Approve, Emit
from redkeep.model.slots import pattern_slot
from redkeep.model.state.missedchanges import Missed
from redkeep.planning.backup.restore import REQUEST_KEY
from redkeep.planning.derive import State
from redkeep.run.observing import current_state
from redkeep.run.session import Session


async def restore_here(
    origin: Session,
    state: State,
    deployment: Session,
    target: Primaries | None,
    plan: RestorePlan,
    approve: Approve,
    emit: Emit,
) -> Restored:
    """The caller holds the lock. ``state`` is that of ``origin``. ``target`` is ``None`` for a restore into a file."""
    options, chosen = plan.options, plan.backup
    async with contextlib.AsyncExitStack() as stack:
        folders = stack.enter_context(
            temporary_folders(deployment.local_state.folder, chosen, pattern_slot(options.match))
        )
        await download_all(chosen, folders, lambda each: script_on(origin, host_for(state, each)), emit)
        of_redis = any(map(needs_redis, folders.values()))
        binary = await binary_at(options.server, emit, "redis" if of_redis else "valkey")
        if target is None:
            output = await stack.enter_async_context(empty_server(deployment, binary, emit))
            target = await output.primaries()
        part = Part(list(folders.values()), binary, target, options, emit)
        stack.push_async_callback(part.unload)
        place = _ThisComputer(deployment, state, target, part, plan, approve, emit)
        result = await run_steps(plan, target, place, emit)
        if options.out:
            result.server = binary.path if of_redis or options.server else None
            if result.keys or not options.match:
                saved = deployment.local_state.folder / "restore/output.rdb"
                await output.save(saved)
                shutil.move(saved, options.out)  # a rename would fail if the file is on another file system
        return result


@dataclass
class RecordsOverSsh:
    """The ``Records`` of the steps."""

    deployment: Session
    state: State

    async def put_request(self, request: dict[str, Any] | None) -> None:
        await self.deployment.unfinished.put(REQUEST_KEY, request)

    async def close_files(self, closed: bool) -> None:
        hosts, layout = self.deployment.fleet.reachable_hosts.values(), self.deployment.layout
        await asyncio.gather(*(close_files(host, layout, closed=closed) for host in hosts))

    async def record_owner(self, owner: Owner) -> None:
        await record_owner(self.deployment, self.state, owner, "restored")

    def journal(self, text: str) -> None:
        self.deployment.journal("restore").note(text)


@dataclass
class _ThisComputer(RecordsOverSsh):
    """A ``Place``."""

    target: Primaries
    part: Part
    plan: RestorePlan
    ask: Approve
    emit: Emit

    async def examine(self) -> Examination:
        return await self.part.examine()

    async def approve(self, approval: Approval) -> bool:
        return await self.ask(approval)

    async def reopen_if_abandoned(self) -> None:
        deployment, systemd = self.deployment, self.state.observation.systemd
        await asyncio.gather(
            *(
                reopen_if_abandoned(host, deployment.layout, deployment.secrets.admin, systemd=systemd)
                for host in deployment.fleet.reachable_hosts.values()
            )
        )

    async def back_up(self) -> Backup:
        return await take_while_locked(
            self.deployment, await current_state(self.deployment), "restore", self.emit
        )

    async def save_to_file(self) -> SavedFile:
        return await save_to_file(self.deployment, self.target, self.plan.options, self.emit)

    def begin(self) -> None:
        pass

    async def leave_behind(self) -> None:
        await self.deployment.unfinished.mark_behind(
            self.plan.left_behind, Missed(restore=self.plan.backup.id)
        )
        hosts, layout = self.deployment.fleet.reachable_hosts.values(), self.deployment.layout
        await asyncio.gather(*(start_guard(host, layout, self.plan.absent) for host in hosts))

    async def copy(self) -> Copied:
        return await self.part.copy()

    async def copy_over(self, saved: SavedFile) -> Copied:
        self.part.saved = values = SavedValues()
        values.fingerprints = unpack(saved.fingerprints)
        copied = await self.part.copy()
        await keep_only_overwritten(
            self.deployment, saved.path, values.overwritten, self.plan.options.server, self.emit
        )
        return copied

    async def stage(self) -> bool:
        return False

    async def load(self) -> tuple[Copied, KeyCounts]:
        raise AssertionError("nothing is staged")

    async def end_load(self) -> bool:
        return False
