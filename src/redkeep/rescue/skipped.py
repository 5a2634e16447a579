"""Lists what ``rescue extract`` does not copy, so that no data is lost silently.

``extract`` copies every file outside ``LEFT_OUT``, which identifies programs, caches, logs, temporary files and
container images by path only. The skipped paths are reported with their sizes.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cache
from shlex import join, quote
from typing import Any

from redkeep.model.sizes import human
from redkeep.rescue.disk.source import OldDisk, fstab_entries
from redkeep.rescue.disk.tree import Tree, names, raw_of, read_text, text_of, walk
from redkeep.rescue.inspection.databases import configurations

#: These directories hold unrelated things, so their subdirectories are listed separately.
_SHARED = frozenset(
    b"/home /root /srv /opt /data /mnt /media /backup /backups /usr /usr/local /var /var/lib /var/opt /var/spool "
    b"/var/www /var/lib/docker /var/lib/docker/volumes /var/lib/containers /www".split()
)
#: Listed as one entry each, even if partly extracted.
_NOT_SPLIT = (b"/etc", b"/var/backups")
#: Runtime-only directories.
NOT_ENTERED = frozenset((b"/proc", b"/sys", b"/dev", b"/run"))
#: Programs with their package lists, caches, logs, temporary and swap files, images of containers.
LEFT_OUT = frozenset(
    b"/bin /sbin /lib /lib32 /lib64 /libx32 /boot /snap /usr/bin /usr/sbin /usr/lib /usr/lib32 /usr/lib64 /usr/libx32 "
    b"/usr/libexec /usr/share /usr/include /usr/src /usr/games /var/lib/dpkg /var/lib/apt /var/lib/rpm /var/lib/yum "
    b"/var/lib/dnf /var/lib/snapd /var/cache /var/log /www/wwwlogs /home/wwwlogs /swapfile /swap.img /swap /www/swap "
    b"/tmp /var/tmp /var/lib/docker/overlay2 /var/lib/docker/image /var/lib/docker/containers /var/lib/containerd "
    b"/var/lib/rancher/k3s/agent/containerd /lost+found".split()
)
#: The default web root of nginx on CentOS.
_WEB_ROOT = b"/usr/share/nginx/html"
#: Entries listed in JSON. The rest are only counted.
_MAX_ENTRIES = 1_000


def not_taken(disk: OldDisk, taken: Iterable[bytes] | None) -> dict[str, Any]:
    """``taken``: real paths of the extracted files and directory trees, or None for the default of ``extract``.

    Returns ``entries`` (``path``, ``bytes``, ``files``, ``what``, and ``missing`` for an absent disk or database),
    ``more`` (totals of unlisted entries) and ``installed`` (sizes of the ``LEFT_OUT`` paths).
    """
    groups, left_out, special = _groups(disk.tree, frozenset(taken or ()))
    rows: list[dict[str, Any]] = [
        {"path": text_of(path), "bytes": size, "files": files, "what": ""}
        for path, (size, files) in (groups.items() if taken is not None else ())
    ]
    for (line, kind), paths in special.items():
        path, what = (line, f"{len(paths)} of kind {kind}") if len(paths) > 1 else (paths[0], f"a {kind}")
        rows.append({"path": text_of(path), "bytes": 0, "files": 0, "what": f"{what}, not a file"})
    rows += [
        {
            "path": f"partition {p.name}",
            "bytes": p.size_bytes,
            "files": 0,
            "what": f"{p.kind or 'unknown'}, not looked into",
        }
        for p in disk.partitions
        if not p.mounted_at
        and p.kind not in ("swap", "lvm")
        and (p.kind not in ("", "fat") or p.size_bytes >> 30)
    ]
    rows.sort(key=lambda row: (-row["bytes"], row["path"]))
    rows = [*_missing_disks(disk), *_missing_databases(disk.tree), *rows]
    rest = rows[_MAX_ENTRIES:]
    return {
        "bytes": sum(row["bytes"] for row in rows),
        "entries": rows[:_MAX_ENTRIES],
        "more": {"count": len(rest), "bytes": sum(row["bytes"] for row in rest)},
        "installed": [
            {"path": text_of(path), "bytes": size}
            for path, size in sorted(left_out.items(), key=lambda row: -row[1])
        ],
    }


def _missing_disks(disk: OldDisk) -> Iterator[dict[str, Any]]:
    """Yields the disks in fstab(5) that are not mounted here; their size is unknown. A bundle is a single file
    system, so there only an empty mount point shows a missing disk.
    """
    tree = disk.tree
    for device, path, kind, options in fstab_entries(tree):
        if not kind or kind in _NO_DISKS:
            continue
        empty = not set(names(tree, path)) - {b"lost+found"}
        # Compare with /etc, because the root directory has a synthetic device number.
        if empty or (disk.form != "bundle" and tree.stat(path).identity[0] == tree.stat(b"/etc").identity[0]):
            what = "a disk that is not here" if empty else "perhaps a disk that is not here"
            about = f"{what}: {device[:100]} in /etc/fstab"
            other = kind in _EXTERNAL_FS or "noauto" in options.split(",") or path.startswith(b"/boot")
            yield {
                "path": text_of(path),
                "bytes": 0,
                "files": 0,
                "what": about,
                "missing": empty and not other,
            }


def _missing_databases(tree: Tree) -> Iterator[dict[str, Any]]:
    """Yields configured database directories that are missing. Ignores package defaults below /var/lib, which may
    belong to a server that was uninstalled.
    """
    files = [b"/etc/mongod.conf", *configurations(tree)]
    for version in names(tree, b"/etc/postgresql"):
        above = b"/etc/postgresql/" + version
        files += [above + b"/" + cluster + b"/postgresql.conf" for cluster in names(tree, above)]
    reported = set()
    for file in files:
        with suppress(OSError):
            for match in _DATA_DIRECTORY.finditer(read_text(tree, file)):
                path = raw_of(match[1].rstrip("/"))
                if (
                    path in reported
                    or path.startswith(b"/var/lib/")
                    or set(names(tree, path)) - {b"lost+found"}
                ):
                    continue
                reported.add(path)
                what = f"the databases of {text_of(file)}, which are not here"
                yield {"path": text_of(path), "bytes": 0, "files": 0, "what": what, "missing": True}


def missing(document: Mapping[str, Any] | None) -> list[str]:
    """Returns the server's disks and databases that are missing from the source."""
    return [
        f"{entry['path']}: {entry['what']}"
        for entry in (document or {}).get("entries", [])
        if entry.get("missing")
    ]


NAME_ALL_DISKS = "Attach that disk, too, and list all disks of the server: root@HOST:/dev/vdb,/dev/vdc"

_DATA_DIRECTORY = re.compile(
    r"^[ \t]*+(?:datadir|data_directory|dbPath)[ \t]*+[=:][ \t]*+[\"']?(/[^\"'\s#]++)", re.MULTILINE
)
#: File systems whose data, if any, is not lost with the server.
_EXTERNAL_FS = ("nfs", "nfs4", "cifs", "iso9660", "udf", "udf,iso9660", "auto")

#: File systems without data to rescue (fstab(5)). vfat is the boot loader's.
_NO_DISKS = ("swap", "tmpfs", "proc", "sysfs", "devpts", "devtmpfs", "cgroup", "hugetlbfs", "debugfs", "vfat")


def _groups(
    tree: Tree, taken: frozenset[bytes]
) -> tuple[dict[bytes, tuple[int, int]], dict[bytes, int], dict[tuple[bytes, str], list[bytes]]]:
    """Returns size and file count per directory, size per ``LEFT_OUT`` path, and special files by directory and kind."""
    split = {b"", *_SHARED}
    for path in taken:
        while (path := path.rpartition(b"/")[0]) not in split:
            split.add(path)
    split -= set(_NOT_SPLIT)

    @cache
    def listed_under(directory: bytes) -> bytes:
        """Returns the directory whose entry includes this one. Entries for ``split`` cover only their own files."""
        above = directory.rpartition(b"/")[0]
        line = listed_under(above) if directory else b""
        return directory if line in split or line.rpartition(b"/")[0] == b"/home" else line

    @cache
    def left_out_parent(directory: bytes) -> bytes:
        if directory in LEFT_OUT or directory in (b"", _WEB_ROOT):
            return directory if directory != _WEB_ROOT else b""
        return left_out_parent(directory.rpartition(b"/")[0])

    groups: dict[bytes, tuple[int, int]] = {}
    left_out: dict[bytes, int] = {}
    special: dict[tuple[bytes, str], list[bytes]] = {}
    enter = lambda path, entry: path not in NOT_ENTERED and path not in taken  # noqa: E731
    for path, entry in walk(tree, b"/", skipped=lambda s: None, enter=enter):
        directory = path.rpartition(b"/")[0]
        if entry.kind in ("fifo", "device", "socket") and not left_out_parent(directory):
            special.setdefault((listed_under(directory) or b"/", entry.kind), []).append(path)
        if entry.kind != "file" or path in taken:
            continue
        if place := path if path in LEFT_OUT else left_out_parent(directory):
            left_out[place] = left_out.get(place, 0) + entry.size
        else:
            size, files = groups.get(line := listed_under(directory) or b"/", (0, 0))
            groups[line] = size + entry.size, files + 1
    return groups, left_out, special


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


def skipped_summary(document: Mapping[str, Any]) -> str:
    """Lists all skipped system paths, largest first. Even the smallest may hold one of the owner's programs."""
    return ", ".join(f"{entry['path']} {human(entry['bytes'])}" for entry in document["installed"])
