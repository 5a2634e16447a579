"""Files that ``rescue extract`` skips are listed before any advice to destroy the disk."""

from __future__ import annotations

import json
import os
import re
from pathlib import Path

import pytest

from tests.cli import Redkeep
from tests.rescue import olddisk

#: Largest first, as they must be listed.
SKIPPED = (
    "/var/lib/postgresql",
    "/var/lib/mongodb",
    "/var/lib/docker/volumes/shop_db",
    "/root",
    "/home/app/code",
)


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    top = olddisk.clean(tmp_path_factory.mktemp("old") / "root")
    olddisk.put(top, "/var/lib/postgresql/15/main/PG_VERSION", "15\n")
    olddisk.put(top, "/var/lib/postgresql/15/main/base/1/1", bytes(500_000))
    olddisk.put(top, "/var/lib/mongodb/WiredTiger", "WiredTiger\n")
    olddisk.put(top, "/var/lib/mongodb/collection-0.wt", bytes(400_000))
    olddisk.put(top, "/var/lib/docker/volumes/shop_db/_data/base.db", bytes(300_000))
    olddisk.put(top, "/root/shop-2024.sql.gz", bytes(200_000))
    olddisk.put(top, "/home/app/code/.git/HEAD", bytes(100_000))
    olddisk.put(top, "/usr/bin/large", bytes(900_000))
    for i in range(60):
        olddisk.put(top, f"/data/upload-new/{i}", "x")
        olddisk.put(top, f"/data/{i}.txt", "x")
    return top


def test_extract_copies_everything_but_programs_and_swap(root: Path, tmp_path: Path) -> None:
    fstab = olddisk.put(
        root,
        "/etc/fstab",
        "UUID=1234 /data2 ext4 defaults 0 0\n/dev/vda1 / ext4 defaults 0 1\n/dev/vdb1 /data3 xfs\n",
    )
    olddisk.put(root, "/data3/stray", "written before the disk was mounted")
    olddisk.put(root, "/var/log/old.sql.gz", bytes(100_000))
    olddisk.put(root, "/swapfile", bytes(100_000))
    run = Redkeep(tmp_path)
    result = run("rescue", "extract", str(root), "bundle", "--json")
    assert result.status == 3, "data is missing"
    document = result.json
    assert [entry["path"] for entry in document["not_taken"]["entries"]] == ["/data2", "/data3"], (
        "the missing disks must be listed"
    )
    files = tmp_path / "bundle/files"
    assert all(
        (files / path.lstrip("/")).exists()
        for path in [*SKIPPED, "/root/shop-2024.sql.gz", "/var/log/old.sql.gz"]
    )
    assert not (files / "usr/bin/large").exists()
    assert not (files / "swapfile").exists()
    fstab.write_text("/dev/vda1 / ext4 defaults 0 1\n")


def test_skipped_files_are_listed_largest_first(root: Path, tmp_path: Path) -> None:
    run = Redkeep(tmp_path)
    result = run("rescue", "extract", str(root), "bundle", "--only", "/etc").ok()
    positions = [result.stdout.index(f"  {path}") for path in SKIPPED]
    assert positions == sorted(positions)
    assert "/usr/bin/large" not in result.stdout
    assert "/usr/bin 878" in result.stdout, "a skipped directory must be listed with its size"

    run("rescue", "plan", "bundle").ok()
    text = (tmp_path / "rebuild/REBUILD.md").read_text()
    checkboxes = [text.index(f"- [ ] `{path}`") for path in SKIPPED]
    assert checkboxes == sorted(checkboxes)
    assert checkboxes[-1] < text.index("destroy the helper host")

    not_taken = (
        run("rescue", "extract", str(root), "bundle", "--only", "/etc", "--json").ok().json["not_taken"]
    )
    assert [entry["path"] for entry in not_taken["entries"][:5]] == list(SKIPPED)
    assert {"/data", "/data/upload-new"} <= {entry["path"] for entry in not_taken["entries"]}, (
        "sixty files of a directory must be one entry"
    )

    command = re.search(r"redkeep rescue extract (?:.*\\\n)+.*", result.stdout)
    assert command
    run(*command[0].replace("\\\n", " ").split()[1:]).ok()
    copied = tmp_path / "bundle/files/var/lib/postgresql/15/main/base/1/1"
    assert copied.stat().st_size == 500_000
    again = json.loads((tmp_path / "bundle/not-taken.json").read_text())
    assert not {*SKIPPED} & {entry["path"] for entry in again["entries"]}


def test_plan_warns_if_the_list_of_skipped_files_is_missing(root: Path, tmp_path: Path) -> None:
    run = Redkeep(tmp_path)
    run("rescue", "extract", str(root), "bundle", "--only", "/var/lib/redis").ok()
    (tmp_path / "bundle/not-taken.json").unlink()
    run("rescue", "plan", "bundle").ok()
    assert "- [ ] Everything that is not in the bundle" in (tmp_path / "rebuild/REBUILD.md").read_text()


def test_missing_disk_with_databases_is_reported_first(tmp_path: Path) -> None:
    """Every command reports the missing disk, whether it reads the system disk or the bundle."""
    root = tmp_path / "root"
    olddisk.put(root, "/etc/my.cnf", "[mysqld]\ndatadir=/data/mysql\n")
    olddisk.put(root, "/etc/fstab", "/dev/vdb1 /data ext4 defaults 0 0\nbackup:/ /mnt nfs\n")
    (root / "data").mkdir()
    run = Redkeep(tmp_path)
    for arguments in (
        ["inspect", "root"],
        ["extract", "root", "bundle"],
        ["inspect", "bundle"],
        ["plan", "bundle"],
    ):
        result = run("rescue", *arguments)
        assert result.status == 3, result.transcript
        assert result.stdout.startswith("DATA MAY BE MISSING."), result.transcript
        first_paragraph = result.stdout.partition("\n\n")[0]
        assert "/dev/vdb1" in first_paragraph
        assert "/data/mysql" in first_paragraph
        assert "/mnt" not in first_paragraph
    text = (tmp_path / "rebuild/REBUILD.md").read_text()
    assert text.index("data may be missing") < text.index("/data/mysql") < text.index("## 1.")
    olddisk.put(root, "/data/mysql/ibdata1", "x")
    assert run("rescue", "inspect", "root").status == 0


def test_extract_copies_programs_that_belong_to_no_package(tmp_path: Path) -> None:
    root = tmp_path / "root"
    olddisk.put(root, "/etc/hostname", "a")
    olddisk.put(root, "/var/lib/dpkg/info/coreutils.list", "/.\n/bin\n/bin/ls\n/usr/bin/env\n")
    for path in (
        "/usr/bin/ls",
        "/usr/bin/env",
        "/usr/sbin/sync-shop",
        "/usr/src/app/a/main.js",
        "/usr/src/app/b.js",
    ):
        olddisk.put(root, path, "x" * 100)
    for number in range(9):
        olddisk.put(root, f"/var/{('log', 'cache', 'tmp')[number % 3]}/{number}", "x")
    run = Redkeep(tmp_path)
    assert "/usr/sbin/sync-shop" in run("rescue", "inspect", "root").ok().stdout
    not_taken = run("rescue", "extract", "root", "bundle", "--json").ok().json["not_taken"]
    assert not_taken["entries"] == []
    assert (tmp_path / "bundle/files/usr/src/app/a/main.js").exists()
    assert (tmp_path / "bundle/files/usr/sbin/sync-shop").exists()
    assert not (tmp_path / "bundle/files/usr/bin/ls").exists()
    run("rescue", "plan", "bundle").ok()
    text = (tmp_path / "rebuild/REBUILD.md").read_text()
    assert "- [ ] `/usr/sbin/sync-shop`" in text
    for place in not_taken["installed"]:
        assert place["path"] in text, "every skipped path must be listed"


def test_fifos_are_listed_as_skipped(tmp_path: Path) -> None:
    olddisk.put(tmp_path / "root", "/srv/shop/a", "x")
    for name in ("srv/queue", "srv/shop/1", "srv/shop/2"):
        os.mkfifo(tmp_path / "root" / name)
    not_taken = Redkeep(tmp_path)("rescue", "extract", "root", "bundle", "--json").ok().json["not_taken"]
    assert {entry["path"]: entry["what"] for entry in not_taken["entries"]} == {
        "/srv/queue": "a fifo, not a file",
        "/srv/shop": "2 fifos, not files",
    }
