"""Brings the snapshots of a backup to the operator's computer, and loads them into temporary servers."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import shlex
import shutil
import zlib
from collections.abc import AsyncIterator, Iterator, Sequence
from datetime import datetime
from pathlib import Path

from redkeep.backup.backups import Backup, ShardSnapshot, slots_of
from redkeep.backup.chains import prepare_aof, with_other_backup
from redkeep.backup.packing import Unpacker
from redkeep.backup.reading import Script
from redkeep.errors import RedkeepError
from redkeep.keys.datafiles.imports import remove_imports, undo_open_imports
from redkeep.keys.primaries import Primaries
from redkeep.keys.tempserver import (
    Binary,
    LoadFailed,
    LoadOptions,
    TemporaryServer,
    run_temporary_server,
)
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.events import Emit, Note
from redkeep.model.typed.sizes import iso_time
from redkeep.run.progress import ProgressMeter

#: Number of databases in the temporary server. It is high so that a snapshot with any usual setting can be loaded.
DATABASES = 1024


@contextlib.contextmanager
def temporary_folders(parent: Path, backup: Backup, slot: int | None) -> Iterator[dict[ShardSnapshot, Path]]:
    """Yields a private temporary folder below ``parent`` for each snapshot.

    If ``slot`` is given, only the snapshot that has this hash slot gets a folder.
    """
    root = parent / "restore"
    shutil.rmtree(root, ignore_errors=True)  # left over from a killed restore
    try:
        folders = {
            snapshot: root / snapshot.name
            for snapshot in backup.snapshots
            if slot is None or slot in slots_of(snapshot.slots)
        }
        for folder in folders.values():
            folder.mkdir(mode=0o700, parents=True)
        yield folders
    except LoadFailed as error:
        error.where = tr(
            "backup {backup}", backup=backup.id
        )  # not the server's log file: it is deleted with the folder
        raise
    finally:
        shutil.rmtree(root, ignore_errors=True)


async def download_snapshot(
    script: Script,
    backup: Backup,
    snapshot: ShardSnapshot,
    folder: Path,
    progress: ProgressMeter,
    emit: Emit,
) -> None:
    """Downloads the files of one snapshot into ``folder``, and checks the SHA-256."""

    async def download(path: Path, *words: str) -> str:
        return await download_file(script, path, words, progress)

    if snapshot.chain is None:
        digest = await download(folder / "dump.rdb", "fetch", backup.id, snapshot.name)
    else:
        second = int(datetime.fromisoformat(snapshot.time).timestamp())
        aof_folder = folder / "appendonlydir"
        chain = f"{snapshot.name}/{snapshot.chain.id}"
        aof_folder.mkdir(mode=0o700)
        digest = await download(aof_folder / "base.rdb", "fetch", f"chains/{chain}", "base")
        await download(aof_folder / "commands.aof", "appended", chain)
        size = (aof_folder / "commands.aof").stat().st_size
        expected_size, _ = snapshot.chain.pieces[-1]
        intact_until = snapshot.chain.time_at_byte(size) if size < expected_size else second
        damage = await asyncio.to_thread(prepare_aof, aof_folder / "commands.aof", second)
        if damage and damage[-1].kind == "damaged":
            intact_until = min(intact_until, damage[-1].second - 1)
        if second > intact_until:
            last_good = iso_time(max(intact_until, snapshot.chain.since))
            raise RedkeepError(
                tr(
                    "a part of the stored writes is damaged, or the store cannot be read; nothing was changed"
                ),
                where=tr("backup chain {chain}, after {time}", chain=chain, time=last_good),
                next=with_other_backup("--at", last_good),
            )
        if damage:
            note = tr(
                "the stored writes have a hole after {time}, as a full disk leaves it. The writes behind it are used. "
                "If the disk was full more than once, some writes of that time can be missing",
                time=iso_time(max(damage[0].second, snapshot.chain.since)),
            )
            emit(Note(note))
        manifest = "file base.rdb seq 1 type b\nfile commands.aof seq 1 type i\n"
        (aof_folder / "appendonly.aof.manifest").write_text(manifest, encoding="ascii")
    if digest != snapshot.sha256:
        raise RedkeepError(
            tr("a snapshot is damaged or missing, or its download failed; nothing was changed"),
            where=tr(
                "backup {backup}: {node}, read through {host}",
                backup=backup.id,
                node=snapshot.node,
                host=script.host.name,
            ),
            next=tr("{backup_list}, and restore another backup", backup_list=Run("backup list"))
            if snapshot.chain
            else tr(
                "to find out which, and what to restore instead: {verify}",
                verify=Run("backup verify", backup.id),
            ),
        )
    # The snapshot of another shard has the keys that this one was importing.
    if snapshot.chain:
        await asyncio.to_thread(undo_open_imports, aof_folder / "base.rdb", aof_folder / "commands.aof")
    else:
        await asyncio.to_thread(remove_imports, folder / "dump.rdb", with_keys=True)


async def download_file(script: Script, path: Path, words: Sequence[str], progress: ProgressMeter) -> str:
    """Runs backup/main.sh with the arguments ``words``, saves its output to ``path``, and returns the file's SHA-256.

    The download goes through the host, so the operator's computer needs no access to the store.
    """
    unpacker = Unpacker() if words[0] == "fetch" else None
    command = shlex.join([*script.command, *words])
    session = await script.host.start(f"exec {command}")
    digest = hashlib.sha256()
    try:
        # Damaged data and a lost connection are ignored here. The caller detects them, because the SHA-256 then differs.
        with path.open("wb") as file, contextlib.suppress(zlib.error, ConnectionError):

            def write(data: bytes) -> None:
                for piece in unpacker.feed(data) if unpacker else [data]:
                    digest.update(piece)
                    file.write(piece)

            while data := await session.streams[0].read(1 << 20):
                await asyncio.to_thread(write, data)
                progress.add(len(data))
    finally:
        await session.close()
    return digest.hexdigest()


def needs_redis(folder: Path) -> bool:
    """Whether the snapshot is from Redis 7.4 or later (RDB version 12), which Valkey cannot load."""
    with next(folder.rglob("*.rdb")).open("rb") as file:
        return is_from_new_redis(file.read(9))


def is_from_new_redis(start: bytes) -> bool:
    return b"REDIS0012" <= start[:9] <= b"REDIS9999"


@contextlib.asynccontextmanager
async def load_snapshot(folder: Path, binary: Binary, emit: Emit) -> AsyncIterator[Primaries]:
    async with snapshot_server(folder, binary, emit) as temporary_server:
        yield await temporary_server.primaries()


def snapshot_server(
    folder: Path, binary: Binary, emit: Emit
) -> contextlib.AbstractAsyncContextManager[TemporaryServer]:
    """Loads one snapshot into a temporary server."""
    options = LoadOptions(
        aof=not (folder / "dump.rdb").exists(),
        databases=DATABASES + 1,  # the last one is for ``expired.py``
        settings=("lua-time-limit 0",),  # else the server answers BUSY while a long script runs
    )
    return run_temporary_server(folder, binary, options, emit)
