"""Reading a lost machine's disks over SSH from the helper host they are attached to. Here that is this machine."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cli import Redkeep
from tests.live.sshd import Sshd, keygen
from tests.rescue import disks, olddisk

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")


@pytest.fixture(scope="module")
def sshd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sshd]:
    server = Sshd(tmp_path_factory.mktemp("sshd"))
    keygen(server.folder / "id")
    server.authorized.write_text((server.folder / "id.pub").read_text())
    server.start()
    yield server
    server.stop()


@pytest.fixture
def run(sshd: Sshd, tmp_path: Path) -> Redkeep:
    (tmp_path / ".ssh").mkdir()
    lines = (
        f"Host helper\n HostName 127.0.0.1\n Port {sshd.port}\n User root\n IdentityFile {sshd.folder}/id\n"
    )
    (tmp_path / ".ssh/config").write_text(lines)
    key = " ".join(sshd.host_key.with_suffix(".pub").read_text().split()[:2])
    (tmp_path / ".ssh/known_hosts").write_text(f"[127.0.0.1]:{sshd.port} {key}\n")
    return Redkeep(tmp_path, environment={"HOME": str(tmp_path)})


@pytest.fixture(scope="module")
def system(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A snapshot of a running server's system disk: XFS in LVM, with changes that are in the journal only."""
    folder = tmp_path_factory.mktemp("system")
    root = olddisk.clean(folder / "root")
    (root / "etc/fstab").write_text("/dev/vg/root / xfs defaults 0 0\n/dev/vdb1 /data ext4 defaults 0 0\n")
    (root / "etc/hostname").unlink()
    snapshot = disks.snapshot_in_use(disks.xfs(root, folder / "root.xfs"), {"etc/hostname": b"late\n"})
    return disks.partitioned(folder / "vda", ("8e", disks.lvm(folder / "pv", "vg", ("root", snapshot))))


def data_disk(folder: Path, file_bytes: int) -> Path:
    (folder / "files/shop").mkdir(parents=True)
    for i in range(100):
        (folder / f"files/shop/{i}.jpg").write_bytes(os.urandom(file_bytes))
    return disks.partitioned(
        folder / "vdb", ("83", disks.ext4(folder / "files", folder / "data", 512 * disks.MIB))
    )


def assert_unmounted(folder: Path) -> None:
    """Waits until no loop device uses an image in this folder, which means that nothing on it is mounted."""
    deadline = time.monotonic() + 60
    while str(folder) in subprocess.check_output(["losetup", "--list"], text=True):
        assert time.monotonic() < deadline
        time.sleep(0.1)


def test_system_and_data_disk_are_read_together(run: Redkeep, system: Path, tmp_path: Path) -> None:
    disk = data_disk(tmp_path, 3_000)
    before = system.read_bytes()
    source = f"helper:{system},{disk}"
    report = run("rescue", "inspect", source, "--json").json
    assert {p["name"]: p["mounted_at"] for p in report["partitions"]} == {
        "1": "",
        "vdb-1": "/data",
        "vg/root": "/",
    }
    assert report["system"]["hostname"] == "late"
    assert report["unreplayed_journal"] is None
    extracted = run("rescue", "extract", source, "bundle", "--also", "/data/shop", "--json").ok().json
    assert extracted["complete"]
    for file in (tmp_path / "files/shop").iterdir():
        assert (tmp_path / "bundle/files/data/shop" / file.name).read_bytes() == file.read_bytes()
    assert system.read_bytes() == before


def test_a_lost_connection_leaves_nothing_mounted_and_extract_resumes(
    run: Redkeep, sshd: Sshd, tmp_path: Path
) -> None:
    source = f"helper:{data_disk(tmp_path, 1_000_000)}"
    arguments = ("rescue", "extract", source, "bundle", "--only", "/shop")
    process = subprocess.Popen(
        run.argv(*arguments),
        cwd=tmp_path,
        env=os.environ | {"HOME": str(tmp_path)},
        stderr=subprocess.PIPE,
        text=True,
    )
    shop = tmp_path / "bundle/files/shop"
    while process.poll() is None and not (shop.is_dir() and len(list(shop.iterdir())) > 10):
        time.sleep(0.02)
    sessions = subprocess.check_output(["pgrep", "--parent", str(sshd.pid)], text=True).split()
    for session in sessions:
        os.kill(int(session), signal.SIGKILL)
    assert "run the command again" in process.communicate()[1]
    assert process.returncode == 1
    assert_unmounted(tmp_path)
    assert run(*arguments, "--json").ok().json["files"] == 100
    assert_unmounted(tmp_path)


def test_a_python_that_is_too_old_is_reported(tmp_path: Path) -> None:
    python = tmp_path / "python3"
    python.write_text("#!/bin/sh\nexit 1\n")  # fails the version check, as Python 2.7 does
    python.chmod(0o755)
    (tmp_path / "disk.raw").write_bytes(bytes(4096))
    run = Redkeep(tmp_path, environment={"PATH": f"{tmp_path}:{os.environ['PATH']}"})
    run("rescue", "inspect", "disk.raw", "--mount").error(1, "no Python 3.6 or later")
