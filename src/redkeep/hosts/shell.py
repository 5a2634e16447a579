"""Builds shell scripts for hosts (with a time limit, as another user, to write files), and splits their output."""

from __future__ import annotations

import hashlib
import io
import os
import re
import shlex
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from redkeep.model.files import RemoteFile

#: Seconds between SIGTERM and SIGKILL for a command that timed out.
GRACE = 2.0

#: ``folder PATH`` creates PATH and its parents with mode 0750. ``own OWNER FILE...`` changes the owner, if we are
#: root.
#:
#: Root never writes into another user's folder. That user could replace the temporary folder with a link while root
#: works in it, and so get files that only root may read. Use ``as_user`` for such folders.
FUNCTIONS = """\
set -eu
trap 'exit 130' HUP INT TERM
umask 027
own() { [ "$1" = root ] || [ "$(id -u)" != 0 ] || { o=$1; shift; chown -- "$o:" "$@"; }; }
folder() {
  [ -d "$1" ] || mkdir -p -- "$1"
  [ -O "$1" ] || [ "$(id -u)" != 0 ] || { echo "$1 does not belong to root" >&2; exit 1; }
}
"""


def fill_script(script: str, **words: str) -> str:
    """Returns the script with its upper-case placeholders replaced."""
    return re.sub("|".join(words), lambda word: words[word[0]], script)


def sections(output: str, script: str) -> dict[str, list[str]]:
    """Returns the lines of output that follow each ``echo @NAME`` of the script, by name."""
    parts: dict[str, list[str]] = {name: [] for name in re.findall(r"echo @([a-z]+)", script)}
    current: list[str] = []
    for line in output.splitlines():
        if line[:1] == "@" and line[1:] in parts:
            current = parts[line[1:]]
        else:
            current.append(line)
    return parts


def split_at_marks(text: str, mark: str) -> list[tuple[str, list[str]]]:
    """Splits the text at lines that begin with ``mark``. Returns (rest of that line, following lines) for each part."""
    parts: list[tuple[str, list[str]]] = []
    for line in text.splitlines():
        if line.startswith(mark):
            parts.append((line.removeprefix(mark), []))
        elif parts:
            parts[-1][1].append(line)
    return parts


def systemd_units(lines: Sequence[str]) -> Iterator[dict[str, str]]:
    """Yields the properties of each unit in ``systemctl show``. The values of a repeated property become lines."""
    for block in "\n".join(lines).split("\n\n"):
        unit: dict[str, str] = {}
        for name, value in (line.split("=", 1) for line in block.splitlines() if "=" in line):
            unit[name] = f"{unit[name]}\n{value}" if name in unit else value
        if unit:
            yield unit


def with_timeout(script: str, timeout: float) -> list[str]:
    """Returns a command that enforces the timeout (seconds) on the host, for the script and its children."""
    return ["timeout", "-k", f"{GRACE:g}", f"{timeout:g}", "sh", "-c", script]


def as_user(user: str) -> str:
    """Returns the prefix with which root runs a command as ``user``; empty if ``user`` is empty.

    Use the prefix for all access to folders that ``user`` can write to, even for reading. Such folders may contain
    links to root's files.
    """
    if not user:
        return ""
    name = shlex.quote(user)
    return f'setpriv --reuid="$(id -u {name})" --regid="$(id -g {name})" --clear-groups '


def timed_out(status: int, seconds: float, timeout: float) -> bool:
    """Whether the program ``timeout`` stopped the command.

    A script can also exit with 124 or 137 by itself, so the elapsed ``seconds`` are checked too.
    """
    return status in (124, 137) and seconds >= timeout


def sha256(path: Path) -> str:
    with path.open("rb") as stream:
        return hashlib.file_digest(stream, "sha256").hexdigest()


def install_script(files: Sequence[RemoteFile]) -> tuple[str, bytes]:
    """Returns a script that installs the files, and the tar stream that the script reads.

    Files are extracted into a temporary folder (0700) next to their targets, so that moving them is atomic.
    """
    import tarfile  # slow to import, and read-only commands do not need it

    stage = f".redkeep-{os.urandom(4).hex()}"
    owned: dict[str, list[str]] = {}
    moved: dict[str, list[str]] = {}
    buffer = io.BytesIO()
    now = int(time.time())
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.GNU_FORMAT) as archive:
        for file in files:
            folder, _, base = file.path.rpartition("/")
            if not file.path.startswith("/") or base in ("", ".", ".."):
                raise ValueError(f"not an absolute path of a file: {file.path!r}")
            member = tarfile.TarInfo(f"{folder}/{stage}/{base}".lstrip("/"))
            member.size, member.mode, member.mtime = len(file.content), file.mode, now
            archive.addfile(member, io.BytesIO(file.content))
            part = shlex.quote(f"{folder}/{stage}/{base}")
            owned.setdefault(file.owner, []).append(part)
            moved.setdefault(folder, []).append(part)
    stages = " ".join(shlex.quote(f"{folder}/{stage}") for folder in moved)
    lines = [
        FUNCTIONS + f"trap {shlex.quote(f'rm -rf -- {stages}')} EXIT",
        *(f"folder {shlex.quote(folder)}" for folder in moved),
        "umask 077",
        "tar -xpof - -C /",
        *(f"own {shlex.quote(owner)} {' '.join(parts)}" for owner, parts in owned.items()),
        f"sync -- {' '.join(part for parts in moved.values() for part in parts)}",
        *(f"mv -f -- {' '.join(parts)} {shlex.quote(folder + '/')}" for folder, parts in moved.items()),
        f"sync -- {' '.join(shlex.quote(folder + '/') for folder in moved)}",
    ]
    return "\n".join(lines), buffer.getvalue()
