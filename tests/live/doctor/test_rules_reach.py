"""Reachability rules. Each test breaks a deployment of real servers, checks the finding, and applies its fix."""

from __future__ import annotations

import signal
import socket
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.live.deployments import REMOTE_ACCESS, clustered, linked, one_sentinel, replicated
from tests.live.doctor.diagnosis import doctor, meanwhile
from tests.live.doctor.fixes import run_fix
from tests.live.netns import PUBLIC, in_public_network, needs_network
from tests.live.servers import Binary, Server, available, free_port, running, until

pytestmark = pytest.mark.live


@pytest.fixture
def binary() -> Binary:
    return available()[-1]


def test_replica_that_announces_loopback_is_an_error(binary: Binary, tmp_path: Path) -> None:
    replica_config = "replica-announce-ip 127.0.0.1\n"
    with replicated(binary, tmp_path, primary=REMOTE_ACCESS, replicas=(replica_config,)) as (
        primary,
        replica,
    ):
        finding = doctor(primary).only("announce-loopback")
        assert finding.severity == "error"
        assert f"127.0.0.1:{replica.port}" in finding.evidence
        assert "INFO replication" in finding.evidence
        assert "redkeep check" in finding.fix
        replica.client().config_set("replica-announce-ip", "203.0.113.7")
        primary.client().execute_command("CLIENT", "KILL", "TYPE", "replica")
        until(lambda: primary.client().info("replication").get("slave0", {}).get("ip") == "203.0.113.7")
        assert not doctor(primary).of("announce-loopback")


def test_announcing_loopback_is_fine_if_all_clients_are_local(binary: Binary, tmp_path: Path) -> None:
    with replicated(binary, tmp_path) as (primary, _):
        assert not doctor(primary).of("announce-loopback")


def test_sentinel_that_announces_a_loopback_primary_is_reported(binary: Binary, tmp_path: Path) -> None:
    with (
        running(binary, tmp_path / "p", REMOTE_ACCESS) as primary,
        one_sentinel(binary, tmp_path / "s", primary) as sentinel,
    ):
        finding = doctor(f"sentinel://127.0.0.1:{sentinel.port}/shop").only("announce-loopback")
        assert f"SENTINEL GET-MASTER-ADDR-BY-NAME shop of 127.0.0.1:{sentinel.port}" in finding.evidence
        assert "SENTINEL REMOVE" not in finding.fix
        client = sentinel.client()
        client.execute_command("SENTINEL", "REMOVE", "shop")
        client.execute_command("SENTINEL", "MONITOR", "shop", "203.0.113.7", primary.port, 1)
        assert not doctor(f"sentinel://127.0.0.1:{sentinel.port}/shop", primary).of("announce-loopback")


def test_unknown_endpoint_is_fine_but_a_missing_hostname_is_reported(binary: Binary, tmp_path: Path) -> None:
    """With unknown-endpoint, clients keep using the address they connected to, such as that of a load balancer."""
    setting = "cluster-preferred-endpoint-type"
    with clustered(binary, tmp_path, extra=f"{REMOTE_ACCESS}{setting} unknown-endpoint\n") as (a, b):
        diagnosis = doctor(a)
        assert not diagnosis.of("announce-loopback") + diagnosis.of("announce-unroutable"), diagnosis.summary
        for server in (a, b):
            server.client().config_set(setting, "hostname")
        assert doctor(a).of("announce-loopback")


def test_announced_port_that_refuses_connections_is_reported(binary: Binary, tmp_path: Path) -> None:
    with clustered(binary, tmp_path) as (a, b):
        assert not doctor(a).of("announce-unroutable")
        unused_port = free_port()
        config_set(b, "cluster-announce-port", unused_port)
        until(lambda: str(unused_port) in str(a.client().execute_command("CLUSTER", "SLOTS")))
        finding = doctor(a, b).only("announce-unroutable")
        assert f"127.0.0.1:{unused_port} (CLUSTER SLOTS of" in finding.evidence
        assert "connection refused" in finding.evidence
        config_set(b, "cluster-announce-port", 0)
        until(lambda: str(unused_port) not in str(a.client().execute_command("CLUSTER", "SLOTS")))
        assert not doctor(a, b).of("announce-unroutable")


def test_announced_port_of_another_server_is_reported(binary: Binary, tmp_path: Path) -> None:
    with clustered(binary, tmp_path) as (a, b), running(binary, tmp_path / "c") as other_server:
        config_set(b, "cluster-announce-port", other_server.port)
        until(lambda: str(other_server.port) in str(a.client().execute_command("CLUSTER", "SLOTS")))
        finding = doctor(a, b).only("announce-unroutable")
        assert "another server answers there" in finding.evidence
        assert other_server.client().info("server")["run_id"][:12] in finding.evidence


def config_set(server: Server, setting: str, value: int | str) -> None:
    server.client().config_set(setting, value)


def test_replica_still_listed_under_its_old_address_is_reported(binary: Binary, tmp_path: Path) -> None:
    with replicated(binary, tmp_path) as (primary, replica):
        assert not doctor(primary).of("announce-differs")
        replica.client().config_set("replica-announce-ip", "127.0.0.2")
        finding = doctor(primary).only("announce-differs")
        assert finding.severity == "warning"
        assert "replica-announce-ip is 127.0.0.2" in finding.evidence
        assert f"127.0.0.1:{replica.port}" in finding.evidence
        run_fix(finding)
        until(lambda: primary.client().info("replication").get("slave0", {}).get("ip") == "127.0.0.2")
        assert not doctor(primary).of("announce-differs")


def test_unreachable_cluster_bus_port_is_reported(binary: Binary, tmp_path: Path) -> None:
    with clustered(binary, tmp_path) as (a, b):
        assert not doctor(a).of("bus-unreachable")
        config_set(b, "cluster-announce-bus-port", free_port())
        until(lambda: "disconnected" in a.client().execute_command("CLUSTER", "NODES").__str__())
        finding = doctor(a).only("bus-unreachable")
        assert "link disconnected in its CLUSTER NODES" in finding.evidence
        assert finding.subject == f"127.0.0.1:{b.port}"
        config_set(b, "cluster-announce-bus-port", 0)
        until(lambda: not doctor(a).of("bus-unreachable"), seconds=30)


def test_dead_replica_that_a_sentinel_still_lists_is_reported(binary: Binary, tmp_path: Path) -> None:
    with (
        replicated(binary, tmp_path) as (primary, replica),
        one_sentinel(binary, tmp_path / "s", primary) as sentinel,
    ):
        target = f"sentinel://127.0.0.1:{sentinel.port}/shop"
        until(lambda: sentinel.client().sentinel_slaves("shop"), seconds=30, what="the replica is known")
        assert not doctor(target).of("sentinel-ghost")
        replica.process.kill()
        replica.process.wait(60)
        until(lambda: sentinel.client().sentinel_slaves("shop")[0]["is_sdown"], seconds=30)
        finding = doctor(target).only("sentinel-ghost")
        assert finding.subject == f"replica 127.0.0.1:{replica.port}"
        assert "gone" in finding.evidence
        assert "SENTINEL REPLICAS shop" in finding.evidence
        assert f"start the server at 127.0.0.1:{replica.port}" in finding.fix
        with running(binary, replica.folder, f"replicaof 127.0.0.1 {primary.port}\n", port=replica.port):
            until(lambda: not doctor(target).of("sentinel-ghost"), seconds=30)


def test_two_replicas_that_announce_one_address_are_an_error(binary: Binary, tmp_path: Path) -> None:
    same_address = f"replica-announce-ip 127.0.0.1\nreplica-announce-port {free_port()}\n"
    with replicated(binary, tmp_path, replicas=(same_address, same_address)) as (primary, first, _):
        finding = doctor(primary).only("announce-shared")
        assert finding.severity == "error"
        assert "lists it twice" in finding.evidence
        first.client().config_set("replica-announce-port", first.port)
        primary.client().execute_command("CLIENT", "KILL", "TYPE", "replica")
        until(lambda: replica_ports(primary) >= {first.port} and len(replica_ports(primary)) == 2)
        assert not doctor(primary).of("announce-shared")


def replica_ports(primary: Server) -> set[int]:
    info: dict[str, Any] = primary.client().info("replication")
    return {v["port"] for k, v in info.items() if k.startswith("slave") and isinstance(v, dict)}


def test_disabled_tcp_keepalive_is_reported(binary: Binary, tmp_path: Path) -> None:
    with running(binary, tmp_path, "tcp-keepalive 0\n") as server:
        finding = doctor(server).only("keepalive-off")
        assert "tcp-keepalive 0" in finding.evidence
        assert f"-p {server.port} CONFIG SET tcp-keepalive 60" in finding.fix
        server.client().config_set("tcp-keepalive", 60)
        assert not doctor(server).of("keepalive-off")


def test_replica_of_a_replica_is_reported(binary: Binary, tmp_path: Path) -> None:
    with replicated(binary, tmp_path, replicas=("", "")) as (primary, first, second):
        assert not doctor(primary).of("wrong-primary")
        second.client().replicaof("127.0.0.1", first.port)
        until(partial(linked, second))
        finding = doctor(primary, second).only("wrong-primary")
        assert finding.subject == f"127.0.0.1:{second.port}"
        names = " -> ".join(f"127.0.0.1:{s.port}" for s in (second, first, primary))
        assert f"follows a replica: {names}" in finding.evidence
        assert f"REPLICAOF 127.0.0.1 {primary.port}" in finding.fix
        run_fix(finding)
        until(partial(linked, second))
        assert not doctor(primary, second).of("wrong-primary")


def test_replication_loop_is_reported_once(binary: Binary, tmp_path: Path) -> None:
    with replicated(binary, tmp_path) as (primary, replica):
        primary.client().replicaof("127.0.0.1", replica.port)
        with meanwhile(partial(primary.client().set, "a", 1), times=20):
            diagnosis = doctor(primary)
        assert diagnosis.only("server-refuses").cause.startswith("wrong-primary")
        findings = diagnosis.of("wrong-primary")
        assert len(findings) == 1
        assert all("in a loop" in f.evidence for f in findings)
        run_fix(findings[0])
        until(lambda: not doctor(primary, replica).of("wrong-primary"), seconds=30)
        follower = next(s for s in (primary, replica) if s.client().role()[0] == "slave")
        until(partial(linked, follower), seconds=30)


def test_replica_of_an_unmonitored_primary_is_reported(binary: Binary, tmp_path: Path) -> None:
    with (
        running(binary, tmp_path / "right") as monitored,
        replicated(binary, tmp_path / "wrong") as (unmonitored, replica),
        one_sentinel(binary, tmp_path / "s", monitored) as sentinel,
    ):
        targets = (f"sentinel://127.0.0.1:{sentinel.port}/shop", f"127.0.0.1:{replica.port}")
        finding = doctor(*targets).only("wrong-primary")
        assert f"follows 127.0.0.1:{unmonitored.port}" in finding.evidence
        assert f"Sentinels monitor 127.0.0.1:{monitored.port}" in finding.evidence
        replica.client().replicaof("127.0.0.1", monitored.port)
        until(partial(linked, replica))
        assert not doctor(*targets).of("wrong-primary")


def test_primary_that_sentinels_list_as_a_replica_is_reported(binary: Binary, tmp_path: Path) -> None:
    """Sentinels need some seconds to make the server a replica again, and longer if it refuses their commands."""
    with (
        replicated(binary, tmp_path) as (primary, replica),
        one_sentinel(binary, tmp_path / "s", primary) as sentinel,
    ):
        client = sentinel.client()
        until(lambda: client.execute_command("SENTINEL", "REPLICAS", "shop"), what="the replica")
        target = f"sentinel://127.0.0.1:{sentinel.port}/shop"
        assert not doctor(target).of("wrong-primary")
        replica.client().replicaof("NO", "ONE")
        finding = doctor(target).only("wrong-primary")
        assert finding.subject == f"127.0.0.1:{replica.port}"
        assert f"as a replica of shop at 127.0.0.1:{primary.port} (SENTINEL REPLICAS)" in finding.evidence
        assert f"REPLICAOF 127.0.0.1 {primary.port}" in finding.fix
        replica.client().replicaof("127.0.0.1", primary.port)
        until(partial(linked, replica))
        assert not doctor(target).of("wrong-primary")


def test_name_that_resolves_to_loopback_counts_as_local(binary: Binary, tmp_path: Path) -> None:
    """Debian resolves the machine's name to 127.0.1.1. The test uses 127.0.0.1 as an integer, which resolves
    everywhere.
    """
    name = str(int.from_bytes(socket.inet_aton("127.0.0.1")))
    with replicated(binary, tmp_path) as (primary, _):
        diagnosis = doctor(f"{name}:{primary.port}")
        assert diagnosis.checked.servers == 2
        assert (
            not diagnosis.of("no-password")
            + diagnosis.of("announce-loopback")
            + diagnosis.of("public-exposure")
        ), diagnosis.summary


@needs_network
def test_name_that_resolves_to_a_public_address_counts_as_public(binary: Binary, tmp_path: Path) -> None:
    def body() -> None:
        name = str(int.from_bytes(socket.inet_aton(PUBLIC)))
        with running(binary, tmp_path, f"bind 127.0.0.1 {PUBLIC}\nprotected-mode no\n") as server:
            assert doctor(f"{name}:{server.port}").only("public-exposure").subject == f"{name}:{server.port}"

    in_public_network(body)


def test_hung_cluster_node_is_reported_as_unroutable(binary: Binary, tmp_path: Path) -> None:
    """The node's port accepts connections, so redirected clients wait. This is not a sign of an intrusion."""
    with clustered(binary, tmp_path, extra="cluster-node-timeout 60000\n") as (healthy, hung):
        hung.process.send_signal(signal.SIGSTOP)
        try:
            diagnosis = doctor(healthy)
            finding = diagnosis.only("announce-unroutable")
            assert f"127.0.0.1:{hung.port}" in finding.subject
            assert "from here: it accepts connections but does not answer" in finding.evidence
            assert "check the server process" in finding.fix
            assert not diagnosis.of("signs-of-intrusion")
        finally:
            hung.process.send_signal(signal.SIGCONT)
        until(lambda: not doctor(healthy).of("announce-unroutable"), seconds=60)


@needs_network
def test_loopback_announced_by_a_public_server_is_reported(binary: Binary, tmp_path: Path) -> None:
    """The check seems to run on another machine, so it must not connect to the announced loopback address."""

    def body() -> None:
        config = f"bind 127.0.0.1 {PUBLIC}\nprotected-mode no\n"
        replica_config = "replica-announce-ip 127.0.0.1\n"
        with replicated(binary, tmp_path, primary=config, replicas=(replica_config,)) as (primary, replica):
            finding = doctor(f"{PUBLIC}:{primary.port}").only("announce-loopback")
            assert f"127.0.0.1:{replica.port}" in finding.evidence

    in_public_network(body)
