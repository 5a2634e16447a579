"""``redkeep keys --backup`` and ``--since``: what filled the memory at the time of a backup, and what has grown."""

from __future__ import annotations

import contextlib
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from pathlib import Path

from redkeep.backup.backups import Backup
from redkeep.backup.choosing import find_backup
from redkeep.backup.download import download_snapshot, temporary_folders
from redkeep.backup.hosts import backup_section, read_owner
from redkeep.backup.keyfile import measure_snapshot
from redkeep.backup.modules import refuse_on_this_computer
from redkeep.backup.owners import Catalog
from redkeep.backup.reading import Script, read_catalog
from redkeep.backup.rehearsal import read_store
from redkeep.backup.summaries import read_summaries
from redkeep.errors import RedkeepError, RefusedError, UsageError
from redkeep.keys.accounting import account
from redkeep.keys.scratch import scratch_folder
from redkeep.keys.shards import Shards, shards_of
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, Emit
from redkeep.model.keys.tally import Tally, growth
from redkeep.model.memory.contents import KeysReport, ProcessMemory
from redkeep.model.typed.sizes import duration
from redkeep.observe.usage.keyscan import databases_in
from redkeep.observe.usage.memory import process_memory
from redkeep.run.opening import open_deployment
from redkeep.run.progress import ProgressMeter
from redkeep.run.session import Session

#: The maximum number of summaries that are read for the course of the growth.
_MAX_POINTS = 24
#: The newest backup stands for the present while the servers differ from it by less than this: in the share of keys,
#: and in the share and the bytes of memory. INFO counts more than MEMORY USAGE, so the limits for memory are wide.
_SAME_KEYS, _SAME_MEMORY, _SAME_BYTES, _TABLE_BYTES = 0.02, 0.3, 2 << 20, 48


@dataclass
class _Store:
    script: Script
    catalog: Catalog
    #: ``None`` if no host could be used, so that this computer reads the store
    deployment: Session | None
    folder: Path

    @property
    def backups(self) -> list[Backup]:
        """The verified backups with this deployment's data, the oldest first."""
        backups = [b for period in self.catalog.history for b in period.backups] or self.catalog.own.backups
        return sorted((b for b in backups if b.verified and not b.in_future), key=lambda b: b.time)


@contextlib.asynccontextmanager
async def _open_store(spec: Spec, file: Path, approve: Approve, emit: Emit) -> AsyncIterator[_Store]:
    """Writes nothing to the hosts: it uses the script that they have."""
    backup_section(spec, file)
    async with contextlib.AsyncExitStack() as stack:
        folder = stack.enter_context(scratch_folder("redkeep-keys-"))
        deployment = await stack.enter_async_context(
            open_deployment(spec, file, save_state=False, approve=approve)
        )
        owner = await read_owner(deployment)
        for host in deployment.fleet.reachable_hosts.values() if owner else ():
            if owner and await host.read(deployment.layout.backup_settings):
                script = Script(host, (deployment.layout.backup_script,))
                yield _Store(script, await read_catalog(script, owner), deployment, folder)
                return
        script, catalog, _ = await read_store(stack, spec, file, folder, approve, emit)
        yield _Store(script, catalog, None, folder)


async def keys_in_backups(
    spec: Spec,
    file: Path,
    *,
    id_: str | None,
    owner: str,
    since_s: float | None,
    every_key: bool,
    server: Path | None,
    approve: Approve,
    emit: Emit,
) -> KeysReport:
    """Describes the backup ``id_`` (the newest if it is empty), or else the present. With ``since_s``, adds the growth."""
    async with _open_store(spec, file, approve, emit) as store:
        chosen = None if id_ is None else find_backup(store.catalog, id_, owner)
        end = chosen.second if chosen else time.time()
        earlier = [b for b in store.backups if b != chosen and b.second <= end] if since_s else []
        earlier = _spread(earlier, end - (since_s or 0))
        summaries = await read_summaries(store.script, [*earlier, *filter(None, [chosen])])
        history = [(backup, summaries[backup.id]) for backup in earlier if backup.id in summaries]
        if since_s and not history:
            raise UsageError(
                tr("no earlier backup has a summary of its keys yet")
                if chosen
                else tr("no backup has a summary of its keys yet"),
                where=tr("the backup store"),
                next=tr(
                    "each new backup gets one. To take the first: {backup_now}", backup_now=Run("backup now")
                ),
            )
        if chosen is None:
            report, tally = await _present(spec, store, history, every_key=every_key, emit=emit)
        elif chosen.id in summaries and not every_key:
            report, tally = _of_backup(spec, chosen, summaries[chosen.id]), summaries[chosen.id]
        else:
            tally, notes = await _measure_backup(store, chosen, server, emit)
            report = replace(_of_backup(spec, chosen, tally), notes=notes)
    if not since_s:
        return report
    points = [(backup.time, summary) for backup, summary in history if backup.id != report.backup]
    if (age := end - history[0][0].second) < since_s * 0.9:
        report = replace(
            report,
            notes=(*report.notes, tr("The oldest summary is only {age} old.", age=duration(round(age)))),
        )
    return replace(report, growth=growth([*points, (report.time, tally)]))


def _spread(backups: list[Backup], start: float) -> list[Backup]:
    """Returns the backups from the one that is nearest to ``start``; if they are many, the first, the last and some."""
    if len(backups) > 1:
        # The newest backup is the start only if the whole period is after it.
        starts = backups if backups[-1].second <= start else backups[:-1]
        backups = backups[backups.index(min(starts, key=lambda backup: abs(backup.second - start))) :]
    if len(backups) <= _MAX_POINTS:
        return backups
    return [backups[round(i * (len(backups) - 1) / (_MAX_POINTS - 1))] for i in range(_MAX_POINTS)]


def _of_backup(spec: Spec, backup: Backup, tally: Tally, process: ProcessMemory | None = None) -> KeysReport:
    return KeysReport(
        tr("{deployment}, backup {backup}", deployment=spec.name, backup=backup.id),
        backup.time,
        tally.result(process),
        backup=backup.id,
    )


async def _present(
    spec: Spec, store: _Store, history: list[tuple[Backup, Tally]], *, every_key: bool, emit: Emit
) -> tuple[KeysReport, Tally]:
    """Returns the newest backup, which costs the servers nothing, unless they have changed much since then."""
    backup, tally = history[-1]
    async with contextlib.AsyncExitStack() as stack:
        try:
            if store.deployment is None:
                raise RedkeepError(tr("no host answers"), where=spec.name, next=Run("check"))
            shards = await stack.enter_async_context(shards_of(store.deployment))
        except RedkeepError as error:
            if every_key or len(history) == 1:
                raise
            tally.not_seen.append(tr("the changes after the newest backup: {what}", what=error.what))
            return _of_backup(spec, backup, tally), tally
        process = ProcessMemory.total(process_memory(shard.server.info) for shard in shards.shards)
        if every_key or len(history) == 1 or not (shards.not_seen or _is_current(tally, shards, process)):
            if shards.not_seen:
                what = tr("the growth is unknown without {not_seen}", not_seen=shards.not_seen[0])
                raise RedkeepError(what, where=spec.name, next=Run("check"))
            return await account(spec.name, shards, every_key=every_key, emit=emit)
    return _of_backup(spec, backup, tally, process), tally


def _is_current(tally: Tally, shards: Shards, process: ProcessMemory) -> bool:
    keys = sum(database.keys for shard in shards.shards for database in databases_in(shard.server.info))
    allowed = max(_SAME_BYTES * len(shards.shards), tally.bytes * _SAME_MEMORY) + keys * _TABLE_BYTES
    return (
        abs(keys - tally.databases.total()) <= keys * _SAME_KEYS
        and abs(process.keys - tally.bytes) <= allowed
    )


async def _measure_backup(
    store: _Store, backup: Backup, server: Path | None, emit: Emit
) -> tuple[Tally, tuple[str, ...]]:
    """Downloads the snapshots, and loads one after the other into a temporary server on this computer."""
    if backup.has_duplicate_slots:
        what = tr("two nodes stored the same hash slots, so their keys would count twice")
        raise RefusedError(
            what,
            where=tr("backup {backup}", backup=backup.id),
            next=tr("{backup_list}, and choose another backup", backup_list=Run("backup list")),
        )
    hint = tr("to measure the running servers: {keys}", keys=Run("keys"))
    refuse_on_this_computer(backup.modules, backup.id, next=hint)
    total, notes = Tally(), list[str]()
    with temporary_folders(store.folder, backup, None) as folders:
        progress = ProgressMeter(tr("downloading"), backup.bytes, emit)
        for snapshot, folder in folders.items():
            await download_snapshot(store.script, backup, snapshot, folder, progress, emit)
        progress.end()
        for snapshot, folder in folders.items():
            tally, more = await measure_snapshot(snapshot.node, folder, server, emit)
            total.absorb(tally)
            notes += more
    return total, tuple(dict.fromkeys(notes))
