"""Saves the keys that a restore is going to replace in a file on the operator's computer."""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from pathlib import Path

from redkeep.backup.create import read_backups
from redkeep.backup.download import DATABASES, is_from_new_redis
from redkeep.backup.modules import names_of
from redkeep.backup.restore.request import RestoreOptions, SavedFile
from redkeep.errors import RedkeepError, RefusedError
from redkeep.keys.copying import copy, copy_functions, save_keys
from redkeep.keys.fitting import require_storable
from redkeep.keys.moduledata import module_types, modules_of
from redkeep.keys.primaries import Primaries, Primary
from redkeep.keys.savedvalues import SavedValues, key_hash, pack
from redkeep.keys.scanning import for_each_batch, map_databases
from redkeep.keys.tempserver import Binary, LoadOptions, TemporaryServer, binary_at, run_temporary_server
from redkeep.messages import tr
from redkeep.model.engine.versions import Version
from redkeep.model.events import Emit, Note
from redkeep.model.keys.typedpatterns import Patterns
from redkeep.run.observing import current_state
from redkeep.run.progress import ProgressMeter
from redkeep.run.session import Session


async def save_to_file(
    deployment: Session, target: Primaries, options: RestoreOptions, emit: Emit
) -> SavedFile:
    """Saves the keys that match the restore's pattern to a new RDB file, or all keys and functions if it has none."""
    modules = await modules_of(target)
    if modules and (not options.match or await module_types(target, options.pattern)):
        raise RefusedError(
            tr(
                "this computer cannot save the current data, which needs modules: {modules}; nothing was changed",
                modules=names_of(modules),
            ),
            where=str(deployment.file),
            next=tr("restore under new names with --prefix. Or take a backup first, and add --no-safety-copy")
            if options.match
            else tr(
                "give that deployment a working `backup` store. If you do not need its data, add --no-safety-copy"
            ),
        )
    # Valkey lacks data types of Redis 7.4 and later.
    engines = [node.engine for node in target.nodes]
    of_redis = any(engine.flavor == "redis" and engine.version >= Version(7, 4) for engine in engines)
    binary = await binary_at(options.server, emit, "redis" if of_redis else "valkey")
    server = binary.path if of_redis or options.server else None
    path = deployment.local_state.folder / f"replaced-{datetime.now(UTC):%Y%m%d-%H%M%S-%f}.rdb"
    values = SavedValues()
    try:
        async with empty_server(deployment, binary, emit) as temporary_server:
            saved = await temporary_server.primaries()
            if options.match:
                libraries, count = {}, await _save_matching(target, saved, options.pattern, values, emit)
            else:
                libraries = await copy_functions(target, saved, replace=True)
                count = (await copy(target, saved, emit=emit)).written
            if not count and not libraries:
                return SavedFile("", 0, server)
            await temporary_server.save(path)
    except RedkeepError as error:
        raise RefusedError(
            tr("the current keys cannot be saved, so nothing was changed: {reason}", reason=error.what),
            where=str(path.parent),
            next=tr(
                "free memory and disk space on this computer. If you do not need these keys, add --no-safety-copy"
            ),
        ) from error
    emit(Note(tr("the current keys are saved in {path}", path=path)))
    return SavedFile(str(path), count, server, pack(values.fingerprints))


async def _save_matching(
    target: Primaries, into: Primaries, pattern: Patterns, values: SavedValues, emit: Emit
) -> int:
    databases = await map_databases(target, into, None)
    await require_storable(target, into, match=pattern, databases=databases)
    progress, counts = ProgressMeter(tr("copying"), sum(target.databases.values()), emit, keys=True), []

    async def save_batch(node: Primary, keys: list[bytes]) -> None:
        counts.append(await save_keys(target, into, node, keys, values))
        progress.add(len(keys))

    for database in databases:
        await target.select(database)
        await into.select(database)
        await for_each_batch(target, save_batch, pattern)
    progress.end()
    return sum(counts)


async def keep_only_overwritten(
    deployment: Session, location: str, overwritten: set[int], server: Path | None, emit: Emit
) -> None:
    """Takes the keys that a restore has left alone out of its file. The undo would revert their later writes.

    ``overwritten`` has ``key_hash`` values. Does nothing on a computer that lacks the file.
    """
    if not (overwritten and location in map(str, deployment.local_state.folder.glob("replaced-*.rdb"))):
        return
    path = Path(location)
    binary = await binary_at(server, emit, "redis" if _is_from_new_redis(path) else "valkey")
    async with empty_server(deployment, binary, emit, load=path) as temporary_server:
        saved = await temporary_server.primaries()

        async def delete_others(node: Primary, keys: list[bytes]) -> None:
            if others := [key for key in keys if key_hash(node.database, key) not in overwritten]:
                await node.client.call("UNLINK", *others)

        for database in saved.databases:
            await saved.select(database)
            await for_each_batch(saved, delete_others)
        await temporary_server.save(path)


def _is_from_new_redis(path: Path) -> bool:
    with path.open("rb") as file:
        return is_from_new_redis(file.read(9))


async def still_exists(deployment: Session, location: str) -> bool:
    """Whether the backup or file that has the keys which an earlier restore replaced is still there."""
    if location in map(str, deployment.local_state.folder.glob("replaced-*.rdb")):
        return True
    if deployment.spec.backup is None:
        return False
    return any(b.id == location for b in await read_backups(deployment, await current_state(deployment)))


@contextlib.asynccontextmanager
async def empty_server(
    deployment: Session, binary: Binary, emit: Emit, load: Path | None = None
) -> AsyncIterator[TemporaryServer]:
    """With ``load``, the server has the keys of that RDB file."""
    folder = deployment.local_state.folder / "restore-output"
    shutil.rmtree(folder, ignore_errors=True)  # left over from a killed restore
    folder.mkdir(mode=0o700)
    try:
        if load:
            shutil.copy(load, folder / "dump.rdb")
        async with run_temporary_server(folder, binary, LoadOptions(databases=DATABASES), emit) as server:
            yield server
    finally:
        shutil.rmtree(folder, ignore_errors=True)
