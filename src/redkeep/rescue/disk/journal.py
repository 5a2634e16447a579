"""Detects a file system journal that was not replayed. Without the replay, the latest changes are missing."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any


def journal_warning(partitions: Sequence[str]) -> dict[str, Any]:
    """Returns the ``unreplayed_journal`` warning for JSON documents."""
    return {
        "partitions": list(partitions),
        "what": f"The journal of {', '.join(partitions)} was not replayed: this is a snapshot of a running server, or a "
        "disk after a crash. Its latest changes are not read: files and database tables may be missing, old or damaged.",
        "next": "Unmount it, and mount a copy of the disk with -o ro, without noload and norecovery: the kernel then "
        "replays the journal on the copy.",
    }


def directory_journal(directory: Path) -> dict[str, Any] | None:
    """Returns the journal warning if a disk that needs a replay is mounted with ``noload`` or ``norecovery``.

    Checks the disk that holds ``directory``, and all disks that are mounted below it.
    """
    mounts = Path("/proc/self/mountinfo")
    if not mounts.exists():  # macOS
        return None
    top = directory.resolve()
    top_device = f"{os.major(top.stat().st_dev)}:{os.minor(top.stat().st_dev)}"
    dirty = []
    for line in mounts.read_text("utf-8", "surrogateescape").splitlines():
        before, _, after = line.partition(" - ")
        device, _, escaped_path = before.split()[2:5]
        kind, source, options = after.split(maxsplit=2)
        mount_point = Path(escaped_path.replace("\\040", " "))  # proc(5)
        relevant = top in mount_point.parents or (device == top_device and top.is_relative_to(mount_point))
        if relevant and "norecovery" in options.split(",") and _needs_replay(source, kind):
            dirty.append(str(mount_point))
    return journal_warning(dirty) if dirty else None


def _needs_replay(device: str, kind: str) -> bool:
    """Reads EXT4_FEATURE_INCOMPAT_RECOVER in the superblock. Returns True if the state is unknown."""
    if not kind.startswith("ext"):
        return True
    try:
        with Path(device).open("rb") as disk:
            disk.seek(1024 + 96)
            return bool(disk.read(1)[0] & 0x4)
    except (OSError, IndexError):
        return True
