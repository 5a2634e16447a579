"""Builds disk images from a local directory, without mounting and without root."""

from __future__ import annotations

import hashlib
import os
import shutil
import socket
import subprocess
import sys
import tarfile
import tempfile
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from redkeep.rescue.disk import helper
from redkeep.rescue.disk.helperhost import CONNECTION_VARIABLE
from redkeep.rescue.disk.source import OldDisk, open_disk

MIB = 1 << 20
FIRST_SECTOR = 2048  # where a first partition usually begins


def need(*programs: str) -> None:
    """Skips the test if one of these programs is missing. tests/packages.txt lists their Debian packages."""
    missing = [p for p in programs if program(p) is None]
    if missing:
        pytest.skip(f"needs {', '.join(missing)}")


def program(name: str) -> str | None:
    return shutil.which(name, path="/usr/sbin:/sbin:/usr/bin:/bin")


def run(*command: str | Path, text: str | None = None) -> str:
    name, *rest = map(str, command)
    result = subprocess.run([program(name) or name, *rest], input=text, capture_output=True, text=True)
    assert result.returncode == 0, f"{command}: {result.stdout}{result.stderr}"
    return result.stdout


def unpack(archive: Path, destination: Path) -> None:
    with tarfile.open(archive) as opened:
        opened.extractall(destination)


def ext4(tree: Path, image: Path, size: int = 64 * MIB, *options: str) -> Path:
    need("mke2fs")
    with image.open("wb") as file:
        file.truncate(size)
    run("mke2fs", "-q", "-F", "-t", "ext4", *options, "-d", tree, image)
    return image


def xfs(tree: Path, image: Path, size: int = 320 * MIB, *options: str) -> Path:
    """Builds the image from a prototype file. Skips names with spaces, which that format cannot express."""
    need("mkfs.xfs")
    with image.open("wb") as file:
        file.truncate(size)
    prototype = image.with_suffix(".proto")
    prototype.write_bytes(b"/none\n0 0\n" + b"\n".join(_prototype(tree, b"d--755 0 0")) + b"\n$\n")
    run("mkfs.xfs", "-q", "-f", *options, "-p", prototype, image)
    return image


def _prototype(directory: Path, first_line: bytes) -> list[bytes]:
    lines = [first_line]
    for path in sorted(directory.iterdir()):
        name = bytes(path.name.encode("utf-8", "surrogateescape"))
        if len(name.split()) != 1:
            continue
        info = path.lstat()
        rights = b"%03o 0 0" % (info.st_mode & 0o777)
        setid = (b"u" if info.st_mode & 0o4000 else b"-") + (b"g" if info.st_mode & 0o2000 else b"-")
        if path.is_symlink():
            lines.append(name + b" l--777 0 0 " + bytes(str(path.readlink()).encode()))
        elif path.is_dir():
            lines += [name + b" ", *_prototype(path, b"d" + setid + rights), b"$"]
        elif path.is_fifo():
            lines.append(name + b" p--" + rights)
        elif path.is_file():
            lines.append(name + b" -" + setid + rights + b" " + str(path).encode("utf-8", "surrogateescape"))
    return lines


def partitioned(image: Path, *parts: tuple[str, Path], table: str = "dos") -> Path:
    """Builds a partitioned disk. Each part is (partition type, file with its content). ``table`` is dos or gpt."""
    need("sfdisk")
    sector = FIRST_SECTOR
    script = [f"label: {table}", "unit: sectors"]
    for kind, content in parts:
        sectors = content.stat().st_size // 512
        script.append(f"start={sector}, size={sectors}, type={kind}")
        sector += sectors
    with image.open("wb") as file:
        file.truncate(sector * 512 + MIB)
    run("sfdisk", "-q", image, text="\n".join(script) + "\n")
    sector = FIRST_SECTOR
    for _, content in parts:
        copy_into(content, image, sector * 512)
        sector += content.stat().st_size // 512
    return image


def copy_into(content: Path, image: Path, offset: int) -> None:
    """Copies a file into the image at a byte offset. The image stays sparse."""
    run(
        "dd",
        f"if={content}",
        f"of={image}",
        f"seek={offset}",
        "bs=1M",
        "conv=notrunc,sparse",
        "oflag=seek_bytes",
    )


def qcow2(raw: Path, image: Path) -> Path:
    need("qemu-img")
    run("qemu-img", "convert", "-O", "qcow2", raw, image)
    return image


_EXTENT = 4 * MIB
_DATA_OFFSET = MIB
_STRIPE = 64 << 10


def lvm(
    image: Path, group: str, *contents: tuple[str, Path], missing: bool = False, layout: str = ""
) -> Path:
    """Builds a physical volume with logical volumes, as ``pvcreate`` and ``lvcreate`` do (text metadata).

    ``missing`` adds a volume ``lost`` on a missing disk. ``layout`` is empty (linear), ``extended`` (second half
    before the first) or ``striped`` (64 KiB stripes).
    """
    extents = [-(-content.stat().st_size // _EXTENT) for _, content in contents]
    size = _DATA_OFFSET + sum(extents) * _EXTENT
    with image.open("wb") as file:
        file.truncate(size)
    volumes = [(name, n) for (name, _), n in zip(contents, extents, strict=True)]
    _write_labels(image, size, _metadata(group, volumes, size, missing, layout).encode())
    offset = _DATA_OFFSET
    for (_, content), count in zip(contents, extents, strict=True):
        if layout:
            with image.open("r+b") as file:
                file.seek(offset)
                file.write(_arrange(content.read_bytes().ljust(count * _EXTENT, b"\0"), layout))
        else:
            copy_into(content, image, offset)
        offset += count * _EXTENT
    return image


def _arrange(data: bytes, layout: str) -> bytes:
    if layout == "extended":
        half = len(data) // _EXTENT // 2 * _EXTENT
        return data[half:] + data[:half]
    parts = [data[i : i + _STRIPE] for i in range(0, len(data), _STRIPE)]
    return b"".join(parts[::2] + parts[1::2])


def _uuid(letter: str) -> str:
    return "-".join(letter * n for n in (6, 4, 4, 4, 4, 4, 6))


def _segments(offset: int, n: int, layout: str) -> list[str]:
    def segment(begin: int, count: int, *starts: int) -> str:
        stripes = ", ".join(f'"pv0", {start}' for start in starts)
        size = f"stripe_size = {_STRIPE // 512}\n" if len(starts) > 1 else ""
        return (
            f'start_extent = {begin}\nextent_count = {count}\n\ntype = "striped"\nstripe_count = {len(starts)}\n{size}\n'
            f"stripes = [\n{stripes}\n]"
        )

    half = n // 2
    if layout == "extended":
        return [segment(0, half, offset + n - half), segment(half, n - half, offset)]
    return [segment(0, n, offset, offset + half) if layout == "striped" else segment(0, n, offset)]


def _volume(name: str, identifier: str, segments: list[str]) -> str:
    inside = "".join(f"\n\nsegment{i} {{\n{text}\n}}" for i, text in enumerate(segments, start=1))
    return (
        f'{name} {{\nid = "{identifier}"\nstatus = ["READ", "WRITE", "VISIBLE"]\nflags = []\n'
        f'creation_time = 1700000000\t# Some time\ncreation_host = "old-host"\nsegment_count = {len(segments)}{inside}\n}}\n'
    )


def _metadata(group: str, volumes: list[tuple[str, int]], size: int, missing: bool, layout: str) -> str:
    total = sum(n for _, n in volumes)
    logical, first_extent = "", 0
    for i, (name, n) in enumerate(volumes):
        logical += _volume(name, _uuid(chr(ord("a") + i)), _segments(first_extent, n, layout))
        first_extent += n
    if missing:
        logical += _volume("lost", _uuid("z"), [text.replace("pv0", "pv1") for text in _segments(0, 1, "")])
    missing_disk = ""
    if missing:
        missing_disk = (
            f'pv1 {{\nid = "{_uuid("Q")}"\ndevice = "/dev/vdb"\nstatus = ["ALLOCATABLE"]\nflags = []\n'
            f"dev_size = {size // 512}\npe_start = 2048\npe_count = {total}\n}}\n"
        )
    return (
        f'{group} {{\nid = "{_uuid("V")}"\nseqno = 3\nformat = "lvm2"\nstatus = ["RESIZEABLE", "READ", "WRITE"]\n'
        f"flags = []\nextent_size = {_EXTENT // 512}\nmax_lv = 0\nmax_pv = 0\nmetadata_copies = 0\n\n"
        f'physical_volumes {{\npv0 {{\nid = "{_uuid("P")}"\ndevice = "/dev/vda2"\nstatus = ["ALLOCATABLE"]\nflags = []\n'
        f"dev_size = {size // 512}\npe_start = {_DATA_OFFSET // 512}\npe_count = {total}\n}}\n{missing_disk}}}\n\n"
        f"logical_volumes {{\n{logical}}}\n}}\n"
        '# Generated for a test\n\ncontents = "Text Format Volume Group"\nversion = 1\n\ndescription = ""\n\n'
        'creation_host = "old-host"\ncreation_time = 1700000000\n\n\0'
    )


def checksum(data: bytes) -> bytes:
    """CRC-32 with LVM's initial value and without the final inversion."""
    return ((zlib.crc32(data, 0xF597A6CF ^ 0xFFFFFFFF) ^ 0xFFFFFFFF) & 0xFFFFFFFF).to_bytes(4, "little")


def _write_labels(image: Path, size: int, metadata: bytes) -> None:
    def number(value: int, width: int = 8) -> bytes:
        return value.to_bytes(width, "little")

    header = _uuid("P").replace("-", "").encode() + number(size)
    header += number(_DATA_OFFSET) + number(0) + bytes(16)  # where data is; end of that list
    header += number(4096) + number(_DATA_OFFSET - 4096) + bytes(16)  # where metadata is; end
    header += number(2, 4) + number(1, 4) + bytes(16)  # extension: version, flags, no boot areas
    checked = (number(32, 4) + b"LVM2 001" + header).ljust(512 - 20, b"\0")
    label = b"LABELONE" + number(1) + checksum(checked) + checked
    area = b" LVM2 x[5A%r0N*>" + number(1, 4) + number(4096) + number(_DATA_OFFSET - 4096)
    area += number(512) + number(len(metadata)) + checksum(metadata) + number(0, 4)
    area = area.ljust(508, b"\0")
    with image.open("r+b") as file:
        file.seek(512)
        file.write(label)
        file.seek(4096)
        file.write(checksum(area) + area)
        file.seek(4096 + 512)
        file.write(metadata)


def sha256_of(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


@contextmanager
def mounted(*paths: Path, partition: str = "") -> Iterator[OldDisk]:
    """Mounts and reads disks locally, with the program that a rescue runs on its helper host."""
    if os.geteuid() != 0:
        pytest.skip("mounting needs root")
    own_end, helper_end = socket.socketpair()
    mount_point = tempfile.mkdtemp()
    command = [
        "unshare",
        "--mount",
        "--propagation",
        "private",
        sys.executable,
        "-I",
        str(helper.__file__),
        mount_point,
    ]
    helper_process = subprocess.Popen(
        [*command, *map(str, paths)], stdin=helper_end.fileno(), stdout=helper_end.fileno()
    )
    helper_end.close()
    os.environ[CONNECTION_VARIABLE] = str(own_end.fileno())
    try:
        with open_disk(Path(f"helper:{paths[0]}"), partition=partition) as old_disk:
            yield old_disk
    finally:
        del os.environ[CONNECTION_VARIABLE]
        own_end.close()
        assert helper_process.wait(60) == 0
        Path(mount_point).rmdir()


def snapshot_in_use(image: Path, journal_only: dict[str, bytes]) -> Path:
    """Copies a mounted disk, like a snapshot of a running server. ``journal_only``: files that are only in the journal."""
    if os.geteuid() != 0:
        pytest.skip("mounting needs root")
    mount_point, snapshot = image.with_suffix(".mounted"), image.with_suffix(".snapshot")
    mount_point.mkdir()
    run("mount", "-o", "loop", image, mount_point)
    try:
        for path, content in journal_only.items():
            with (mount_point / path).open("wb") as file:
                file.write(content)
                file.flush()
                os.fsync(file.fileno())  # commits the journal, and leaves the metadata there
        run("cp", "--sparse=always", image, snapshot)
    finally:
        run("umount", mount_point)
    return snapshot
