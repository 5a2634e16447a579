"""``redkeep restore --out`` for a backup with modules. This computer cannot load it, so it copies the stored records."""

from __future__ import annotations

import asyncio
import math
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import BinaryIO

from redkeep.backup.backups import Backup
from redkeep.backup.create import host_for
from redkeep.backup.download import temporary_folders
from redkeep.backup.expired import remove_end_mark
from redkeep.backup.hosts import script_on
from redkeep.backup.modules import names_of, refuse_on_this_computer
from redkeep.backup.restore.fill.keys import download_all
from redkeep.backup.restore.request import Restored, RestoreOptions
from redkeep.errors import RedkeepError, RefusedError
from redkeep.keys.datafiles.content import chunks, local_file
from redkeep.keys.datafiles.rdb import RdbRecord, read_rdb
from redkeep.keys.moduledata import records_outside_keys
from redkeep.messages import tr
from redkeep.model.events import Emit, Note
from redkeep.planning.derive import State
from redkeep.run.session import Session

#: The end of an RDB file. A server does not check the checksum 0.
_END = b"\xff" + bytes(8)
_HEADER_BYTES = 9


async def write_plain_file(
    deployment: Session, state: State, chosen: Backup, options: RestoreOptions, emit: Emit
) -> Restored:
    assert options.out is not None
    if options.match or options.expired_lifetime_ms or chosen.snapshots[0].chain:
        hint = tr("with --out, give the ID of a backup, and leave out --at, --keys and --keep-expired")
        refuse_on_this_computer(chosen.modules, chosen.id, next=hint)
    with temporary_folders(deployment.local_state.folder, chosen, None) as folders:
        await download_all(chosen, folders, lambda each: script_on(deployment, host_for(state, each)), emit)
        files = [folder / "dump.rdb" for folder in folders.values()]
        keys = await asyncio.to_thread(_join, files, chosen)
        files[0].chmod(0o600)
        shutil.move(files[0], options.out)
    emit(
        Note(
            tr("only a server with these modules loads the file: {modules}", modules=names_of(chosen.modules))
        )
    )
    return Restored(chosen.id, chosen.time, keys, as_stored=True)


def _join(files: Sequence[Path], chosen: Backup) -> int:
    """Adds the keys of the other files to the first one. Returns the number of all keys."""
    first, *others = files
    remove_end_mark(first)
    if others:
        if len({(_header(file), frozenset(records_outside_keys(file))) for file in files}) > 1:
            raise RefusedError(
                tr(
                    "the shards differ in their format or in their data outside keys, so one file cannot have them all"
                ),
                where=tr("backup {backup}", backup=chosen.id),
                next=tr(
                    "restore --into a deployment whose shards have the same hash slots as those of the backup"
                ),
            )
        with first.open("r+b") as output:
            output.seek(first.stat().st_size - len(_END))
            for file in others:
                _copy_keys(file, output)
            output.write(_END)
    with local_file(first) as content:
        return chosen.keys or read_rdb(content, seconds=math.inf, find_suspects=False).total


def _header(file: Path) -> bytes:
    with local_file(file) as content:
        return content.read(0, _HEADER_BYTES)


def _copy_keys(file: Path, output: BinaryIO) -> None:
    def copy(record: RdbRecord) -> None:
        if record.kind in ("database", "key", "module key"):
            output.writelines(chunks(content, record.begin, record.end))

    with local_file(file) as content:
        rdb = read_rdb(content, seconds=math.inf, find_suspects=False, on_record=copy)
    if not rdb.reached_end:
        raise RedkeepError(
            tr("the file cannot be copied: {reason}", reason=rdb.problem),
            where=str(file),
            next=tr("correct that, then run the same command again"),
        )
