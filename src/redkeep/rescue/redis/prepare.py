"""Copies a dead server's data into a form that a clean engine can load, and reports what was left out.

WORK/engine/dump.rdb or WORK/engine/appendonly.aof (an RDB preamble, then commands)
WORK/engine/scripts.jsonl  the code of functions and Lua scripts, one JSON document each; for review, never run
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
import re
import time
from base64 import b64encode
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import asdict, replace
from pathlib import Path
from typing import IO, Any

from redkeep.errors import RedkeepError, UnreadableData, UsageError
from redkeep.model.events import Emit, Note
from redkeep.rescue.disk.source import OldDisk, open_disk
from redkeep.rescue.disk.tree import Content, chunks, raw_of, reason, text_of
from redkeep.rescue.inspection.diskscan import DiskScan, index
from redkeep.rescue.inspection.redis import redis_data, saved_for_intruder
from redkeep.rescue.output import open_private, refuse_inside, require_space
from redkeep.rescue.redis.aof import AofReader, AofSummary, KeyCounter
from redkeep.rescue.redis.datasets import DataSet, dataset_at, default_dataset, is_redis_file
from redkeep.rescue.redis.rdb import DamagedRdb, Rdb, RdbRecord, is_rdb, select_ranges, write_ranges
from redkeep.run.progress import ProgressMeter

RDB, AOF, SCRIPTS = "engine/dump.rdb", "engine/appendonly.aof", "engine/scripts.jsonl"
_BLOCK = 4096
#: Far above real use. The engine allocates memory for each database.
_MAX_DATABASES = 1 << 14


def job(
    source: str,
    path: str,
    work: str,
    partition: str,
    with_scripts: bool,
    with_modules: bool,
    flush: int,
    find_attack: bool,
    emit: Emit,
) -> dict[str, Any]:
    """Runs in the isolated process. Writes the copy to ``work`` and returns a description of it.

    ``flush``: cut an append-only file before this flush (0: do not cut, -1: the flush that removed the most keys).
    ``find_attack``: search the disk for files that an intruder made Redis save, even if ``path`` is given.

    Raises ``UsageError`` if the choice of data is ambiguous, ``UnreadableData`` if it is unreadable, and
    ``RefusedError`` if ``work`` is inside the old disk.
    """
    where, inner = Path(source), path
    if where.is_file() and is_redis_file(where):
        where, inner = where.parent, where.name
    with open_disk(where, partition=partition) as disk:
        if not is_redis_file(Path(source)):
            refuse_inside(disk.where, Path(work), "working directory")
        configurations: list[dict[str, Any]] = []
        files: list[dict[str, Any]] = []
        datasets: list[DataSet] = []
        if not inner or (find_attack and path):
            emit(Note("looking for data of Redis"))
            disk_index = index(disk.tree, lambda n: emit(Note(f"looked at {n:,} files")))
            configurations, files, datasets = redis_data(DiskScan(disk.tree, disk_index))
        data = (
            dataset_at(disk.tree, os.fsencode(inner)) if inner else default_dataset(datasets, disk.tree.where)
        )
        others = (
            []
            if inner
            else sorted((item for item in datasets if item is not data), key=lambda item: -item.recoverable)
        )
        notes = [
            *data.notes,
            *(f"there is also {item.title}; pass that path to use it" for item in others[:5]),
        ]
        if data.kind == "rdb" and not inner and any(item["appendonly"] == "yes" for item in configurations):
            notes.append(
                "the old configuration says appendonly yes: a server with that setting and only an RDB file starts empty. "
                "Start it with appendonly no, then CONFIG SET appendonly yes"
            )
        data = replace(data, notes=tuple(notes))
        try:
            prepared = _Preparation(disk, data, Path(work), with_scripts, with_modules, emit).run(flush)
            return prepared | {
                "unreplayed_journal": disk.journal,
                "other_data": [item.as_json() for item in others],
                "attacked": saved_for_intruder(configurations, [raw_of(item["path"]) for item in files]),
            }
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT, errno.EROFS):
                raise
            raise RedkeepError(
                f"cannot write: {reason(error)}",
                where=work,
                next="free some disk space, or choose another directory with --work",
            ) from None


class _ReadablePrefix(Content):
    """A file that appears to end at its first unreadable byte. ``problem`` gives the reason."""

    def __init__(self, content: Content) -> None:
        vars(self).update(vars(content))
        self.problem = ""

    def read(self, offset: int, length: int) -> bytes:
        length = max(0, min(length, self.size - offset))
        try:
            return super().read(offset, length)
        except OSError as error:
            data = b""
            with contextlib.suppress(OSError):
                while block := super().read(offset + len(data), min(_BLOCK, length - len(data))):
                    data += block
            self.size, self.problem = offset + len(data), reason(error)
            return data


class _Preparation:
    def __init__(
        self,
        disk: OldDisk,
        data: DataSet,
        work: Path,
        with_scripts: bool,
        with_modules: bool,
        emit: Emit,
    ) -> None:
        self._tree, self._data, self._work, self._emit = disk.tree, data, work, emit
        self._with_scripts, self._with_modules = with_scripts, with_modules
        self._notes = list(data.notes)
        self._keys = KeyCounter()
        self._done = 0

    def run(self, flush: int) -> dict[str, Any]:
        if flush and self._data.kind == "rdb":
            raise UsageError(
                "an RDB file does not contain the keys from before a flush",
                where=self._data.path,
                next="use an append-only file or an older RDB file, or remove --before-flush",
            )
        with ExitStack() as stack:
            contents = [(text_of(p), stack.enter_context(self._open(p))) for p in self._data.files]
            total = sum(content.size for _, content in contents)
            self._progress = ProgressMeter("copying", total, self._emit)
            # Space for the copy and for the engine's saved file, both compressed like the original.
            require_space(
                self._work, total * 2 + (16 << 20), "choose a directory on a larger disk with --work"
            )
            with open_private(self._work / SCRIPTS) as scripts:
                self._scripts = scripts
                document = self._copy(contents, flush)
            for path, content in contents:
                if content.problem:
                    document["damaged"] = True
                    self._notes.append(
                        f"{path} cannot be read from byte {content.size:,} on ({content.problem}): the rest is lost"
                    )
            return document | {
                "kind": self._data.kind,
                "files": [{"path": path, "bytes": content.size} for path, content in contents],
                "configuration": self._data.configuration,
                "notes": self._notes,
            }

    def _copy(self, contents: Sequence[tuple[str, Content]], flush: int) -> dict[str, Any]:
        """Writes the copy and describes it. An append-only file may begin with an RDB preamble."""
        is_log = self._data.kind == "aof"
        base, log = None, None
        dropped = {"functions": 0, "scripts": 0, "module keys": 0, "modules": 0}
        with open_private(self._work / (AOF if is_log else RDB)) as file:
            if not is_log or is_rdb(contents[0][1].read(0, 9)):
                base = self._copy_rdb(*contents[0], file, dropped)
            if is_log:
                begin = file.tell()
                log = self._commands(contents, base, file.write)
                if flush:
                    flush, copied = self._cut(log, flush)
                    file.truncate(begin + copied)
        if log:
            self._add_aof_notes(log)
        lost = base is not None and bool(base.problem) and (is_log or not base.newer_format)
        databases = max(
            16, log.databases if log else 0, *(number + 1 for number in (base.keys if base else ()))
        )
        if databases > _MAX_DATABASES:
            raise UnreadableData(
                f"it names database {databases - 1}, which is implausibly high",
                where="the data",
                next="the file is damaged: try an older copy",
            )
        return {
            "rdb": base.as_json() if base else None,
            "aof": asdict(replace(log, suspects=[])) | {"cut_before_flush": flush or None} if log else None,
            "suspects": [
                {
                    "database": suspect.database,
                    "key": text_of(suspect.key),
                    "key_base64": b64encode(suspect.key).decode(),
                }
                for suspect in {
                    (s.database, s.key): s for record in (base, log) if record for s in record.suspects
                }.values()
            ],
            "own_types": sorted(base.flavor_types) if base else [],
            "dropped": dropped,
            "databases": databases,
            "damaged": lost or bool(log and log.damaged),
        }

    def _open(self, path: bytes) -> _ReadablePrefix:
        try:
            return _ReadablePrefix(self._tree.open(path))
        except OSError as error:
            where = f"{self._tree.where}: {text_of(path)}"
            raise UnreadableData(
                f"cannot be read: {reason(error)}", where=where, next="repair a copy of the file system"
            ) from None

    def _on_progress(self, done: int) -> None:
        self._progress.add(self._done + done - self._progress.done)

    def _keep_script(self, kind: str, code: bytes) -> None:
        self._scripts.write(json.dumps({"what": kind, "code": text_of(code)}).encode() + b"\n")

    def _copy_rdb(self, path: str, content: Content, file: IO[bytes], dropped: dict[str, int]) -> Rdb:
        """Copies an RDB file unchanged, or without checksum if parts are damaged or left out (counted in
        ``dropped``).
        """

        def keep(record: RdbRecord) -> bool:
            if self._data.kind == "aof":
                self._keys.add_record(record)
            if record.kind in ("function", "script"):
                self._keep_script(record.kind, record.name)
            code = record.kind in ("function", "script") and not self._with_scripts
            module = record.kind in ("module", "module key") and not self._with_modules
            if code or module:
                dropped[f"{record.kind}s"] += 1
            self._on_progress(record.end)
            return not (code or module)

        try:
            rdb, kept = select_ranges(content, keep)
        except DamagedRdb as error:
            where = f"{self._tree.where}: {path}"
            raise UnreadableData(
                f"not an RDB file: {error}", where=where, next="choose another file"
            ) from None
        if rdb.newer_format and not rdb.reached_end:
            file.writelines(chunks(content, 0, content.size))
        elif not rdb.reached_end or any(dropped.values()):
            write_ranges(file, content, rdb, kept)
        else:
            file.writelines(chunks(content, 0, rdb.end))
        if rdb.problem and not rdb.newer_format:
            declared = sum(rdb.declared_keys.values())
            of = f" of the {declared:,} that it says it had" if declared else ""
            self._notes.append(
                f"{path} is damaged ({rdb.problem}): {sum(rdb.keys.values()):,} keys before that were read{of}; "
                "the rest is lost"
            )
        if dropped["module keys"]:
            self._notes.append(
                f"{dropped['module keys']:,} keys of modules ({', '.join(sorted(rdb.modules))}) are not in the copy: "
                "only a server with that module reads them (--server)"
            )
        return rdb

    def _commands(
        self, contents: Sequence[tuple[str, Content]], base: Rdb | None, write: Callable[[bytes], object]
    ) -> AofSummary:
        """Copies the commands that follow ``base``, the RDB preamble of the first file."""
        reader = AofReader(
            self._keys,
            write=write,
            keep_script=self._keep_script,
            with_scripts=self._with_scripts,
            on_progress=self._on_progress,
            find_suspects=True,
        )
        self._done = begin = 0
        if base:
            begin = base.end if base.reached_end else contents[0][1].size
        for path, content in contents:
            try:
                reader.read(content, begin, path)
            except OSError as error:
                what, hint = f"cannot be read: {reason(error)}", "repair a copy of the file system"
                raise UnreadableData(what, where=path, next=hint) from None
            begin = 0
            self._done += content.size
        return reader.summary

    def _cut(self, log: AofSummary, number: int) -> tuple[int, int]:
        """Returns the number of the chosen flush, and the number of bytes copied before it."""
        worst = max(log.flushes, key=lambda f: (f.keys, -f.number), default=None)
        flush = worst if number < 0 else next((f for f in log.flushes if f.number == number), None)
        if flush is None:
            what = (
                f"there is no flush {number} in it"
                if log.flushes
                else "there is no FLUSHALL or FLUSHDB in it"
            )
            raise UsageError(what, where=self._data.path, next="remove --before-flush or --flush")
        log.commands_after_the_cut = log.commands - flush.commands
        log.cut_tail_bytes = 0
        del log.damaged[flush.damaged :]
        return flush.number, flush.copied

    def _add_aof_notes(self, copied: AofSummary) -> None:
        note = self._notes.append
        if copied.damaged:
            listing = ", ".join(f"{p['file']} {p['from']}-{p['to']}" for p in copied.damaged[:5])
            note(
                f"{len(copied.damaged)} damaged pieces, {copied.damaged_bytes:,} bytes, are not in the copy ({listing}); "
                "the changes in them are lost"
            )
            if any(p["database_unsure"] for p in copied.damaged):
                note("a damaged piece held a SELECT: the keys after it may be in the wrong database")
        if copied.cut_tail_bytes:
            note(
                f"it ends in the middle of a command: the last {copied.cut_tail_bytes:,} bytes are not in the copy"
            )
        if copied.transactions_cut:
            note(f"{copied.transactions_cut} transactions without an end are not in the copy")
        if copied.flushes and not copied.commands_after_the_cut:
            flushes = []
            for f in copied.flushes[:5]:
                at = f" at {time.strftime('%Y-%m-%d %H:%M:%S', time.gmtime(f.at))} UTC" if f.at else ""
                flushes.append(f"number {f.number}, {f.name}{at}, about {f.keys:,} keys")
            listing = "; ".join(flushes)
            note(f"it was flushed: {listing}. --before-flush cuts at the one that removed the most keys")
        if copied.commands_after_the_cut:
            note(
                f"cut before the flush: {copied.commands_after_the_cut:,} commands from there on are not in the copy"
            )
        unexpected = {
            k: v
            for k, v in copied.left_out.items()
            if k not in ("eval", "evalsha", "script", "function", "fcall")
        }
        if unexpected:
            listing = ", ".join(
                f"{re.sub(r'[^a-z0-9_.|-]', '?', k).upper()} {v:,}" for k, v in list(unexpected.items())[:8]
            )
            note(f"unexpected commands and commands of modules are not in the copy: {listing}")
        if copied.scripts_and_functions and not self._with_scripts:
            note(
                f"{copied.scripts_and_functions:,} scripts and functions were not run, so their writes may be missing "
                "(--with-functions runs them)"
            )
