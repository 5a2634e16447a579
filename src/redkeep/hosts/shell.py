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

from redkeep.hostscripts import script
from redkeep.model.hostfiles import RemoteFile

#: Seconds between SIGTERM and SIGKILL for a command that timed out.
GRACE_SECONDS = 2.0
#: The exit status of the program ``timeout`` if its command timed out.
TIMEOUT_STATUS = 124
#: The start of every command: messages in English and lengths in bytes, the administrator's programs, a known umask,
#: and none of the variables with which a profile changes what standard tools do. Below level 2 of SHLVL, every
#: ``bash -c`` that was started over SSH would read .bashrc again.
ENVIRONMENT = (
    'export LC_ALL=C SHLVL=5 PATH="$PATH:/usr/local/sbin:/usr/sbin:/sbin"; umask 022; '
    "unset BASH_ENV BLOCK_SIZE BLOCKSIZE CDPATH GREP_OPTIONS GZIP POSIXLY_CORRECT QUOTING_STYLE SYSTEMD_COLORS "
    "TAR_OPTIONS TIME_STYLE"
)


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
    """Parses ``systemctl show``: yields the properties of each unit. Repeated properties are joined with newlines."""
    for block in "\n".join(lines).split("\n\n"):
        unit: dict[str, str] = {}
        for name, value in (line.split("=", 1) for line in block.splitlines() if "=" in line):
            unit[name] = f"{unit[name]}\n{value}" if name in unit else value
        if unit:
            yield unit


def with_timeout(script: str, timeout: float) -> list[str]:
    """Returns a command that enforces the timeout (seconds) on the host, for the script and its children."""
    return ["timeout", "-k", f"{GRACE_SECONDS:g}", f"{timeout:g}", "sh", "-c", script]


def as_user(user: str) -> str:
    """Returns the prefix with which root runs a command as ``user``; empty if ``user`` is empty.

    Use the prefix for all access to folders that ``user`` can write to, even to read a file. Such folders might contain
    links to root's files.
    """
    if not user:
        return ""
    name = shlex.quote(user)
    return f'setpriv --reuid="$(id -u {name})" --regid="$(id -g {name})" --clear-groups '


def timed_out(status: int, seconds: float, timeout: float) -> bool:
    """Whether the program ``timeout`` stopped the command.

    A script can also exit with 124 or 137 (SIGKILL) by itself, so the elapsed ``seconds`` are checked too.
    """
    return status in (TIMEOUT_STATUS, 137) and seconds >= timeout


def sha256(path: Path) -> str:
    with path.open("rb") as stream:
        return hashlib.file_digest(stream, "sha256").hexdigest()


def install_script(files: Sequence[RemoteFile]) -> tuple[str, bytes]:
    """Returns a script that installs the files, and the tar stream that the script reads.

    Files are extracted into a temporary folder (0700) next to their targets, so that moving them is atomic.
    """
    import tarfile  # slow to import, and read-only commands do not need it

    staging = f".redkeep-{os.urandom(4).hex()}"
    by_owner: dict[str, list[str]] = {}
    by_folder: dict[str, list[str]] = {}
    buffer = io.BytesIO()
    now = int(time.time())
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.GNU_FORMAT) as archive:
        for file in files:
            folder, _, name = file.path.rpartition("/")
            if not file.path.startswith("/") or name in ("", ".", ".."):
                raise ValueError(f"not an absolute path of a file: {file.path!r}")
            staged_path = f"{folder}/{staging}/{name}"
            member = tarfile.TarInfo(staged_path.lstrip("/"))
            member.size, member.mode, member.mtime = len(file.content), file.mode, now
            archive.addfile(member, io.BytesIO(file.content))
            by_owner.setdefault(file.owner, []).append(staged_path)
            by_folder.setdefault(folder, []).append(staged_path)
    staging_folders = shlex.join(f"{folder}/{staging}" for folder in by_folder)
    lines = [
        script("files/writing") + f"trap {shlex.quote(f'rm -rf -- {staging_folders}')} EXIT",
        *(f"folder {shlex.quote(folder)}" for folder in by_folder),
        "umask 077",
        "tar -xpof - -C /",
        *(f"own {shlex.join([owner, *paths])}" for owner, paths in by_owner.items()),
        f"sync -- {shlex.join(path for paths in by_folder.values() for path in paths)}",
        *(f"mv -f -- {shlex.join([*paths, folder + '/'])}" for folder, paths in by_folder.items()),
        f"sync -- {shlex.join(folder + '/' for folder in by_folder)}",
    ]
    return "\n".join(lines), buffer.getvalue()
