"""Files that ``rescue extract`` skips are listed before any advice to destroy the disk."""

from __future__ import annotations

import json
import os
import re
from pathlib import Path

import pytest

from tests.cli import Redkeep
from tests.rescue import victim

#: Largest first, as they must be listed.
LEFT = (
    "/var/lib/postgresql",
    "/var/lib/mongodb",
    "/var/lib/docker/volumes/shop_db",
    "/root",
    "/home/app/code",
)


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    top = victim.clean(tmp_path_factory.mktemp("victim") / "root")
    victim.put(top, "/var/lib/postgresql/15/main/PG_VERSION", "15\n")
    victim.put(top, "/var/lib/postgresql/15/main/base/1/1", bytes(500_000))
    victim.put(top, "/var/lib/mongodb/WiredTiger", "WiredTiger\n")
    victim.put(top, "/var/lib/mongodb/collection-0.wt", bytes(400_000))
    victim.put(top, "/var/lib/docker/volumes/shop_db/_data/base.db", bytes(300_000))
    victim.put(top, "/root/shop-2024.sql.gz", bytes(200_000))
    victim.put(top, "/home/app/code/.git/HEAD", bytes(100_000))
    victim.put(top, "/usr/bin/large", bytes(900_000))
    for i in range(60):
        victim.put(top, f"/data/upload-new/{i}", "x")
        victim.put(top, f"/data/{i}.txt", "x")
    return top


def test_everything_but_programs_is_taken(root: Path, tmp_path: Path) -> None:
    fstab = victim.put(
        root,
        "/etc/fstab",
        "UUID=1234 /data2 ext4 defaults 0 0\n/dev/vda1 / ext4 defaults 0 1\n/dev/vdb1 /data3 xfs\n",
    )
    victim.put(root, "/data3/stray", "written before the disk was mounted")
    victim.put(root, "/var/log/old.sql.gz", bytes(100_000))
    victim.put(root, "/swapfile", bytes(100_000))
    run = Redkeep(tmp_path)
    result = run("rescue", "extract", str(root), "bundle", "--json")
    assert result.status == 3, "data is missing"
    document = result.json
    assert [one["path"] for one in document["not_taken"]["entries"]] == ["/data2", "/data3"], (
        "disks that are not here"
    )
    files = tmp_path / "bundle/files"
    assert all(
        (files / path.lstrip("/")).exists()
        for path in [*LEFT, "/root/shop-2024.sql.gz", "/var/log/old.sql.gz"]
    )
    assert not (files / "usr/bin/large").exists()
    assert not (files / "swapfile").exists()
    fstab.write_text("/dev/vda1 / ext4 defaults 0 1\n")


def test_skipped_files_are_listed_largest_first(root: Path, tmp_path: Path) -> None:
    run = Redkeep(tmp_path)
    told = run("rescue", "extract", str(root), "bundle", "--only", "/etc").ok()
    places = [told.stdout.index(f"  {path}") for path in LEFT]
    assert places == sorted(places)
    assert "/usr/bin/large" not in told.stdout
    assert "/usr/bin 878" in told.stdout, "what was left out is named with its size"

    run("rescue", "plan", "bundle").ok()
    text = (tmp_path / "rebuild/REBUILD.md").read_text()
    boxes = [text.index(f"- [ ] `{path}`") for path in LEFT]
    assert boxes == sorted(boxes)
    assert boxes[-1] < text.index("destroy the helper host")

    left = run("rescue", "extract", str(root), "bundle", "--only", "/etc", "--json").ok().json["not_taken"]
    assert [one["path"] for one in left["entries"][:5]] == list(LEFT)
    assert {"/data", "/data/upload-new"} <= {one["path"] for one in left["entries"]}, "one line, not sixty"

    command = re.search(r"redkeep rescue extract (?:.*\\\n)+.*", told.stdout)
    assert command
    run(*command[0].replace("\\\n", " ").split()[1:]).ok()
    copied = tmp_path / "bundle/files/var/lib/postgresql/15/main/base/1/1"
    assert copied.stat().st_size == 500_000
    again = json.loads((tmp_path / "bundle/not-taken.json").read_text())
    assert not {*LEFT} & {one["path"] for one in again["entries"]}


def test_bundle_without_a_list_of_skipped_files(root: Path, tmp_path: Path) -> None:
    run = Redkeep(tmp_path)
    run("rescue", "extract", str(root), "bundle", "--only", "/var/lib/redis").ok()
    (tmp_path / "bundle/not-taken.json").unlink()
    run("rescue", "plan", "bundle").ok()
    assert "- [ ] Everything that is not in the bundle" in (tmp_path / "rebuild/REBUILD.md").read_text()


def test_missing_disk_with_databases_is_reported_first(tmp_path: Path) -> None:
    """By every command, whether the disk or the bundle is read."""
    root = tmp_path / "root"
    victim.put(root, "/etc/my.cnf", "[mysqld]\ndatadir=/data/mysql\n")
    victim.put(root, "/etc/fstab", "/dev/vdb1 /data ext4 defaults 0 0\nbackup:/ /mnt nfs\n")
    (root / "data").mkdir()
    run = Redkeep(tmp_path)
    for words in (
        ["inspect", "root"],
        ["extract", "root", "bundle"],
        ["inspect", "bundle"],
        ["plan", "bundle"],
    ):
        told = run("rescue", *words)
        assert told.status == 3, told.transcript
        assert told.stdout.startswith("DATA MAY BE MISSING."), told.transcript
        first = told.stdout.partition("\n\n")[0]
        assert "/dev/vdb1" in first
        assert "/data/mysql" in first
        assert "/mnt" not in first
    text = (tmp_path / "rebuild/REBUILD.md").read_text()
    assert text.index("data may be missing") < text.index("/data/mysql") < text.index("## 1.")
    victim.put(root, "/data/mysql/ibdata1", "x")
    assert run("rescue", "inspect", "root").status == 0


def test_programs_of_no_package_are_taken(tmp_path: Path) -> None:
    root = tmp_path / "root"
    victim.put(root, "/etc/hostname", "a")
    victim.put(root, "/var/lib/dpkg/info/coreutils.list", "/.\n/bin\n/bin/ls\n/usr/bin/env\n")
    for path in (
        "/usr/bin/ls",
        "/usr/bin/env",
        "/usr/sbin/sync-shop",
        "/usr/src/app/a/main.js",
        "/usr/src/app/b.js",
    ):
        victim.put(root, path, "x" * 100)
    for number in range(9):
        victim.put(root, f"/var/{('log', 'cache', 'tmp')[number % 3]}/{number}", "x")
    run = Redkeep(tmp_path)
    assert "/usr/sbin/sync-shop" in run("rescue", "inspect", "root").ok().stdout
    told = run("rescue", "extract", "root", "bundle", "--json").ok().json["not_taken"]
    assert told["entries"] == []
    assert (tmp_path / "bundle/files/usr/src/app/a/main.js").exists()
    assert (tmp_path / "bundle/files/usr/sbin/sync-shop").exists()
    assert not (tmp_path / "bundle/files/usr/bin/ls").exists()
    run("rescue", "plan", "bundle").ok()
    text = (tmp_path / "rebuild/REBUILD.md").read_text()
    assert "- [ ] `/usr/sbin/sync-shop`" in text
    for place in told["installed"]:
        assert place["path"] in text, "every place that was left out"


def test_special_files_are_listed(tmp_path: Path) -> None:
    victim.put(tmp_path / "root", "/srv/shop/a", "x")
    for name in ("srv/queue", "srv/shop/1", "srv/shop/2"):
        os.mkfifo(tmp_path / "root" / name)
    left = Redkeep(tmp_path)("rescue", "extract", "root", "bundle", "--json").ok().json["not_taken"]
    assert {one["path"]: one["what"] for one in left["entries"]} == {
        "/srv/queue": "a fifo, not a file",
        "/srv/shop": "2 of kind fifo, not a file",
    }
