"""``rescue extract`` copies all files into a bundle (a directory), verifies them, and gives the same result after a kill."""

from __future__ import annotations

import hashlib
import json
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from redkeep.rescue.disk.mountedfiles import MountedFiles, call_local
from redkeep.rescue.disk.tree import Tree, hash_content
from tests.cli import Redkeep
from tests.live.servers import until
from tests.rescue import disks, olddisk
from tests.rescue.databases import are_gone
from tests.rescue.disks import MIB


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return olddisk.infected(olddisk.clean(tmp_path_factory.mktemp("old") / "root"))


def manifest(bundle: Path) -> dict[str, Any]:
    lines = (bundle / "manifest.jsonl").read_text().splitlines()
    return {item["path"]: item for item in map(json.loads, lines)}


def test_everything_that_inspect_finds_is_extracted(run: Redkeep, root: Path, tmp_path: Path) -> None:
    document = run("rescue", "extract", str(root), "bundle", "--json").ok().json
    assert document["complete"]
    assert document["files"] == document["copied_files"]
    items = manifest(tmp_path / "bundle")
    for path in (
        "/etc/redis.conf",
        "/var/lib/redis/appendonly.aof",
        "/home/app/shop.jar",
        "/data/upload/2024/1.jpg",
        "/etc/nginx/snippets/extra.conf",
        "/etc/nginx/ssl/shop.key",
        "/var/lib/mysql/ibdata1",
        "/etc/shadow",
        "/etc/ld.so.preload",
        "/srv/php/.env",
    ):
        copy = tmp_path / "bundle/files" / path.lstrip("/")
        assert copy.read_bytes() == (root / path.lstrip("/")).read_bytes()
        assert copy.stat().st_mode & 0o7777 == 0o600
    assert items["/usr/bin/bash"]["mode"] == "4755"
    assert items["/root/.bash_history"]["target"] == "/dev/null"
    assert not (tmp_path / "bundle/files/root/.bash_history").exists()

    before = (tmp_path / "bundle/manifest.jsonl").read_bytes()
    again = run("rescue", "extract", str(root), "bundle", "--json").ok().json
    assert again["copied_files"] == 0
    assert again["files"] == document["files"]
    assert (tmp_path / "bundle/manifest.jsonl").read_bytes() == before
    assert "there already" in run("rescue", "extract", str(root), "bundle").ok().stdout


def test_only_selected_paths_are_extracted(run: Redkeep, root: Path, tmp_path: Path) -> None:
    run("rescue", "extract", str(root), "one", "--only", "/etc").ok()
    assert "/etc/redis.conf" in manifest(tmp_path / "one")
    assert "/home/app/shop.jar" not in manifest(tmp_path / "one")
    run("rescue", "extract", str(root), "two", "--only", "/etc/nginx", "--only", "/home/app/shop.jar").ok()
    assert {p.split("/")[1] for p in manifest(tmp_path / "two")} == {"etc", "home"}
    run("rescue", "extract", str(root), "three", "--only", "etc").error(2, "not an absolute path")
    run("rescue", "extract", str(root), "three", "--only", "/nothing").error(2, "nothing to extract")


def test_later_runs_add_to_the_bundle(run: Redkeep, root: Path, tmp_path: Path) -> None:
    run("rescue", "extract", str(root), "bundle", "--only", "/etc").ok()
    first = manifest(tmp_path / "bundle")
    document = run("rescue", "extract", str(root), "bundle", "--only", "/data", "--json").ok().json
    both = manifest(tmp_path / "bundle")
    assert first.items() <= both.items()
    assert document["files"] > document["copied_files"] > 0
    report = run("rescue", "inspect", "bundle", "--json").json
    assert report["sites"]
    assert report["redis"]["configurations"]
    (tmp_path / "bundle/files/etc/redis.conf").write_text("changed\n")
    again = run("rescue", "extract", str(root), "bundle", "--only", "/data", "--json")
    assert again.status == 1
    assert [p["path"] for p in again.json["problems"]] == ["/etc/redis.conf"]
    assert run("rescue", "extract", str(root), "bundle", "--only", "/data", "--json").status == 1
    run("rescue", "extract", str(root), "bundle", "--only", "/etc").ok()


@pytest.mark.parametrize("size", [64 << 10, 3 * MIB])
def test_only_the_bad_block_is_lost(tmp_path: Path, size: int) -> None:
    content = os.urandom(size)
    (tmp_path / "data").write_bytes(content)
    root, bad_block = os.fsencode(tmp_path), range(8192, 12288)

    def call(name: str, *arguments: Any) -> tuple[Any, bytes]:
        """Simulates a disk with one unreadable block."""
        if name == "read" and any(
            at < bad_block.stop and at + length > bad_block.start for _, at, length in arguments[0]
        ):
            return [[5, "Input/output error"] for _ in arguments[0]], b""
        return call_local(name, *arguments)

    copy = bytearray(size)

    def write(at: int, data: bytes) -> None:
        copy[at : at + len(data)] = data

    with Tree("", MountedFiles(call, root), root).open(b"/data") as opened:
        digest, lost_bytes = hash_content(opened, write)
    assert lost_bytes == len(bad_block)
    assert copy == content[: bad_block.start] + bytes(len(bad_block)) + content[bad_block.stop :]
    assert digest == f"sha256:{hashlib.sha256(copy).hexdigest()}"


def test_a_read_that_fails_halfway_does_not_shift_the_next_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """At a bad block, the kernel first returns the bytes before it. Only the next read fails."""
    (tmp_path / "damaged").write_bytes(b"d" * 8192)
    (tmp_path / "intact").write_bytes(b"i" * 100)
    pread = os.pread

    def stop_at_bad_block(file: int, length: int, offset: int) -> bytes:
        if offset >= 4096:
            raise OSError(5, "Input/output error")
        return pread(file, min(length, 4096 - offset), offset)

    monkeypatch.setattr(os, "pread", stop_at_bad_block)
    ranges = [(str(tmp_path / "damaged"), 0, 8192), (str(tmp_path / "intact"), 0, 100)]
    assert call_local("read", ranges) == ([[5, "Input/output error"], 100], b"i" * 100)


def test_damaged_bundle_file_is_reported_and_recopied(run: Redkeep, root: Path, tmp_path: Path) -> None:
    run("rescue", "extract", str(root), "bundle", "--only", "/etc").ok()
    copy = tmp_path / "bundle/files/etc/hostname"
    copy.write_text("shop-2\n")
    result = run("rescue", "extract", str(root), "bundle", "--only", "/etc", "--json")
    assert result.status == 1, result.transcript
    assert [p["path"] for p in result.json["problems"]] == ["/etc/hostname"]
    run("rescue", "extract", str(root), "bundle", "--only", "/etc").ok()
    assert copy.read_text() == "shop-1\n"


@pytest.fixture(scope="module")
def many(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """6,000 small files, and one that is large."""
    top = tmp_path_factory.mktemp("many") / "root"
    for i in range(6_000):
        file = top / f"data/{i % 50}/{i}"
        if i < 50:
            file.parent.mkdir(parents=True)
        file.write_bytes(b"%d" % i * 50)
    (top / "data/large").write_bytes(os.urandom(20 * MIB))
    return top


def test_killed_extract_resumes_with_the_same_result(run: Redkeep, many: Path, tmp_path: Path) -> None:
    """The command is killed with kill -9 three times, each time after it has copied more files."""
    for files in (200, 1_500, 4_000):
        _kill_after(run, many, tmp_path / "bundle", files)
    document = run("rescue", "extract", str(many), "bundle", "--only", "/data", "--json").ok().json
    assert document["complete"]
    assert document["files"] == 6_001
    assert document["copied_files"] < 6_001
    run("rescue", "extract", str(many), "whole", "--only", "/data").ok()
    assert (tmp_path / "bundle/manifest.jsonl").read_bytes() == (
        tmp_path / "whole/manifest.jsonl"
    ).read_bytes()
    disks.run("diff", "-r", tmp_path / "bundle/files", tmp_path / "whole/files")
    assert not (tmp_path / "bundle/progress.jsonl").exists()


def _kill_after(run: Redkeep, root: Path, bundle: Path, file_count: int) -> None:
    process = subprocess.Popen(
        list(run.argv("rescue", "extract", str(root), str(bundle), "--only", "/data")),
        cwd=run.folder,
        env=run.variables(),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    with process:
        deadline = time.monotonic() + 120
        while process.poll() is None and _count_files(bundle / "files") < file_count:
            assert time.monotonic() < deadline
            time.sleep(0.05)
        children = Path(f"/proc/{process.pid}/task").glob("*/children")
        readers = {int(pid) for file in children for pid in file.read_text().split()}
        process.send_signal(signal.SIGKILL)
    assert process.returncode == -signal.SIGKILL, "the command finished before the test could kill it"
    assert readers
    until(lambda: are_gone(readers), what="the end of the reader, which is a separate process")


def _count_files(directory: Path) -> int:
    return sum(len(files) for _, _, files in os.walk(directory))


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    if os.geteuid() != 0:
        pytest.skip("needs root, for a small disk")
    where = tmp_path / "small"
    where.mkdir()
    disks.run("mount", "-t", "tmpfs", "-o", "size=4m", "tmpfs", where)
    try:
        yield where
    finally:
        disks.run("umount", where)


def test_too_small_target_is_refused_before_copying(run: Redkeep, many: Path, small_disk: Path) -> None:
    result = run("rescue", "extract", str(many), str(small_disk / "bundle"), "--only", "/data")
    result.error(4, "MiB are free", "larger disk")


def test_bundle_on_the_old_disk_is_refused(run: Redkeep, root: Path, tmp_path: Path) -> None:
    run("rescue", "extract", str(root), str(root / "bundle")).error(4, "on the disk that is being rescued")
    (tmp_path / "way").symlink_to(root / "tmp")
    run("rescue", "extract", str(root), "way/bundle").error(4, "on the disk that is being rescued")
    assert not (root / "bundle").exists()


def test_directory_that_is_not_a_bundle_is_not_changed(
    run: Redkeep, root: Path, many: Path, tmp_path: Path
) -> None:
    (tmp_path / "mine").mkdir()
    (tmp_path / "mine/letter").write_text("dear")
    run("rescue", "extract", str(root), "mine").error(4, "not empty")
    (tmp_path / "file").touch()
    run("rescue", "extract", str(root), "file").error(2, "not a directory")
    run("rescue", "extract", str(root), "bundle", "--only", "/etc").ok()
    run("rescue", "extract", str(many), "bundle", "--only", "/data").error(4, "another disk")


def test_another_disk_at_the_same_path_does_not_overwrite_the_bundle(run: Redkeep, tmp_path: Path) -> None:
    """The bundle might be the only copy of the first disk."""
    olddisk.put(tmp_path / "old", "/etc/machine-id", "1" * 32)
    olddisk.put(tmp_path / "old", "/data/file", "of the first")
    run("rescue", "extract", "old", "bundle").ok()
    run("rescue", "extract", "old", "bundle").ok()
    olddisk.put(tmp_path / "old", "/etc/machine-id", "2" * 32)
    olddisk.put(tmp_path / "old", "/data/file", "of the second")
    run("rescue", "extract", "old", "bundle").error(4, "another disk")
    assert (tmp_path / "bundle/files/data/file").read_text() == "of the first"


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
def test_sparse_file_stays_sparse(run: Redkeep, tmp_path: Path) -> None:
    top = tmp_path / "root"
    (top / "data").mkdir(parents=True)
    with (top / "data/sparse").open("wb") as file:
        file.truncate(1 << 40)
        file.seek(1 << 39)
        file.write(b"in the middle")
    image = disks.ext4(top, tmp_path / "disk")
    for arguments, bundle in (([top], "one"), ([image, "--mount"], "two")):
        run("rescue", "extract", *map(str, arguments), bundle, "--only", "/data").ok()
        copy = tmp_path / bundle / "files/data/sparse"
        assert copy.stat().st_size == 1 << 40
        assert copy.stat().st_blocks * 512 < MIB
    hashes = {manifest(tmp_path / b)["/data/sparse"]["hash"] for b in ("one", "two")}
    assert len(hashes) == 1


def test_only_the_too_long_path_is_skipped(run: Redkeep, tmp_path: Path) -> None:
    """Linux accepts paths of up to 4096 bytes, but a disk may contain longer ones."""
    olddisk.put(tmp_path / "root", "/srv/z", "after it")
    deep = os.open(tmp_path / "root/srv", os.O_RDONLY)
    for _ in range(45):
        os.mkdir("d" * 100, dir_fd=deep)
        above, deep = deep, os.open("d" * 100, os.O_RDONLY, dir_fd=deep)
        os.close(above)
    os.close(os.open("x", os.O_CREAT, dir_fd=deep))
    os.close(deep)
    result = run("rescue", "extract", "root", "bundle")
    assert result.status == 1, result.transcript
    assert "File name too" in result.stdout
    assert max(map(len, result.stdout.partition("To extract")[0].splitlines())) <= 80
    again = run("rescue", "extract", "root", "bundle", "--json").json
    assert any(problem["path"].endswith("d/x") for problem in again["problems"])
    assert (tmp_path / "bundle/files/srv/z").read_text() == "after it"
    run("rescue", "inspect", "bundle").ok()


def test_rescue_tar_keeps_the_holes_of_sparse_files(run: Redkeep, tmp_path: Path) -> None:
    """Uses the documented command. One name is not UTF-8, and is too long for the old tar format."""
    names = [b"/data/disk.img", b"/data/" + b"\xe4" * 120]
    for name in names:
        olddisk.put(tmp_path / "root", os.fsdecode(name), b"begin")
        with (tmp_path / "root" / os.fsdecode(name[1:])).open("r+b") as file:
            file.seek(1 << 42)
            file.write(b"in the middle")
            file.truncate(10 << 40)
    olddisk.put(tmp_path / "root", "/data/plain", b"p" * 3 * MIB)
    run("rescue", "extract", "root", "bundle", "--only", "/data").ok()
    new = tmp_path / "new"
    new.mkdir()
    argv = run.argv("rescue", "tar", "bundle", "/data")
    with subprocess.Popen(argv, cwd=tmp_path, env=run.variables(), stdout=subprocess.PIPE) as archive:
        subprocess.run(["tar", "-x", "-C", new], stdin=archive.stdout, check=True)
    assert archive.returncode == 0
    assert (new / "data/plain").read_bytes() == b"p" * 3 * MIB
    for name in names:
        with (new / os.fsdecode(name[1:])).open("rb") as file:
            assert file.read(6) == b"begin\0"
            file.seek(1 << 42)
            assert file.read(14) == b"in the middle\0"
            assert os.fstat(file.fileno()).st_size == 10 << 40
            assert os.fstat(file.fileno()).st_blocks * 512 < MIB
