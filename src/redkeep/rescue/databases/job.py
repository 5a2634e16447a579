"""Finds a data directory in the old disk, and dumps a copy of it with a clean server. Runs in the isolated process.

DIRECTORY/data/SCHEMA.sql         tables that are proven exact
DIRECTORY/uncertain/SCHEMA.sql    all other tables
DIRECTORY/code/SCHEMA.sql         views, triggers, routines, events
DIRECTORY/accounts.sql            accounts, without their passwords
DIRECTORY/verify.sql, .expected   queries to run after loading the dumps, and their expected output
DIRECTORY/rescue.json             the --json document, written last
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import shlex
import shutil
import time
from pathlib import Path
from typing import Any

from redkeep.errors import EngineError, RedkeepError, UsageError
from redkeep.model.events import Emit, Note
from redkeep.rescue.databases.mysql import MySQL
from redkeep.rescue.databases.mysqldump import dump as dump_mysql
from redkeep.rescue.databases.postgres import Postgres
from redkeep.rescue.databases.postgres import dump as dump_postgres
from redkeep.rescue.databases.result import DumpResult, display_name
from redkeep.rescue.databases.server import DatabaseServer, DataDirectory, ReadError
from redkeep.rescue.disk.helperhost import absolute
from redkeep.rescue.disk.source import OldDisk, open_disk, refuse_inside, require_space
from redkeep.rescue.disk.tree import text_of
from redkeep.rescue.inspection.databases import binlog_command
from redkeep.rescue.inspection.diskscan import DiskScan, Index, index
from redkeep.rescue.intrusion.traces import NOTE_NAME
from redkeep.rescue.output import lock_output, write_atomic

KINDS: dict[str, tuple[type[DatabaseServer], Any]] = {
    "mysql": (MySQL, dump_mysql),
    "postgres": (Postgres, dump_postgres),
}
RESULT = "rescue.json"
_OUTPUTS = ("data", "uncertain", "code", "work", "accounts.sql", "verify.sql", "verify.expected", RESULT)


def job(
    kind: str,
    source: str,
    partition: str,
    datadir: str,
    out: str,
    server: str,
    patience: float,
    again: bool,
    emit: Emit,
) -> dict[str, Any]:
    """Returns the ``--json`` document."""
    began = time.monotonic()
    into = Path(out).absolute()
    with open_disk(Path(source), partition=partition) as disk:
        refuse_inside(disk.where, into, "dump")
        data = _find_datadir(disk, datadir, KINDS[kind][0], emit)
        files = b"".join(
            b"%d %d %b\0" % (data_file.size, data_file.mtime, data_file.name) for data_file in data.files
        )
        identity = {
            "source": absolute(disk.where),
            "datadir": text_of(data.path) or "/",
            "files": hashlib.sha256(files).hexdigest(),
            "journal": disk.journal["partitions"] if disk.journal else [],
        }
        argv = ["redkeep", "rescue", kind, source, "--out", out]
        argv += ["--datadir", datadir] if datadir else []
        argv += disk.options
        with lock_output(into, identity, "--out"):
            programs = str(Path(server).resolve()) if server else ""
            if (into / RESULT).exists() and not again:
                before: dict[str, Any] = json.loads((into / RESULT).read_bytes())
                if programs in ("", before.get("programs")):
                    return before | {"again": True}
            try:
                for name in _OUTPUTS:
                    shutil.rmtree(into / name, ignore_errors=True)
                    (into / name).unlink(missing_ok=True)
                # A dump is text: numbers and escapes make it larger than tables, indexes make it smaller.
                require_space(
                    into, data.size * 2 + (256 << 20), "choose a directory on a larger disk with --out"
                )
                command = shlex.join(argv)
                document = _rescue(kind, data, disk, into, server, patience, command, emit)
                document |= {"source": str(disk.where), "datadir": identity["datadir"], "out": str(into)}
                document |= {"programs": programs, "again": False, "unreplayed_journal": disk.journal}
                document["complete"] = document["complete"] and not disk.journal
                document["seconds"] = round(time.monotonic() - began, 2)
                write_atomic(into / RESULT, json.dumps(document, indent=1) + "\n")
                return document
            except OSError as error:
                what = f"cannot write: {error.strerror or error}"
                hint = "free some disk space, then run the command again: it starts from the beginning"
                raise RedkeepError(what, where=str(into), next=hint) from None
            finally:
                shutil.rmtree(into / "work", ignore_errors=True)


def _rescue(
    kind: str,
    data: DataDirectory,
    disk: OldDisk,
    into: Path,
    server: str,
    patience: float,
    command: str,
    emit: Emit,
) -> dict[str, Any]:
    description, (database, dump) = data.description, KINDS[kind]
    if not re.fullmatch(
        r"\d+(\.\d+)*", description["version"]
    ):  # untrusted, and used in a command line below
        description["version"] = ""
    name, install = database.install_hint(description)
    written_by = f"{description['flavor']} {description['version'] or '(version unknown)'} wrote these files"
    hint = f"use a server of a matching version: {install}{command} --server {name}"
    if not (folders := database.programs(description, server)):
        what = f"{written_by}, and no server that reads them is {'in this folder' if server else 'installed'}"
        raise EngineError(what, where=server or text_of(data.path) or "/", next=hint)
    instance = database(into, data, folders, patience, emit)
    result = DumpResult(left_out=[(text_of(s.path), s.why) for s in data.left_out])
    try:
        refused = instance.recover(disk.tree)
        version = dump(instance, into, result, emit)
    except ReadError as error:
        where = f"{text_of(data.path) or '/'}: {written_by} ({description['state']})"
        raise EngineError(str(error), where=where, next=hint) from None
    finally:
        instance.stop()
    for path, lost in data.unreadable_bytes.items():
        result.left_out.append(
            (text_of(path), f"{lost:,} bytes of it cannot be read; they are zeros in the copy")
        )
    write_atomic(into / "verify.sql", result.verify)
    write_atomic(into / "verify.expected", result.expected)
    tables = [(schema, table) for schema in result.schemas for table in schema.tables]
    for schema, table in tables:
        if NOTE_NAME.search(os.fsencode(f"{schema.name}/{table.name}")):
            result.look_at.append((f"table {schema.name}.{table.name}", "its name looks like a ransom note"))
    top = disk.where / "files" if disk.form == "bundle" else disk.where
    logs = binlog_command(description["binary_logs"], str(top) if top.is_dir() else "bundle/files")
    states = [table.state for _, table in tables]
    same_version = (
        version.split(".")[:2] == f"{description['flavor']} {description['version']}".split(".")[:2]
    )
    return {
        "was": {key: description[key] for key in ("flavor", "version", "state", "why", "bytes")},
        "server": version,
        "refused": refused,
        "way": instance.mode,
        "hint": hint if refused and not server and not same_version else "",
        "complete": not result.left_out and set(states) <= {"exact"},
        "tables": {state: states.count(state) for state in dict.fromkeys(["exact", *states])},
        "schemas": [schema.as_json(into) for schema in result.schemas],
        "look_at": [{"what": display_name(what), "why": display_name(why)} for what, why in result.look_at],
        "left_out": [{"what": display_name(what), "why": display_name(why)} for what, why in result.left_out],
        "binary_logs": logs,
        "load": database.LOAD,
        "verify": database.VERIFY,
    }


def _find_datadir(disk: OldDisk, requested: str, kind: type[DatabaseServer], emit: Emit) -> DataDirectory:
    """Returns the requested data directory, or the only one on the disk."""
    where, tree = str(disk.where), disk.tree
    path = os.fsencode(requested).strip(b"/")
    path = b"/" + path if path else b""
    scan = DiskScan(tree, Index())
    description = kind.describe(scan, path)
    if requested and not description:
        hint = f"list the data directories: redkeep rescue inspect {shlex.quote(where)}"
        raise UsageError(f"no data directory at {requested}", where=where, next=hint)
    candidates = [DataDirectory(path, description)] if description else []
    if not candidates:
        emit(Note("looking for data directories"))
        scan = DiskScan(tree, index(tree, lambda n: None))
        candidates = [
            DataDirectory(candidate, description)
            for candidate in kind.find_datadirs(scan)
            if (description := kind.describe(scan, candidate))
        ]
    if not candidates:
        hint = "if you know its path on the old server, add --datadir PATH"
        raise UsageError("no data directory of this database", where=where, next=hint)
    if len(candidates) > 1:
        listing = ", ".join(
            f"{text_of(candidate.path)} ({candidate.description['state']})" for candidate in candidates[:10]
        )
        what = f"{len(candidates)} data directories: {listing}"
        raise UsageError(what, where=where, next="choose one with --datadir PATH")
    kind.select_files(tree, candidates[0])
    return candidates[0]
