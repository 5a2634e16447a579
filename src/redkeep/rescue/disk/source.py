"""Opens the source of a rescue as an ``OldDisk``: a directory, a bundle, or disks that ``helper.py`` has mounted.

Partitions are combined into one tree according to the fstab(5) of the root partition.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from shlex import quote
from typing import Any

from redkeep.errors import EngineError, RefusedError, UnreadableData, UsageError
from redkeep.model.values import Value
from redkeep.rescue.disk.bundle import bundle_tree, is_bundle, journal_of
from redkeep.rescue.disk.helperhost import CONNECTION_VARIABLE, HelperConnection, parse_remote
from redkeep.rescue.disk.journal import directory_journal
from redkeep.rescue.disk.mountedfiles import MountedFiles
from redkeep.rescue.disk.tree import Tree, directory_tree, read_text, text_of, to_bytes

#: Device names of virtual disks and their partitions.
_DEVICE = re.compile(r"/dev/(?:[vsxh]+d([a-z])|nvme(\d)n1p?|mmcblk(\d)p?)(\d*)$")
#: Prefix that Ubuntu's installer uses for LVM volumes.
_LVM_ID_PREFIX = "/dev/disk/by-id/dm-uuid-LVM-"
#: Hints for partitions that the kernel cannot mount directly.
_UNMOUNTABLE = {
    "luks": "it is encrypted: on that host, cryptsetup open DEVICE old, then use /dev/mapper/old",
    "raid": "it is part of a RAID: on that host, mdadm --assemble /dev/md9 DEVICES, then use /dev/md9",
}
#: The inode of every Btrfs subvolume's root (BTRFS_FIRST_FREE_OBJECTID).
_SUBVOLUME_INODE = 256


class Partition(Value):
    """``name``: the partition number, ``group/volume``, or ``disk`` if there is no partition table."""

    name: str
    kind: str
    begin_bytes: int = 0
    size_bytes: int = 0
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
        return self.as_dict(
            "name", "begin_bytes", "size_bytes", "kind", "label", "uuid", "mounted_at", "note"
        )


def fstab_entries(tree: Tree) -> Iterator[tuple[str, bytes, str, str]]:
    """Yields device, mount point, type and options of each fstab entry below the root."""
    try:
        lines = read_text(tree, b"/etc/fstab").splitlines()
    except OSError:
        return
    for line in lines:
        device, mount_point, kind, options, *_ = [*line.split("#")[0].split(), "", "", "", ""]
        if mount_point.startswith("/") and mount_point != "/":
            yield device, to_bytes(mount_point.replace("\\040", " ").rstrip("/")), kind, options


def _mounts(root: Tree, others: Sequence[Partition]) -> dict[bytes, Partition]:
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
    """Whether ``spec``, the first field of an fstab entry, refers to this partition."""
    kind, _, value = spec.partition("=")
    for name, folder in (("UUID", "/dev/disk/by-uuid/"), ("LABEL", "/dev/disk/by-label/")):
        if spec.startswith(folder):
            kind, value = name, spec.removeprefix(folder)
    value = value.strip("\"'")
    if kind == "UUID":
        return bool(value) and value.lower() == partition.uuid.lower()
    if kind == "LABEL":
        return bool(value) and value == partition.label
    if spec.startswith(_LVM_ID_PREFIX):
        return bool(partition.volume) and spec.removeprefix(_LVM_ID_PREFIX) == partition.volume
    if partition.volume:
        group, _, volume = partition.name.partition("/")
        mapped = "-".join(part.replace("-", "--") for part in (group, volume))
        return spec in (f"/dev/mapper/{mapped}", f"/dev/{partition.name}")
    device = _DEVICE.match(spec)
    if not device:
        return False
    disk = ord(device[1]) - ord("a") if device[1] else int(device[2] or device[3])
    return (disk, device[4]) == (partition.disk, partition.number)


class OldDisk(Value):
    """The files of the lost server. ``where``: the source, as the user gave it."""

    where: Path
    #: ``directory``, ``bundle`` or ``mounted``
    form: str
    tree: Tree
    #: the command-line options that open this source again
    options: list[str]
    partitions: tuple[Partition, ...] = ()
    #: a warning, if a file system journal was not replayed
    journal: dict[str, Any] | None = None

    @property
    def notes(self) -> list[str]:
        notes = [f"partition {part.name}: {part.note}" for part in self.partitions if part.note]
        return notes + [
            f"partition {part.name} is not mounted by the root's fstab; --partition {part.name} reads it"
            for part in self.partitions
            if part.root and not part.mounted_at
        ]


@contextmanager
def open_disk(where: Path, *, partition: str = "") -> Iterator[OldDisk]:
    """Opens the source. ``partition`` selects the root partition if that is ambiguous.

    Raises ``UsageError``, ``RefusedError`` and ``UnreadableData``.
    """
    options = ["--partition", partition] if partition else []
    if CONNECTION_VARIABLE in os.environ:
        options += [] if parse_remote(str(where)) else ["--mount"]
        with closing(HelperConnection(str(where))) as connection:
            tree, partitions = _combine_partitions(where, connection, partition)
            yield OldDisk(where, "mounted", tree, options, partitions)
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
            yield OldDisk(where, form, tree, options, journal=journal)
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


def _combine_partitions(
    where: Path, connection: HelperConnection, root_name: str
) -> tuple[Tree, tuple[Partition, ...]]:
    """Returns the old server's tree, and all partitions with their mount points."""
    reported = [
        Partition(**part | {"root": to_bytes(part.get("root", ""))}) for part in connection.partitions
    ]
    files = MountedFiles(connection.call_helper, *(part.root for part in reported if part.root))
    partitions: list[Partition] = []
    for part in reported:
        subvolumes = list(_subvolumes(files, part)) if part.root and part.kind == "btrfs" else []
        if not subvolumes or _root_score(files, part):
            partitions.append(part)
        partitions += subvolumes
    root_partition = _root_partition(where, partitions, files, root_name)
    others = [part for part in partitions if part.root and part is not root_partition]
    mounts = _mounts(Tree(str(where), files, root_partition.root), others)
    tree = Tree(str(where), files, root_partition.root, {path: part.root for path, part in mounts.items()})
    mount_points = {part.name: text_of(path) for path, part in mounts.items()} | {root_partition.name: "/"}
    return tree, tuple(replace(part, mounted_at=mount_points.get(part.name, "")) for part in partitions)


def _subvolumes(files: MountedFiles, partition: Partition) -> Iterator[Partition]:
    for name, entry in files.children(partition.root).items():
        if entry.identity[1] == _SUBVOLUME_INODE:
            root, subvolume = partition.root + b"/" + name, text_of(name)
            yield replace(partition, name=f"{partition.name}/{subvolume}", root=root, subvolume=subvolume)


def _root_partition(
    where: Path, partitions: Sequence[Partition], files: MountedFiles, requested: str
) -> Partition:
    readable = {part.name: part for part in partitions if part.root}
    names = ", ".join(readable)
    if requested:
        if requested not in readable:
            hint = f"available: {names or 'none'}"
            raise UsageError(f"no readable partition {requested}", where=str(where), next=hint)
        return readable[requested]
    best = max(readable.values(), key=lambda part: _root_score(files, part), default=None)
    if best and _root_score(files, best):
        return best
    for part in partitions:  # an unreadable partition may be the root
        if part.kind in _UNMOUNTABLE or part.note:
            what = part.note or f"{part.kind.upper()} cannot be mounted as it is"
            hint = "check that the copy is complete. On that host, try mount -o ro, or fsck on the copy"
            hint = _UNMOUNTABLE.get(part.kind, hint)
            hint += f". What can be read: --partition {names}" if names else ""
            raise UnreadableData(what, where=f"{where}, {part.name}", next=hint)
    if not best:
        kinds = ", ".join(f"{part.name}: {part.kind or 'unknown'}" for part in partitions[:8])
        hint = (
            "check that it is the right disk, and complete. To list the disks, run on that host: lsblk --fs"
        )
        raise UnreadableData("the disk has no file system", where=f"{where} ({kinds})", next=hint)
    return best


def _root_score(files: MountedFiles, partition: Partition) -> int:
    """Returns the number of typical top-level directories, such as /etc, in the partition."""
    try:
        top = files.children(partition.root)
    except OSError:
        return 0
    return sum(name in top for name in (b"etc", b"usr", b"var", b"bin", b"sbin", b"root", b"home"))
