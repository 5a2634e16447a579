"""Public reports about Sentinel, replication and memory. The first finding names the cause, and its fix works."""

from __future__ import annotations

import socket
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
import redis

from tests.live.deployments import linked, replicated
from tests.live.doctor.diagnosis import doctor
from tests.live.doctor.fixes import run_fix
from tests.live.doctor.test_reported_outages import first_finding
from tests.live.doctor.test_rules_outage import kill, role
from tests.live.fleets import three_sentinels, wait_for_discovery
from tests.live.servers import Binary, Server, available, running, until

pytestmark = pytest.mark.live

CACHE_CONFIG = "maxmemory 8mb\nmaxmemory-policy allkeys-lru\n"


@pytest.fixture
def binary() -> Binary:
    return available()[0]


def refuses_writes(server: Server) -> bool:
    try:
        return not server.client().set("k", "x" * 500_000)
    except redis.OutOfMemoryError:
        return True


@pytest.mark.report("https://github.com/redis/redis/issues/7753")
def test_replica_with_the_only_copy_is_promoted_first(binary: Binary, tmp_path: Path) -> None:
    """Half of the Sentinels fail. Then the primary, which has no persistence, fails too."""
    with (
        replicated(binary, tmp_path) as (primary, replica),
        three_sentinels(binary, tmp_path, primary, count=4, down_after=2000) as (sentinel, _, *lost),
    ):
        primary.client().set("k", "v")
        until(lambda: replica.client().get("k"))
        for other in lost:
            kill(other)
        until(lambda: any("not possible: 2 of 4" in f.why for f in doctor(sentinel).of("host-down")))
        kill(primary)
        until(lambda: sentinel.client().sentinel_master("shop")["is_odown"])
        diagnosis = doctor(sentinel)
        host_down = first_finding(diagnosis, "host-down")
        for finding in (host_down, diagnosis.only("replication-broken")):
            assert finding.fix.startswith("do not start the primary yet")
        assert host_down.fix.index("SENTINEL FAILOVER") < host_down.fix.index("start the server")
        run_fix(host_down)
        until(lambda: role(replica) == "master")
        with running(binary, primary.folder, port=primary.port) as restarted:
            until(lambda: restarted.client().get("k"), seconds=60)


@pytest.mark.report("https://github.com/redis/redis/issues/1694")
def test_a_monitor_client_that_does_not_read_fills_the_memory(binary: Binary, tmp_path: Path) -> None:
    with (
        running(binary, tmp_path, CACHE_CONFIG) as server,
        socket.create_connection(("127.0.0.1", server.port)) as monitor,
    ):
        monitor.sendall(b"MONITOR\r\n")
        assert monitor.recv(5) == b"+OK\r\n"
        for _ in range(40):
            server.client().echo("x" * 500_000)
        assert refuses_writes(server)
        until(lambda: "(MONITOR, " in doctor(server).findings[0].evidence)
        run_fix(first_finding(doctor(server), "memory-full"))
        assert not refuses_writes(server)
        assert not doctor(server).of("memory-full")


@pytest.mark.report("https://github.com/redis/redis/issues/1688")
def test_cached_lua_scripts_fill_the_memory(binary: Binary, tmp_path: Path) -> None:
    with running(binary, tmp_path, CACHE_CONFIG) as server:
        with suppress(redis.OutOfMemoryError):
            for i in range(400):  # newer servers keep at most 500 scripts
                server.client().eval(f"return {i} -- {'x' * 25_000}", 0)
        assert refuses_writes(server)
        finding = first_finding(doctor(server), "memory-full")
        assert finding.severity == "error"
        assert "cached Lua scripts" in finding.evidence
        run_fix(finding)
        until(lambda: not refuses_writes(server))
        assert not doctor(server).of("memory-full")


@pytest.mark.report("https://github.com/redis/redis/pull/4668")
def test_the_backlog_fills_the_memory(binary: Binary, tmp_path: Path) -> None:
    with replicated(binary, tmp_path, primary=f"{CACHE_CONFIG}repl-backlog-size 64mb\n") as (primary, _):
        until(lambda: refuses_writes(primary))
        with suppress(redis.OutOfMemoryError):
            for _i in range(1000):
                primary.client().set("k", "x" * 10_000)
        finding = doctor(primary).only("memory-full")
        assert "replication backlog" in finding.evidence
        run_fix(finding)
        until(lambda: not refuses_writes(primary))


@pytest.mark.report("https://github.com/redis/redis/issues/1776")
def test_a_replica_is_monitored_under_a_second_name(binary: Binary, tmp_path: Path) -> None:
    with replicated(binary, tmp_path, replicas=("", "")) as (primary, replica, _):
        extra = f"sentinel monitor resque 127.0.0.1 {replica.port} 2\n"
        with three_sentinels(binary, tmp_path, primary, extra=extra) as sentinels:
            until(lambda: len(sentinels[0].client().sentinel_sentinels("resque")) == 2)
            first_finding(doctor(sentinels[0]), "sentinel-monitors-replica")
            diagnosis = doctor(f"sentinel://127.0.0.1:{sentinels[0].port}/resque")
            assert not diagnosis.of("wrong-primary")
            run_fix(first_finding(diagnosis, "sentinel-monitors-replica"))
            assert all(list(s.client().sentinel_masters()) == ["shop"] for s in sentinels)


@pytest.mark.report("https://github.com/redis/redis/issues/12271")
def test_each_sentinel_monitors_its_local_server(binary: Binary, tmp_path: Path) -> None:
    with replicated(binary, tmp_path, replicas=("", "")) as servers, ExitStack() as stack:
        sentinels = [
            stack.enter_context(
                running(
                    binary, s.folder / "s", f"sentinel monitor shop 127.0.0.1 {s.port} 2\n", sentinel=True
                )
            )
            for s in servers
        ]
        until(lambda: len(sentinels[0].client().sentinel_sentinels("shop")) == 2)
        until(lambda: sentinels[1].client().sentinel_sentinels("shop"))
        diagnosis = doctor(sentinels[1])
        assert diagnosis.only("sentinels-disagree").cause
        run_fix(first_finding(diagnosis, "sentinel-monitors-replica"))
        assert {s.client().sentinel_master("shop")["port"] for s in sentinels} == {servers[0].port}
        assert not doctor(*sentinels).of("sentinel-monitors-replica")


@pytest.mark.report("https://github.com/redis/redis/issues/7047")
@pytest.mark.parametrize(
    ("log", "evidence"), [("", "Is a directory"), ('logfile ""\n', "never reached its limit")]
)
def test_a_replica_cannot_store_the_snapshot(binary: Binary, tmp_path: Path, log: str, evidence: str) -> None:
    with (
        running(binary, tmp_path / "a", "repl-diskless-sync-delay 0\n") as primary,
        running(binary, tmp_path / "b", log) as replica,
    ):
        until(replica.client().ping)  # the replica would not start if the folder already existed
        (replica.folder / "dump.rdb").mkdir()
        replica.client().replicaof("127.0.0.1", primary.port)
        until(lambda: primary.client().info("stats")["sync_full"] > 4)
        finding = first_finding(doctor(replica), "resync-loop")
        assert evidence in finding.evidence
        run_fix(finding)
        until(lambda: linked(replica))


@pytest.mark.report("https://github.com/redis/redis/issues/5092")
def test_the_sentinel_command_is_renamed(binary: Binary, tmp_path: Path) -> None:
    with replicated(binary, tmp_path) as (primary, replica), ExitStack() as stack:
        config = (
            f"rename-command SENTINEL XS\nsentinel monitor shop 127.0.0.1 {primary.port} 2\n"
            "sentinel down-after-milliseconds shop 2000\n"
        )
        sentinels = [stack.enter_context(running(binary, tmp_path / n, config, sentinel=True)) for n in "abc"]
        until(lambda: all(s.client().info()["master0"]["sentinels"] == 3 for s in sentinels))
        first_finding(doctor(sentinels[0]), "failover-blocked")
        kill(primary)
        until(lambda: all(s.client().info()["master0"]["status"] == "sdown" for s in sentinels))
        for target in (replica, sentinels[0]):
            finding = first_finding(doctor(target), "host-down")
            assert "Writes: stopped" in finding.evidence
            assert "no command SENTINEL" in finding.why
            assert finding.fix.startswith("do not start the primary yet")
        run_fix(finding)
        until(lambda: role(replica) == "master", seconds=30)
        run_fix(doctor(*sentinels).only("failover-blocked"))
        assert not doctor(*sentinels).of("failover-blocked")


@pytest.mark.report("https://github.com/helm/charts/issues/19895")
def test_sentinels_of_two_deployments_are_mixed(binary: Binary, tmp_path: Path) -> None:
    """The address of a replica is reused by a replica of the other deployment."""
    with (
        running(binary, tmp_path / "a", "repl-diskless-sync-delay 0\n") as a,
        replicated(binary, tmp_path / "b") as (b, replica),
        three_sentinels(binary, tmp_path / "a", a) as ours,
        three_sentinels(binary, tmp_path / "b", b) as theirs,
    ):
        replica.client().replicaof("127.0.0.1", a.port)
        wait_for_discovery([*ours, *theirs])
        diagnosis = doctor(ours[0])
        assert not diagnosis.of("quorum-too-low")
        finding = diagnosis.only("sentinels-disagree")
        assert "different deployments" in finding.evidence
        run_fix(finding)
        for sentinels, primary in ((ours, a), (theirs, b)):
            wait_for_discovery(sentinels)
            assert {s.client().sentinel_master("shop")["port"] for s in sentinels} == {primary.port}
            assert not doctor(sentinels[0]).of("sentinels-disagree")
