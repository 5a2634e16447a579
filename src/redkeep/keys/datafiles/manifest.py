"""Finds the parts of an append-only file, in the order in which a server loads them."""

from __future__ import annotations

import re
from collections.abc import Iterable

from redkeep.messages import tr

#: A line of a manifest (Redis 7.0, aof.c), such as ``file appendonly.aof.1.base.rdb seq 1 type b``. The type is ``b``
#: for the base file, ``i`` for an incremental file, and ``h`` for a file that is no longer used.
_LINE = re.compile(r"file (?P<name>\"(?:[^\"\\]|\\.)*\"|\S+) seq (?P<seq>\d+) type (?P<type>[bhi])\b.*")
PART_NAME = re.compile(r"(?P<stem>.+)\.(?P<seq>\d+)\.(?P<type>base\.rdb|base\.aof|incr\.aof)")
NO_MANIFEST = tr("the manifest is missing or unusable; the files are read in the order of their numbers")
_MAX_PARTS = 10_000


def listed_parts(manifest: str) -> tuple[list[str], list[str]]:
    """Returns the file names in a manifest, and a note on each line that was ignored."""
    base: list[str] = []
    increments: list[tuple[int, str]] = []
    notes = []
    for line in manifest.splitlines()[:_MAX_PARTS]:
        match = _LINE.fullmatch(line.strip())
        if match is None:
            notes.append(tr("an invalid line in the manifest: {line}", line=line[:80]))
            continue
        name = match["name"].strip('"')
        if "/" in name or name in ("", ".", ".."):
            notes.append(
                tr("ignored a path in the manifest that is not a plain file name: {line}", line=line[:80])
            )
        elif match["type"] == "b":
            base.append(name)
        elif match["type"] == "i":
            increments.append((int(match["seq"]), name))
    return [*base[:1], *(name for _, name in sorted(increments))], notes


def numbered_parts(names: Iterable[str]) -> list[str]:
    """Orders the files without a manifest: the newest base file, then the incremental files."""
    bases: list[tuple[int, str]] = []
    increments: list[tuple[int, str]] = []
    for name in names:
        if match := PART_NAME.fullmatch(name):
            (increments if match["type"] == "incr.aof" else bases).append((int(match["seq"]), name))
    return [name for _, name in sorted(bases)[-1:] + sorted(increments)]
