"""Inspects a whole disk: builds the ``rescue inspect`` report and the list of paths for ``rescue extract``."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from redkeep.model.events import Emit, Note
from redkeep.rescue.disk.bundle import NOT_TAKEN, read_json
from redkeep.rescue.disk.helperhost import absolute_source
from redkeep.rescue.disk.source import OldDisk, open_disk
from redkeep.rescue.disk.tree import text_of
from redkeep.rescue.inspection.applications import applications
from redkeep.rescue.inspection.databases import databases
from redkeep.rescue.inspection.diskscan import DiskScan
from redkeep.rescue.inspection.docker import containers
from redkeep.rescue.inspection.index import build_index
from redkeep.rescue.inspection.redis import redis
from redkeep.rescue.inspection.services import services
from redkeep.rescue.inspection.sites import apache_sites, sites
from redkeep.rescue.inspection.system import system
from redkeep.rescue.inspection.timelimit import TimeLimitExceeded
from redkeep.rescue.intrusion.checks import signs
from redkeep.rescue.notextracted import WEB_ROOT, not_extracted

#: A section of the report is abandoned after this many files time out.
_MAX_TIMEOUTS = 5
#: Errors that a damaged file can cause in a parser.
_PARSE_ERRORS = (OSError, ValueError, KeyError, IndexError, TypeError, ArithmeticError, RecursionError)
#: Empty results for sections of the report that failed.
_NO_REDIS: dict[str, Any] = {"configurations": [], "files": [], "data": [], "sentinels": []}
_NO_SYSTEM = {
    "name": "",
    "users": [],
    "packages": {"manager": "", "count": 0, "installed": [], "note": "", "own": []},
}


def inspect_disk(disk: OldDisk, emit: Emit) -> tuple[dict[str, Any], DiskScan]:
    """Returns the ``inspect --json`` document and the scan that produced it."""
    began = time.monotonic()
    disk_index = build_index(disk.tree, lambda n: emit(Note(f"looked at {n:,} files")))
    scan = DiskScan(disk.tree, disk_index)
    document: dict[str, Any] = {
        "source": str(disk.where),
        "form": disk.form,
        "notes": disk.notes,
        "unreplayed_journal": disk.journal,
        "partitions": [p.as_json() for p in disk.partitions],
    }
    scan.mark_to_extract(b"/", *filter(scan.is_directory, [WEB_ROOT]))
    for section, build_section, fallback in (
        ("system", system, _NO_SYSTEM),
        ("services", services, []),
        ("sites", lambda scan: [*sites(scan), *apache_sites(scan)], []),
        ("applications", applications, []),
        ("databases", databases, []),
        ("dumps", dumps, []),
        ("containers", containers, []),
        ("redis", redis, _NO_REDIS),
        ("intrusion", lambda scan: signs(scan, document), []),
    ):
        document[section] = try_section(scan, section, build_section, fallback)
    not_looked_at = [f"{text_of(s.path)}: {s.why}" for s in disk_index.skipped] + scan.not_looked_at
    document["not_looked_at"] = list(dict.fromkeys(not_looked_at))
    document["not_finished"] = scan.not_finished
    if disk.form == "bundle":  # use the bundle's own record, or ``None`` if it has none
        document["not_taken"] = read_json(disk.where / NOT_TAKEN)
    else:
        command = ["redkeep", "rescue", "extract", absolute_source(disk.where), "bundle"]
        document["not_taken"] = not_extracted(disk, None) | {"command": command}
    document["seconds"] = round(time.monotonic() - began, 2)
    return document, scan


def dumps(scan: DiskScan) -> list[dict[str, Any]]:
    """Returns database dumps, largest first. Marks them for extraction even in directories that are usually skipped."""
    scan.mark_to_extract(*(path for path, _ in scan.index.dumps))
    rows = []
    for path, entry in sorted(scan.index.dumps, key=lambda dump: (-dump[1].size, dump[0])):
        date = time.strftime("%Y-%m-%d", time.gmtime(entry.mtime)) if 0 < entry.mtime < 1 << 33 else "no date"
        rows.append({"path": text_of(path), "bytes": entry.size, "date": date})
    return rows


def try_section(scan: DiskScan, section: str, build_section: Callable[[DiskScan], Any], fallback: Any) -> Any:
    """Builds one section of the report. If damaged files cause an error, records the error and returns the fallback.

    If a file takes too long, the section is retried without that file.
    """
    for _ in range(_MAX_TIMEOUTS):
        try:
            with scan.time_limit:
                return build_section(scan)
        except TimeLimitExceeded:
            scan.not_finished.append(text_of(scan.time_limit.last))
            scan.time_limit.skip.add(scan.time_limit.last)
        except _PARSE_ERRORS as error:
            scan.not_looked_at.append(f"{section}: given up, {type(error).__name__}: {error}")
            return fallback
    scan.not_finished.append(f"{section}: given up, too many files that take too long")
    return fallback


def job(source: str, partition: str, emit: Emit) -> dict[str, Any]:
    """Entry point for the isolated process."""
    with open_disk(Path(source), partition=partition) as disk:
        return inspect_disk(disk, emit)[0]
