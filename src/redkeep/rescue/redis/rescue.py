"""Recovers the Redis data of a dead or compromised host, into a clean RDB file and a running deployment.

``prepare.py`` copies the data from the old disk, without damaged and dangerous parts. A temporary server loads that
copy and saves it as the clean RDB file. If there is a target deployment, the keys are then copied into it and compared.
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
import json
import shlex
import shutil
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from redkeep.errors import RedkeepError, RefusedError, ReplyError, UnreadableData, UsageError, WireError
from redkeep.install import bundled
from redkeep.keys.activity import WriteCounts, write_commands, writes_between
from redkeep.keys.comparing import Difference, compare
from redkeep.keys.copying import copy, copy_functions
from redkeep.keys.datafiles.loading import LoadState, load_readable
from redkeep.keys.datafiles.rdb import remove_key_at
from redkeep.keys.datafiles.suspects import classify_value
from redkeep.keys.fitting import find_misfits, make_storable, require_storable
from redkeep.keys.newer import warn_if_untested
from redkeep.keys.primaries import Primaries
from redkeep.keys.room import Demand, evicted_keys
from redkeep.keys.saving import save_snapshots
from redkeep.keys.tempserver import (
    SERVER_TITLE,
    Binary,
    LoadOptions,
    TemporaryServer,
    binary_at,
)
from redkeep.messages import joined, tr
from redkeep.messages.recognition import recognized
from redkeep.model.advice import Run
from redkeep.model.engine.commands import command_categories
from redkeep.model.engine.versions import Capability, Engine, EngineRequest, Version, oldest_that_reads
from redkeep.model.events import Emit, Note
from redkeep.rescue.disk.helperhost import absolute_source, parse_remote
from redkeep.rescue.disk.tree import error_text, text_of
from redkeep.rescue.isolation import run_isolated
from redkeep.rescue.output import (
    lock_output,
    open_private,
    recorded_source,
    refuse_inside,
    release_if_unused,
    require_same,
    write_atomic,
)
from redkeep.rescue.redis.contents import Contents
from redkeep.rescue.redis.datasets import DataSet, is_compressed_redis_file, is_redis_file
from redkeep.rescue.redis.prepare import prepare_copy

#: Maximum lengths of the lists of keys in the report.
_MAX_LISTED_SUSPECTS, _MAX_LISTED_DIFFERENCES = 100, 1000
#: Files in the working directory.
RESULT, REPORT, DATA = "clean.rdb", "report.json", "data.json"
SCRIPTS, INTRUDERS, CONFLICTS = "scripts.jsonl", "intruders.jsonl", "conflicts.jsonl"


def _unknown_commands(prepared: dict[str, Any], engine: Engine) -> dict[str, str]:
    """Returns the commands of the data that this engine lacks, each with one of its keys."""
    known = command_categories(engine)
    # ``replay.py`` replaces TRIMSLOTS with commands that every engine has.
    return {n: key for n, key in prepared["commands"].items() if n not in known and n != "trimslots"}


def _needs_redis(prepared: dict[str, Any], valkey: Engine) -> bool:
    """Whether the data has something that only Redis 7.4 or later reads."""
    rdb = prepared["rdb"]
    if rdb and rdb["flavor"] == "redis":
        too_new = rdb["rdb_version"] > valkey.reads_rdb_of(Engine("redis", Version(0)))
        # Commands that both have can still have options that only Redis has, and loading reports no such error.
        if too_new and (prepared["flavor_types"] or prepared["aof"] or not rdb["keys_exact"]):
            return True
    return bool(_unknown_commands(prepared, valkey))


def _plan_load(prepared: dict[str, Any], engine: Engine) -> LoadState:
    """Chooses the load options. Here and below, ``prepared`` is what ``prepare.py`` reports about the copy.

    Raises ``UnreadableData`` if this server version cannot read the file. The error suggests a suitable version.
    """
    loading = LoadState(LoadOptions(prepared["kind"] == "aof", prepared["databases"]))
    rdb = prepared["rdb"]
    # A server of a newer series has commands that Redkeep does not know. It exits if it lacks one.
    for command, key in _unknown_commands(prepared, engine).items() if engine.is_tested else ():
        raise UnreadableData(
            tr(
                "the key {key} needs the command {command}, which {engine} does not have",
                key=key,
                command=command.upper(),
                engine=engine.name,
            ),
            where=prepared["files"][0]["path"],
            next=tr(
                "use the server that wrote it, or a later one: --server PATH (without --server, a bundled one is used)"
            ),
        )
    if rdb is None:
        return loading
    flavor = rdb["flavor"].capitalize()
    max_version = engine.reads_rdb_of(Engine(rdb["flavor"], Version(0)))  # only the flavor matters here
    # A server of an unknown series might read newer files too. If it does not, it says so.
    if rdb["rdb_version"] <= max_version or (not engine.is_known and engine.flavor == rdb["flavor"]):
        return loading
    origin = tr(
        "RDB version {number}, written by {flavor} {version}",
        number=rdb["rdb_version"],
        flavor=flavor,
        version=rdb["written_by"] or tr("(unknown)"),
    )
    only_known_types = not prepared["flavor_types"] and not prepared["damaged"] and rdb["keys_exact"]
    if only_known_types and engine.supports(Capability.RELAXED_RDB):
        note = tr(
            "{origin}, is newer than {engine} supports, but uses no new features; it was loaded",
            origin=origin,
            engine=engine.name,
        )
        return LoadState(replace(loading.options, relaxed=True), notes=[note])
    oldest = oldest_that_reads(rdb["flavor"], rdb["rdb_version"])
    suitable = (
        tr("{flavor} {major}.{minor} or later", flavor=flavor, major=oldest.major, minor=oldest.minor)
        if oldest
        else tr("the one that wrote it")
    )
    hint = tr("use a server that reads it, {suitable}: --server PATH", suitable=suitable)
    if oldest and oldest <= bundled.expected(EngineRequest(rdb["flavor"], "bundled")).version:
        hint += tr(" (or remove --server: the bundled server reads it)")
    what = tr(
        "{origin}: {engine} reads {flavor} files up to version {max_version}",
        origin=origin,
        engine=engine.name,
        flavor=flavor,
        max_version=max_version,
    )
    raise UnreadableData(what, where=prepared["files"][0]["path"], next=hint)


@dataclass(frozen=True)
class RescueOptions:
    """The options of ``redkeep rescue redis``."""

    #: the old disk, or a single Redis file
    source: Path
    #: the path of the data on that disk; if it is empty, the disk is searched
    data: str
    #: the working directory, which receives the clean RDB file and the report
    work: Path
    #: a server binary to use instead of the bundled one
    server: Path | None = None
    partition: str = ""
    mount: bool = False
    #: Cut an append-only file before the FLUSHALL or FLUSHDB with this number. The first flush has the number 1.
    #: 0 means no cut, and -1 means the flush that removed the most keys.
    flush: int = 0
    #: the user confirms that the application flushed on purpose
    flush_intended: bool = False
    #: leave out the keys that an intruder wrote
    without_intruders: bool = False
    with_functions: bool = False
    #: the databases to import; empty means all
    databases: tuple[int, ...] = ()
    #: overwrite keys that exist in the target
    replace: bool = False
    #: if the target cannot store a key, import what it can store instead of refusing
    allow_loss: bool = False
    #: write keys even if the target must evict others
    allow_eviction: bool = False
    #: read every value for the statistics in the report, which takes time
    statistics: bool = False
    #: the words of the options on the command line, without passwords, for a suggested command
    typed_options: tuple[str, ...] = ()

    @property
    def identity(self) -> dict[str, Any]:
        """The options that must be the same for two runs to share a working directory."""
        return {
            "source": absolute_source(self.source),
            "data": self.data,
            "partition": self.partition,
            "before-flush": self.flush,
            "without-intruders": self.without_intruders,
            "with-functions": self.with_functions,
            "server": str(self.server or ""),
            **({"flush-meant": True} if self.flush_intended else {}),
        }


async def rescue_redis(
    options: RescueOptions, target: contextlib.AbstractAsyncContextManager[Primaries] | None, emit: Emit
) -> dict[str, Any]:
    """Runs the rescue, and returns the report that ``--json`` prints. Without a ``target``, only writes the RDB file.

    A second run copies the keys that the target still lacks.

    Raises ``UsageError`` if the choice of data is ambiguous, and ``UnreadableData`` if the data is unreadable. Raises
    ``RefusedError`` if the working directory is inside the old disk or lacks space, or if the target lacks a database.
    """
    began = time.monotonic()
    if not options.source.exists() and not parse_remote(str(options.source)):
        raise UsageError(
            tr("no such file or directory"), where=str(options.source), next=tr("check the path")
        )
    if options.data and is_redis_file(options.source):
        what = tr("PATH cannot be used if the source is a single Redis file")
        raise UsageError(what, where=str(options.source), next=tr("remove PATH"))
    if is_compressed_redis_file(options.source):
        raise RefusedError(
            tr("the file is compressed"),
            where=str(options.source),
            next=tr(
                "unpack it, and give the result: {command}",
                command=shlex.join(["gzip", "-dk", str(options.source)]),
            ),
        )
    refuse_inside(options.source, options.work, tr("working directory"))
    binary = await binary_at(options.server, emit)
    async with contextlib.AsyncExitStack() as stack:
        # Connect first, so that a wrong password fails before an hour of loading.
        primaries = await stack.enter_async_context(target) if target else None
        stack.enter_context(lock_output(options.work, options.identity, "--work"))
        try:
            report = await _rescue(options, binary, primaries, emit)
            report["seconds"] = round(time.monotonic() - began, 2)
            write_atomic(options.work / REPORT, json.dumps(report, indent=1) + "\n")
        except OSError as error:
            # This is a problem with our own files, because only ``prepare.py`` reads the old disk.
            hint = tr("free some disk space, then run the command again")
            raise RedkeepError(
                tr("cannot write: {reason}", reason=error_text(error)), where=str(options.work), next=hint
            ) from None
        return report


async def _rescue(
    options: RescueOptions, binary: Binary, target: Primaries | None, emit: Emit
) -> dict[str, Any]:
    """Writes the clean RDB file from the old disk, then copies the keys from the temporary server to the target."""
    shutil.rmtree(options.work / "engine", ignore_errors=True)
    (options.work / "engine").mkdir(mode=0o700)
    arguments = {
        "source": str(options.source),
        "path": options.data,
        "work": str(options.work),
        "partition": options.partition,
        "mount": options.mount,
        "with_scripts": options.with_functions,
        "with_modules": options.server is not None,
        "flush": options.flush,
        "find_attack": options.without_intruders,
        "typed_options": options.typed_options,
    }
    try:
        prepared = await run_isolated(prepare_copy, arguments, emit)
    except UsageError:  # the corrected command has another identity, and needs the same directory
        shutil.rmtree(options.work / "engine", ignore_errors=True)
        release_if_unused(options.work)
        raise
    if target and prepared["module_data"] and not options.allow_loss:
        raise RefusedError(
            tr(
                "an import cannot carry the data of modules ({data}); nothing was changed",
                data=joined("; ", map(recognized, prepared["module_data"])),
            ),
            where=prepared["files"][0]["path"],
            next=tr(
                "add --allow-loss to import only the other keys. To keep everything, load a copy of the files into an "
                "isolated server with modules from their makers, never from the old disk. Then: {migrate}",
                migrate=Run("migrate", "redis://HOST:6379").conditional,
            ),
        )
    origin = {"files": prepared["files"], "written": (prepared["rdb"] or {}).get("written_at")}
    # Another disk can appear at the same path. The earlier result might be the only copy of its data, so keep it.
    if (options.work / RESULT).exists():
        require_same(options.work / DATA, origin, "--work NEW-DIRECTORY")
    write_atomic(options.work / DATA, json.dumps(origin) + "\n")
    (options.work / "engine" / SCRIPTS).replace(options.work / SCRIPTS)
    if options.server is None and _needs_redis(prepared, binary.engine):
        binary = await binary_at(None, emit, "redis")
    loading = _plan_load(prepared, binary.engine)
    folder = options.work / "engine"

    async def remove_key(file: str, offset: int) -> dict[str, Any]:
        arguments = {"work": str(folder), "file": file, "offset": offset}
        return dict(await run_isolated(remove_key_at, arguments, emit))

    async with contextlib.AsyncExitStack() as stack:
        server = await load_readable(stack, folder, binary, loading, remove_key, emit)
        await stack.enter_async_context(_report_crash(server))
        source = await server.primaries()
        info = source.nodes[0].info
        expired = int(info.get("rdb_last_load_keys_expired", 0)) + int(info.get("expired_keys", 0))
        suspects = await _suspicious_keys(options, source, prepared)
        await source.refresh()
        await server.save(options.work / RESULT)
        report = _build_report(options, binary.engine, prepared, loading, expired, source, suspects)
        if options.statistics:  # before the import, which can change the keys of the temporary server
            contents = Contents(source)
            await contents.read()
            contents.add_to(report)
        if target:
            report["into"] = await _import_keys(options, source, target, emit)
        return report


@contextlib.asynccontextmanager
async def _report_crash(server: TemporaryServer) -> AsyncIterator[None]:
    """If the temporary server crashes, raises an error with the reason from its log instead of a lost connection."""
    try:
        yield
    except WireError as error:
        if error.where == SERVER_TITLE:
            await server.wait_for_exit(5)
        if server.process.returncode is not None:
            raise server.exit_error() from None
        raise


async def _suspicious_keys(
    options: RescueOptions, source: Primaries, prepared: dict[str, Any]
) -> list[dict[str, Any]]:
    """Returns the keys whose loaded values are suspicious (``suspects.py``), and writes them to a file.

    ``planted`` marks a key that an intruder wrote: it has lines for cron or sshd, and the disk shows traces of such an
    attack. With --without-intruders, these keys are deleted from the temporary server.
    """
    suspects = []
    for suspect in prepared["suspects"]:
        await source.select(suspect["database"])
        client, key = source.nodes[0].client, base64.b64decode(suspect["key_base64"])
        [value] = await client.pipeline([("GET", key)])  # later commands may have changed the value
        match = classify_value(value) if isinstance(value, bytes) else None
        if match is None:
            continue
        line, kind = match
        planted = prepared["attacked"] and kind == "file to plant"
        suspects.append(suspect | {"line": line, "kind": kind, "planted": planted, "value": text_of(value)})
        if planted and options.without_intruders:
            await client.call("UNLINK", key)
    with open_private(options.work / INTRUDERS) as file:
        file.writelines(json.dumps(suspect).encode() + b"\n" for suspect in suspects)
    return suspects


async def _import_keys(
    options: RescueOptions, source: Primaries, target: Primaries, emit: Emit
) -> dict[str, Any]:
    """Copies the keys to the target and compares them. Returns the value of "into" in the report."""
    await source.refresh()
    available = sorted(source.databases)
    if missing := sorted(set(options.databases) - set(available)):
        listing = ", ".join(map(str, available)) or tr("none")
        what = tr("no keys in database {number}", number=missing[0])
        raise UsageError(
            what, where=str(options.source), next=tr("there are keys in: {listing}", listing=listing)
        )
    databases = {d: d for d in options.databases or available}
    # A single chosen database goes into a Cluster's database 0.
    if target.cluster and len(options.databases) == 1:
        databases = {options.databases[0]: 0}
    misfits = await find_misfits(source, target, databases=databases) if options.allow_loss else []
    await make_storable(source, misfits)
    try:
        with_functions = options.with_functions and not options.allow_loss
        await require_storable(source, target, databases=databases, functions=with_functions)
    except RefusedError as error:
        error.next = tr(
            "import into {engine}, or add --allow-loss to import what the target can store",
            engine=source.nodes[0].engine.name,
        )
        raise
    warn_if_untested(source, emit)
    if not options.allow_eviction:
        demand = Demand()
        await demand.add(source, target, databases=databases)
        await demand.require_room(
            target, next=tr("raise maxmemory of the target. For a cache: --allow-eviction")
        )
    rebuilt: set[int] | None = set() if options.replace else None
    before = await _activity(target) if options.replace else None
    copied = await copy(
        source, target, databases=databases, replace=options.replace, rebuilt=rebuilt, emit=emit
    )
    # "differing" keys should be equal but are not. "conflicts" are keys that the target already had with another value.
    listed: dict[str, list[dict[str, Any]]] = {"differing": [], "conflicts": []}
    counts = dict.fromkeys([*listed, "confirmed"], 0)
    with open_private(options.work / CONFLICTS) as file:

        def record(difference: Difference) -> None:
            database, key, what = difference.database, difference.key, difference.what
            kind = "differing" if options.replace or what == "missing" else "conflicts"
            entry = {"database": database, "key": text_of(key), "difference": what}
            counts[kind] += 1
            counts["confirmed"] += rebuilt is not None and hash(key) not in rebuilt
            if counts[kind] <= _MAX_LISTED_DIFFERENCES:
                listed[kind].append(entry)
            if kind == "conflicts":
                raw = {"key_base64": base64.b64encode(key).decode()}
                file.write(json.dumps(entry | raw).encode() + b"\n")

        compared = await compare(source, target, databases=databases, extra=False, each=record, emit=emit)
    # RESTORE verifies a checksum. If such a key differs while others write, and none was evicted, they have changed it.
    changed = 0
    if before and 0 < counts["confirmed"] == compared.different and (after := await _activity(target)):
        changed = compared.different if writes_between(before[0], after[0]) and after[1] == before[1] else 0
    if copied.same:
        emit(Note(tr("{count:,} keys were there already, with the same value", count=copied.same)))
    report = {
        "target": target.title,
        "engine": ", ".join(sorted({str(n.engine) for n in target.nodes})),
        "nodes": [n.name for n in target.nodes],
        "method": "RESTORE" if copied.restore_allowed else tr("type by type"),
        "runs": _earlier_imports(options.work, target.title) + 1,
        "copied_now": copied.written + copied.replaced,
        "already_there": copied.same,
        "replaced": copied.replaced,
        "equal": compared.equal,
        "expired_meanwhile": compared.gone,
        "pending_entries_lost": copied.pending_lost,
        "conflicts": listed["conflicts"],
        "conflict_count": counts["conflicts"],
        "differing": listed["differing"],
        "differing_count": counts["differing"],
        "changed_meanwhile": changed,
        "complete": compared.different == changed,
        "field_expiry_lost": any(misfit.problem == "fields" for misfit in misfits),
        "not_storable": [str(misfit) for misfit in misfits[:_MAX_LISTED_DIFFERENCES]],
        "not_storable_count": len(misfits),
    }
    if options.with_functions:
        functions = await copy_functions(source, target, replace=options.replace)
        report["functions"] = [{"library": name, "refused": refused} for name, refused in functions.items()]
    await save_snapshots(target, emit)
    return report


async def _activity(target: Primaries) -> tuple[WriteCounts, int] | None:
    """Returns the numbers of write commands other than RESTORE, and of evictions, if the target reports them."""
    try:
        return await write_commands(target, without=("restore",)), await evicted_keys(target)
    except ReplyError:
        return None


def _earlier_imports(work: Path, target: str) -> int:
    """Returns how often this working directory was imported into the target, according to its last report."""
    try:
        earlier = json.loads((work / REPORT).read_bytes())["into"]
        return int(earlier.get("runs", 1)) if earlier["target"] == target else 0
    except OSError, ValueError, LookupError, TypeError, AttributeError:
        return 0


def _build_report(
    options: RescueOptions,
    engine: Engine,
    prepared: dict[str, Any],
    loading: LoadState,
    expired: int,
    source: Primaries,
    suspects: list[dict[str, Any]],
) -> dict[str, Any]:
    """Returns the report that ``--json`` prints, without its part about the target."""
    result = options.work / RESULT
    with result.open("rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
    planted = [s for s in suspects if s["planted"]]
    others = [s for s in suspects if not s["planted"]]
    left_out = len(planted) if options.without_intruders else 0
    keys = sum(source.databases.values())
    missing = list(_missing_key_notes(options, prepared, keys + left_out + expired))
    notes = [*missing, *prepared["notes"], *loading.notes]
    if options.without_intruders and any(suspect["kind"] == "file to plant" for suspect in others):
        notes.append(
            tr(
                "--without-intruders has kept the keys with crontab lines or SSH keys, because applications store such "
                "texts too, and the source has no file that Redis saved for cron or sshd. "
                "Give the whole disk or its bundle as the source, or delete these keys after the import"
            )
        )
    if not engine.supports(Capability.SANITIZE):
        notes.append(
            tr("{engine} does not check values when it loads them; 6.2 and later do", engine=engine.name)
        )
    damaged = bool(missing or prepared["damaged"] or loading.refused or prepared["unreplayed_journal"])
    return {
        "source": str(options.source),
        "unreplayed_journal": prepared["unreplayed_journal"],
        "kind": prepared["kind"],
        "files": prepared["files"],
        "configuration": prepared["configuration"],
        "written_by": prepared["rdb"],
        "aof": prepared["aof"],
        "dropped": prepared["dropped"],
        "module_data": prepared["module_data"],
        "engine": str(engine),
        "expired_at_load": expired,
        "refused_values": loading.refused,
        "contents": {
            "keys": keys,
            "databases": {
                str(database): {"keys": counts["keys"], "expiring": counts["expires"]}
                for database, counts in source.nodes[0].keyspace.items()
            },
        },
        "intruders": _list_keys(planted),
        "intruder_count": len(planted),
        "intruders_left_out": left_out,
        "look_at": _list_keys(others),
        "look_at_count": len(others),
        "scripts": sum(1 for _ in (options.work / SCRIPTS).open(encoding="ascii")),
        "scripts_loaded": options.with_functions,
        "notes": notes,
        "complete": not damaged,
        "result": {
            "rdb": str(result),
            "bytes": result.stat().st_size,
            "sha256": digest,
            "rdb_version": _rdb_version(result),
            "loads_on": _compatible_servers(engine),
        },
        "into": None,
    }


def _list_keys(keys: list[dict[str, Any]]) -> list[dict[str, Any]]:
    listed = [
        {name: key[name] for name in ("database", "key", "line")} for key in keys[:_MAX_LISTED_SUSPECTS]
    ]
    return [key | {"kind": "string"} for key in listed]  # only strings are searched


def _missing_key_notes(options: RescueOptions, prepared: dict[str, Any], keys: int) -> Iterator[str]:
    """Yields a note for each place on the disk that has more keys than ``keys``, the number that was loaded."""
    flushes = prepared["aof"]["flushes"] if prepared["aof"] else []
    most_flushed = max((flush["keys"] for flush in flushes), default=0)
    if most_flushed > keys and not options.flush and not options.flush_intended:
        yield tr(
            "a flush removed about {most_flushed:,} keys, and {keys:,} are left. To recover the removed keys, add "
            "--before-flush --work NEW-DIRECTORY. If the application flushed on purpose, add --flush 0 --work NEW-DIRECTORY",
            most_flushed=most_flushed,
            keys=keys,
        )
    for data in (DataSet(**fields) for fields in prepared["other_data"]):
        if data.kind == "rdb" and data.recoverable > keys:
            yield tr(
                "the result has {count:,} keys, and there are more in {data}; pass that path to use it",
                count=keys,
                data=data.title,
            )


def _rdb_version(file: Path) -> int:
    """The file begins with REDIS0011 or VALKEY080."""
    with file.open("rb") as stream:
        return int(stream.read(9)[-3:])


def _compatible_servers(engine: Engine) -> str:
    """Describes the servers that can load the RDB files of this server version."""
    flavor = engine.flavor.capitalize()
    if engine.rdb_version <= 11:  # the last RDB version that Redis and Valkey share
        return tr(
            "{flavor} {major}.{minor} and later, Valkey 7.2 and later",
            flavor=flavor,
            major=engine.version.major,
            minor=engine.version.minor,
        )
    oldest = (engine.is_known and oldest_that_reads(engine.flavor, engine.rdb_version)) or engine.version
    return tr(
        "{flavor} {major}.{minor} and later; for others, use --into",
        flavor=flavor,
        major=oldest.major,
        minor=oldest.minor,
    )


def default_work(source: Path) -> Path:
    """Returns the working directory to use without --work.

    The files of several shards often have the same name. If the directory belongs to another source, it gets a number.
    """
    first = f"rescued-redis-{source.resolve().name or 'root'}"
    work, number = Path(first), 1
    while recorded_source(work) not in (None, absolute_source(source)):
        number += 1
        work = Path(f"{first}-{number}")
    return work
