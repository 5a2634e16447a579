"""``redkeep restore``: copies a backup into a deployment of any topology, then compares every key."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import shlex
import shutil
import time
import zlib
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

from redkeep.backup.backups import Backup, ShardSnapshot, local_time, slots_of
from redkeep.backup.chains import backup_at, chains, iso, truncate_aof
from redkeep.backup.create import choose, host_for, open_for_backup, read_backups, take_now
from redkeep.backup.hosts import call, script_path
from redkeep.errors import RedkeepError, RefusedError
from redkeep.keys.comparing import compare
from redkeep.keys.copying import copy, copy_functions, require_memory
from redkeep.keys.engine import Binary, LoadOptions, binary_at, free_memory, run_engine
from redkeep.keys.primaries import Primaries, primaries_of_file
from redkeep.keys.scanning import map_databases
from redkeep.model.events import Approve, Emit, Note, question
from redkeep.model.slots import pattern_slot
from redkeep.run.progress import ProgressMeter

if TYPE_CHECKING:
    from redkeep.model.spec import Spec
    from redkeep.run.deployment import Deployment, State

#: Number of databases of the temporary server, regardless of the deployment's setting.
_DATABASES = 1024
#: Key in unfinished.json on the hosts; backup.sh checks for it.
_REQUEST_KEY = "restore"


@dataclass(frozen=True)
class Restored:
    """Result of a restore. ``kept``: the backup ID or RDB file that has the replaced keys; empty if there were none."""

    backup: Backup
    keys: int
    compared: int
    different: int
    kept: str
    seconds: float

    def as_json(self) -> dict[str, Any]:
        counts = {"keys": self.keys, "compared": self.compared, "different": self.different}
        about = {"id": self.backup.id, "time": self.backup.time, "kept": self.kept or None}
        return about | counts | {"seconds": round(self.seconds, 3)}


async def restore(
    spec: Spec,
    file: Path,
    id_: str,
    *,
    second: int | None,
    match: str,
    server: Path | None,
    approve: Approve,
    emit: Emit,
) -> Restored:
    """Replaces all keys with those of a backup, or with the state at the Unix time ``second``. Backs them up first.

    With a ``match`` pattern, restores only matching keys and deletes nothing. Their current values are saved to a
    file.

    Nothing is deleted until the local engine, which may differ from that of the hosts, has loaded every snapshot.
    """
    started = time.monotonic()
    binary = await binary_at(server, emit)
    async with open_for_backup(spec, file, approve, emit) as (deployment, state):
        available = await read_backups(deployment, state, emit)
        if second is None:
            chosen = choose(
                available if id_ else [b for b in available if b.can_be_default] or available, id_
            )
        else:
            chosen = backup_at(
                chains(await call(deployment, state.desired.servers[0].host, "chains")), second
            )
        if chosen.doubled:
            raise RefusedError(
                "two nodes stored the same hash slots: one of them had been cut off, and has old values",
                where=f"backup {chosen.id}: {', '.join(part.name for part in chosen.parts)}",
                next="redkeep backup list, and take another one",
            )
        if chosen.keys is None and second is None:
            raise RefusedError(
                "this backup is not verified, so it may be damaged",
                where=f"backup {chosen.id}",
                next=f"redkeep backup verify {chosen.id}",
            )
        async with primaries_of_file(spec, file, approve) as target:
            present = sum(target.databases.values())
            count = f"the {chosen.keys:,}" if chosen.keys is not None else "those"
            text = f"replace all {present:,} keys of {spec.name} by {count} of {local_time(chosen.time)}?"
            detail = "The current keys are backed up first. Stop your applications until this has ended."
            if _earlier_backup(deployment, chosen, available) is not None:
                detail = "This restore was interrupted before. The keys that are there now are not kept."
            if match:
                text = f"give the keys {match} the values that they had at {local_time(chosen.time)}?"
                detail = "Their present values are written to a file first."
            if not await approve(question(text, detail)):
                raise RefusedError("nothing was changed: not confirmed", next="redkeep backup list")
            async with deployment.locked("restore"), contextlib.AsyncExitStack() as stack:
                folders = stack.enter_context(_folders(deployment, chosen, pattern_slot(match)))
                pace = ProgressMeter("downloading", sum(part.bytes for part in folders), emit)
                fetched = (_fetch(deployment, state, chosen, p, f, second, pace) for p, f in folders.items())
                await asyncio.gather(*fetched)
                pace.end()
                sources: dict[Path, Primaries] = {}
                memory, left = 0, {f: sum(p.stat().st_size for p in f.rglob("*.*")) for f in folders.values()}
                for part, folder in folders.items():
                    async with contextlib.AsyncExitStack() as engine:
                        source = await engine.enter_async_context(_load_snapshot(folder, binary, part, emit))
                        await _check_databases(source, target)
                        memory += source.memory
                        del left[folder]
                        # Keep the server running if memory remains for the other snapshots (up to three times their
                        # file size), and for verifying the pre-restore backup on this machine.
                        if free_memory() > 3 * sum(left.values()) + memory:
                            sources[folder] = source
                            stack.push_async_exit(engine.pop_all())
                await target.refresh()
                if match:
                    kept = await _save_matching(deployment, target, binary, match, emit)
                else:
                    require_memory(memory, target, emptied=True)
                    earlier_backup = _earlier_backup(deployment, chosen, available)
                    kept = earlier_backup if earlier_backup is not None else ""
                    if earlier_backup is None and target.databases:
                        kept = await _back_up_current(deployment, state, emit)
                    await deployment.unfinished.put(_REQUEST_KEY, {"id": chosen.id, "kept": kept})
                    await _flush_all(target)
                nodes = [node for source in sources.values() for node in source.nodes]
                counts = [await _copy(Primaries("the backup", nodes), target, match, emit)]
                for part, folder in folders.items():
                    if folder not in sources:
                        async with _load_snapshot(folder, binary, part, emit) as source:
                            counts.append(await _copy(source, target, match, emit))
                if not match:
                    await deployment.unfinished.put(_REQUEST_KEY, None)
        keys, different = map(sum, zip(*counts, strict=True))
        return Restored(chosen, keys, keys, different, kept, time.monotonic() - started)


def _earlier_backup(deployment: Deployment, chosen: Backup, available: Sequence[Backup]) -> str | None:
    """Returns the ID of the pre-restore backup of an interrupted run ("" if there were no keys), or ``None``."""
    request = deployment.unfinished.requests.get(_REQUEST_KEY) or {}
    exists = request.get("kept") in ("", *(backup.id for backup in available))
    return str(request["kept"]) if exists and request["id"] == chosen.id else None


async def _check_databases(source: Primaries, target: Primaries) -> None:
    try:
        await map_databases(source, target, None)
    except RefusedError as error:
        error.next = "restore into a deployment without a Cluster, with enough databases; nothing was changed"
        raise


async def _flush_all(target: Primaries) -> None:
    """Deletes all keys, and waits until the memory is freed: otherwise the first new keys might be refused."""
    for node in target.nodes:
        await node.client.call("FLUSHALL", "ASYNC")
    await target.refresh()
    while any(int(node.info.get("lazyfree_pending_objects", 0)) for node in target.nodes):
        await asyncio.sleep(0.1)
        await target.refresh()


@contextlib.contextmanager
def _folders(deployment: Deployment, backup: Backup, slot: int | None) -> Iterator[dict[ShardSnapshot, Path]]:
    """Yields a private temporary folder for each snapshot that covers ``slot``, beside the deployment file."""
    root = deployment.vault.folder / "restore"
    shutil.rmtree(root, ignore_errors=True)  # left over from a killed restore
    try:
        folders = {
            part: root / part.name for part in backup.parts if slot is None or slot in slots_of(part.slots)
        }
        for folder in folders.values():
            folder.mkdir(mode=0o700, parents=True)
        yield folders
    finally:
        shutil.rmtree(root, ignore_errors=True)


async def _back_up_current(deployment: Deployment, state: State, emit: Emit) -> str:
    """Backs up the current keys and returns the ID. Raises ``RefusedError`` if the backup cannot be verified."""
    emit(Note("backing up the current keys first"))
    backup = await take_now(deployment, state, "restore", emit)
    if backup.verified:
        emit(Note(f"to get them back: redkeep restore {backup.id}"))
        return backup.id
    raise RefusedError(
        "the backup of the current keys could not be verified, so nothing was deleted",
        where=f"backup {backup.id}",
        next=f"redkeep backup verify {backup.id}, then restore again",
    )


async def _save_matching(
    deployment: Deployment, target: Primaries, binary: Binary, match: str, emit: Emit
) -> str:
    """Saves the matching keys to a new RDB file. Returns its path, or an empty string if no key matches."""
    path = deployment.vault.folder / f"replaced-{datetime.now(UTC):%Y%m%d-%H%M%S}.rdb"
    folder = deployment.vault.folder / "restore/present"
    folder.mkdir(mode=0o700)
    async with run_engine(folder, binary, LoadOptions(databases=_DATABASES), emit) as engine:
        copied = await copy(target, await engine.primaries(), match=match, emit=emit)
        if not copied.written:
            return ""
        await engine.save(path)
    return str(path)


async def _fetch(
    deployment: Deployment,
    state: State,
    backup: Backup,
    part: ShardSnapshot,
    folder: Path,
    second: int | None,
    pace: ProgressMeter,
) -> None:
    """Downloads the files of one snapshot into ``folder``, and checks the SHA-256."""

    async def download(path: Path, *words: str) -> str:
        return await _download(deployment, host_for(state, part), path, words, pace)

    if part.chain is None or second is None:
        digest = await download(folder / "dump.rdb", "fetch", backup.id, part.name)
    else:
        files, chain = folder / "appendonlydir", f"{part.name}/{part.chain.id}"
        files.mkdir(mode=0o700)
        digest = await download(files / "base.rdb", "fetch", f"chains/{chain}", "base")
        await download(files / "commands.aof", "appended", chain)
        size = (files / "commands.aof").stat().st_size
        if size < part.chain.pieces[-1][0] and second > (intact_until := part.chain.until_byte(size)):
            raise RedkeepError(
                "a part of the stored writes is damaged, or the store cannot be read; nothing was changed",
                where=f"backup chain {chain}, after {iso(max(intact_until, part.chain.since))}",
                next=f"redkeep restore --at {iso(max(intact_until, part.chain.since))}",
            )
        await asyncio.to_thread(truncate_aof, files / "commands.aof", second)
        manifest = "file base.rdb seq 1 type b\nfile commands.aof seq 1 type i\n"
        (files / "appendonly.aof.manifest").write_text(manifest, encoding="ascii")
    if digest != part.sha256:
        raise RedkeepError(
            "a snapshot did not arrive as it was stored; nothing was changed",
            where=f"backup {backup.id}: {part.name}, read through {host_for(state, part)}",
            next="redkeep backup list, and take another one"
            if second
            else f"redkeep backup verify {backup.id}",
        )


async def _download(
    deployment: Deployment, host: str, path: Path, words: Sequence[str], pace: ProgressMeter
) -> str:
    """Saves the script's output to ``path`` and returns its SHA-256. Only the host needs access to the store."""
    unpacker = zlib.decompressobj(wbits=31) if words[0] == "fetch" else None  # 31: gzip
    session = await deployment.fleet.hosts[host].session(
        f"exec {shlex.join([script_path(deployment), *words])}"
    )
    digest = hashlib.sha256()
    try:
        with (
            path.open("wb") as copied,
            contextlib.suppress(zlib.error),
        ):  # the caller detects damage by the digest

            def write(data: bytes) -> None:
                data = unpacker.decompress(data) if unpacker else data
                digest.update(data)
                copied.write(data)

            while data := await session.streams[0].read(1 << 20):
                await asyncio.to_thread(write, data)
                pace.add(len(data))
    finally:
        await session.close()
    return digest.hexdigest()


@contextlib.asynccontextmanager
async def _load_snapshot(
    folder: Path, binary: Binary, part: ShardSnapshot, emit: Emit
) -> AsyncIterator[Primaries]:
    """Loads one snapshot into a temporary server."""
    async with run_engine(
        folder, binary, LoadOptions(aof=bool(part.chain), databases=_DATABASES), emit
    ) as engine:
        yield await engine.primaries()


async def _copy(source: Primaries, target: Primaries, match: str, emit: Emit) -> tuple[int, int]:
    """Returns how many keys were compared, and how many of them differ."""
    libraries = {} if match else await copy_functions(source, target, replace=True)
    for name, refused in libraries.items():
        if refused:
            emit(Note(f"warning  the function library {name} was not restored: {refused}"))
    pattern = match or "*"
    await copy(source, target, match=pattern, replace=True, emit=emit)
    compared = await compare(source, target, match=pattern, extra=False, emit=emit)
    return compared.equal + compared.different, compared.different
