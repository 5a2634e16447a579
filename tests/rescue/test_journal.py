"""A disk snapshot of a running host: the latest changes are only in the file system's journal."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli import CliResult, Redkeep
from tests.rescue import disks, olddisk

FILES_ONLY_IN_JOURNAL = {
    "var/lib/redis/dump.rdb": olddisk.rdb({b"user:%d" % i: b"v" for i in range(50)}),
    "etc/hostname": b"late\n",
}


@pytest.fixture(scope="module", params=["ext4", "xfs"])
def snapshot(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp(request.param)
    root = olddisk.clean(folder / "root")
    (root / "var/lib/redis/appendonly.aof").unlink()
    (root / "var/lib/redis/dump.rdb").unlink()
    (root / "etc/hostname").unlink()
    olddisk.put(root, "/backup/dump.rdb", olddisk.rdb({b"old": b"v"}))
    make = disks.ext4 if request.param == "ext4" else disks.xfs
    return disks.snapshot_in_use(make(root, folder / "disk"), FILES_ONLY_IN_JOURNAL)


def test_inspect_replays_the_journal_without_changing_the_snapshot(snapshot: Path, tmp_path: Path) -> None:
    before = snapshot.read_bytes()
    document = Redkeep(tmp_path)("rescue", "inspect", str(snapshot), "--mount", "--json").json
    assert document["system"]["hostname"] == "late"
    assert document["unreplayed_journal"] is None
    assert snapshot.read_bytes() == before


def assert_warns(result: CliResult, status: int) -> None:
    assert result.status == status, result.transcript
    assert "DATA MAY BE MISSING" in result.stdout.splitlines()[0], result.transcript
    assert "read-only" in result.stdout or "-o ro" in result.stdout, result.transcript


def test_directory_mounted_without_journal_replay_gives_a_warning(snapshot: Path, tmp_path: Path) -> None:
    """Every command warns and fails, also when it reads the bundle that `rescue extract` made from the directory."""
    run = Redkeep(tmp_path)
    disk = tmp_path / "mnt"
    disk.mkdir()
    disks.run(
        "mount",
        "-o",
        "loop,ro,norecovery,nouuid" if "xfs" in str(snapshot) else "loop,ro,noload",
        snapshot,
        disk,
    )
    try:
        assert_warns(run("rescue", "inspect", str(disk)), 3)
        assert_warns(run("rescue", "extract", str(disk), "bundle"), 1)
        document = run("rescue", "inspect", str(disk), "--json").json
        assert document["unreplayed_journal"]["partitions"] == [str(disk)]
    finally:
        disks.run("umount", disk)
    assert_warns(run("rescue", "inspect", "bundle"), 3)
    assert_warns(run("rescue", "redis", "bundle", "/backup/dump.rdb", "--work", "w"), 1)
    assert_warns(run("rescue", "plan", "bundle", "--out", "p"), 3)
    assert "**STOP: data may be missing.**" in (tmp_path / "p/REBUILD.md").read_text()
    result = run("rescue", "mysql", "bundle", "--datadir", "/var/lib/none", "--out", "dumps")
    result.error(2, "journal was not replayed", "redkeep rescue inspect")
