"""``redkeep migrate`` spares an old server that refuses or cannot feed a replica, and names the cause."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.live.migrate.managed import SERVICES, proxy
from tests.live.migrate.test_guards import OLD, attempt, fill, old_binary
from tests.live.migrate.test_migrate import migrate
from tests.live.servers import running, until
from tests.live.site import Site
from tests.live.writer import Writer

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]


@pytest.mark.parametrize(
    ("version", "rules"),
    [
        ("default", "-psync -sync"),
        ("default", "-@admin"),
        ("default", "-replconf"),
        ("redis-6.2", "-psync -sync"),
        ("valkey-9.1", "-psync -sync"),
    ],
)
def test_replication_that_acl_forbids_is_not_tried(
    empty: Site, version: str, rules: str, tmp_path: Path
) -> None:
    with running(old_binary(version), tmp_path, f"user default on nopass ~* &* +@all {rules}\n") as old:
        client = fill(old)
        result = empty.run("migrate", f"127.0.0.1:{old.port}", "--yes", "--json", timeout=60).ok()
        assert result.json["copied"]
        assert "NOPERM" in result.stderr
        migrate(empty, "--cut-over")
        stats = old.client().info("stats")
        assert (stats["sync_full"], stats["total_connections_received"] < 30) == (0, True)
        assert empty.admin(empty.port).dbsize() == client.dbsize()


def test_small_replication_buffer_is_named_and_ends_the_attempts(empty: Site, tmp_path: Path) -> None:
    config = "client-output-buffer-limit replica 256kb 128kb 5\nrepl-diskless-sync-delay 0\nrdb-key-save-delay 5000\n"
    with running(OLD, tmp_path, config) as old, ThreadPoolExecutor() as threads:
        client, stop = fill(old), threading.Event()

        def write() -> None:
            while not stop.wait(0.01):
                old.client().set("large", "x" * 100_000)

        writing = threads.submit(write)
        try:
            failed = empty.run("migrate", f"127.0.0.1:{old.port}", "--yes", timeout=100)
        finally:
            stop.set()
        writing.result()
        failed.error(1, "client-output-buffer-limit (replica 262144 131072 5)", "--copy")
        assert client.info("stats")["sync_full"] <= 2
        assert empty.admin(empty.port).info("replication")["master_port"] == 1
        assert migrate(empty, f"127.0.0.1:{old.port}", "--copy")["copied"]
        migrate(empty, "--cut-over")
        migrate(empty, "--finish")
    assert empty.apply() == []
    assert empty.admin(empty.port).dbsize() == 201


def test_copy_option_makes_the_old_server_never_fork(empty: Site, tmp_path: Path) -> None:
    with running(OLD, tmp_path) as old:
        client = fill(old)
        assert migrate(empty, f"127.0.0.1:{old.port}", "--copy")["keys"] == 200
        assert client.info("stats")["total_forks"] == 0


@pytest.mark.parametrize("name", ["alibaba", "tencent", "huawei", "azure"])
def test_managed_service_loses_no_write_unnoticed(empty: Site, name: str, tmp_path: Path) -> None:
    with (
        running(OLD, tmp_path, "maxmemory-policy volatile-lru\n") as old,
        proxy(SERVICES[name], old.port) as port,
    ):
        client = fill(old, 50)
        old.client(db=3).set("elsewhere", "yes", ex=10_000)
        first = empty.run("migrate", f"127.0.0.1:{port}", "--yes", "--json", timeout=60).ok().json
        assert (first["copied"], first["keys"]) == (True, 51)
        # Without counters, all keys are read seven times before the refusal, and each write adds a key.
        with Writer(old.client, interval=0.05 if name == "alibaba" else 0.002) as writer:
            writer.wait_for_writes(5)
            attempt(empty, "--cut-over").error(4, "stop your applications", "still the primary")
        until(lambda: client.set("last", 1))
        text = attempt(empty, "--cut-over").ok().text
        assert "still accepts writes" in text
        assert "Writes stopped" not in text
        assert empty.admin(empty.port).dbsize() == client.dbsize()
        migrate(empty, "--cut-over")
        client.incr("{k}7")
        attempt(empty, "--finish").error(4, "has accepted writes", "{k}7 (another value)")
        assert migrate(empty, "--finish", "--accept-loss")["blocked"] == "none"
    assert [change["line"] for change in first["settings"]] == ["eviction: volatile-lru"]
    assert ("does not show all settings" in str(first["warnings"])) is ("config" in SERVICES[name].replies)
