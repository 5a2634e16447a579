"""Outages from public reports, reproduced with real servers. The first finding names the cause, and its fix works.

To list all tests that reproduce a report: grep -rh 'mark.report' tests
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis

from redkeep.model.finding import Finding
from tests.lab.machines import cgroups
from tests.live.deployments import cluster_ok, linked, replicated
from tests.live.doctor.diagnosis import Diagnosis, doctor
from tests.live.doctor.fixes import run_fix, run_lines, with_yes
from tests.live.fleets import Fleet, fleet, three_sentinels
from tests.live.netns import in_public_network, needs_network
from tests.live.servers import Binary, Server, available, free_port, running, until

pytestmark = pytest.mark.live

STRONG = "a4f09c1be77d4c55b12f8e02d9c3a6e1"
CLUSTER_CONFIG = "cluster-enabled yes\ncluster-node-timeout 2000\n"


@pytest.fixture
def binary() -> Binary:
    """The first available engine, for tests that do not depend on the engine."""
    return available()[0]


@pytest.fixture
def newest() -> Binary:
    return available()[-1]


def first_finding(diagnosis: Diagnosis, rule: str) -> Finding:
    """Returns the rule's only finding, and asserts that it is listed first."""
    assert diagnosis.findings[0].rule == rule, diagnosis.summary
    return diagnosis.only(rule)


@contextmanager
def server_at(
    binary: Binary, folder: Path, address: str, config: str, port: int, password: str = ""
) -> Iterator[Server]:
    """Runs a server at this address in the test's network namespace."""
    bind_config = f"bind 127.0.0.1 {address}\nbind-source-addr {address}\nprotected-mode no\n"
    auth_config = f"requirepass {password}\nmasterauth {password}\n" if password else ""
    with running(binary, folder, f"{bind_config}{auth_config}{config}", port=port) as server:
        yield server


@needs_network
@pytest.mark.report("https://github.com/redis/redis/issues/15136")
@pytest.mark.report("https://github.com/bitnami/bitnami-docker-redis/issues/146")
def test_new_addresses_of_all_cluster_nodes_are_diagnosed(newest: Binary, tmp_path: Path) -> None:
    old_ips, new_ips = ("10.1.0.1", "10.1.0.2"), ("10.1.0.11", "10.1.0.12")
    ports = (free_port(), free_port())

    def body() -> None:
        with ExitStack() as stack:
            a, b = start_nodes(stack, old_ips)
            for server, slots in ((a, (0, 8191)), (b, (8192, 16383))):
                server.client().execute_command("CLUSTER", "ADDSLOTSRANGE", *slots)
            a.client().execute_command("CLUSTER", "MEET", old_ips[1], ports[1])
            until(lambda: cluster_ok(a) and cluster_ok(b), seconds=30)
        with ExitStack() as stack:
            a, b = start_nodes(stack, new_ips)
            names = [f"{address}:{port}" for address, port in zip(new_ips, ports, strict=True)]
            # A node also reports "fail" in its first two seconds, and then "ok" until it misses its peer.
            until(lambda: all(suspects_its_peer(s) and not cluster_ok(s) for s in (a, b)))
            assert "name all nodes" in first_finding(doctor(names[0]), "address-changed").fix
            finding = first_finding(doctor(*names), "address-changed")
            assert f"looks for this node at {old_ips[0]}" in finding.evidence
            run_fix(finding)
            until(lambda: cluster_ok(a) and cluster_ok(b), seconds=30)
            until(lambda: not doctor(*names).of("address-changed"))

    def suspects_its_peer(server: Server) -> bool:
        return int(server.client().execute_command("CLUSTER INFO")["cluster_slots_pfail"]) > 0

    def start_nodes(stack: ExitStack, addresses: tuple[str, ...]) -> list[Server]:
        return [
            stack.enter_context(server_at(newest, tmp_path / str(port), address, CLUSTER_CONFIG, port))
            for address, port in zip(addresses, ports, strict=True)
        ]

    in_public_network(body, *old_ips, *new_ips)


@needs_network
@pytest.mark.report("https://github.com/bitnami/containers/issues/2967")
def test_new_address_of_a_primary_is_diagnosed(binary: Binary, tmp_path: Path) -> None:
    """The replica and the Sentinel still use the old address."""
    port, replica_port = free_port(), free_port()

    def body() -> None:
        with ExitStack() as stack:
            config = "save 3600 1\nrepl-diskless-sync-delay 0\n"
            with server_at(binary, tmp_path / "a", "10.1.0.1", config, port) as primary:
                replica_config = f"replicaof 10.1.0.1 {port}\n"
                replica = stack.enter_context(
                    server_at(binary, tmp_path / "b", "10.1.0.2", replica_config, replica_port)
                )
                sentinel_config = f"sentinel monitor shop 10.1.0.1 {port} 1\n"
                sentinel = stack.enter_context(
                    running(binary, tmp_path / "s", sentinel_config, sentinel=True)
                )
                until(lambda: sentinel.client().sentinel_slaves("shop"), seconds=30)
                primary.client().set("k", "v")
                until(lambda: replica.client().get("k"))
            stack.enter_context(server_at(binary, tmp_path / "a", "10.1.0.11", config, port))
            until(lambda: not linked(replica))
            targets = (sentinel, f"10.1.0.2:{replica_port}", f"10.1.0.11:{port}")
            run_fix(first_finding(doctor(*targets), "address-changed"))
            until(lambda: linked(replica))
            until(lambda: sentinel.client().sentinel_master("shop")["ip"] == "10.1.0.11")
            assert not doctor(*targets).of("address-changed")

    in_public_network(body, "10.1.0.1", "10.1.0.2", "10.1.0.11")


@needs_network
@pytest.mark.report("https://github.com/redis/redis/issues/6858")
def test_primary_that_listens_only_on_loopback_is_diagnosed(binary: Binary, tmp_path: Path) -> None:
    """Distribution packages listen only on loopback by default."""

    def body() -> None:
        with running(binary, tmp_path / "a", f"requirepass {STRONG}\n") as primary:
            config = f"replicaof 10.1.0.1 {primary.port}\n"
            port = free_port()
            with server_at(binary, tmp_path / "b", "10.1.0.2", config, port, STRONG) as replica:
                diagnose = partial(doctor, f"10.1.0.2:{port}", password=STRONG)
                finding = first_finding(diagnose(), "host-down")
                assert "listens only on 127.0.0.1" in finding.evidence
                run_fix(finding, auth=STRONG)
                until(lambda: linked(replica, STRONG), seconds=30)
                assert not diagnose().of("host-down")

    in_public_network(body, "10.1.0.1", "10.1.0.2")


@needs_network
@pytest.mark.report("https://github.com/redis/redis/issues/12455")
def test_primary_in_protected_mode_is_diagnosed(binary: Binary, tmp_path: Path) -> None:
    """The primary has no password, and its replica is on another host."""

    def body() -> None:
        with running(binary, tmp_path / "a", "bind 127.0.0.1 10.1.0.1\n") as primary:
            config, port = f"replicaof 10.1.0.1 {primary.port}\n", free_port()
            with server_at(binary, tmp_path / "b", "10.1.0.2", config, port) as replica:
                until(lambda: "DENIED" in replica.log or "protected" in replica.log)
                run_fix(first_finding(doctor(f"10.1.0.2:{port}"), "server-refuses"))
                until(lambda: linked(replica), seconds=30)

    in_public_network(body, "10.1.0.1", "10.1.0.2")


@pytest.mark.report("https://github.com/redis/redis/issues/4799")
@pytest.mark.report("https://github.com/redis/redis/issues/5410")
def test_sentinels_with_an_old_password_are_diagnosed(binary: Binary, tmp_path: Path) -> None:
    config = f"requirepass {STRONG}\nmasterauth {STRONG}\n"
    with (
        replicated(binary, tmp_path, primary=config, replicas=(config,), password=STRONG) as (primary, _),
        three_sentinels(
            binary, tmp_path, primary, down_after=2000, extra=f"sentinel auth-pass shop {STRONG}\n"
        ) as sentinels,
    ):
        until(lambda: all(s.client().sentinel_slaves("shop") for s in sentinels), seconds=30)
        for sentinel in sentinels:
            sentinel.client().execute_command("SENTINEL", "SET", "shop", "auth-pass", "old")
        diagnose = partial(doctor, f"sentinel://127.0.0.1:{sentinels[0].port}/shop", password=STRONG)
        until(lambda: diagnose().findings[0].rule == "replication-auth")
        until(lambda: all(s.client().sentinel_master("shop")["is_sdown"] for s in sentinels))
        run_fix(first_finding(diagnose(), "replication-auth"), auth=STRONG)
        until(lambda: not diagnose().of("replication-auth"))
        until(lambda: not any(s.client().sentinel_master("shop")["is_sdown"] for s in sentinels))


@pytest.mark.report("https://github.com/redis/redis/issues/13185")
def test_sentinels_in_tilt_mode_are_diagnosed(binary: Binary, tmp_path: Path) -> None:
    """The Sentinels were paused for more than two seconds, as when a virtual machine is migrated."""
    with (
        replicated(binary, tmp_path) as (primary, _),
        three_sentinels(binary, tmp_path, primary, down_after=1000) as sentinels,
    ):
        for sentinel in sentinels:
            sentinel.process.send_signal(signal.SIGSTOP)
        time.sleep(2.5)
        for sentinel in sentinels:
            sentinel.process.send_signal(signal.SIGCONT)
        until(lambda: all(s.client().info("sentinel")["sentinel_tilt"] for s in sentinels))
        finding = doctor(f"sentinel://127.0.0.1:{sentinels[0].port}/shop").findings[0]
        assert finding.rule == "failover-blocked"
        assert "TILT mode" in finding.evidence


@pytest.mark.report("https://github.com/redis/redis/issues/8786")
def test_stale_entries_of_recreated_sentinels_are_diagnosed(binary: Binary, tmp_path: Path) -> None:
    """Former Sentinels count as voters until the others forget them."""
    with (
        replicated(binary, tmp_path) as (primary, _),
        three_sentinels(binary, tmp_path, primary) as (survivor, *recreated),
        ExitStack() as stack,
    ):
        config = (survivor.folder / "sentinel.conf").read_text()
        monitor_line = next(line for line in config.splitlines() if line.startswith("sentinel monitor"))
        for sentinel in recreated:
            sentinel.process.kill()
            sentinel.process.wait()
            stack.enter_context(running(binary, sentinel.folder / "new", f"{monitor_line}\n", sentinel=True))
        list_other_sentinels = survivor.client().sentinel_sentinels
        until(lambda: len(list_other_sentinels("shop")) == 4, seconds=30)
        diagnose = partial(doctor, f"sentinel://127.0.0.1:{survivor.port}/shop")
        until(lambda: diagnose().findings[0].rule == "host-down")
        finding = first_finding(diagnose(), "host-down")
        assert "Writes: working." in finding.evidence
        run_fix(finding)
        until(lambda: len(list_other_sentinels("shop")) == 2, seconds=30)
        until(lambda: not diagnose().of("host-down"), seconds=30)


@pytest.mark.report("https://github.com/aprice-/redisclustercompose/issues/9")
def test_cluster_that_was_never_created_is_diagnosed(binary: Binary, tmp_path: Path) -> None:
    """The same happens if containers without volumes are recreated."""
    with ExitStack() as stack:
        nodes = [stack.enter_context(running(binary, tmp_path / name, CLUSTER_CONFIG)) for name in "abc"]
        assert "with all nodes" in first_finding(doctor(nodes[0]), "slots-uncovered").fix
        run_fix(with_yes(first_finding(doctor(*nodes), "slots-uncovered")))
        until(lambda: all(map(cluster_ok, nodes)), seconds=30)
        assert not doctor(*nodes).of("slots-uncovered")


@pytest.mark.skipif(bool(cgroups.why_missing("memory")), reason=cgroups.why_missing("memory"))
@pytest.mark.skipif(cgroups.in_namespace(), reason="in a cgroup namespace, the kernel logs other paths")
@pytest.mark.report("https://github.com/redis/redis/issues/4743")
@pytest.mark.report("https://github.com/redis/redis/issues/2174")
def test_server_killed_for_lack_of_memory_is_diagnosed(binary: Binary, tmp_path: Path) -> None:
    with cgroups.limited("memory") as group:
        group.limit_memory(60 << 20)
        with running(binary, tmp_path) as server, suppress(redis.ConnectionError):
            group.add(server.process.pid)
            assert not doctor(server).of("oom-killed")
            for key in range(100):
                server.client().set(key, os.urandom(1_000_000))
        assert server.process.wait(60) == -signal.SIGKILL
        with running(binary, tmp_path, port=server.port) as restarted:
            group.add(restarted.process.pid)  # simulates a restarted unit
            finding = first_finding(doctor(restarted), "oom-killed")
            assert "the host had no memory left" in finding.evidence
            run_fix(finding)
            assert restarted.client().config_get("maxmemory")["maxmemory"] != "0"
            assert doctor(restarted).only("oom-killed").severity == "info"


@pytest.mark.skipif(shutil.which("strace") is None, reason="strace makes fsync slow")
@pytest.mark.report("https://github.com/redis/redis/issues/641")
@pytest.mark.report("https://github.com/redis/redis/issues/10287")
def test_slow_disk_is_diagnosed(binary: Binary, tmp_path: Path) -> None:
    with running(binary, tmp_path, "appendonly yes\n") as server:
        client = server.client(socket_timeout=60)
        command = ["strace", "-f", "-qq", "-o", "/dev/null", "-e", "trace=fsync,fdatasync"]
        command += ["-e", "inject=fsync,fdatasync:delay_enter=4000000", "-p", str(server.process.pid)]
        with subprocess.Popen(command) as strace:
            try:
                until(
                    lambda: client.set("k", "v") and client.info("persistence")["aof_delayed_fsync"] > 2,
                    seconds=60,
                )
            finally:
                strace.terminate()
        diagnosis = doctor(server)
        finding = diagnosis.only("disk-slow")
        assert not [f for f in diagnosis.findings if f.severity == "error"]
        assert "more than 2 s for an fsync" in finding.evidence
        run_fix(finding)
        assert not doctor(server).of("disk-slow")


@pytest.mark.report("https://github.com/redis/redis/issues/3304")
@pytest.mark.report("https://github.com/redis/redis/issues/5088")
def test_flushall_is_diagnosed_and_the_fix_forbids_it(binary: Binary, tmp_path: Path) -> None:
    with running(binary, tmp_path) as server:
        client = server.client()
        client.set("k", "v")
        assert not doctor(server).of("data-flushed")
        client.flushall()
        finding = first_finding(doctor(server), "data-flushed")
        assert re.search(r"FLUSHALL [\d.]+ s ago from 127\.0\.0\.1", finding.evidence)
        run_fix(finding)
        server.client().set("k", "v")
        with pytest.raises(redis.exceptions.NoPermissionError):
            client.flushall()
        assert doctor(server).only("data-flushed").severity == "info"


@pytest.mark.report("https://github.com/redis/redis/issues/1886")
def test_killed_snapshot_process_is_diagnosed(binary: Binary, tmp_path: Path) -> None:
    """The kernel kills the snapshot process when memory is full. The server then refuses writes."""
    with running(binary, tmp_path, "save 60 1000\nrdb-key-save-delay 10000000\n") as server:
        client = server.client()
        client.set("k", "v")
        client.bgsave()
        children = Path(f"/proc/{server.process.pid}/task/{server.process.pid}/children")
        (child,) = until(lambda: children.read_text().split())
        os.kill(int(child), signal.SIGKILL)
        until(lambda: client.info("persistence")["rdb_last_bgsave_status"] == "err")
        with pytest.raises(redis.ResponseError, match="MISCONF"):
            client.set("k", "v")
        client.config_set("rdb-key-save-delay", 0)
        finding = first_finding(doctor(server), "persistence-failing")
        assert "terminated by signal 9" in finding.evidence
        run_fix(finding)
        until(lambda: not doctor(server).of("persistence-failing"))
        assert client.set("k", "v")


def test_writes_blocked_by_client_pause_are_diagnosed(newest: Binary, tmp_path: Path) -> None:
    with running(newest, tmp_path) as server:
        server.client().execute_command("CLIENT", "PAUSE", 600_000, "WRITE")
        run_fix(first_finding(doctor(server), "server-refuses"))
        assert server.client().set("k", "v")
        assert not doctor(server).of("server-refuses")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Fleet]:
    with fleet(available()[0], tmp_path_factory.mktemp("cluster"), timeout=5000) as cluster:
        yield cluster


class TestApplications:
    """Application errors while the servers are healthy."""

    def error_evidence(self, *targets: Server, **access: Any) -> list[str]:
        return [f.evidence for f in doctor(*targets, **access).of("application-errors")]

    @pytest.mark.report("https://github.com/redis/ioredis/issues/101")
    def test_crossslot_errors_are_reported(self, cluster: Fleet) -> None:
        client = cluster.primaries[0].client()
        assert not self.error_evidence(*cluster.primaries)
        for _ in range(20):
            with pytest.raises(redis.ResponseError, match="same slot"):
                client.mset({"a": 1, "b": 2})
        (evidence,) = self.error_evidence(*cluster.primaries)
        assert evidence.startswith("CROSSSLOT: 20 commands")
        client.config_resetstat()

    @pytest.mark.report("https://github.com/redis/ioredis/issues/1606")
    def test_client_without_cluster_support_is_reported(self, cluster: Fleet) -> None:
        client = cluster.primaries[0].client()
        client.config_resetstat()
        for key in range(300):
            with suppress(redis.ResponseError):
                client.set(key, 1)
        (evidence,) = self.error_evidence(*cluster.primaries)
        assert evidence.startswith("MOVED: ")
        client.config_resetstat()

    def test_followed_redirects_are_not_reported(self, cluster: Fleet) -> None:
        cluster.send_to_all("CONFIG", "RESETSTAT")
        run_lines([f"seq 100 | sed 's/.*/SET k& v/' | redis-cli -c -p {cluster.primaries[0].port}"])
        assert not self.error_evidence(*cluster.primaries)

    def test_logins_with_an_old_password_are_reported(self, binary: Binary, tmp_path: Path) -> None:
        with running(binary, tmp_path, f"requirepass {STRONG}\n") as server:
            assert not self.error_evidence(server, password=STRONG)
            for _ in range(20):
                with suppress(redis.RedisError):
                    server.client(password="old").ping()
            (evidence,) = self.error_evidence(server, password=STRONG)
            assert "user default, from 127.0.0.1 (ACL LOG)" in evidence

    @pytest.mark.report("https://github.com/redis/redis/issues/3893")
    def test_slow_subscriber_is_reported(self, newest: Binary, tmp_path: Path) -> None:
        with running(newest, tmp_path, "client-output-buffer-limit pubsub 1mb 1mb 1\n") as server:
            with socket.socket() as subscriber:
                subscriber.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
                subscriber.connect(("127.0.0.1", server.port))
                subscriber.sendall(b"SUBSCRIBE news\r\n")
                publish = partial(server.client().publish, "news", "x" * 10_000)
                until(publish)
                until(lambda: not all(publish() for _ in range(100)), what="the disconnection")
            finding = doctor(server).only("application-errors")
            run_fix(finding)
            limits = server.client().config_get("client-output-buffer-limit")["client-output-buffer-limit"]
            assert "pubsub 134217728" in limits

    @pytest.mark.report("https://github.com/joeferner/redis-commander/issues/97")
    def test_keys_command_that_blocks_other_clients_is_reported(self, binary: Binary, tmp_path: Path) -> None:
        with running(binary, tmp_path) as server:
            server.client(socket_timeout=60).eval(
                "for i = 1, 200000 do redis.call('SET', 'key:' .. i, i) end", 0
            )
            server.client().execute_command("SLOWLOG", "RESET")
            stop = threading.Event()
            thread = threading.Thread(target=self.repeat_keys_command, args=(server, stop))
            thread.start()
            try:
                (finding,) = until(lambda: doctor(server).of("slow-commands"), seconds=30)
                run_fix(finding)
                thread.join(60)  # the thread ends when its next KEYS is refused
                assert not thread.is_alive()
            finally:
                stop.set()
                thread.join()
            server.client().execute_command("SLOWLOG", "RESET")
            assert not doctor(server).of("slow-commands")

    def repeat_keys_command(self, server: Server, stop: threading.Event) -> None:
        client = server.client(socket_timeout=60)
        with suppress(redis.ResponseError):
            while not stop.is_set():
                client.keys("*nothing*")
