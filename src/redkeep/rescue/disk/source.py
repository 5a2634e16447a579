"""Opens the old server's root: a directory, a bundle, or disks that ``helper.py`` has mounted. Partitions
are combined according to the root's fstab(5).
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, fields, replace
from pathlib import Path
from shlex import quote
from typing import Any

from redkeep.errors import EngineError, RefusedError, UnreadableData, UsageError
from redkeep.rescue.disk.bundle import bundle_tree, is_bundle, journal_of
from redkeep.rescue.disk.files import Files
from redkeep.rescue.disk.helperhost import parse_remote
from redkeep.rescue.disk.journal import CONNECTION, HelperConnection, directory_journal, directory_tree
from redkeep.rescue.disk.tree import Tree, raw_of, read_text, text_of

#: Disks and partitions under the names that hypervisors give them.
_DEVICE = re.compile(r"/dev/(?:[vsxh]+d([a-z])|nvme(\d)n1p?|mmcblk(\d)p?)(\d*)$")
#: Prefix that Ubuntu's installer uses for LVM volumes.
_BY_VOLUME = "/dev/disk/by-id/dm-uuid-LVM-"


@dataclass(frozen=True)
class Partition:
    """``name``: the partition number, ``group/volume``, or ``disk`` if there is no partition table."""

    name: str
    begin_bytes: int
    size_bytes: int
    kind: str
    label: str = ""
    uuid: str = ""
    mounted_at: str = ""
    note: str = ""
    #: its root path in ``Files``; empty if not mounted
    root: bytes = b""
    #: for matching fstab entries: LVM volume ID, disk index (from 0), partition number, Btrfs subvolume
    volume: str = ""
    disk: int = 0
    number: str = ""
    subvolume: str = ""

    def as_json(self) -> dict[str, Any]:
        return {field.name: getattr(self, field.name) for field in fields(self)[:8]}


def fstab_entries(tree: Tree) -> Iterator[tuple[str, bytes, str, str]]:
    """Yields device, mount point, type and options of each fstab entry below the root."""
    try:
        lines = read_text(tree, b"/etc/fstab").splitlines()
    except OSError:
        return
    for line in lines:
        device, mount_point, kind, options, *_ = [*line.split("#")[0].split(), "", "", "", ""]
        if mount_point.startswith("/") and mount_point != "/":
            yield device, raw_of(mount_point.replace("\\040", " ").rstrip("/")), kind, options


def mounts(root: Tree, others: Sequence[Partition]) -> dict[bytes, Partition]:
    """Returns mount point -> partition, for the fstab entries whose partition is present."""
    mounted: dict[bytes, Partition] = {}
    for device, mount_point, _, options in fstab_entries(root):
        subvolume = re.search(r"\bsubvol=/?([^,]*)", options)
        for partition in others:
            same = partition.subvolume == (subvolume[1] if subvolume else "") and _matches(device, partition)
            if same and partition not in mounted.values():
                mounted[mount_point] = partition
    return mounted


def _matches(spec: str, partition: Partition) -> bool:
    kind, _, value = spec.partition("=")
    for name, folder in (("UUID", "/dev/disk/by-uuid/"), ("LABEL", "/dev/disk/by-label/")):
        if spec.startswith(folder):
            kind, value = name, spec.removeprefix(folder)
    value = value.strip("\"'")
    if kind == "UUID":
        return bool(value) and value.lower() == partition.uuid.lower()
    if kind == "LABEL":
        return bool(value) and value == partition.label
    if spec.startswith(_BY_VOLUME):
        return bool(partition.volume) and spec.removeprefix(_BY_VOLUME) == partition.volume
    if partition.volume or ("/" in partition.name and not partition.subvolume):
        group, _, volume = partition.name.partition("/")
        mapped = "-".join(part.replace("-", "--") for part in (group, volume))
        return spec in (f"/dev/mapper/{mapped}", f"/dev/{partition.name}")
    device = _DEVICE.match(spec)
    if not device:
        return False
    disk = ord(device[1]) - ord("a") if device[1] else int(device[2] or device[3])
    return (disk, device[4]) == (partition.disk, partition.number)


#: blkid type -> our name.
_KINDS = {"crypto_LUKS": "luks", "LVM2_member": "lvm", "linux_raid_member": "raid"}
#: Hints for partitions that the kernel cannot mount directly.
_UNMOUNTABLE = {
    "luks": "it is encrypted: on that host, cryptsetup open DEVICE old, then use /dev/mapper/old",
    "raid": "it is part of a RAID: on that host, mdadm --assemble /dev/md9 DEVICES, then use /dev/md9",
}
#: The inode of every subvolume's root (BTRFS_FIRST_FREE_OBJECTID).
_SUBVOLUME = 256


@dataclass(frozen=True)
class OldDisk:
    """``form``: ``directory``, ``bundle`` or ``mounted``. ``journal``: a warning if a journal was not replayed."""

    where: Path
    form: str
    tree: Tree
    partitions: tuple[Partition, ...] = ()
    notes: tuple[str, ...] = ()
    journal: dict[str, Any] | None = None

    @property
    def mounted_here(self) -> bool:
        """Whether ``--mount`` mounted the disk on this machine."""
        return self.form == "mounted" and not parse_remote(str(self.where))


@contextmanager
def open_disk(where: Path, *, partition: str = "") -> Iterator[OldDisk]:
    """Opens the source. ``partition`` selects the root partition if that is ambiguous.

    Raises ``UsageError``, ``RefusedError`` and ``UnreadableData``.
    """
    if CONNECTION in os.environ:
        with closing(HelperConnection(str(where))) as connection:
            yield _open_mounted(where, connection, partition)
    elif where.is_dir():
        try:
            if is_bundle(where):
                form, tree, journal = "bundle", bundle_tree(where), journal_of(where)
            else:
                form, tree, journal = "directory", directory_tree(where), directory_journal(where)
        except OSError as error:
            hint = "run the same command with sudo"
            raise UsageError(f"cannot be read: {error.strerror}", where=str(where), next=hint) from None
        with _journal_in_errors(where, journal):
            yield OldDisk(where, form, tree, journal=journal)
    elif not where.exists():
        raise UsageError("no such file or directory", where=str(where), next="check the path")
    else:
        raise RefusedError(
            "a disk or image has to be mounted, and a hostile file system can attack the kernel",
            where=str(where),
            next=f"put it on a host that you delete afterwards, and use the source root@HOST:{quote(str(where))}. "
            "If you will delete this computer afterwards, run the command as root with --mount",
        )


@contextmanager
def _journal_in_errors(where: Path, journal: dict[str, Any] | None) -> Iterator[None]:
    """Adds a note to errors: a missing or unreadable file may be intact once the journal is replayed."""
    try:
        yield
    except (UsageError, UnreadableData, EngineError) as error:
        if journal:
            error.what += ", but the disk's journal was not replayed, so files may be missing or damaged"
            command = f"redkeep rescue inspect {quote(str(where))}"
            error.next = f"{command} shows how to replay the journal. If that does not help: {error.next}"
        raise


def _open_mounted(where: Path, connection: HelperConnection, requested: str) -> OldDisk:
    files = Files(
        connection.call_helper, *(b"/%d" % p["system"] for p in connection.partitions if "system" in p)
    )
    partitions: list[Partition] = []
    for part in connection.partitions:
        kind = part.get("kind", "")
        partition = Partition(
            part["name"],
            part.get("begin", 0),
            part.get("size", 0),
            _KINDS.get(kind, kind),
            root=b"/%d" % part["system"] if "system" in part else b"",
            **{
                key: part[key] for key in ("label", "uuid", "note", "volume", "disk", "number") if key in part
            },
        )
        inner = _subvolumes(files, partition) if partition.root and kind == "btrfs" else []
        partitions += inner if inner and not _root_score(files, partition) else [partition, *inner]
    root_partition = _root(where, partitions, files, requested)
    others = [partition for partition in partitions if partition.root and partition is not root_partition]
    mounted = mounts(Tree(str(where), files, root_partition.root), others)
    tree = Tree(
        str(where), files, root_partition.root, {path: partition.root for path, partition in mounted.items()}
    )
    mount_points = {partition.name: text_of(path) for path, partition in mounted.items()} | {
        root_partition.name: "/"
    }
    placed = tuple(
        replace(partition, mounted_at=mount_points.get(partition.name, "")) for partition in partitions
    )
    notes = [f"partition {partition.name}: {partition.note}" for partition in placed if partition.note]
    notes += [
        f"partition {partition.name} is not mounted by the root's fstab; --partition {partition.name} reads it"
        for partition in placed
        if partition.root and not partition.mounted_at
    ]
    return OldDisk(where, "mounted", tree, placed, tuple(notes))


def _subvolumes(files: Files, partition: Partition) -> list[Partition]:
    return [
        replace(
            partition,
            name=f"{partition.name}/{text_of(n)}",
            root=partition.root + b"/" + n,
            subvolume=text_of(n),
        )
        for n, entry in files.children(partition.root).items()
        if entry.identity[1] == _SUBVOLUME
    ]


def _root(where: Path, partitions: Sequence[Partition], files: Files, requested: str) -> Partition:
    readable = {p.name: p for p in partitions if p.root}
    names = ", ".join(readable)
    if requested:
        if requested not in readable:
            hint = f"available: {names or 'none'}"
            raise UsageError(f"no readable partition {requested}", where=str(where), next=hint)
        return readable[requested]
    best = max(readable.values(), key=lambda p: _root_score(files, p), default=None)
    if best and _root_score(files, best):
        return best
    for part in partitions:  # an unreadable partition may be the root
        if part.kind in _UNMOUNTABLE or part.note:
            what = part.note or f"{part.kind.upper()} cannot be mounted as it is"
            hint = "check that the copy is complete. On that host, try mount -o ro, or fsck on the copy"
            hint = _UNMOUNTABLE.get(part.kind, hint) + (
                f". What can be read: --partition {names}" if names else ""
            )
            raise UnreadableData(what, where=f"{where}, {part.name}", next=hint)
    if not best:
        kinds = ", ".join(f"{part.name}: {part.kind or 'unknown'}" for part in partitions[:8])
        hint = (
            "check that it is the right disk, and complete. To list the disks, run on that host: lsblk --fs"
        )
        raise UnreadableData("the disk has no file system", where=f"{where} ({kinds})", next=hint)
    return best


def _root_score(files: Files, partition: Partition) -> int:
    """Scores how much a file system looks like a root."""
    try:
        top = files.children(partition.root)
    except OSError:
        return 0
    return sum(name in top for name in (b"etc", b"usr", b"var", b"bin", b"sbin", b"root", b"home"))


def refuse_inside(source: Path, output: Path, what: str) -> None:
    """Raises ``RefusedError`` if the output is inside the old disk, and ``UsageError`` if it is not a directory."""
    if source.is_dir() and is_inside(output, source):
        hint = "choose a directory on another disk"
        raise RefusedError(
            f"the {what} would be on the disk that is being rescued", where=str(output), next=hint
        )
    if output.exists() and not output.is_dir():
        raise UsageError(f"the {what} is not a directory", where=str(output), next="choose a new directory")


def require_space(where: Path, needed: int, hint: str) -> None:
    """Raises ``RefusedError`` if fewer than ``needed`` bytes are free."""
    free = shutil.disk_usage(where).free
    if needed > free:
        what = f"not enough disk space: it needs {(needed >> 20) + 1} MiB, and {free >> 20} MiB are free"
        raise RefusedError(what, where=str(where), next=hint)


def is_inside(inner: Path, outer: Path) -> bool:
    """Whether a path, which need not exist yet, is inside a directory after resolving links."""
    inner, outer = inner.resolve(), outer.resolve()
    if inner == outer or outer in inner.parents:
        return True
    try:
        outer_stat = outer.stat()
    except OSError:
        return False
    for parent in (inner, *inner.parents):  # the same directory may be mounted twice
        try:
            info = parent.stat()
        except OSError:
            continue
        if (info.st_dev, info.st_ino) == (outer_stat.st_dev, outer_stat.st_ino):
            return True
    return False
