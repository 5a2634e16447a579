"""Reads the size and the partitions of a disk without mounting it, for ``rescue runbook``."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

from redkeep.errors import UsageError
from redkeep.messages import tr
from redkeep.model.advice import Run
from redkeep.model.events import Emit
from redkeep.model.typed.sizes import human
from redkeep.model.values import Value
from redkeep.rescue.isolation import run_isolated

_GIB = 1 << 30
#: In GiB: the smallest disk that clouds sell, the step between sizes, and the space to advise for an unknown disk.
_SMALLEST_GIB, _STEP_GIB, _DEFAULT_WORK_GIB = 20, 10, 100
_MAX_JSON_BYTES, _MAX_PARTITIONS = 256 << 20, 128
#: blkid's name of a content -> the name in ``rescue inspect``.
_KINDS = {"LVM2_member": "lvm", "crypto_LUKS": "luks", "linux_raid_member": "raid"}


class DiskLayout(Value):
    """Sizes are in bytes, and 0 if they are unknown."""

    size: int = 0
    used: int = 0
    #: one line for each partition
    partitions: tuple[str, ...] = ()
    #: what needs care: ``lvm``, ``xfs``, ``unreadable`` (encrypted, or part of a RAID) or ``unclean`` (not unmounted)
    traits: tuple[str, ...] = ()

    @property
    def work_gib(self) -> int:
        """The space for a rescue: all files, and as much again for dumps."""
        needed = self.used or self.size
        steps = -(-2 * needed // (_STEP_GIB * _GIB)) + 1
        return steps * _STEP_GIB if needed else _DEFAULT_WORK_GIB

    def as_json(self) -> dict[str, Any]:
        copy_gib = max(_SMALLEST_GIB, -(-self.size // _GIB)) if self.size else None
        sizes = {"size_bytes": self.size or None, "copy_gib": copy_gib}
        return sizes | self.as_dict("work_gib", "partitions", "traits")


async def read_layout(source: Path, partition: str, emit: Emit) -> DiskLayout:
    """``source`` is a disk, or the JSON of ``rescue inspect``. Raises ``UsageError``, also for an unknown ``partition``."""
    report = await run_isolated(read_report, {"path": str(source)}, emit)
    try:
        parts = report["partitions"][:_MAX_PARTITIONS]
        kinds = {part["kind"] for part in parts}
        traits = kinds & {"lvm", "xfs"} | ({"unreadable"} if kinds & {"luks", "raid"} else set())
        traits |= {"unclean"} if report.get("unreplayed_journal") else set()
        ends = [int(part["begin_bytes"]) + int(part["size_bytes"]) for part in parts]
        size, used = (
            int(report.get("disk_bytes") or max(ends, default=0)),
            int(report["system"].get("bytes", 0)),
        )
        lines = [
            f"{part['name']}: {part['kind'] or '?'}, {human(int(part['size_bytes']))}"
            + (f", {part['mounted_at']}" if part.get("mounted_at") else "")
            for part in parts
        ]
    except KeyError, TypeError, ValueError, AttributeError, OverflowError:
        hint = tr(
            "create it: {rescue_inspect} > inspect.json",
            rescue_inspect=Run("rescue inspect", "SOURCE", "--json"),
        )
        raise UsageError(tr("not the JSON of an inspection"), where=str(source), next=hint) from None
    names = [str(part["name"]) for part in parts]
    is_volume = not partition.isdecimal()  # only a mounted disk shows its LVM volumes and Btrfs subvolumes
    if names and not is_volume and partition not in names:
        raise UsageError(
            tr("no partition {partition}", partition=partition),
            where=str(source),
            next=tr("one of {choices}", choices=_plain(", ".join(names))),
        )
    return DiskLayout(max(size, 0), max(used, 0), tuple(map(_plain, lines)), tuple(sorted(traits)))


def _plain(text: str) -> str:
    """Replaces the characters that mean something to a terminal or in Markdown."""
    return re.sub(r"[^\w /:,.@?-]", "?", text)[:200]


def read_report(path: str, emit: Emit) -> Any:
    """Runs in the isolated process. Returns the parts of the report of ``rescue inspect`` that describe the disk."""
    source = Path(path)
    if source.is_dir():
        return {"partitions": [], "system": {}}
    try:
        with source.open("rb") as file:
            if source.suffix == ".json":
                return json.loads(file.read(_MAX_JSON_BYTES))
            header, size = file.read(32), file.seek(0, os.SEEK_END)
    except OSError as error:
        raise UsageError(
            tr("cannot be read: {reason}", reason=error.strerror), where=path, next=tr("check the path")
        ) from None
    except ValueError, RecursionError:
        return None
    if header.startswith(b"QFI\xfb"):  # qcow2: the header has the size of the disk
        return {"partitions": [], "system": {}, "disk_bytes": int.from_bytes(header[24:32], "big")}
    table = _run("partx", "--noheadings", "--bytes", "--output=NR,START,SIZE", "-", str(source.absolute()))
    rows = [(n, int(start) * 512, int(length)) for n, start, length in map(str.split, table.splitlines())]
    partitions = []
    for name, begin, length in rows[:_MAX_PARTITIONS] or [("disk", 0, size)]:
        place = (f"--offset={begin}", f"--size={length}", str(source.absolute()))
        kind = _run("blkid", "--probe", "--output=value", "--match-tag=TYPE", *place).strip()
        partitions.append(
            {"name": name, "kind": _KINDS.get(kind, kind), "begin_bytes": begin, "size_bytes": length}
        )
    return {"partitions": partitions, "system": {}, "disk_bytes": size}


def _run(program: str, *arguments: str) -> str:
    """Returns the output of a program of util-linux, or "" if this computer lacks the program."""
    found = shutil.which(program, path="/usr/sbin:/usr/bin:/sbin:/bin")
    if not found:
        return ""
    return subprocess.run([found, *arguments], capture_output=True, errors="replace", timeout=60).stdout
