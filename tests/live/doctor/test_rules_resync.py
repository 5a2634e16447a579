"""Replicas that never finish their full sync. Each cause must be the first finding, and its fix must work."""

from __future__ import annotations

import os
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.live.deployments import linked
from tests.live.doctor.diagnosis import doctor
from tests.live.doctor.fixes import run_fix
from tests.live.servers import Binary, Server, available, running, until

pytestmark = pytest.mark.live

#: Start a full sync without waiting for more replicas.
NO_SYNC_DELAY = "repl-diskless-sync-delay 0\n"


@pytest.fixture
def binary() -> Binary:
    return available()[0]


@contextmanager
def writing(server: Server) -> Iterator[None]:
    """Writes large values until the block ends."""
    ended = threading.Event()

    def write() -> None:
        client = server.client(socket_timeout=60)
        while not ended.is_set():
            client.set("k", "x" * 200_000)
            time.sleep(0.02)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def fill(server: Server, keys: int) -> None:
    pipeline = server.client().pipeline(transaction=False)
    for i in range(keys):
        pipeline.set(i, "x" * 100)
    pipeline.execute()


@pytest.mark.report("https://github.com/redis/redis/issues/11534")
def test_fix_ends_a_resync_loop_caused_by_a_small_buffer(binary: Binary, tmp_path: Path) -> None:
    config = f"{NO_SYNC_DELAY}client-output-buffer-limit replica 1mb 1mb 1\nrepl-backlog-size 16kb\n"
    config += "rdb-key-save-delay 1000\n"
    with running(binary, tmp_path / "a", config) as primary:
        fill(primary, 1000)
        replica_config = f"replicaof 127.0.0.1 {primary.port}\nrepl-timeout 5\n"
        with writing(primary), running(binary, tmp_path / "b", replica_config) as replica:
            until(lambda: doctor(replica).findings[0].rule == "resync-loop")
            diagnosis = doctor(replica)
            assert diagnosis.only("replication-broken").cause.startswith("resync-loop")
            run_fix(diagnosis.only("resync-loop"))
            until(lambda: linked(replica), seconds=30)
            assert not doctor(replica).of("resync-loop")


@pytest.mark.report("https://github.com/redis/redis/issues/957")
def test_fix_ends_a_resync_loop_caused_by_a_short_timeout(binary: Binary, tmp_path: Path) -> None:
    """The transfer has pauses longer than repl-timeout."""
    config = f"{NO_SYNC_DELAY}repl-diskless-sync yes\nrdb-key-save-delay 100000\nrepl-timeout 2\n"
    with running(binary, tmp_path / "a", config) as primary:
        fill(primary, 60)
        replica_config = f"replicaof 127.0.0.1 {primary.port}\nrepl-timeout 2\n"
        with running(binary, tmp_path / "b", replica_config) as replica:
            until(lambda: "full syncs are aborted" in str(doctor(replica).of("resync-loop")))
            run_fix(doctor(replica).only("resync-loop"))
            until(lambda: linked(replica), seconds=40)
            assert not doctor(replica).of("resync-loop")


@pytest.mark.skipif(os.geteuid() != 0, reason="mounts a small disk")
@pytest.mark.report("https://github.com/redis/redis/issues/4986")
def test_fix_ends_a_resync_loop_caused_by_a_full_disk(binary: Binary, tmp_path: Path) -> None:
    folder = tmp_path / "small"
    folder.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=200k", "tmpfs", folder], check=True)
    try:
        with running(binary, tmp_path / "a", NO_SYNC_DELAY) as primary:
            fill(primary, 30_000)
            replica_config = f"replicaof 127.0.0.1 {primary.port}\ndir {folder}\n"
            with running(binary, tmp_path / "b", replica_config) as replica:
                until(lambda: "cannot write the copy to its disk" in str(doctor(replica).of("resync-loop")))
                run_fix(doctor(replica).only("resync-loop"))
                until(lambda: linked(replica))
                assert not doctor(replica).of("resync-loop")
    finally:
        subprocess.run(["umount", "-l", folder], check=True)
