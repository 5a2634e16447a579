"""``redkeep kept undo``: takes back a ``kept restore``.

Before that command writes, it saves what it is going to write in written-TIME.rdb, and what it overwrites
in replaced-TIME.rdb.
"""

from __future__ import annotations

import contextlib
import shutil
import tempfile
from collections.abc import AsyncIterator, Sequence
from datetime import UTC, datetime
from pathlib import Path

from redkeep.errors import RefusedError, UsageError
from redkeep.kept.loading import DATABASES, LoadedCopy
from redkeep.kept.records import observed_deployment
from redkeep.kept.writeback import batches
from redkeep.keys.comparing import Difference, common_features, differences
from redkeep.keys.copying import copy_keys, save_keys
from redkeep.keys.fitting import require_storable
from redkeep.keys.primaries import Primaries, Primary, primaries_of_deployment
from redkeep.keys.savedvalues import SavedValues
from redkeep.keys.saving import save_snapshots
from redkeep.keys.scanning import for_each_batch, split_by_size
from redkeep.keys.tempserver import Binary, LoadOptions, binary_at, run_temporary_server
from redkeep.keys.values import key_infos
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, Emit, Note, confirm, question
from redkeep.model.values import Value
from redkeep.run.door import begin_change
from redkeep.run.session import Session
from redkeep.tasks import raise_first_error


class Undone(Value):
    deleted: int
    put_back: int
    #: keys that no longer have the value that the restore wrote
    left: int
    #: the command that puts back all overwritten values even so
    next: Run | None


async def require_undoable(live: Primaries, to_replace: Sequence[Difference]) -> None:
    """Raises ``RefusedError`` for a value of a module, which the temporary server could not save."""
    async for batch in batches(to_replace, live):
        for node, indexes in live.by_node(batch):
            for info in await key_infos(node, [batch[i] for i in indexes]):
                if info and info.of_module:
                    raise RefusedError(
                        tr(
                            "{key} is now a value of a module, which cannot be saved for an undo; nothing was changed",
                            key=info.key[:60].decode(errors="backslashreplace"),
                        ),
                        where=node.name,
                        next=tr("choose other keys with --keys PATTERN, or rename that key first"),
                    )


async def prepare_undo(
    deployment: Session,
    loaded: LoadedCopy,
    live: Primaries,
    missing: Sequence[Difference],
    to_replace: Sequence[Difference],
    values: SavedValues,
    emit: Emit,
) -> tuple[str, Run]:
    """Returns the file with the overwritten values, if there are any, and the command that undoes the restore.

    Adds the values of that file to ``values``.
    """
    time, written = f"{datetime.now(UTC):%Y%m%d-%H%M%S-%f}", [*missing, *to_replace]
    options = LoadOptions(databases=max(DATABASES, *(key.database + 1 for key in written)))
    for kind, source, keys in (("replaced", live, to_replace), ("written", loaded.keys, written)):
        (folder := loaded.work / kind).mkdir()
        async with run_temporary_server(folder, loaded.binary, options, emit) as server:
            saved = await server.primaries()
            if source is live and (chosen := {(key.database, key.key) for key in keys}):
                await require_storable(live, saved, databases={number for number, _ in chosen}, only=chosen)
            async for batch in batches(keys, source, saved):
                for node, indexes in source.by_node(batch):
                    noted = values if source is live else SavedValues()
                    await save_keys(source, saved, node, [batch[i] for i in indexes], noted)
            await server.save(_file(deployment, kind, time))
    command = Run("kept undo", time, "--server", Path(loaded.binary.path))
    emit(Note(tr("To undo the restore: {command}", command=command)))  # also for one that is interrupted
    return str(_file(deployment, "replaced", time)) if to_replace else "", command


async def undo(
    spec: Spec, file: Path, time: str, server: Path | None, *, approve: Approve, emit: Emit
) -> Undone:
    """Changes only keys that still have the value that the restore wrote. Safe to run again."""
    async with contextlib.AsyncExitStack() as stack:
        enter = stack.enter_async_context
        deployment, state = await enter(observed_deployment(spec, file, approve))
        files = [_file(deployment, kind, time) for kind in ("written", "replaced")]
        if absent := [path for path in files if not path.is_file()]:
            raise UsageError(
                tr("this computer has no record of that restore"),
                where=str(absent[0]),
                next=tr("use the command that the restore has printed, on the same computer"),
            )
        await begin_change(deployment, "kept restore", state)
        binary = await binary_at(server, emit)
        written, replaced = [await enter(_loaded(path, binary, emit)) for path in files]
        text = tr(
            "undo the restore of {count:,} keys in {name}?",
            count=sum(written.databases.values()),
            name=spec.name,
        )
        await confirm(approve, question(text), next=Run("kept list"))
        await enter(deployment.locked("kept undo"))
        live = await enter(primaries_of_deployment(deployment, state))
        deleted = put_back = left = 0
        present = SavedValues()  # a write after the comparison must stay too

        async def undo_batch(node: Primary, keys: list[bytes]) -> None:
            nonlocal deleted, put_back, left
            for infos in split_by_size(await key_infos(node, keys)):
                for owner, indexes in live.by_node([info.key for info in infos]):
                    await present.add_present(owner, [infos[i].key for i in indexes])
                answers = await differences(node, live, infos, common_features(written, live))
                same = [info.key for info, what in zip(infos, answers, strict=True) if not what]
                left += len(infos) - len(same)
                if not same:
                    continue
                old = {info.key for info in await key_infos(replaced.nodes[0], same) if info}
                replies = await present.overwrite(
                    live, [(key, ("UNLINK", key)) for key in same if key not in old]
                )
                raise_first_error(replies)
                back = await copy_keys(
                    replaced, live, replaced.nodes[0], list(old), replace=True, saved=present
                )
                deleted += len(replies) - replies.count(None)
                put_back += len(old) - back.kept
                left += replies.count(None) + back.kept

        for database in written.databases:
            for side in (written, replaced, live):
                await side.select(database)
            await for_each_batch(written, undo_batch)
        await save_snapshots(live, emit)
        deployment.journal("kept undo").note(
            tr("{count} keys from {copy}", count=deleted + put_back, copy=files[0].name)
        )
        force = Run("rescue redis", files[1], "--into", file, "--replace", "--server", Path(binary.path))
        return Undone(
            deleted,
            put_back,
            left,
            force.conditional if put_back < sum(replaced.databases.values()) else None,
        )


def _file(deployment: Session, kind: str, time: str) -> Path:
    return deployment.local_state.folder / f"{kind}-{time}.rdb"


@contextlib.asynccontextmanager
async def _loaded(file: Path, binary: Binary, emit: Emit) -> AsyncIterator[Primaries]:
    with tempfile.TemporaryDirectory(prefix="kept-", dir=file.parent) as folder:
        shutil.copy(file, Path(folder, "dump.rdb"))
        async with run_temporary_server(
            Path(folder), binary, LoadOptions(databases=DATABASES), emit
        ) as server:
            yield await server.primaries()
