"""Lists what ``rescue extract`` does not copy, so that no data is lost silently. In JSON, this list is ``not_taken``.

By default, ``extract`` copies every file outside ``EXCLUDED_PATHS``. The excluded paths are reported with their sizes.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cache
from shlex import join, quote
from typing import Any

from redkeep.model.sizes import human
from redkeep.rescue.disk.source import OldDisk, fstab_entries
from redkeep.rescue.disk.tree import Tree, list_names, read_text, text_of, to_bytes, walk
from redkeep.rescue.inspection.databases import mysql_config_files

#: These directories hold unrelated things, so their subdirectories are listed separately.
_SHARED_DIRS = frozenset(
    b"/home /root /srv /opt /data /mnt /media /backup /backups /usr /usr/local /var /var/lib /var/opt /var/spool "
    b"/var/www /var/lib/docker /var/lib/docker/volumes /var/lib/containers /www".split()
)
#: Listed as one entry each, even if partly extracted.
_NOT_SPLIT = (b"/etc", b"/var/backups")
#: Runtime-only directories.
RUNTIME_DIRS = frozenset((b"/proc", b"/sys", b"/dev", b"/run"))
#: Programs, package lists, caches, logs, temporary files, swap files and container images.
EXCLUDED_PATHS = frozenset(
    b"/bin /sbin /lib /lib32 /lib64 /libx32 /boot /snap /usr/bin /usr/sbin /usr/lib /usr/lib32 /usr/lib64 /usr/libx32 "
    b"/usr/libexec /usr/share /usr/include /usr/src /usr/games /var/lib/dpkg /var/lib/apt /var/lib/rpm /var/lib/yum "
    b"/var/lib/dnf /var/lib/snapd /var/cache /var/log /www/wwwlogs /home/wwwlogs /swapfile /swap.img /swap /www/swap "
    b"/tmp /var/tmp /var/lib/docker/overlay2 /var/lib/docker/image /var/lib/docker/containers /var/lib/containerd "
    b"/var/lib/rancher/k3s/agent/containerd /lost+found".split()
)
#: The default web root of nginx on CentOS. It is extracted, although it is inside a ``EXCLUDED_PATHS`` directory.
WEB_ROOT = b"/usr/share/nginx/html"
#: Maximum number of entries listed in JSON. The rest are only counted.
_MAX_ENTRIES = 1_000
#: File systems without data to rescue (fstab(5)). vfat is used for the boot loader's partition.
_NO_DATA_FS = (
    "swap",
    "tmpfs",
    "proc",
    "sysfs",
    "devpts",
    "devtmpfs",
    "cgroup",
    "hugetlbfs",
    "debugfs",
    "vfat",
)
#: File systems whose data, if any, is not lost with the server.
_EXTERNAL_FS = ("nfs", "nfs4", "cifs", "iso9660", "udf", "udf,iso9660", "auto")
_DATA_DIRECTORY = re.compile(
    r"^[ \t]*+(?:datadir|data_directory|dbPath)[ \t]*+[=:][ \t]*+[\"']?(/[^\"'\s#]++)", re.MULTILINE
)
ALL_DISKS_HINT = "Attach that disk, too, and list all disks of the server: root@HOST:/dev/vdb,/dev/vdc"


def not_extracted(disk: OldDisk, taken: Iterable[bytes] | None) -> dict[str, Any]:
    """Describes what is on the disk but is not extracted.

    ``taken``: real paths of the extracted files and directory trees, or None for what ``extract`` copies by default.

    Returns ``entries`` (``path``, ``bytes``, ``files``, ``what``, and ``missing`` for an absent disk or database),
    ``more`` (totals of unlisted entries) and ``installed`` (sizes of the ``EXCLUDED_PATHS`` paths).
    """
    extracted = frozenset(taken or ())
    listed_under = _grouping(extracted)
    sizes, counts, left_out = Counter[bytes](), Counter[bytes](), Counter[bytes]()
    special_files: dict[tuple[bytes, str], list[bytes]] = {}
    for path, entry in walk(disk.tree, b"/", enter=lambda p, _: p not in RUNTIME_DIRS and p not in extracted):
        directory = path.rpartition(b"/")[0]
        if entry.kind in ("fifo", "device", "socket") and not _left_out_parent(directory):
            special_files.setdefault((listed_under(directory) or b"/", entry.kind), []).append(path)
        if entry.kind != "file" or path in extracted:
            continue
        if left_out_path := path if path in EXCLUDED_PATHS else _left_out_parent(directory):
            left_out[left_out_path] += entry.size
        elif taken is not None:
            group = listed_under(directory) or b"/"
            sizes[group] += entry.size
            counts[group] += 1

    entries = [_entry(text_of(group), "", size, counts[group]) for group, size in sizes.items()]
    for (group, kind), paths in special_files.items():
        path, what = (group, f"{len(paths)} of kind {kind}") if len(paths) > 1 else (paths[0], f"a {kind}")
        entries.append(_entry(text_of(path), f"{what}, not a file"))
    for part in disk.partitions:
        is_boot = part.kind in ("", "fat") and part.size_bytes < 1 << 30
        if not part.mounted_at and part.kind not in ("swap", "lvm") and not is_boot:
            what = f"{part.kind or 'unknown'}, not examined"
            entries.append(_entry(f"partition {part.name}", what, part.size_bytes))
    entries.sort(key=lambda entry: (-entry["bytes"], entry["path"]))
    entries = [*_missing_disks(disk), *_missing_databases(disk.tree), *entries]
    rest = entries[_MAX_ENTRIES:]
    return {
        "bytes": sum(entry["bytes"] for entry in entries),
        "entries": entries[:_MAX_ENTRIES],
        "more": {"count": len(rest), "bytes": sum(entry["bytes"] for entry in rest)},
        "installed": [{"path": text_of(path), "bytes": size} for path, size in left_out.most_common()],
    }


def _entry(path: str, what: str, size: int = 0, files: int = 0) -> dict[str, Any]:
    return {"path": path, "bytes": size, "files": files, "what": what}


def _grouping(extracted: frozenset[bytes]) -> Callable[[bytes], bytes]:
    """Returns a function that maps a directory to the directory whose entry includes it."""
    split = {
        b"",
        *_SHARED_DIRS,
    }  # the entries of these directories cover their own files, but no subdirectories
    for path in extracted:
        while (path := path.rpartition(b"/")[0]) not in split:
            split.add(path)
    split -= set(_NOT_SPLIT)

    @cache
    def listed_under(directory: bytes) -> bytes:
        group = listed_under(directory.rpartition(b"/")[0]) if directory else b""
        return directory if group in split or group.rpartition(b"/")[0] == b"/home" else group

    return listed_under


@cache
def _left_out_parent(directory: bytes) -> bytes:
    """Returns the ``EXCLUDED_PATHS`` directory that is or contains this directory, or b""."""
    if directory in (b"", WEB_ROOT):
        return b""
    return directory if directory in EXCLUDED_PATHS else _left_out_parent(directory.rpartition(b"/")[0])


def _is_empty(tree: Tree, path: bytes) -> bool:
    return set(list_names(tree, path)) <= {b"lost+found"}


def _missing_disks(disk: OldDisk) -> Iterator[dict[str, Any]]:
    """Yields the disks in fstab(5) that are not mounted here. Their size is unknown."""
    tree = disk.tree
    for device, path, kind, options in fstab_entries(tree):
        if not kind or kind in _NO_DATA_FS:
            continue
        empty = _is_empty(tree, path)
        # A bundle is a single file system, so in a bundle only an empty mount point shows a missing disk.
        # Compare the device with that of /etc, because the root directory has a synthetic device number.
        if empty or (disk.form != "bundle" and tree.stat(path).identity[0] == tree.stat(b"/etc").identity[0]):
            what = "a disk that is not here" if empty else "perhaps a disk that is not here"
            optional = kind in _EXTERNAL_FS or "noauto" in options.split(",") or path.startswith(b"/boot")
            entry = _entry(text_of(path), f"{what}: {device[:100]} in /etc/fstab")
            yield entry | {"missing": empty and not optional}


def _missing_databases(tree: Tree) -> Iterator[dict[str, Any]]:
    """Yields configured database directories that are missing.

    Ignores package defaults below /var/lib, which may belong to a server that was uninstalled.
    """
    files = [b"/etc/mongod.conf", *mysql_config_files(tree)]
    for version in list_names(tree, b"/etc/postgresql"):
        version_dir = b"/etc/postgresql/" + version
        files += [
            version_dir + b"/" + cluster + b"/postgresql.conf" for cluster in list_names(tree, version_dir)
        ]
    reported = set()
    for file in files:
        with suppress(OSError):
            for match in _DATA_DIRECTORY.finditer(read_text(tree, file)):
                path = to_bytes(match[1].rstrip("/"))
                if path not in reported and not path.startswith(b"/var/lib/") and _is_empty(tree, path):
                    reported.add(path)
                    what = f"the databases of {text_of(file)}, which are not here"
                    yield _entry(text_of(path), what) | {"missing": True}


def missing_data(document: Mapping[str, Any] | None) -> list[str]:
    """Returns the server's disks and databases that are missing from the source."""
    entries = (document or {}).get("entries", [])
    return [f"{entry['path']}: {entry['what']}" for entry in entries if entry.get("missing")]


def largest_entries(document: Mapping[str, Any], limit: int) -> tuple[list[dict[str, Any]], int, int]:
    """Returns the largest entries, and the count and total bytes of the rest."""
    shown, rest = document["entries"][:limit], document["entries"][limit:]
    more = document["more"]
    return shown, len(rest) + more["count"], sum(entry["bytes"] for entry in rest) + more["bytes"]


def extract_command(document: Mapping[str, Any]) -> list[str]:
    """Returns the lines of a command that also extracts the largest entries, or [] if there are none."""
    paths = [entry["path"] for entry in document["entries"] if entry["files"] and entry["path"].isprintable()]
    words = [join(document["command"]), *(f"  --also {quote(path)}" for path in paths[:5])]
    return [*(f"{word} \\" for word in words[:-1]), words[-1]] if paths else []


def excluded_summary(document: Mapping[str, Any]) -> str:
    """Lists all skipped system paths, largest first. Even the smallest may hold one of the owner's programs."""
    return ", ".join(f"{entry['path']} {human(entry['bytes'])}" for entry in document["installed"])
