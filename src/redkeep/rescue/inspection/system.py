"""Describes the operating system: its version, packages, accounts and their SSH keys."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from redkeep.messages import tr
from redkeep.rescue import sandbox
from redkeep.rescue.disk.tree import Tree, is_file, list_names, read_all, text_of, to_bytes, walk
from redkeep.rescue.inspection.diskscan import DiskScan

#: Both packages and administrators install programs in these directories. /bin may be a link to /usr/bin.
_PROGRAM_DIRS = (b"/bin", b"/sbin", b"/usr/bin", b"/usr/sbin", b"/usr/src")
#: The same for systemd's units. ``extract`` skips the rest of these directories' parents.
UNIT_DIRS = (b"/usr/lib/systemd/system", b"/lib/systemd/system")
#: A path in one of these directories. The group is the path without the prefix /usr.
_PROGRAM_PATH = re.compile(rb"(?:/usr)?(/s?bin/.+|/src/.+|/lib/systemd/system/.+)", re.DOTALL)
_RPM_DATABASES = (b"/var/lib/rpm", b"/usr/lib/sysimage/rpm")
_ALWAYS_EXTRACTED = (b"/etc", b"/var/spool/cron", b"/var/lib/dpkg/status", *_RPM_DATABASES)
#: A line of an authorized_keys file. The groups are the key's type, the key, and the comment.
_SSH_KEY = re.compile(r"\b(ssh-\w+|(?:ecdsa|sk)-[\w@.-]{1,60})\s++([A-Za-z0-9+/=]{40,})\s*(.*)$")
#: Makes rpm print a line for each package, followed by an indented line for each of its files.
_RPM_QUERY = r"%{NAME} %{VERSION}-%{RELEASE}\n[ %{FILENAMES}\n]"
#: Limits for the run time of rpm, and for the size of its output and of each database file.
_RPM_SECONDS, _RPM_MAX_BYTES = 300, 256 << 20


@dataclass(frozen=True)
class Packages:
    """The installed packages.

    ``programs`` has the paths of their programs, without the prefix /usr. ``note`` says why the packages could not be
    listed.
    """

    manager: str = ""
    installed: tuple[str, ...] = ()
    programs: frozenset[bytes] = frozenset()
    note: str = ""


def _packages(tree: Tree) -> Packages:
    if list_names(tree, b"/var/lib/dpkg"):
        return Packages("dpkg", tuple(sorted(_dpkg_packages(tree))), _program_paths(_dpkg_files(tree)))
    for directory in _RPM_DATABASES:
        if any(is_file(tree, directory + b"/" + name) for name in list_names(tree, directory)):
            return _rpm_packages(tree, directory)
    return Packages()


def _unpackaged(tree: Tree, packaged: frozenset[bytes], directories: Iterable[bytes]) -> Iterator[bytes]:
    """Yields the files that no package installed, or nothing if the package lists are unreadable."""
    if not packaged:
        return
    for directory in directories:
        with suppress(OSError):
            if tree.real(directory) != directory:  # a link, such as /bin to /usr/bin
                continue
            for path, entry in walk(tree, directory):
                if entry.kind == "file" and path.removeprefix(b"/usr") not in packaged:
                    yield path


def _program_paths(files: Iterable[bytes]) -> frozenset[bytes]:
    return frozenset(match[1] for path in files if (match := _PROGRAM_PATH.fullmatch(path)))


def _dpkg_packages(tree: Tree) -> Iterator[str]:
    with suppress(OSError):
        for paragraph in text_of(read_all(tree, b"/var/lib/dpkg/status", 64 << 20)).split("\n\n"):
            fields = dict(line.split(": ", 1) for line in paragraph.splitlines() if re.match(r"\w+: ", line))
            if fields.get("Status", "").endswith(" installed"):
                yield f"{fields.get('Package', '?')} {fields.get('Version', '')}".strip()


def _dpkg_files(tree: Tree) -> Iterator[bytes]:
    for name in list_names(tree, b"/var/lib/dpkg/info"):
        if name.endswith(b".list"):
            with suppress(OSError):
                yield from read_all(tree, b"/var/lib/dpkg/info/" + name).splitlines()


def _rpm_packages(tree: Tree, directory: bytes) -> Packages:
    """Lists packages by running the operator's rpm in the sandbox, on a copy of the old host's package database."""
    rpm = shutil.which("rpm")
    if not rpm or not shutil.which("bwrap"):
        note = tr("unpackaged programs cannot be identified: install rpm and bubblewrap on this computer")
        return Packages("rpm", note=note)
    with tempfile.TemporaryDirectory(prefix="redkeep-rescue-") as folder:
        work_dir = Path(folder)
        for name in list_names(tree, directory):
            with suppress(OSError):
                (work_dir / os.fsdecode(name)).write_bytes(
                    read_all(tree, directory + b"/" + name, _RPM_MAX_BYTES)
                )
        sandbox.chown_to_user([work_dir, *work_dir.iterdir()])
        argv = ["timeout", "-s", "KILL", str(_RPM_SECONDS)]
        argv += [rpm, "--dbpath", "/work", "-qa", "--qf", _RPM_QUERY]
        with sandbox.start(work_dir, argv, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
            assert process.stdout is not None
            lines = process.stdout.read(_RPM_MAX_BYTES).splitlines()
            process.kill()
    installed = sorted(text_of(line) for line in lines if not line.startswith(b" "))
    programs = _program_paths(line[1:] for line in lines if line.startswith(b" "))
    note = tr("rpm cannot read the list of packages: unpackaged programs cannot be identified")
    return Packages("rpm", tuple(installed), programs, "" if installed else note)


def describe_system(scan: DiskScan) -> dict[str, Any]:
    """Returns the section ``system`` of the report."""
    release = _os_release(scan)
    users, password_states = accounts(scan), _password_states(scan)
    for user in users:
        user["password"] = password_states.get(user["name"], "none" if password_states else "unknown")
        skipped_before = len(scan.not_looked_at)
        user["keys"] = [key["comment"] or key["kind"] for key in authorized_keys(scan, user["home"])]
        if len(scan.not_looked_at) > skipped_before:
            user["keys"].append(tr("perhaps more keys: a file could not be read completely"))
        for name in (b"authorized_keys", b"authorized_keys2"):
            path = to_bytes(user["home"]) + b"/.ssh/" + name
            if list_names(scan.tree, path.rpartition(b"/")[0]) and scan.text(path):
                scan.mark_to_extract(path)
    packages = _packages(scan.tree)
    unpackaged = list(_unpackaged(scan.tree, packages.programs, _PROGRAM_DIRS))
    if packages.programs:
        scan.own_units = set(_unpackaged(scan.tree, packages.programs, UNIT_DIRS))
    file_lists = [path for path in scan.files(b"/var/lib/dpkg/info") if path.endswith(b".list")]
    # All units are copied, because they are small, and the list of packages may be missing or forged.
    scan.mark_to_extract(*unpackaged, *file_lists, *filter(scan.is_directory, UNIT_DIRS))
    scan.not_looked_at += filter(None, [packages.note])
    scan.mark_to_extract(*(path for path in _ALWAYS_EXTRACTED if scan.is_directory(path) or scan.text(path)))
    try:
        timezone = text_of(scan.tree.target(b"/etc/localtime")).partition("zoneinfo/")[2]
    except OSError:
        timezone = scan.text(b"/etc/timezone").strip()
    return {
        "name": release.get("PRETTY_NAME", ""),
        "id": release.get("ID", ""),
        "version": release.get("VERSION_ID", ""),
        "hostname": scan.text(b"/etc/hostname").strip(),
        "timezone": timezone,
        "kernels": [
            text_of(file) for file in list_names(scan.tree, b"/boot") if file.startswith(b"vmlinuz-")
        ],
        "files": scan.index.files,
        "directories": scan.index.directories,
        "bytes": scan.index.size,
        "users": users,
        "packages": {
            "manager": packages.manager,
            "count": len(packages.installed),
            "installed": packages.installed,
            "note": packages.note,
            "own": [text_of(path) for path in unpackaged],  # the programs that no package installed
        },
    }


def _os_release(scan: DiskScan) -> dict[str, str]:
    """Parses os-release(5), or the files that CentOS 6 and older have instead."""
    text = scan.text(b"/etc/os-release") or scan.text(b"/usr/lib/os-release")
    release = dict(re.findall(r'^(\w+)="?([^"\n]*)"?$', text, re.MULTILINE))
    for path in (b"/etc/centos-release", b"/etc/redhat-release"):
        if "release" in (name := scan.text(path).strip()):
            release.setdefault("PRETTY_NAME", name)
    return release


def accounts(scan: DiskScan) -> list[dict[str, Any]]:
    """Returns the accounts in passwd(5). The key ``logs_in`` is true if the account has a login shell."""
    users: list[dict[str, Any]] = []
    for line in scan.text(b"/etc/passwd").splitlines():
        name, _, uid, gid, _, home, shell, *_ = [*line.split(":"), *[""] * 6]
        if uid.isdigit() and gid.isdigit() and line.count(":") >= 6:
            user = {"name": name, "uid": int(uid), "gid": int(gid), "home": home, "shell": shell.strip()}
            logs_in = not shell.strip().endswith(("nologin", "false", "sync", "shutdown", "halt"))
            users.append(user | {"logs_in": logs_in})
    return users


def _password_states(scan: DiskScan) -> dict[str, str]:
    """Returns the state of each user's password in shadow(5): ``set``, ``locked`` or ``empty``. Never returns a hash.

    The result is empty if the file is unreadable.
    """
    states = {}
    for line in scan.text(b"/etc/shadow").splitlines():
        name, _, rest = line.partition(":")
        if password_hash := rest.split(":")[0]:
            states[name] = "locked" if password_hash[0] in "!*" else "set"
        else:
            states[name] = "empty"
    return states


def authorized_keys(scan: DiskScan, home: str) -> Iterator[dict[str, str]]:
    """Yields a user's authorized SSH keys, as sshd(8) reads them."""
    for name in ("authorized_keys", "authorized_keys2"):
        path = f"{home.rstrip('/')}/.ssh/{name}"
        for line in scan.lines(to_bytes(path)):
            if (match := _SSH_KEY.search(line)) and not line.lstrip().startswith("#"):
                yield {"file": path, "kind": match[1], "comment": match[3].strip()}
