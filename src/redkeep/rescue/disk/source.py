"""Opens an ``OldDisk``: a directory, a bundle (the output of ``rescue extract``), or disks that ``helper.py`` mounted.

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
from redkeep.messages import tr
from redkeep.messages.recognition import recognized
from redkeep.model.advice import Run
from redkeep.model.values import Value
from redkeep.rescue.disk.bundle import bundle_tree, is_bundle, read_journal_warning
from redkeep.rescue.disk.helperhost import CONNECTION_VARIABLE, HelperConnection, parse_remote
from redkeep.rescue.disk.journal import directory_journal
from redkeep.rescue.disk.mountedfiles import MountedFiles
from redkeep.rescue.disk.tree import Tree, directory_tree, read_text, text_of, to_bytes

#: Device names such as /dev/vdb1 and /dev/nvme0n1p2. The groups are the disk's letter or number, and the partition.
_DEVICE_NAME = re.compile(r"/dev/(?:[vsxh]+d([a-z])|nvme(\d)n1p?|mmcblk(\d)p?)(\d*)$")
#: Prefix that Ubuntu's installer uses for LVM volumes.
_LVM_ID_PREFIX = "/dev/disk/by-id/dm-uuid-LVM-"
#: Hints for partitions that the kernel cannot mount directly.
_UNMOUNTABLE_HINTS = {
    "luks": tr("it is encrypted: on that host, cryptsetup open DEVICE old, then use /dev/mapper/old"),
    "raid": tr("it is part of a RAID: on that host, mdadm --assemble /dev/md9 DEVICES, then use /dev/md9"),
}
#: The inode of every Btrfs subvolume's root (BTRFS_FIRST_FREE_OBJECTID).
_SUBVOLUME_INODE = 256


class Partition(Value):
    """A partition, logical volume or Btrfs subvolume of the old disk.

    ``name`` is the partition number, or ``group/volume`` for LVM, or ``disk`` if there is no partition table.
    """

    name: str
    #: the type of its content, such as ``btrfs`` or ``luks``
    kind: str
    begin_bytes: int = 0
    size_bytes: int = 0
    label: str = ""
    uuid: str = ""
    #: its mount point on the old host
    mounted_at: str = ""
    #: why the helper program could not mount it
    note: str = ""
    #: the directory where the helper program has mounted it; empty if it is not mounted
    root: bytes = b""
    #: The remaining fields are compared with fstab entries: the ID of the LVM volume, the index of the disk
    #: (from 0), the partition number, and the name of the Btrfs subvolume.
    volume: str = ""
    disk: int = 0
    number: str = ""
    subvolume: str = ""

    def as_json(self) -> dict[str, Any]:
        return self.as_dict(
            "name", "begin_bytes", "size_bytes", "kind", "label", "uuid", "mounted_at", "note"
        )


def fstab_entries(tree: Tree) -> Iterator[tuple[str, bytes, str, str]]:
    """Yields the device, mount point, type and options of each fstab entry, except for the root file system."""
    try:
        lines = read_text(tree, b"/etc/fstab").splitlines()
    except OSError:
        return
    for line in lines:
        device, mount_point, kind, options, *_ = [*line.split("#")[0].split(), "", "", "", ""]
        if mount_point.startswith("/") and mount_point != "/":
            yield device, to_bytes(mount_point.replace("\\040", " ").rstrip("/")), kind, options


def _fstab_mounts(root: Tree, others: Sequence[Partition]) -> dict[bytes, Partition]:
    """Returns the partition for each mount point in the fstab of ``root``, if that partition is among ``others``."""
    mounted: dict[bytes, Partition] = {}
    for device, mount_point, _, options in fstab_entries(root):
        subvolume_option = re.search(r"\bsubvol=/?([^,]*)", options)
        subvolume = subvolume_option[1] if subvolume_option else ""
        for partition in others:
            matches = partition.subvolume == subvolume and _refers_to(device, partition)
            if matches and partition not in mounted.values():
                mounted[mount_point] = partition
    return mounted


def _refers_to(device: str, partition: Partition) -> bool:
    """Whether ``device``, the first field of an fstab entry, refers to this partition."""
    kind, _, value = device.partition("=")
    for name, directory in (("UUID", "/dev/disk/by-uuid/"), ("LABEL", "/dev/disk/by-label/")):
        if device.startswith(directory):
            kind, value = name, device.removeprefix(directory)
    value = value.strip("\"'")
    if kind == "UUID":
        return bool(value) and value.lower() == partition.uuid.lower()
    if kind == "LABEL":
        return bool(value) and value == partition.label
    if device.startswith(_LVM_ID_PREFIX):
        return bool(partition.volume) and device.removeprefix(_LVM_ID_PREFIX) == partition.volume
    if partition.volume:
        group, _, volume = partition.name.partition("/")
        mapper_name = "-".join(part.replace("-", "--") for part in (group, volume))
        return device in (f"/dev/mapper/{mapper_name}", f"/dev/{partition.name}")
    match = _DEVICE_NAME.match(device)
    if not match:
        return False
    disk = ord(match[1]) - ord("a") if match[1] else int(match[2] or match[3])
    return (disk, match[4]) == (partition.disk, partition.number)


class OldDisk(Value):
    """The files of the old host. ``where`` is the source, as the user gave it."""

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
        notes = [
            tr("partition {partition}: {note}", partition=part.name, note=part.note)
            for part in self.partitions
            if part.note
        ]
        return notes + [
            tr(
                "partition {partition} is not in the old host's /etc/fstab; to read it, use --partition {partition}",
                partition=part.name,
            )
            for part in self.partitions
            if part.root and not part.mounted_at
        ]


@contextmanager
def open_disk(where: Path, *, partition: str = "") -> Iterator[OldDisk]:
    """Opens the source. ``partition`` is the name of the root partition. If it is empty, the root partition is detected.

    Raises ``UsageError``, ``RefusedError`` and ``UnreadableData``.
    """
    options = ["--partition", partition] if partition else []
    if CONNECTION_VARIABLE in os.environ:  # the parent process has started the helper program (isolation.py)
        options += [] if parse_remote(str(where)) else ["--mount"]
        with closing(HelperConnection(str(where))) as connection:
            tree, partitions = _combine_partitions(where, connection, partition)
            yield OldDisk(where, "mounted", tree, options, partitions)
    elif where.is_dir():
        try:
            if is_bundle(where):
                form, tree, journal = "bundle", bundle_tree(where), read_journal_warning(where)
            else:
                form, tree, journal = "directory", directory_tree(where), directory_journal(where)
        except OSError as error:
            hint = tr("run the same command with sudo")
            raise UsageError(
                tr("cannot be read: {reason}", reason=error.strerror), where=str(where), next=hint
            ) from None
        with _mention_journal_in_errors(where, journal):
            yield OldDisk(where, form, tree, options, journal=journal)
    elif not where.exists():
        raise UsageError(tr("no such file or directory"), where=str(where), next=tr("check the path"))
    else:
        raise RefusedError(
            tr("a disk or image has to be mounted, and a hostile file system can attack the kernel"),
            where=str(where),
            next=tr(
                "put it on a host that you delete afterwards, and use the source root@HOST:{path}. "
                "If you will delete this computer afterwards, run the command as root with --mount",
                path=quote(str(where)),
            ),
        )


@contextmanager
def _mention_journal_in_errors(where: Path, journal: dict[str, Any] | None) -> Iterator[None]:
    """If the journal was not replayed, says so in errors: a replay might restore missing or unreadable files."""
    try:
        yield
    except (UsageError, UnreadableData, EngineError) as error:
        if journal:
            error.what += tr(", but the disk's journal was not replayed, so files may be missing or damaged")
            command = Run("rescue inspect", str(where))
            error.next = tr(
                "{command} shows how to replay the journal. If that does not help: {next}",
                command=command,
                next=error.next,
            )
        raise


def _combine_partitions(
    where: Path, connection: HelperConnection, root_name: str
) -> tuple[Tree, tuple[Partition, ...]]:
    """Returns the old host's tree, and all partitions with their mount points."""
    reported = [
        replace(Partition(**part), root=to_bytes(part.get("root", "")), note=recognized(part.get("note", "")))
        for part in connection.partitions
    ]
    files = MountedFiles(connection.call_helper, *(part.root for part in reported if part.root))
    partitions: list[Partition] = []
    for part in reported:
        subvolumes = list(_subvolumes(files, part)) if part.root and part.kind == "btrfs" else []
        # The subvolumes replace their partition, unless the partition itself looks like a root file system.
        if not subvolumes or _root_score(files, part):
            partitions.append(part)
        partitions += subvolumes
    root_partition = _root_partition(where, partitions, files, root_name)
    others = [part for part in partitions if part.root and part is not root_partition]
    mounts = _fstab_mounts(Tree(str(where), files, root_partition.root), others)
    tree = Tree(str(where), files, root_partition.root, {path: part.root for path, part in mounts.items()})
    mount_points = {part.name: text_of(path) for path, part in mounts.items()} | {root_partition.name: "/"}
    return tree, tuple(replace(part, mounted_at=mount_points.get(part.name, "")) for part in partitions)


def _subvolumes(files: MountedFiles, partition: Partition) -> Iterator[Partition]:
    for name, entry in files.children(partition.root).items():
        if entry.inode == _SUBVOLUME_INODE:
            root, subvolume = partition.root + b"/" + name, text_of(name)
            yield replace(partition, name=f"{partition.name}/{subvolume}", root=root, subvolume=subvolume)


def _root_partition(
    where: Path, partitions: Sequence[Partition], files: MountedFiles, requested: str
) -> Partition:
    """Returns the partition with the ``requested`` name, or else the one that looks most like a root file system."""
    readable = {part.name: part for part in partitions if part.root}
    names = ", ".join(readable)
    if requested:
        if requested not in readable:
            hint = tr("available: {names}", names=names or tr("none"))
            raise UsageError(
                tr("no readable partition {partition}", partition=requested), where=str(where), next=hint
            )
        return readable[requested]
    best = max(readable.values(), key=lambda part: _root_score(files, part), default=None)
    if best and _root_score(files, best):
        return best
    for part in partitions:  # an unreadable partition might be the root
        if part.kind in _UNMOUNTABLE_HINTS or part.note:
            what = part.note or tr("{kind} cannot be mounted directly", kind=part.kind.upper())
            hint = tr("check that the copy is complete. On that host, try mount -o ro, or fsck on the copy")
            hint = _UNMOUNTABLE_HINTS.get(part.kind, hint)
            hint += tr(". Readable partitions: --partition {names}", names=names) if names else ""
            raise UnreadableData(what, where=f"{where}, {part.name}", next=hint)
    if not best:
        kinds = ", ".join(f"{part.name}: {part.kind or 'unknown'}" for part in partitions[:8])
        hint = tr(
            "check that it is the right disk, and complete. To list the disks, run on that host: lsblk --fs"
        )
        raise UnreadableData(tr("the disk has no file system"), where=f"{where} ({kinds})", next=hint)
    return best


def _root_score(files: MountedFiles, partition: Partition) -> int:
    """Returns the number of typical top-level directories, such as /etc, in the partition."""
    try:
        top = files.children(partition.root)
    except OSError:
        return 0
    return sum(name in top for name in (b"etc", b"usr", b"var", b"bin", b"sbin", b"root", b"home"))
