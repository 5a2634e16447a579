"""Parses what ``facts/datafiles.sh`` prints: the data files in the folder of a running server."""

from __future__ import annotations

import io
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from redkeep.model.engine.process import DataFile, DataFolder

_FILE = re.compile(r"file (\d+) (\d+\.?\d*) (?:(\d+\.?\d*)|\S*) ((?:[0-9a-f]{2})*) (.+)")
#: RDB_OPCODE_* in rdb.h. ``keys/datafiles/rdb.py`` reads whole files.
_AUX, _RESIZE_DB, _SELECT_DB, _EOF = b"\xfa", b"\xfb", b"\xfe", b"\xff"


def parse_folder(output: Sequence[str], pid: int) -> DataFolder | None:
    """Returns ``None`` if the folder of that process could not be listed."""
    lines = [line.partition(" ")[2] for line in output if line.startswith(f"{pid} ")]
    listed = next(filter(None, (re.fullmatch(r"listed (\d+)", line) for line in lines)), None)
    if listed is None:
        return None
    files = {}
    for match in filter(None, map(_FILE.fullmatch, lines)):
        size, changed, created, head, name = match.groups()
        file = DataFile(name, int(size), float(changed), float(created or 0), keys=None if int(size) else 0)
        files[name] = _with_header(file, io.BytesIO(bytes.fromhex(head)))
    return DataFolder(
        tuple(files.values()),
        int(listed[1]),
        is_shared="shared" in lines,
        is_at_its_path="elsewhere" not in lines,
        is_read_only="read-only" in lines,
    )


def _with_header(file: DataFile, head: io.BytesIO) -> DataFile:
    """Adds what the first bytes of a snapshot say."""
    if not head.read(9).startswith((b"REDIS", b"VALKEY")):
        return file
    file = replace(file, saved=file.changed)
    with suppress(IndexError, KeyError, ValueError, OverflowError):
        while (opcode := head.read(1)) == _AUX:
            name, value = _string(head), _string(head)
            if name == b"ctime":  # in whole seconds
                file = replace(file, saved=min(int(value) + 1, file.changed))
        if opcode == _EOF and file.size <= head.tell() + 8:  # only the checksum follows
            return replace(file, keys=0)
        if opcode == _SELECT_DB:
            _length(head)
            if head.read(1) == _RESIZE_DB:
                return replace(file, keys=_length(head), expiring=_length(head))
    return file


def _length(head: io.BytesIO) -> int:
    first = head.read(1)[0]
    if first < 0x80:
        return first if first < 0x40 else (first & 0x3F) << 8 | head.read(1)[0]
    return int.from_bytes(head.read({0x80: 4, 0x81: 8}[first]), "big")


def _string(head: io.BytesIO) -> bytes:
    """A compressed string is skipped."""
    first = head.read(1)[0]
    if first == 0xC3:
        size, _ = _length(head), _length(head)
        head.read(size)
        return b""
    if size := {0xC0: 1, 0xC1: 2, 0xC2: 4}.get(first, 0):
        return b"%d" % int.from_bytes(head.read(size), "little")
    head.seek(-1, io.SEEK_CUR)
    return head.read(_length(head))
