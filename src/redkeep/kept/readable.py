"""Copies what is readable in the downloaded files into the form that a temporary server loads, and says what is not."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO

from redkeep.kept.download import DownloadedFile
from redkeep.keys.datafiles.aof import AofReader, AofSummary, KeyCounter
from redkeep.keys.datafiles.content import Content, chunks, local_file
from redkeep.keys.datafiles.imports import imports_note
from redkeep.keys.datafiles.manifest import NO_MANIFEST, listed_parts, numbered_parts
from redkeep.keys.datafiles.rdb import (
    VECTOR_SET,
    Rdb,
    RdbRecord,
    is_rdb,
    select_ranges,
    unknown_record_note,
    write_ranges,
)
from redkeep.keys.leftout import ModuleData
from redkeep.messages import tr
from redkeep.messages.lists import listed

_PARTS = "appendonlydir/"
_MAX_MANIFEST_BYTES = 1 << 20
#: A server allocates memory for each database, so a damaged number must not decide how many there are.
_MAX_DATABASES = 1 << 14


@dataclass
class DataSet:
    """The snapshot of a kept copy, or its append-only file with all parts."""

    aof: bool
    files: Sequence[DownloadedFile]
    #: what could not be read
    problems: list[str] = field(default_factory=list)
    databases: int = 16
    #: whether Redis 7.4 or later wrote the files, which Valkey cannot load
    needs_redis: bool = False
    modules: ModuleData = field(default_factory=ModuleData)

    @property
    def modified(self) -> int:
        return max((file.modified for file in self.files), default=0)


def data_sets(files: Mapping[str, DownloadedFile]) -> list[DataSet]:
    """Returns the data sets, the one that was written last first."""
    parts = {name.removeprefix(_PARTS): file for name, file in files.items() if name.startswith(_PARTS)}
    found = []
    if parts:
        names: list[str] = []
        problems: list[str] = []
        if manifest := next((f for name, f in parts.items() if name.endswith(".manifest")), None):
            with local_file(manifest.path) as content:
                names, problems = listed_parts(content.read(0, _MAX_MANIFEST_BYTES).decode(errors="replace"))
        if problems or not parts.keys() & names:
            names, problems = numbered_parts(parts), [NO_MANIFEST]
        # A manifest that was cut off at the end of a line lacks the newest parts.
        by_number = numbered_parts(parts)
        if names and names[-1] in by_number:
            names += [name for name in by_number[by_number.index(names[-1]) + 1 :] if name not in names]
        problems += [
            tr("{name} is in the manifest, but is missing", name=name) for name in names if name not in parts
        ]
        found.append(DataSet(True, [parts[name] for name in names if name in parts], problems))
    elif "appendonly.aof" in files:
        found.append(DataSet(True, [files["appendonly.aof"]]))
    if "dump.rdb" in files:
        found.append(DataSet(False, [files["dump.rdb"]]))
    return sorted(found, key=lambda data: -data.modified)


def write_readable(data: DataSet, folder: Path, on_progress: Callable[[int], object]) -> bool:
    """Writes ``dump.rdb`` or ``appendonly.aof`` into the folder, and completes ``data``. False if nothing is readable.

    Only keys and write commands are copied, because a server runs whatever it reads in an append-only file.
    """
    with (folder / ("appendonly.aof" if data.aof else "dump.rdb")).open("wb") as copy:
        reader = AofReader(KeyCounter(), copy.write, on_progress=on_progress)
        for file in data.files:
            name = file.name.removeprefix(_PARTS)
            with local_file(file.path) as content:
                if file is data.files[0] and is_rdb(content.read(0, 9)):
                    rdb = _copy_rdb(data, name, content, copy, on_progress)
                    reader.with_unknown = not rdb.is_of_tested_series
                    if data.aof and rdb.reached_end:
                        reader.read(content, rdb.end, name)
                        data.modules.add_commands(reader, content, rdb.end)
                elif name.endswith(".rdb"):
                    data.problems.append(tr("{name} is empty, or damaged from its first byte", name=name))
                else:
                    reader.read(content, 0, name)
                    data.modules.add_commands(reader, content, 0)
        data.problems += _command_problems(reader.summary, data.modules)
        data.databases = min(max(data.databases, reader.summary.databases), _MAX_DATABASES)
        return copy.tell() > 0


def _copy_rdb(
    data: DataSet, name: str, content: Content, copy: IO[bytes], on_progress: Callable[[int], object]
) -> Rdb:
    left_out = set()

    def keep(record: RdbRecord) -> bool:
        on_progress(record.end)
        data.modules.add_record(content, record)
        if record.kind not in ("key", "database", "other") and record.module != VECTOR_SET:
            left_out.add(record.kind)
            return False
        return True

    rdb, ranges = select_ranges(content, keep)
    if rdb.newer_format and not rdb.reached_end:  # this may be a new feature, so the server decides
        copy.writelines(chunks(content, 0, content.size))
    elif left_out or not rdb.reached_end:
        write_ranges(copy, content, rdb, ranges)
    else:
        copy.writelines(chunks(content, 0, rdb.end))
    if rdb.imports:
        data.problems.append(imports_note(name, rdb.imports))
    if rdb.unknown_code is not None and not rdb.newer_format:
        data.problems.append(unknown_record_note(name, rdb))
    elif rdb.problem and not rdb.newer_format:
        data.problems.append(
            tr(
                "{name} is damaged ({problem}); only the {count:,} keys before the damage were read",
                name=name,
                problem=rdb.problem,
                count=sum(rdb.keys.values()),
            )
        )
    data.databases = max(data.databases, max(rdb.keys, default=0) + 1)
    data.needs_redis = rdb.flavor == "redis" and rdb.version >= 12
    return rdb


def _command_problems(aof: AofSummary, modules: ModuleData) -> Iterator[str]:
    if aof.damaged:
        places = listed(
            (
                tr("{file}, bytes {first} to {last}", file=d["file"], first=d["from"], last=d["to"])
                for d in aof.damaged
            ),
            3,
            "; ",
        )
        yield tr(
            "{count:,} damaged bytes were skipped ({places}). The commands before and after them were "
            "loaded, so a value can lack a change",
            count=aof.damaged_bytes,
            places=places,
        )
    if any(d["database_unsure"] for d in aof.damaged):
        yield tr("a damaged part held a SELECT, so later keys may be in the wrong database")
    if aof.cut_tail_bytes:
        yield tr("the append-only file is cut off in the middle of a command; later writes are not in it")
    if aof.transactions_cut:
        yield tr("transactions without an end were left out: {count}", count=aof.transactions_cut)
    if unknown := sorted(aof.left_out.keys() - {"function", "script", *map(str.lower, modules.writes)}):
        yield tr(
            "these commands were left out: {commands}", commands=listed(name.upper() for name in unknown)
        )
