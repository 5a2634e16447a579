"""Disk formats that ``rescue`` reads, and errors for the others. This machine's kernel mounts the disks."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from redkeep.errors import RedkeepError, UnreadableData, UsageError
from redkeep.rescue.disk.source import OldDisk, open_disk
from redkeep.rescue.disk.tree import read_all, walk
from redkeep.rescue.output import is_inside
from tests.cli import Redkeep
from tests.rescue import disks
from tests.rescue.disks import MIB, mounted


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    top = tmp_path_factory.mktemp("old")
    for name in ("etc", "usr", "var", "data", "boot"):
        (top / name).mkdir()
    (top / "etc/fstab").write_text(
        "# made by a test\nUUID=0 / xfs defaults 0 0\n/dev/mapper/vg--0-data\t/data ext4 defaults 0 0\n"
        "LABEL=boot /boot ext4 defaults 0 0\n/dev/vda3 /etc/../var ext4\n"
    )
    (top / "etc/hostname").write_text("old-host\n")
    (top / "var/big").write_bytes(os.urandom(3 * MIB))
    return top


@pytest.fixture(scope="module")
def data(tmp_path_factory: pytest.TempPathFactory) -> Path:
    top = tmp_path_factory.mktemp("data")
    (top / "hello").write_text("hello")
    return top


def assert_readable(old_disk: OldDisk, root: Path) -> None:
    assert read_all(old_disk.tree, b"/etc/hostname") == b"old-host\n"
    assert read_all(old_disk.tree, b"/var/big") == (root / "var/big").read_bytes()


@pytest.mark.parametrize("table", ["dos", "gpt"])
def test_partitioned_disk_is_read_and_unchanged(tmp_path: Path, root: Path, data: Path, table: str) -> None:
    kind = "83" if table == "dos" else "linux"
    boot = disks.ext4(data, tmp_path / "boot", 16 * MIB, "-L", "boot")
    parts = (kind, boot), (kind, disks.ext4(root, tmp_path / "root"))
    image = disks.partitioned(tmp_path / "disk.img", *parts, table=table)
    before = disks.sha256_of(image)
    with mounted(image) as old_disk:
        assert_readable(old_disk, root)
        partitions = [(p.name, p.kind, p.mounted_at) for p in old_disk.partitions]
        assert partitions == [("1", "ext4", "/boot"), ("2", "ext4", "/")]
        assert read_all(old_disk.tree, b"/boot/hello") == b"hello"
    with mounted(image, partition="1") as old_disk:
        assert read_all(old_disk.tree, b"/hello") == b"hello"
    with pytest.raises(UsageError, match="partition 7"), mounted(image, partition="7"):
        pass
    assert disks.sha256_of(image) == before


def test_lvm_with_xfs_in_qcow2_is_read_and_unchanged(tmp_path: Path, root: Path, data: Path) -> None:
    volumes = ("root", disks.xfs(root, tmp_path / "xfs")), ("data", disks.ext4(data, tmp_path / "ext4"))
    group = disks.lvm(tmp_path / "lvm", "vg-0", *volumes)
    image = disks.qcow2(disks.partitioned(tmp_path / "raw", ("8e", group)), tmp_path / "disk.qcow2")
    before = disks.sha256_of(image)
    with mounted(image) as old_disk:
        assert_readable(old_disk, root)
        mount_points = {p.name: p.mounted_at for p in old_disk.partitions}
        assert mount_points == {"1": "", "vg-0/root": "/", "vg-0/data": "/data"}
        assert read_all(old_disk.tree, b"/data/hello") == b"hello"
    assert disks.sha256_of(image) == before


def test_missing_disk_of_a_volume_group_is_reported(tmp_path: Path, root: Path) -> None:
    """Volumes on the available disk are still read."""
    group = disks.lvm(tmp_path / "lvm", "vg", ("root", disks.ext4(root, tmp_path / "ext4")), missing=True)
    with mounted(group) as old_disk:
        assert_readable(old_disk, root)
        assert any("vg/lost: disks of the volume group" in note for note in old_disk.notes)


@pytest.mark.skipif("device-mapper" not in Path("/proc/devices").read_text(), reason="needs device mapper")
def test_extended_lvm_volume_is_read(tmp_path: Path, root: Path) -> None:
    with mounted(
        disks.lvm(tmp_path / "lvm", "vg", ("root", disks.ext4(root, tmp_path / "root")), layout="extended")
    ) as old_disk:
        assert_readable(old_disk, root)


def test_volumes_are_mounted_where_fstab_says(tmp_path: Path, data: Path) -> None:
    """fstab identifies the volumes as installers do: by file system UUID, or by group and volume."""
    top = tmp_path / "top"
    for name in ("etc", "usr", "data", "more"):
        (top / name).mkdir(parents=True)
    one = disks.ext4(data, tmp_path / "one", 16 * MIB, "-U", "11111111-2222-3333-4444-555555555555")
    two = disks.ext4(data, tmp_path / "two", 16 * MIB)
    (top / "etc/fstab").write_text(
        f"/dev/disk/by-uuid/11111111-2222-3333-4444-555555555555 /data ext4 defaults 0 1\n"
        f"/dev/disk/by-id/dm-uuid-LVM-{'V' * 32}{'c' * 32} /more ext4 defaults 0 1\n"
    )
    root = disks.ext4(top, tmp_path / "root", 16 * MIB)
    with mounted(disks.lvm(tmp_path / "lvm", "vg", ("root", root), ("one", one), ("two", two))) as old_disk:
        assert read_all(old_disk.tree, b"/data/hello") == read_all(old_disk.tree, b"/more/hello") == b"hello"


def test_btrfs_subvolumes_are_mounted(tmp_path: Path, root: Path) -> None:
    disks.need("mkfs.btrfs", "btrfs")
    image, mount_point = tmp_path / "disk", tmp_path / "at"
    mount_point.mkdir()
    with image.open("wb") as file:
        file.truncate(200 * MIB)
    disks.run("mkfs.btrfs", "-q", "-U", "11111111-2222-3333-4444-555555555555", image)
    disks.run("mount", "-o", "loop", image, mount_point)
    try:
        for name in ("@", "@data"):
            disks.run("btrfs", "subvolume", "create", mount_point / name)
        disks.run("cp", "-r", *root.iterdir(), mount_point / "@")
        (mount_point / "@data/hello").write_text("hello")
        line = "UUID=11111111-2222-3333-4444-555555555555 /data btrfs defaults,subvol=@data 0 0\n"
        (mount_point / "@/etc/fstab").write_text(line)
    finally:
        disks.run("umount", mount_point)
    with mounted(image) as old_disk:
        assert_readable(old_disk, root)
        assert {p.name: p.mounted_at for p in old_disk.partitions} == {"disk/@": "/", "disk/@data": "/data"}
        assert read_all(old_disk.tree, b"/data/hello") == b"hello"


def test_directory_with_100000_files_is_listed(tmp_path: Path) -> None:
    top = tmp_path / "tree"
    (top / "many").mkdir(parents=True)
    for i in range(100_000):
        os.close(os.open(top / f"many/{i:06}", os.O_CREAT | os.O_WRONLY))
    with open_disk(top) as old_disk:
        assert len(list(walk(old_disk.tree, b"/many", skipped=lambda s: None))) == 100_000
    with mounted(top) as old_disk:
        assert len(list(walk(old_disk.tree, b"/many", skipped=lambda s: None))) == 100_000


@pytest.mark.parametrize(("what", "advice"), [("LUKS", "cryptsetup"), ("ext4", "copy is complete")])
def test_a_boot_partition_is_not_mistaken_for_the_system_partition(
    tmp_path: Path, root: Path, data: Path, what: str, advice: str
) -> None:
    """If the system partition is unreadable, the error says so."""
    system = disks.ext4(root, tmp_path / "root", 64 * MIB)
    with system.open("r+b") as file:
        if what == "LUKS":
            file.write((b"LUKS\xba\xbe\0\1" + b"aes").ljust(MIB, b"\0"))
        else:
            file.seek(1024 + 104)  # features that no kernel supports
            file.write(b"\xff\xff\xff\xff")
    boot = disks.ext4(data, tmp_path / "boot", 16 * MIB)
    image = disks.partitioned(tmp_path / "disk", ("83", boot), ("83", system))
    with pytest.raises(UnreadableData) as caught, mounted(image):
        pass
    assert advice in caught.value.next
    assert caught.value.next.endswith("--partition 1")
    with mounted(image, partition="1") as old_disk:
        assert read_all(old_disk.tree, b"/hello") == b"hello"


def test_invalid_disk_gives_a_three_line_error(tmp_path: Path, root: Path) -> None:
    whole = disks.ext4(root, tmp_path / "whole").read_bytes()
    for name, content in {"noise": os.urandom(MIB), "short": whole[: 2 * MIB], "zeros": bytes(MIB)}.items():
        (tmp_path / name).write_bytes(content)
        with pytest.raises(RedkeepError) as caught, mounted(tmp_path / name):
            pass
        assert len(str(caught.value).splitlines()) == 3, name


def test_image_with_a_backing_file_is_refused(tmp_path: Path) -> None:
    """An attacker could write this header on a raw disk, to make Redkeep read a file of this computer."""
    disks.need("qemu-img")
    secret, image = tmp_path / "secret", tmp_path / "disk.qcow2"
    secret.write_bytes(bytes(MIB))
    disks.run("qemu-img", "create", "-q", "-f", "qcow2", "-b", secret, "-F", "raw", image)
    with pytest.raises(UnreadableData, match="has a backing file"), mounted(image):
        pass


def test_is_inside_follows_links_and_compares_whole_names(tmp_path: Path) -> None:
    old_disk = tmp_path / "evidence"
    (old_disk / "sub").mkdir(parents=True)
    (tmp_path / "way").symlink_to(old_disk / "sub")
    assert is_inside(old_disk / "sub/new/bundle", old_disk)
    assert is_inside(tmp_path / "way/bundle", old_disk)
    assert is_inside(old_disk, old_disk)
    assert not is_inside(tmp_path / "evidence2", old_disk)


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
def test_image_is_mounted_only_with_the_mount_option(tmp_path: Path, root: Path) -> None:
    run = Redkeep(tmp_path)
    image = disks.partitioned(tmp_path / "disk.img", ("83", disks.ext4(root, tmp_path / "root")))
    run("rescue", "inspect", str(image)).error(4, "root@HOST:", "--mount")
    document = run("rescue", "inspect", str(image), "--mount", "--json").json
    assert document["form"] == "mounted"
    assert document["system"]["hostname"] == "old-host"
    assert str(image) not in disks.run("losetup", "--list", "--noheadings", "--output", "BACK-FILE")
