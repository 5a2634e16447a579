"""Detects a file system journal that was not replayed (applied to the disk). The latest changes are then missing."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from redkeep.messages import tr


def journal_warning(partitions: Sequence[str]) -> dict[str, Any]:
    """Returns the value of the key ``unreplayed_journal`` in the JSON output of ``redkeep rescue``."""
    return {
        "partitions": list(partitions),
        "what": tr(
            "The journal of {partitions} was not replayed: this is a snapshot of a running host, or a "
            "disk after a crash. The latest changes are not read: files and database tables "
            "might be missing, old or damaged.",
            partitions=", ".join(partitions),
        ),
        "next": tr(
            "Unmount the disk, and mount a copy of it with -o ro, without noload and norecovery: the kernel then "
            "replays the journal on the copy."
        ),
    }


def directory_journal(directory: Path) -> dict[str, Any] | None:
    """Returns the journal warning if a disk that needs a replay is mounted with ``noload`` or ``norecovery``.

    Checks the disk that holds ``directory``, and all disks that are mounted below it.
    """
    mountinfo = Path("/proc/self/mountinfo")
    if not mountinfo.exists():  # macOS
        return None
    real_path = directory.resolve()
    own_device = f"{os.major(real_path.stat().st_dev)}:{os.minor(real_path.stat().st_dev)}"
    unreplayed = []
    for line in mountinfo.read_text("utf-8", "surrogateescape").splitlines():
        mount_fields, _, file_system_fields = line.partition(" - ")
        device, _, escaped_path = mount_fields.split()[2:5]
        kind, source, options = file_system_fields.split(maxsplit=2)
        mount_point = Path(escaped_path.replace("\\040", " "))  # proc(5) escapes spaces
        is_below = real_path in mount_point.parents
        holds_directory = device == own_device and real_path.is_relative_to(mount_point)
        replay_disabled = "norecovery" in options.split(",")  # the kernel also shows noload under this name
        if (is_below or holds_directory) and replay_disabled and _needs_replay(source, kind):
            unreplayed.append(str(mount_point))
    return journal_warning(unreplayed) if unreplayed else None


def _needs_replay(device: str, kind: str) -> bool:
    """Whether the ext4 superblock has the flag EXT4_FEATURE_INCOMPAT_RECOVER. Returns True if the state is unknown."""
    if not kind.startswith("ext"):
        return True
    try:
        with Path(device).open("rb") as disk:
            disk.seek(1024 + 96)  # the offset of the superblock, plus that of its field s_feature_incompat
            return bool(disk.read(1)[0] & 0x4)
    except OSError, IndexError:
        return True
