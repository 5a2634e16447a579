"""Publicly reported cases in which a server runs but refuses commands. The first finding's fix must lose no keys."""

from __future__ import annotations

import os
import shutil
import socket
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import pytest
import redis

from tests.live.deployments import replicated
from tests.live.doctor.diagnosis import doctor
from tests.live.doctor.fixes import cure, run_fix, run_lines
from tests.live.doctor.test_reported_lost_primaries import (
    QUICK_RETRY,
    wait_for_primary,
    wait_for_replicas,
    write,
)
from tests.live.doctor.test_reported_outages import first_finding, server_at
from tests.live.doctor.test_rules_outage import kill
from tests.live.doctor.test_rules_resync import NO_SYNC_DELAY, fill, writing
from tests.live.fleets import three_sentinels, wait_for_discovery
from tests.live.netns import in_public_network, needs_network
from tests.live.servers import Binary, Server, free_port, running, until

pytestmark = pytest.mark.live


def wait_for_refusal(server: Server, message: str) -> None:
    def refuses() -> bool:
        try:
            server.client().set("probe", "v")
        except redis.RedisError as error:
            return message in str(error)
        return False

    until(refuses)


@pytest.mark.report("https://github.com/opencollective/opencollective-api/pull/10005")
def test_fix_for_full_memory_without_evictable_keys(binary: Binary, tmp_path: Path) -> None:
    with running(binary, tmp_path, "maxmemory 8mb\nmaxmemory-policy volatile-lru\n") as server:
        client = server.client()
        with suppress(redis.OutOfMemoryError):
            for key in range(1000):
                client.set(key, "x" * 20_000)
        keys = client.dbsize()
        cure("memory-full", server)
        assert client.set("new", "x" * 100_000)
        assert client.dbsize() == keys + 1


@pytest.mark.skipif(os.geteuid() != 0, reason="only root may close the connections of others")
@pytest.mark.report("https://github.com/redis/redis/issues/905")
@pytest.mark.report("https://github.com/getsentry/sentry/issues/3815")
def test_fix_for_idle_connections_that_reach_maxclients(binary: Binary, tmp_path: Path) -> None:
    with running(binary, tmp_path, "maxclients 20\n") as server, ExitStack() as stack:
        with server.client() as client:
            client.set("k", "v")
        for _ in range(25):
            stack.enter_context(socket.create_connection(("127.0.0.1", server.port)))
        wait_for_refusal(server, "max number of clients")
        cure("maxclients-reached", server)
        write(server, key="new")
        assert server.client().get("k")


@pytest.mark.report("https://github.com/redis/redis/issues/11215")
def test_fix_stops_an_endless_function(binary: Binary, tmp_path: Path) -> None:
    with (
        running(binary, tmp_path, "busy-reply-threshold 100\n") as server,
        socket.create_connection(("127.0.0.1", server.port)) as caller,
    ):
        server.client().function_load(
            "#!lua name=a\nredis.register_function('f', function() while 1 do end end)"
        )
        caller.sendall(b"FCALL f 0\r\n")
        wait_for_refusal(server, "BUSY")
        cure("server-refuses", server)
        write(server)


@pytest.mark.report("https://github.com/valkey-io/valkey/issues/1783")
def test_fix_for_an_endless_script_that_has_written(binary: Binary, tmp_path: Path) -> None:
    """The primary has no persistence, so its replica would copy an empty server after a restart."""
    with (
        replicated(binary, tmp_path, primary="busy-reply-threshold 100\n") as (primary, replica),
        socket.create_connection(("127.0.0.1", primary.port)) as caller,
    ):
        write(primary, replica)
        caller.sendall(b"EVAL \"redis.call('SET', 'a', 1) while 1 do end\" 0\r\n")
        wait_for_refusal(primary, "BUSY")
        try:
            cure("server-refuses", replica)
            write(replica, key="new")
            assert replica.client().get("k")
        finally:
            kill(primary)


@pytest.mark.report("https://github.com/redis/redis/issues/3031")
def test_fix_for_a_primary_that_requires_more_replicas_than_exist(binary: Binary, tmp_path: Path) -> None:
    with replicated(binary, tmp_path, primary="min-replicas-to-write 2\n") as (primary, replica):
        wait_for_refusal(primary, "NOREPLICAS")
        cure("server-refuses", replica)
        write(primary, replica)


@pytest.mark.report("https://github.com/dokku/dokku-redis/issues/77")
def test_fix_recreates_a_deleted_data_folder(binary: Binary, tmp_path: Path) -> None:
    folder = tmp_path / "data"
    folder.mkdir()
    with running(binary, tmp_path, f"{NO_SYNC_DELAY}save 60 1000\ndir {folder}\n") as server:
        write(server)
        shutil.rmtree(folder)
        server.client().bgsave()
        wait_for_refusal(server, "MISCONF")
        finding = cure("persistence-failing", server)
        assert (folder / "dump.rdb").stat().st_size
        (folder / "dump.rdb").write_text("of another server")
        run_lines([*finding.commands, "true"])
        assert (folder / "dump.rdb").read_text() == "of another server"
        write(server, key="new")
        assert server.client().get("k")


@pytest.mark.report("https://github.com/redis/redis/issues/4561")
def test_fix_replaces_a_primary_that_loads_its_data_for_minutes(binary: Binary, tmp_path: Path) -> None:
    """Sentinels accept LOADING as an answer, and start no failover."""
    with (
        replicated(binary, tmp_path, replicas=(NO_SYNC_DELAY,)) as (old, replica),
        three_sentinels(binary, tmp_path, old, extra=QUICK_RETRY) as sentinels,
    ):
        wait_for_replicas(sentinels)
        fill(old, 20_000)
        write(old, replica)
        old.client().save()
        kill(old)
        slow_loading = "key-load-delay 10000\nloading-process-events-interval-bytes 1024\n"
        with running(binary, old.folder, slow_loading, port=old.port) as primary:
            wait_for_refusal(primary, "loading")
            try:
                cure("server-refuses", sentinels[0])
                write(wait_for_primary(sentinels, replica), key="new")
                assert replica.client().get("k")
            finally:
                kill(primary)


@pytest.mark.report("https://github.com/StackExchange/StackExchange.Redis/issues/2994")
def test_fix_for_a_replica_that_refuses_reads_during_its_sync(binary: Binary, tmp_path: Path) -> None:
    """The replica answers MASTERDOWN, because its full sync never ends."""
    config = f"{NO_SYNC_DELAY}client-output-buffer-limit replica 1mb 1mb 1\nrepl-backlog-size 16kb\n"
    config += "rdb-key-save-delay 1000\n"
    with running(binary, tmp_path / "a", config) as primary:
        fill(primary, 1000)
        replica_config = f"replicaof 127.0.0.1 {primary.port}\nreplica-serve-stale-data no\nrepl-timeout 5\n"
        with writing(primary), running(binary, tmp_path / "b", replica_config) as replica:
            until(lambda: primary.client().info("stats")["sync_full"] > 3, seconds=30)
            cure("resync-loop", replica)
            until(lambda: replica.client().get("1"), seconds=30)


@pytest.mark.report("https://github.com/redis/redis/issues/1144")
def test_fix_after_one_command_went_far_beyond_maxmemory(binary: Binary, tmp_path: Path) -> None:
    with running(binary, tmp_path, "maxmemory 10mb\n") as server:
        server.client().setbit("bits", 8 * 50_000_000, 1)
        wait_for_refusal(server, "maxmemory")
        cure("memory-full", server)
        write(server)
        assert server.client().bitcount("bits") == 1


def test_fix_for_a_primary_that_cannot_write_the_sync_snapshot(binary: Binary, tmp_path: Path) -> None:
    with running(binary, tmp_path / "a", "repl-diskless-sync no\n") as primary:
        write(primary)
        (primary.folder / "dump.rdb").mkdir()
        with running(binary, tmp_path / "b", f"replicaof 127.0.0.1 {primary.port}\n") as replica:
            until(lambda: primary.client().info("stats")["sync_full"] > 4)
            # BGSAVE is refused if the replica's next attempt has already started a snapshot
            run_fix(first_finding(doctor(replica), "persistence-failing"), refused=True)
            until(lambda: replica.client().get("k"))


@needs_network
@pytest.mark.report("https://github.com/redis/redis/issues/3416")
@pytest.mark.report("https://github.com/redis/redis/issues/4405")
@pytest.mark.parametrize(
    ("bind", "rule"),
    [("bind 0.0.0.0\nprotected-mode yes\n", "server-refuses"), ("bind 127.0.0.1\n", "host-down")],
    ids=["protected", "loopback"],
)
def test_fix_for_local_only_sentinels(binary: Binary, tmp_path: Path, bind: str, rule: str) -> None:
    """The Sentinels discover each other through the primary, but cannot ask each other for votes."""

    def body() -> None:
        with ExitStack() as stack:
            primary = stack.enter_context(server_at(binary, tmp_path / "a", "10.1.0.1", "", free_port()))
            config = (
                f"{bind}sentinel announce-ip 10.1.0.1\nsentinel monitor shop 10.1.0.1 {primary.port} 2\n"
                "sentinel down-after-milliseconds shop 1000\n"
            )
            sentinels = [
                stack.enter_context(running(binary, tmp_path / n, config, sentinel=True)) for n in "xyz"
            ]
            wait_for_discovery(sentinels)
            until(lambda: all(s["is_sdown"] for s in sentinels[0].client().sentinel_sentinels("shop")))
            if rule == "host-down":
                assert (
                    run_fix(doctor(f"10.1.0.1:{primary.port}").findings[0]).strip().endswith("/sentinel.conf")
                )
                return
            password = run_fix(first_finding(doctor(f"10.1.0.1:{primary.port}"), rule)).split()[0]
            for sentinel in sentinels:
                until(
                    partial(
                        sentinel.client(password=password).execute_command, "SENTINEL", "CKQUORUM", "shop"
                    )
                )
                assert "sentinel-pass" in (sentinel.folder / "sentinel.conf").read_text()

    in_public_network(body, "10.1.0.1")
