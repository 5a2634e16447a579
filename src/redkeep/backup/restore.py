"""``redkeep restore``: copies a backup into a deployment of any topology, then compares every key."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import re
import shlex
import shutil
import time
import zlib
from collections.abc import AsyncIterator, Iterator, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from redkeep.backup.backups import Backup, Chain, ShardSnapshot, local_time, slots_of
from redkeep.backup.chains import backup_at, iso, last_second, parse_chains, prepare_aof
from redkeep.backup.create import choose, host_for, open_for_backup, read_backups, take_now
from redkeep.backup.hosts import call, installation, server_hosts
from redkeep.backup.timer import script_path
from redkeep.errors import RedkeepError, RefusedError, UsageError
from redkeep.keys.comparing import compare
from redkeep.keys.copying import copy, copy_functions, require_memory
from redkeep.keys.primaries import Primaries, Primary, primaries_of_file
from redkeep.keys.scanning import map_databases
from redkeep.keys.tempserver import (
    Binary,
    LoadFailed,
    LoadOptions,
    TemporaryServer,
    binary_at,
    free_memory,
    run_temporary_server,
)
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve, Emit, Note, confirm, question
from redkeep.model.slots import pattern_slot
from redkeep.model.values import Value
from redkeep.run.deployment import Deployment, State
from redkeep.run.opening import open_deployment
from redkeep.run.progress import ProgressMeter

#: Number of databases of the temporary server, regardless of the deployment's setting.
_DATABASES = 1024
#: Key in unfinished.json on the hosts. While it is there, backup.sh takes no scheduled backups.
_REQUEST_KEY = "restore"
#: Seconds until a write is certainly in the append-only file: WRITTEN in chain.sh.
_WRITTEN_S = 3


class RestoreOptions(Value):
    """What to restore: the backup ``id``, or the data at the Unix time ``second``. ``match``: a pattern for key names.

    The keys go into the same deployment, another deployment (``into``), or an RDB file (``out``). ``prefix`` is added
    to each key name. ``server``: the server program that loads the snapshots on this machine.
    """

    id: str
    second: int | None
    match: str
    prefix: str
    into: tuple[Spec, Path] | None
    out: Path | None
    server: Path | None

    @property
    def pattern(self) -> str:
        """The pattern that matches the restored keys, including their prefix."""
        return re.sub(r"[*?[\\]", r"\\\g<0>", self.prefix) + (self.match or "*")


class Restored(Value):
    """Result of a restore. ``kept``: the backup ID or RDB file that has the replaced keys; empty if there were none."""

    backup: Backup
    keys: int
    different: int
    kept: str
    seconds: float
    #: The server program that wrote the RDB files; ``None`` for the bundled Valkey.
    server: Path | None

    def as_json(self) -> dict[str, Any]:
        about = {
            "id": self.backup.id,
            "time": self.backup.time,
            "kept": self.kept or None,
            "compared": self.keys,
        }
        return about | self.as_dict("keys", "different", "seconds")


async def restore(
    spec: Spec, file: Path, options: RestoreOptions, *, approve: Approve, emit: Emit
) -> Restored:
    """Saves the current keys, then replaces all of them. If ``options.match`` is set, deletes nothing.

    Nothing is deleted until a temporary server on this machine has loaded every snapshot. That server's engine may
    differ from the engine on the hosts.
    """
    started = time.monotonic()
    async with contextlib.AsyncExitStack() as stack:
        enter = stack.enter_async_context
        origin, state = await enter(open_for_backup(spec, file, approve, emit))
        chosen = await _choose(origin, state, options, emit)
        deployment, arguments = origin, chosen.id  # the same arguments continue an interrupted restore
        if options.into:
            deployment = await enter(open_deployment(*options.into, save_state=True, approve=approve))
            arguments += " " + shlex.join(["-f", str(file), "--into", str(deployment.file)])
        if not options.out:
            target = await enter(primaries_of_file(deployment.spec, deployment.file, approve))
            resumed = await _earlier_saved_keys(deployment, arguments) is not None
            await _confirm(deployment.spec.name, target, chosen, options, approve, resumed=resumed)
        await enter(deployment.locked("restore"))
        folders = stack.enter_context(_temporary_folders(deployment, chosen, pattern_slot(options.match)))

        progress = ProgressMeter("downloading", sum(snapshot.bytes for snapshot in folders), emit)
        await asyncio.gather(*(_fetch(origin, state, chosen, p, f, progress) for p, f in folders.items()))
        progress.end()
        needs_redis = any(map(_needs_redis, folders.values()))
        binary = await binary_at(options.server, emit, "redis" if needs_redis else "valkey")
        if options.out:
            engine = await enter(_empty_engine(deployment, binary, emit))
            target = await engine.primaries()
        sources, memory = await _load_all(stack, folders, binary, target, emit)

        await target.refresh()
        kept, replaces_all = "", not (options.match or options.out)
        if replaces_all:
            require_memory(memory, target, emptied=True)
            earlier = await _earlier_saved_keys(deployment, arguments)
            kept = await _save_all(deployment, target, binary, emit) if earlier is None else earlier
            await deployment.unfinished.put(_REQUEST_KEY, {"id": arguments, "kept": kept})
            await _flush_all(target)
        elif not options.out:
            kept = await _save_to_file(deployment, target, binary, options.pattern, emit)

        nodes = [node for source in sources.values() for node in source.nodes]
        counts = [await _copy(Primaries("the backup", nodes), target, options, emit)]
        for snapshot, folder in folders.items():
            if folder not in sources:
                async with _load_snapshot(folder, binary, snapshot, emit) as source:
                    counts.append(await _copy(source, target, options, emit))
        keys, different = map(sum, zip(*counts, strict=True))
        if replaces_all:
            await deployment.unfinished.put(_REQUEST_KEY, None)
        elif options.out and (keys or not options.match):
            await engine.save(saved := engine.folder.with_suffix(".rdb"))
            shutil.move(saved, options.out)  # may be on another file system
    server = binary.path if needs_redis or options.server else None
    return Restored(chosen, keys, different, kept, time.monotonic() - started, server)


def _needs_redis(folder: Path) -> bool:
    """Whether the snapshot is from Redis 7.4 or later (RDB version 12), which Valkey cannot load."""
    with next(folder.rglob("*.rdb")).open("rb") as file:
        return b"REDIS0012" <= file.read(9) <= b"REDIS9999"


async def _choose(deployment: Deployment, state: State, options: RestoreOptions, emit: Emit) -> Backup:
    """Returns the backup to restore. Raises ``RefusedError`` if it is not verified.

    The default is the newest snapshot. If all hosts were lost, it is the last second whose writes they stored.
    """
    if options.second is not None:
        return await _backup_at(deployment, state, options.second, emit)
    available = await read_backups(deployment, state, emit)
    if options.id:
        chosen = choose(available, options.id)
    else:
        current_installation = await installation(deployment, state)
        of_lost_hosts = [b for b in available if b.installation != current_installation]
        chosen = choose([b for b in available if b.can_be_default] or of_lost_hosts or available, "")
        stored = await _read_chains(deployment, state)
        stored = [chain for chain in stored if chain.receipt["installation"] == chosen.installation]
        if (last := last_second(stored)) > datetime.fromisoformat(chosen.time).timestamp():
            if chosen.installation != current_installation:
                emit(Note(f"the previous hosts stored their writes up to {local_time(iso(last))}"))
                emit(Note(f"to restore only their last snapshot: redkeep restore {chosen.id}"))
                return backup_at(stored, last)
            # Do not restore the newest writes by default: they include the mistake that the user wants to undo.
            emit(Note(f"warning  writes after this snapshot are left out. To include them: --at {iso(last)}"))
    if chosen.has_duplicate_slots:
        raise RefusedError(
            "two nodes stored the same hash slots: one of them had been cut off, and has old values",
            where=f"backup {chosen.id}: {', '.join(snapshot.name for snapshot in chosen.snapshots)}",
            next="redkeep backup list, and restore another backup",
        )
    if chosen.keys is None:
        raise RefusedError(
            "this backup is not verified, so it may be damaged",
            where=f"backup {chosen.id}",
            next=f"redkeep backup verify {chosen.id}",
        )
    return chosen


async def _read_chains(deployment: Deployment, state: State) -> list[Chain]:
    return parse_chains(await call(deployment, server_hosts(state)[0], "chains"))


async def _backup_at(deployment: Deployment, state: State, second: int, emit: Emit) -> Backup:
    """Returns the backup at a Unix time. If the store lacks that second, makes the hosts upload their writes now."""
    for _ in range(2):  # after a failover, a node uploads nothing on the first call
        with contextlib.suppress(UsageError):
            return backup_at(await _read_chains(deployment, state), second)
        emit(Note("storing the newest writes first"))
        await asyncio.sleep(min(_WRITTEN_S, second + _WRITTEN_S - time.time()))
        uploads = (call(deployment, host, "writes") for host in server_hosts(state))
        for result in await asyncio.gather(*uploads, return_exceptions=True):
            if isinstance(result, RedkeepError):
                emit(Note(f"warning  {result.where}: {result.what}"))
    return backup_at(await _read_chains(deployment, state), second)


async def _confirm(
    name: str, target: Primaries, chosen: Backup, options: RestoreOptions, approve: Approve, *, resumed: bool
) -> None:
    when = local_time(chosen.time)
    count = f"{chosen.keys:,} " if chosen.keys is not None else ""
    text = f"replace all {sum(target.databases.values()):,} keys of {name} with the {count}keys of {when}?"
    detail = (
        "The current keys and functions are backed up first. Stop your applications until the restore ends."
    )
    if options.match:
        renamed = f", as {options.prefix}{options.match}" if options.prefix else ""
        text = f"restore the keys {options.match} of {when} into {name}{renamed}?"
        detail = "Keys that this overwrites are saved to a file first."
    elif resumed:
        detail = "This continues an interrupted restore. Keys that were written since then are not backed up."
    await confirm(approve, question(text, detail), next="redkeep backup list")


async def _earlier_saved_keys(deployment: Deployment, arguments: str) -> str | None:
    """Returns where an interrupted run saved the keys ("" if there were none), or ``None`` if no such copy exists."""
    request = deployment.unfinished.requests.get(_REQUEST_KEY) or {}
    if request.get("id") != arguments:
        return None
    copies = ["", *map(str, deployment.local_state.folder.glob("replaced-*.rdb"))]
    if deployment.spec.backup:
        copies += [backup.id for backup in await read_backups(deployment, await deployment.observe())]
    return str(request["kept"]) if request.get("kept") in copies else None


async def _load_all(
    stack: contextlib.AsyncExitStack,
    folders: dict[ShardSnapshot, Path],
    binary: Binary,
    target: Primaries,
    emit: Emit,
) -> tuple[dict[Path, Primaries], int]:
    """Loads every snapshot once. Returns the servers that still run, and the memory of all keys in bytes."""
    sources: dict[Path, Primaries] = {}
    memory = 0
    unloaded_bytes = {f: sum(p.stat().st_size for p in f.rglob("*.*")) for f in folders.values()}
    for snapshot, folder in folders.items():
        async with contextlib.AsyncExitStack() as engine:
            source = await engine.enter_async_context(_load_snapshot(folder, binary, snapshot, emit))
            try:
                await map_databases(source, target, None)
            except RefusedError as error:
                error.next = (
                    "restore into a deployment without a Cluster, with enough databases; nothing was changed"
                )
                raise
            memory += source.memory
            del unloaded_bytes[folder]
            # Keep the server running if memory remains for the other snapshots (up to three times their file size),
            # and for verifying the pre-restore backup on this machine.
            if free_memory() > 3 * sum(unloaded_bytes.values()) + memory:
                sources[folder] = source
                stack.push_async_exit(engine.pop_all())
    return sources, memory


async def _flush_all(target: Primaries) -> None:
    """Deletes all keys and functions. Waits until the memory is freed: otherwise new keys might be refused."""
    for node in target.nodes:
        await node.client.call("FLUSHALL", "ASYNC")
        if _has_functions(node):
            await node.client.call("FUNCTION", "FLUSH")
    await target.refresh()
    while any(int(node.info.get("lazyfree_pending_objects", 0)) for node in target.nodes):
        await asyncio.sleep(0.1)
        await target.refresh()


def _has_functions(node: Primary) -> bool:
    return node.info.get("number_of_libraries", "0") != "0"


@contextlib.contextmanager
def _temporary_folders(
    deployment: Deployment, backup: Backup, slot: int | None
) -> Iterator[dict[ShardSnapshot, Path]]:
    """Yields a private temporary folder for each snapshot that covers ``slot``, beside the deployment file."""
    root = deployment.local_state.folder / "restore"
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
        error.where = f"backup {backup.id}"  # not the server's log file: it is deleted with the folder
        raise
    finally:
        shutil.rmtree(root, ignore_errors=True)


async def _save_all(deployment: Deployment, target: Primaries, binary: Binary, emit: Emit) -> str:
    """Backs up the current keys and returns the ID, or the path of a file if the deployment has no backup store.

    Raises ``RefusedError`` if the backup cannot be verified.
    """
    if not target.databases and not any(map(_has_functions, target.nodes)):
        return ""
    emit(Note("backing up the current keys first"))
    if deployment.spec.backup is None:
        return await _save_to_file(deployment, target, binary, "", emit)
    backup = await take_now(deployment, await deployment.observe(), "restore", emit)
    arguments = shlex.join([backup.id, "-f", str(deployment.file)])
    if backup.verified:
        emit(Note(f"to get them back: redkeep restore {arguments}"))
        return backup.id
    raise RefusedError(
        "the backup of the current keys could not be verified, so nothing was deleted",
        where=f"backup {backup.id}",
        next=f"redkeep backup verify {arguments}, then restore again",
    )


async def _save_to_file(
    deployment: Deployment, target: Primaries, binary: Binary, match: str, emit: Emit
) -> str:
    """Saves the matching keys to a new RDB file; without ``match``, all keys and functions.

    Returns the path, or an empty string if there is nothing to save.
    """
    path = deployment.local_state.folder / f"replaced-{datetime.now(UTC):%Y%m%d-%H%M%S}.rdb"
    async with _empty_engine(deployment, binary, emit) as engine:
        saved = await engine.primaries()
        libraries = {} if match else await copy_functions(target, saved, replace=True)
        copied = await copy(target, saved, match=match or "*", emit=emit)
        if not copied.written and not libraries:
            return ""
        await engine.save(path)
    return str(path)


def _empty_engine(
    deployment: Deployment, binary: Binary, emit: Emit
) -> contextlib.AbstractAsyncContextManager[TemporaryServer]:
    folder = deployment.local_state.folder / "restore/output"
    folder.mkdir(mode=0o700)
    return run_temporary_server(folder, binary, LoadOptions(databases=_DATABASES), emit)


async def _fetch(
    deployment: Deployment,
    state: State,
    backup: Backup,
    snapshot: ShardSnapshot,
    folder: Path,
    progress: ProgressMeter,
) -> None:
    """Downloads the files of one snapshot into ``folder``, and checks the SHA-256."""

    async def download(path: Path, *words: str) -> str:
        return await _download(deployment, host_for(state, snapshot), path, words, progress)

    if snapshot.chain is None:
        digest = await download(folder / "dump.rdb", "fetch", backup.id, snapshot.name)
    else:
        second = int(datetime.fromisoformat(snapshot.time).timestamp())
        files, chain = folder / "appendonlydir", f"{snapshot.name}/{snapshot.chain.id}"
        files.mkdir(mode=0o700)
        digest = await download(files / "base.rdb", "fetch", f"chains/{chain}", "base")
        await download(files / "commands.aof", "appended", chain)
        size = (files / "commands.aof").stat().st_size
        if size < snapshot.chain.pieces[-1][0] and second > (intact_until := snapshot.chain.until_byte(size)):
            last_good = iso(max(intact_until, snapshot.chain.since))
            raise RedkeepError(
                "a part of the stored writes is damaged, or the store cannot be read; nothing was changed",
                where=f"backup chain {chain}, after {last_good}",
                next=f"redkeep restore --at {last_good}",
            )
        await asyncio.to_thread(prepare_aof, files / "commands.aof", second)
        manifest = "file base.rdb seq 1 type b\nfile commands.aof seq 1 type i\n"
        (files / "appendonly.aof.manifest").write_text(manifest, encoding="ascii")
    if digest != snapshot.sha256:
        raise RedkeepError(
            "a snapshot is damaged or missing, or its download failed; nothing was changed",
            where=f"backup {backup.id}: {snapshot.name}, read through {host_for(state, snapshot)}",
            next="redkeep backup list, and restore another backup"
            if snapshot.chain
            else f"redkeep backup verify {backup.id}",
        )


async def _download(
    deployment: Deployment, host: str, path: Path, words: Sequence[str], progress: ProgressMeter
) -> str:
    """Saves the output of backup.sh to ``path`` and returns its SHA-256. Only the host needs access to the store."""
    unpacker = zlib.decompressobj(wbits=31) if words[0] == "fetch" else None  # 31: gzip
    command = shlex.join([script_path(deployment.layout), *words])
    session = await deployment.fleet.hosts[host].start(f"exec {command}")
    digest = hashlib.sha256()
    try:
        # The caller detects damage by the digest.
        with path.open("wb") as file, contextlib.suppress(zlib.error):

            def write(data: bytes) -> None:
                data = unpacker.decompress(data) if unpacker else data
                digest.update(data)
                file.write(data)

            while data := await session.streams[0].read(1 << 20):
                await asyncio.to_thread(write, data)
                progress.add(len(data))
    finally:
        await session.close()
    return digest.hexdigest()


@contextlib.asynccontextmanager
async def _load_snapshot(
    folder: Path, binary: Binary, snapshot: ShardSnapshot, emit: Emit
) -> AsyncIterator[Primaries]:
    """Loads one snapshot into a temporary server."""
    options = LoadOptions(aof=bool(snapshot.chain), databases=_DATABASES)
    async with run_temporary_server(folder, binary, options, emit) as engine:
        yield await engine.primaries()


async def _add_prefix(source: Primaries, options: RestoreOptions) -> None:
    """Renames the matching keys in the temporary servers. Afterwards, only these keys match ``options.pattern``."""
    prefix = options.prefix.encode()
    for database in source.databases:
        await source.select(database)
        for node in source.nodes:
            keys, prefixed = await node.client.all([("KEYS", options.match), ("KEYS", options.pattern)])
            await node.client.all([("UNLINK", key) for key in set(prefixed) - set(keys)])
            keys.sort(key=len, reverse=True)  # the new name of one key may be the old name of a longer one
            # RENAME fails for a key that has expired meanwhile, so errors are ignored.
            await node.client.pipeline([("RENAME", key, prefix + key) for key in keys])


async def _copy(source: Primaries, target: Primaries, options: RestoreOptions, emit: Emit) -> tuple[int, int]:
    """Copies the keys and compares them. Returns the number of compared keys, and of keys that differ."""
    libraries = {} if options.match else await copy_functions(source, target, replace=True)
    for name, refused in libraries.items():
        if refused:
            emit(Note(f"warning  the function library {name} was not restored: {refused}"))
    if options.prefix:
        await _add_prefix(source, options)
    await copy(source, target, match=options.pattern, replace=True, emit=emit)
    compared = await compare(source, target, match=options.pattern, extra=False, emit=emit)
    return compared.equal + compared.different, compared.different
