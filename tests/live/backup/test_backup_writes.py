"""Writes are uploaded each minute, and ``restore --at`` restores any second. Results are compared with a record of
the writes.
"""

from __future__ import annotations

import binascii
import os
import random
import shlex
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import redis

from redkeep.model.engine.versions import Engine, Version
from tests.live.backup.test_backup import Store, configure_backups, flush, run_backup_script, store
from tests.live.servers import Binary, available, downloaded, until
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]

__all__ = ["store"]
#: Seconds by which a replica might be behind on a busy machine.
MAX_LAG_SECONDS = 1.0


class Writes:
    """A client that records its writes as (sent, acknowledged, key, value)."""

    def __init__(self, site: Site) -> None:
        self.site, self.log, self.ended = site, list[tuple[float, float, str, int]](), threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        thread = threading.Thread(target=self._write)
        thread.start()
        try:
            yield
        finally:
            self.ended.set()
            thread.join()

    def _write(self) -> None:
        with self.site.client() as client:
            while not self.ended.is_set():
                key, value, sent = f"key:{random.randrange(500)}", len(self.log), time.time()
                while not self._try_write(client, key, value):
                    assert time.time() < sent + 60
                    time.sleep(0.05)
                self.log.append((sent, time.time(), key, value))
                time.sleep(0.002)

    def _try_write(self, client: Any, key: str, value: int) -> bool:
        try:
            return bool(client.set(key, value))
        except redis.RedisError:  # during a failover
            return False

    def check(self, second: int, restored: dict[str, int], shards: list[range]) -> None:
        """Asserts that each shard's keys in ``restored`` match the state after a write made at about ``second``."""
        for slots in shards:
            shard_writes = [w for w in self.log if binascii.crc_hqx(w[2].encode(), 0) % 16384 in slots]
            shard_keys = {
                k: v for k, v in restored.items() if binascii.crc_hqx(k.encode(), 0) % 16384 in slots
            }
            last = max(shard_keys.values())
            assert shard_keys == {key: value for _, _, key, value in shard_writes if value <= last}
            sent = next(w[0] for w in shard_writes if w[3] == last)
            assert sent < second + 1 + MAX_LAG_SECONDS
            assert all(w[1] > second + 1 - MAX_LAG_SECONDS for w in shard_writes if w[3] > last)


def keys(site: Site) -> dict[str, int]:
    with site.client() as client:
        names = [key.decode() for key in client.scan_iter(count=1000)]
        return {name: int(client.get(name)) for name in names}


def upload_writes(site: Site) -> None:
    """Uploads the writes, as the timer does each minute. Retries, because uploads fail briefly after a failover."""
    until(lambda: not run_backup_script(site, "writes").returncode, what="the store to have all writes")


def resync_replicas(site: Site) -> None:
    """Forces a full resync of each replica, as after a long network outage."""
    for replica in [site.admin(port) for port, role in site.roles().items() if role == "slave"]:
        _resync(replica, site.admin(replica.info()["master_port"]))


def _resync(replica: Any, primary: Any) -> None:
    before, full_syncs = replica.info(), primary.info()["sync_full"]
    size = primary.config_get("repl-backlog-size")["repl-backlog-size"]
    os.kill(before["process_id"], signal.SIGSTOP)
    primary.config_set("repl-backlog-size", 16384)
    primary.client_kill_filter(_type="replica")
    offset = before["slave_repl_offset"]
    until(lambda: primary.info()["repl_backlog_first_byte_offset"] > offset + 1, seconds=60, what="writes")
    os.kill(before["process_id"], signal.SIGCONT)
    until(lambda: primary.info()["sync_full"] > full_syncs, what="the replica to ask for all keys")
    until(lambda: replica.info()["master_link_status"] == "up", what="the replica")
    primary.config_set("repl-backlog-size", size)


def shards_of(site: Site) -> list[range]:
    cluster = [range(5461), range(5461, 10923), range(10923, 16384)]
    return cluster if site.mode == "cluster" else [range(16384)]


def timestamp(second: int) -> str:
    return f"{datetime.fromtimestamp(second, UTC):%Y-%m-%dT%H:%M:%SZ}"


@pytest.fixture(scope="module", params=["cluster", "standalone"])
def site(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, store: Store
) -> Iterator[Site]:
    """The Cluster uses the oldest available engine, the single server the newest."""
    count = {"cluster": 6, "standalone": 1}[request.param]
    engine = available()[0 if request.param == "cluster" else -1]
    site = Site(tmp_path_factory.mktemp(request.param), request.param, count, engine=engine)
    configure_backups(site, store)
    try:
        site.apply()
        yield site
    finally:
        site.destroy()


@pytest.mark.quick("standalone")
def test_any_second_can_be_restored_after_flushall(site: Site) -> None:
    writes = Writes(site)
    upload_writes(site)
    with writes.running():
        upload_writes(site)
        for port in site.servers:  # a new AOF base, before the earlier writes are uploaded
            site.admin(port).bgrewriteaof()
        time.sleep(3)
        upload_writes(site)
        if site.mode != "standalone":
            site.run("switchover", *(["1"] if site.mode == "cluster" else []), "--yes").ok()
            upload_writes(site)
            upload_writes(site)
            resync_replicas(site)
            upload_writes(site)
            upload_writes(site)
        time.sleep(2)
    time.sleep(1)
    flush(site)  # the store does not have the last writes yet
    first, last = int(writes.log[50][1]) + 1, int(writes.log[-1][1])
    for second in (last, *random.sample(range(first, last), 2)):
        restored = site.run("restore", "--at", timestamp(second), "--yes", "--json").ok().json
        restored_keys = keys(site)
        assert (restored["compared"], restored["different"]) == (len(restored_keys), 0)
        writes.check(second, restored_keys, shards_of(site))


def test_redis_8_is_restored_with_the_printed_commands(tmp_path: Path, store: Store) -> None:
    """Valkey cannot load these snapshots."""
    engine = Binary(downloaded("redis-8.6"), Engine("redis", Version.parse("8.6.2")))
    site = Site(tmp_path, "standalone", 1, engine=engine)
    configure_backups(site, store)
    try:
        site.apply()
        with site.client() as client:
            client.execute_command("HSETEX", "cart", "EX", 9000, "FIELDS", 1, "item", "snapshot")
            client.xadd("orders", {"item": 1})
            client.xgroup_create("orders", "packers", "0")
            client.xreadgroup("packers", "first", {"orders": ">"})
            upload_writes(site)
            site.run("backup", "now").ok()
            client.execute_command("HSETEX", "cart", "EX", 9000, "FIELDS", 1, "item", "later")
            time.sleep(5)  # a write counts as stored only after a few seconds
            upload_writes(site)

            first = site.run("restore", "--keys", "cart", "--yes").ok()
            assert client.hget("cart", "item") == b"snapshot"
            site.run(*shlex.split(first.stdout.split("To undo the restore: redkeep")[1])).ok()
            assert client.hget("cart", "item") == b"later"

            client.flushall()
            site.run("restore", "--at", first.stderr.split("--at")[1].split()[0], "--yes").ok()
            assert client.hget("cart", "item") == b"later"
            assert client.execute_command("HTTL", "cart", "FIELDS", 1, "item")[0] > 0
            assert client.xpending("orders", "packers")["pending"] == 1
    finally:
        site.destroy()


@pytest.mark.parametrize("release", ["redis-8.6", "valkey"])
def test_restore_keeps_a_persisted_hash_field(tmp_path: Path, store: Store, release: str) -> None:
    redis_8 = Binary(downloaded("redis-8.6"), Engine("redis", Version.parse("8.6.2")))
    site = Site(tmp_path, "standalone", 1, engine=available()[-1] if release == "valkey" else redis_8)
    configure_backups(site, store)
    try:
        site.apply()
        upload_writes(site)
        with site.client() as client:
            client.hset("cart", mapping={"kept": 1, "also kept": 2, "expires": 3})
            client.hexpire("cart", 2, "kept", "also kept", "expires")
            assert client.execute_command("hpersist", "cart", "FIELDS", 1, "kept") == [1]
            client.execute_command("HGETEX", "cart", "PERSIST", "FIELDS", 1, "also kept")
            second = int(time.time())
            until(lambda: not client.hexists("cart", "expires"), what="the old expiry to pass")
            client.flushall()
            site.run("restore", "--at", timestamp(second), "--yes").ok()
            assert client.hgetall("cart") == {b"kept": b"1", b"also kept": b"2"}
            assert client.httl("cart", "kept", "also kept") == [-1, -1]
    finally:
        site.destroy()
