"""Loads a kept copy into a temporary server on the operator's computer.

The host is not used for that: its memory is planned for the running servers, and it has no reader for damaged files.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import tempfile
import threading
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

from redkeep.errors import RedkeepError, RefusedError, UnreadableData
from redkeep.kept.download import download
from redkeep.kept.readable import DataSet, data_sets, write_readable
from redkeep.keys.copying import copy as copy_all
from redkeep.keys.datafiles.loading import LoadState, load_readable
from redkeep.keys.datafiles.rdb import remove_key_at
from redkeep.keys.primaries import Primaries
from redkeep.keys.tempserver import Binary, LoadFailed, LoadOptions, binary_at
from redkeep.messages import joined, tr
from redkeep.model.copies.kept import KeptCopy
from redkeep.model.events import Emit
from redkeep.model.typed.sizes import human
from redkeep.model.values import Value
from redkeep.planning.derive import State
from redkeep.run.session import Session

#: Enough for the keys of a second data set, and of the deployment.
DATABASES = 1024


class EmptyCopy(UnreadableData):
    """The files are intact, and have no keys."""


class LoadedCopy(Value):
    keys: Primaries
    #: what could not be read
    problems: tuple[str, ...]
    binary: Binary
    #: a private folder that is deleted afterwards
    work: Path
    #: the files that were written last
    newest: DataSet
    #: whether data of modules is among the ``problems``
    lacks_modules: bool = False


@contextlib.asynccontextmanager
async def load_copy(
    deployment: Session, state: State, copy: KeptCopy, server: Path | None, emit: Emit
) -> AsyncIterator[LoadedCopy]:
    """Raises ``UnreadableData`` if no file of the copy can be loaded. ``server`` is the program that loads it.

    The file that was written last is loaded. If it has a problem, the other file adds the keys that it lacks. An intact
    append-only file needs no snapshot, whose additional keys were deleted on purpose.
    """
    if server is None and deployment.spec.is_local and copy.host in state.installed:
        server = Path(state.installed[copy.host].server)
    async with contextlib.AsyncExitStack() as stack:
        work = stack.enter_context(_work_folder(deployment, copy))
        files = await download(deployment.fleet.hosts[copy.host], deployment.layout.user, copy, work, emit)
        first: tuple[Primaries, Binary] | None = None
        problems: list[str] = []
        sets = data_sets(files)
        for number, data in enumerate(sets):
            folder = work / str(number)
            folder.mkdir()
            if await _write_readable(data, folder):
                binary = await binary_at(server, emit, "redis" if data.needs_redis else "valkey")
                keys = await _load(stack, data, folder, binary, emit)
                if keys and first:
                    added = (await copy_all(keys, first[0], emit=emit)).written
                    data.problems += (
                        [tr("{count:,} more keys were read from {source}", count=added, source=_title(data))]
                        if added
                        else []
                    )
                elif keys:
                    first = keys, binary
            problems += data.problems
            if first and data.aof and not problems:
                break
        left_out = joined("; ", dict.fromkeys(text for data in sets for text in data.modules.descriptions()))
        hint = tr("use another copy or a backup. To load the files with another program: --server PATH")
        if left_out:
            problems.append(
                tr("the temporary server has no modules, so this is left out: {data}", data=left_out)
            )
            hint = tr(
                "to read the data of modules, copy the folder {folder} before it expires, and start a server with "
                "those modules and `--appendonly {aof}` in your copy",
                folder=f"{copy.host}:{copy.path}",
                aof="yes" if sets[0].aof else "no",
            )
        if first is None:
            raise (UnreadableData if problems else EmptyCopy)(
                tr(
                    "no key can be read from the old files: {reason}",
                    reason=joined("; ", problems) or tr("they are empty"),
                ),
                where=f"{copy.host}:{copy.path}",
                next=hint,
            )
        await first[0].refresh()
        problems += [hint] if left_out else []
        yield LoadedCopy(first[0], tuple(problems), first[1], work, sets[0], bool(left_out))


def _title(data: DataSet) -> str:
    return tr("the append-only file") if data.aof else tr("the snapshot dump.rdb")


@contextlib.contextmanager
def _work_folder(deployment: Session, copy: KeptCopy) -> Iterator[Path]:
    """The folder is in the local state, because /tmp is often kept in memory."""
    root = deployment.local_state.folder
    try:
        root.mkdir(mode=0o700, parents=True, exist_ok=True)
        if (free := shutil.disk_usage(root).free) < 2 * copy.size:
            what = tr(
                "the old files need {needed} on this computer, and {free} are free",
                needed=human(2 * copy.size),
                free=human(free),
            )
            raise RefusedError(
                what, where=str(root), next=tr("free some disk space, then run the command again")
            )
        with tempfile.TemporaryDirectory(prefix="kept-", dir=root) as name:
            yield Path(name)
    except OSError as error:
        hint = tr("check that this folder is writable and its disk is not full, then run the command again")
        raise RedkeepError(
            tr("cannot work on the old files: {error}", error=error), where=str(root), next=hint
        ) from None


async def _write_readable(data: DataSet, folder: Path) -> bool:
    """Reads in a thread, so that the SSH sessions stay alive. The thread ends soon after Ctrl-C."""
    stopped = threading.Event()

    def on_progress(offset: int) -> None:
        if stopped.is_set():
            raise asyncio.CancelledError

    try:
        return await asyncio.to_thread(write_readable, data, folder, on_progress)
    finally:
        stopped.set()


async def _load(
    stack: contextlib.AsyncExitStack, data: DataSet, folder: Path, binary: Binary, emit: Emit
) -> Primaries | None:
    """Adds the server's objections to ``data.problems``. Returns ``None`` if it loads nothing."""

    async def remove_key(file: str, offset: int) -> dict[str, Any]:
        return await asyncio.to_thread(remove_key_at, str(folder), file, offset, emit)

    loading = LoadState(LoadOptions(data.aof, max(data.databases, DATABASES)))
    try:
        server = await load_readable(stack, folder, binary, loading, remove_key, emit)
    except LoadFailed as failed:
        data.problems.append(tr("{source} was not loaded: {reason}", source=_title(data), reason=failed.what))
        return None
    data.problems += loading.notes
    data.problems += [
        tr("the value of {key} is damaged, and was left out", key=r["key"][:60]) for r in loading.refused
    ]
    return await server.primaries()
