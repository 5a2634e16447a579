"""Reads file systems through ``helper.py``: over a connection for disks it mounted, or directly for local
directories.
"""

from __future__ import annotations

import json
import os
import socket
import zlib
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from redkeep.errors import UnreadableData
from redkeep.rescue.disk import helper
from redkeep.rescue.disk.files import Files
from redkeep.rescue.disk.tree import Tree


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
    """Returns the journal warning if a dirty disk is mounted here or below with ``noload`` or ``norecovery``."""
    mounts = Path("/proc/self/mountinfo")
    if not mounts.exists():  # macOS
        return None
    top = directory.resolve()
    number = top.stat().st_dev
    dirty = []
    for line in mounts.read_text("utf-8", "surrogateescape").splitlines():
        before, _, after = line.partition(" - ")
        device, _, at = before.split()[2:5]
        kind, source, options = after.split(maxsplit=2)
        mount_point = Path(at.replace("\\040", " "))  # proc(5)
        holds_it = device == f"{os.major(number)}:{os.minor(number)}" and mount_point in (top, *top.parents)
        if (
            (holds_it or top in mount_point.parents)
            and "norecovery" in options.split(",")
            and _dirty(source, kind)
        ):
            dirty.append(str(mount_point))
    return journal_warning(dirty) if dirty else None


def _dirty(device: str, kind: str) -> bool:
    """Whether the journal needs a replay (EXT4_FEATURE_INCOMPAT_RECOVER in the superblock). True if unknown."""
    if not kind.startswith("ext"):
        return True
    try:
        with Path(device).open("rb") as disk:
            disk.seek(1024 + 96)
            return bool(disk.read(1)[0] & 0x4)
    except (OSError, IndexError):
        return True


#: Environment variable with the connection's file descriptor, which the isolated process inherits.
CONNECTION = "REDKEEP_HELPER"
#: Timeouts in seconds for a reply and for mounting, which may copy a disk.
_TIMEOUT, _MOUNT_TIMEOUT = 600.0, 4 * 3600.0


class HelperConnection:
    """A connection to ``helper.py``, with the ``partitions`` it reports. Raises ``UnreadableData``."""

    def __init__(self, where: str) -> None:
        self._where = where
        self._socket = socket.socket(fileno=os.dup(int(os.environ[CONNECTION])))
        self._socket.settimeout(_MOUNT_TIMEOUT)
        self._replies = self._socket.makefile("rb")
        greeting = json.loads(self._line())
        if "error" in greeting:
            self.close()
            raise UnreadableData(
                greeting["error"],
                where=where,
                next=greeting.get("next", "fix this on the helper host, then run the command again"),
            )
        self.partitions: list[dict[str, Any]] = greeting["partitions"]
        self._socket.settimeout(_TIMEOUT)

    def close(self) -> None:
        """Closes the connection, which ends the helper and its mounts."""
        self._replies.close()
        self._socket.close()

    def call_helper(self, name: str, *arguments: object) -> tuple[Any, bytes]:
        """Calls a helper function. Raises ``OSError`` if the helper cannot read the path."""
        try:
            self._socket.sendall(json.dumps([name, arguments]).encode() + b"\n")
        except OSError:
            raise self._connection_lost() from None
        length = int(self._line())
        reply = self._replies.read(length)
        if len(reply) < length:
            raise self._connection_lost()
        line, _, data = zlib.decompress(reply).partition(b"\n")
        document = json.loads(line)
        if isinstance(document, dict):
            raise OSError(document["errno"], document["reason"])
        return document, data

    def _line(self) -> bytes:
        try:
            line = self._replies.readline()
        except OSError:
            line = b""
        if not line:
            raise self._connection_lost()
        return line

    def _connection_lost(self) -> UnreadableData:
        return UnreadableData(
            "the program that reads the disk ended, or its host does not answer",
            where=self._where,
            next="check that the login is root or has sudo without a password. Then run the command again: extract resumes",
        )


def call_local(name: str, *arguments: Any) -> tuple[Any, bytes]:
    """Calls a helper function in this process, for local directories."""
    return helper.FUNCTIONS[name](*arguments)


def directory_tree(where: Path) -> Tree:
    """Returns a local directory as the old server's root. Raises ``OSError`` if it is unreadable."""
    root = os.fsencode(where.resolve()).rstrip(b"/")
    files = Files(call_local, root)
    files.children(root)
    return Tree(str(where), files, root)
