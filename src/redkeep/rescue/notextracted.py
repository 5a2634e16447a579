"""Lists what ``rescue extract`` does not copy, so that no data is lost silently. In JSON, this list is ``not_taken``.

By default, ``extract`` copies every file outside ``EXCLUDED_PATHS``. The excluded paths are reported with their sizes.
A layer in them that a container may have written to gets an entry of its own.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cache
from shlex import join, quote
from typing import Any

from redkeep.messages import tr, tr_in
from redkeep.messages.recognition import recognized
from redkeep.model.typed.sizes import human
from redkeep.rescue.disk.source import OldDisk, fstab_entries
from redkeep.rescue.disk.tree import Tree, is_directory, list_names, read_text, text_of, to_bytes, walk
from redkeep.rescue.inspection.databases import mysql_config_files
from redkeep.rescue.inspection.docker import configured_root
from redkeep.rescue.inspection.layers import written_layer_finder
from redkeep.rescue.inspection.system import UNIT_DIRS

#: These directories hold unrelated things, so their subdirectories are listed separately.
_SHARED_DIRS = frozenset(
    b"/home /root /srv /opt /data /mnt /media /backup /backups /usr /usr/local /var /var/lib /var/opt /var/spool "
    b"/var/www /var/lib/docker /var/lib/docker/volumes /var/lib/containers /www".split()
)
#: Each of these directories is listed as one entry, even if some of its files were extracted.
_NEVER_SPLIT_DIRS = (b"/etc", b"/var/backups")
#: These directories have content only while the system runs.
RUNTIME_DIRS = frozenset((b"/proc", b"/sys", b"/dev", b"/run"))
#: ``extract`` does not copy these by default: programs, package lists, caches, logs, temporary files, swap files
#: and container images.
EXCLUDED_PATHS = frozenset(
    b"/bin /sbin /lib /lib32 /lib64 /libx32 /boot /snap /usr/bin /usr/sbin /usr/lib /usr/lib32 /usr/lib64 /usr/libx32 "
    b"/usr/libexec /usr/share /usr/include /usr/src /usr/games /var/lib/dpkg /var/lib/apt /var/lib/rpm /var/lib/yum "
    b"/var/lib/dnf /var/lib/snapd /var/cache /var/log /www/wwwlogs /home/wwwlogs /swapfile /swap.img /swap /www/swap "
    b"/tmp /var/tmp /var/lib/docker/overlay2 /var/lib/docker/image /var/lib/docker/containers /var/lib/containerd "
    b"/var/lib/rancher/k3s/agent/containerd /lost+found".split()
)
#: The default web root of nginx on CentOS. It is extracted, although it is inside one of the ``EXCLUDED_PATHS``.
WEB_ROOT = b"/usr/share/nginx/html"
#: Maximum number of entries listed in JSON. The rest are only counted.
_MAX_ENTRIES = 1_000
#: File systems without data to rescue (fstab(5)). vfat is used for the boot loader's partition.
_NO_DATA_FS_TYPES = frozenset("swap tmpfs proc sysfs devpts devtmpfs cgroup hugetlbfs debugfs vfat".split())  # noqa: SIM905
#: File systems whose data, if any, is not lost with the host.
_EXTERNAL_FS_TYPES = ("nfs", "nfs4", "cifs", "iso9660", "udf", "udf,iso9660", "auto")
_DATA_DIRECTORY_SETTING = re.compile(
    r"^[ \t]*+(?:datadir|data_directory|dbPath)[ \t]*+[=:][ \t]*+[\"']?(/[^\"'\s#]++)", re.MULTILINE
)
_MAYBE_WRITTEN = tr("a layer that may have files which a container wrote")
ALL_DISKS_HINT = tr("Attach that disk, too, and list all disks of the old host: root@HOST:/dev/vdb,/dev/vdc")


def excluded_paths(tree: Tree) -> frozenset[bytes]:
    """Returns ``EXCLUDED_PATHS``, and the images of a Docker that has another ``data-root``."""
    root = configured_root(tree)
    is_docker = is_directory(tree, root + b"/image/overlay2")
    return EXCLUDED_PATHS | {root + name for name in (b"/overlay2", b"/image", b"/containers") if is_docker}


def not_extracted(
    disk: OldDisk, extracted_paths: Iterable[bytes] | None, layers: Iterable[bytes] = ()
) -> dict[str, Any]:
    """Describes what is on the disk but is not extracted.

    ``extracted_paths`` are the real paths of the extracted files and directory trees. None stands for the files that
    ``extract`` copies by default, which include the writable ``layers`` of known containers.

    The result has these keys:
    - ``entries``: the items that are not extracted, each with ``path``, ``bytes``, ``files`` and ``what``. The entry of
      a disk or database that is not in the source also has the key ``missing``.
    - ``more``: the number and total size of the entries beyond ``_MAX_ENTRIES``.
    - ``bytes``: the total size of all entries.
    - ``layers``: the number of layers that a container may have written to.
    - ``installed``: the size of each of the ``EXCLUDED_PATHS``.
    """
    extracted = frozenset(extracted_paths or ())
    for layer in filter(None, layers):
        with suppress(OSError):
            extracted |= {disk.tree.real(layer)}
    layer_of, reasons = written_layer_finder(disk.tree), dict[bytes, str]()
    group_of, excluded = _group_finder(extracted), excluded_paths(disk.tree)
    sizes, counts, excluded_sizes = Counter[bytes](), Counter[bytes](), Counter[bytes]()
    special_files: dict[tuple[bytes, str], list[bytes]] = {}
    for path, entry in walk(disk.tree, b"/", enter=lambda p, _: p not in RUNTIME_DIRS and p not in extracted):
        directory = path.rpartition(b"/")[0]
        if entry.kind in ("fifo", "device", "socket") and not _excluded_parent(directory, excluded):
            special_files.setdefault((group_of(directory) or b"/", entry.kind), []).append(path)
        if entry.kind != "file" or path in extracted:
            continue
        excluded_path = path if path in excluded else _excluded_parent(directory, excluded)
        if excluded_path and (layer := layer_of(path)):
            reasons[layer] = _MAYBE_WRITTEN
            sizes[layer] += entry.size
            counts[layer] += 1
        elif excluded_path:
            excluded_sizes[excluded_path] += entry.size
        elif extracted_paths is not None:
            group = group_of(directory) or b"/"
            sizes[group] += entry.size
            counts[group] += 1

    entries = [
        _entry(text_of(group), reasons.get(group, ""), size, counts[group]) for group, size in sizes.items()
    ]
    for (group, kind), paths in special_files.items():
        if len(paths) > 1:
            entries.append(
                _entry(text_of(group), tr("{count} {kind}s, not files", count=len(paths), kind=kind))
            )
        else:
            entries.append(_entry(text_of(paths[0]), tr("a {kind}, not a file", kind=kind)))
    for partition in disk.partitions:
        is_boot = partition.kind in ("", "fat") and partition.size_bytes < 1 << 30
        if not partition.mounted_at and partition.kind not in ("swap", "lvm") and not is_boot:
            what = tr("{kind}, not examined", kind=partition.kind or tr_in("disk", "unknown"))
            entries.append(
                _entry(tr("partition {partition}", partition=partition.name), what, partition.size_bytes)
            )
    entries.sort(key=lambda entry: (-entry["bytes"], entry["path"]))
    entries = [*_missing_disks(disk), *_missing_databases(disk.tree), *entries]
    rest = entries[_MAX_ENTRIES:]
    return {
        "bytes": sum(entry["bytes"] for entry in entries),
        "entries": entries[:_MAX_ENTRIES],
        "more": {"count": len(rest), "bytes": sum(entry["bytes"] for entry in rest)},
        "layers": len(reasons),
        "installed": [{"path": text_of(path), "bytes": size} for path, size in excluded_sizes.most_common()],
    }


def _entry(path: str, what: str, size: int = 0, files: int = 0) -> dict[str, Any]:
    return {"path": path, "bytes": size, "files": files, "what": what}


def _group_finder(extracted: frozenset[bytes]) -> Callable[[bytes], bytes]:
    """Returns a function that finds the group of a directory: the directory under which its files are listed.

    A group usually includes all its subdirectories. But in a *split* directory, each subdirectory starts a new group.
    Shared directories, home directories, and the parents of extracted paths are split.
    """
    split = {b"", *_SHARED_DIRS}
    for path in extracted:
        while (path := path.rpartition(b"/")[0]) not in split:
            split.add(path)
    split -= set(_NEVER_SPLIT_DIRS)

    @cache
    def group_of(directory: bytes) -> bytes:
        parent_group = group_of(directory.rpartition(b"/")[0]) if directory else b""
        is_home = parent_group.rpartition(b"/")[0] == b"/home"
        return directory if parent_group in split or is_home else parent_group

    return group_of


@cache
def _excluded_parent(directory: bytes, excluded: frozenset[bytes]) -> bytes:
    """Returns the excluded path that is equal to this directory or contains it, or b"" if there is none."""
    if directory in (b"", WEB_ROOT, *UNIT_DIRS):
        return b""
    return directory if directory in excluded else _excluded_parent(directory.rpartition(b"/")[0], excluded)


def _is_empty(tree: Tree, path: bytes) -> bool:
    return set(list_names(tree, path)) <= {b"lost+found"}


def _missing_disks(disk: OldDisk) -> Iterator[dict[str, Any]]:
    """Yields the disks in fstab(5) that are not mounted here. Their size is unknown."""
    tree = disk.tree
    for device, path, kind, options in fstab_entries(tree):
        if not kind or kind in _NO_DATA_FS_TYPES:
            continue
        empty = _is_empty(tree, path)
        # A mount point with files might also lack its disk, if it is on the root file system. This test does not work
        # in a bundle (the output of ``extract``), which is a single file system. /etc stands for the root file
        # system, because ``Tree`` reports no real device number for the root directory.
        if empty or (disk.form != "bundle" and tree.stat(path).device == tree.stat(b"/etc").device):
            if empty:
                what = tr("a disk that is not here: {device} in /etc/fstab", device=device[:100])
            else:
                what = tr("perhaps a disk that is not here: {device} in /etc/fstab", device=device[:100])
            optional = (
                kind in _EXTERNAL_FS_TYPES or "noauto" in options.split(",") or path.startswith(b"/boot")
            )
            yield _entry(text_of(path), what) | {"missing": empty and not optional}


def _missing_databases(tree: Tree) -> Iterator[dict[str, Any]]:
    """Yields configured database directories that are missing.

    Ignores the default directories below /var/lib, whose database program might have been uninstalled.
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
            for match in _DATA_DIRECTORY_SETTING.finditer(read_text(tree, file)):
                path = to_bytes(match[1].rstrip("/"))
                if path not in reported and not path.startswith(b"/var/lib/") and _is_empty(tree, path):
                    reported.add(path)
                    what = tr("the databases of {text_of}, which are not here", text_of=text_of(file))
                    yield _entry(text_of(path), what) | {"missing": True}


def missing_data(not_taken: Mapping[str, Any] | None) -> list[str]:
    """Returns a line for each disk or database of the old host that is missing from the source.

    Here and below, ``not_taken`` is the result of ``not_extracted``.
    """
    entries = (not_taken or {}).get("entries", [])
    return [entry["path"] + ": " + recognized(entry["what"]) for entry in entries if entry.get("missing")]


def largest_entries(not_taken: Mapping[str, Any], limit: int) -> tuple[list[dict[str, Any]], int, int]:
    """Returns the largest entries, and the count and total bytes of the rest."""
    shown, rest = not_taken["entries"][:limit], not_taken["entries"][limit:]
    more = not_taken["more"]
    return shown, len(rest) + more["count"], sum(entry["bytes"] for entry in rest) + more["bytes"]


def extract_command(not_taken: Mapping[str, Any]) -> list[str]:
    """Returns the lines of a command that also extracts the largest entries, or [] if there are none."""
    paths = [
        entry["path"] for entry in not_taken["entries"] if entry["files"] and entry["path"].isprintable()
    ]
    lines = [join(not_taken["command"]), *(f"  --also {quote(path)}" for path in paths[:5])]
    return [*(f"{line} \\" for line in lines[:-1]), lines[-1]] if paths else []


def excluded_summary(not_taken: Mapping[str, Any]) -> str:
    """Lists all excluded paths, largest first. Even a small directory might hold a program that the user installed."""
    return ", ".join(f"{entry['path']} {human(entry['bytes'])}" for entry in not_taken["installed"])
