"""Failover rules. Each test breaks a deployment of real servers, checks the finding, and applies its fix."""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis

from redkeep.model.finding import Finding
from redkeep.planning.hostfiles.acl import HELLO
from tests.live.deployments import one_sentinel, replicated
from tests.live.doctor.diagnosis import doctor
from tests.live.doctor.fixes import run_fix
from tests.live.doctor.test_rules_resync import NO_SYNC_DELAY
from tests.live.fleets import Fleet, findings_on_hosts, fleet, my_id, three_sentinels, wait_for_discovery
from tests.live.servers import Binary, Server, available, running, until

pytestmark = pytest.mark.live

STRONG_PASSWORD = "a4f09c1be77d4c55b12f8e02d9c3a6e1"
OTHER_PASSWORD = "0d7f61e5a8b94c2f9e33c7d1b6a2f480"


#: Use only one engine for the fixture `shop` or `cluster`.
shop_of_one_engine = pytest.mark.parametrize("shop", available()[:1], indirect=True, ids=str)
cluster_of_one_engine = pytest.mark.parametrize("cluster", available()[:1], indirect=True, ids=str)


def wait_for_link(replica: Server, **login: str) -> None:
    def up() -> bool:
        return bool(replica.client(**login).info("replication").get("master_link_status") == "up")

    until(up, what="the link")


def test_missing_or_wrong_masterauth_is_reported(binary: Binary, tmp_path: Path) -> None:
    """The password was set by hand. ``masterauth`` is missing or wrong on the primary, then wrong on the replica."""
    with replicated(binary, tmp_path) as (primary, replica):
        replica.client().config_set("masterauth", STRONG_PASSWORD)
        for server in (primary, replica):
            server.client().config_set("requirepass", STRONG_PASSWORD)
        login = {"password": STRONG_PASSWORD}

        finding = doctor(primary, password=STRONG_PASSWORD).only("primary-cannot-rejoin")
        assert finding.severity == "error"
        assert "masterauth is not set (CONFIG GET masterauth)" in finding.evidence
        assert f"127.0.0.1:{replica.port}, the next primary: it asks for a password" in finding.evidence
        assert f"-p {primary.port} CONFIG SET masterauth " in finding.fix
        primary.client(**login).config_set("masterauth", OTHER_PASSWORD)
        assert (
            "it expects a different password"
            in doctor(primary, **login).only("primary-cannot-rejoin").evidence
        )
        primary.client(**login).config_set("masterauth", STRONG_PASSWORD)
        healthy = doctor(primary, **login)
        assert not healthy.of("primary-cannot-rejoin")
        assert not healthy.of("replication-auth")

        replica.client(**login).config_set("masterauth", OTHER_PASSWORD)
        finding = doctor(primary, **login).only("replication-auth")
        assert finding.subject == f"127.0.0.1:{replica.port}"
        assert "it expects a different password (ACL LIST); the current link still works" in finding.evidence
        primary.client(**login).execute_command("CLIENT", "KILL", "TYPE", "replica")
        until(lambda: replica.client(**login).info("replication")["master_link_status"] == "down")
        diagnosis = doctor(primary, replica, **login)
        assert "the link is down" in diagnosis.only("replication-auth").evidence
        assert "it expects a different password" in diagnosis.only("replication-broken").evidence
        assert OTHER_PASSWORD not in str(diagnosis.findings)
        assert STRONG_PASSWORD not in str(diagnosis.findings)
        replica.client(**login).config_set("masterauth", STRONG_PASSWORD)
        wait_for_link(replica, **login)
        diagnosis = doctor(primary, replica, **login)
        assert not diagnosis.of("replication-auth")
        assert not diagnosis.of("replication-broken")


def test_replication_user_without_psync_is_reported(binary: Binary, tmp_path: Path) -> None:
    with replicated(binary, tmp_path) as (primary, replica):
        rules = ["ACL", "SETUSER", "copy", "on", f">{STRONG_PASSWORD}", "+ping", "+replconf"]
        primary.client().execute_command(*rules)
        replica.client().config_set("masterauth", STRONG_PASSWORD)
        replica.client().config_set("masteruser", "copy")
        finding = doctor(primary).only("replication-auth")
        assert "its user copy may not use psync (ACL LIST)" in finding.evidence
        assert "+psync" in finding.fix
        primary.client().execute_command(*rules, "+psync")
        assert not doctor(primary).of("replication-auth")


def test_lost_replica_and_broken_link_are_reported(any_binary: Binary, tmp_path: Path) -> None:
    with replicated(any_binary, tmp_path) as (primary, replica):
        assert not doctor(primary).of("no-replica")
        replica.process.kill()
        until(lambda: not primary.client().info("replication")["connected_slaves"])
        finding = doctor(primary).only("no-replica")
        assert finding.severity == "error"
        assert finding.evidence == "connected_slaves 0 (INFO replication)"
        assert f"REPLICAOF 127.0.0.1 {primary.port}" in finding.fix
        primary.client().config_set("maxmemory-policy", "allkeys-lru")
        assert doctor(primary).only("no-replica").severity == "info", "a cache needs no replica"
        with running(any_binary, tmp_path / "new") as new:
            new.client().execute_command("REPLICAOF", "127.0.0.1", primary.port)
            wait_for_link(new)
            diagnosis = doctor(primary)
            assert not diagnosis.of("no-replica")
            assert not diagnosis.of("replication-broken")

            finding = diagnosis.only("replication-not-persisted")
            assert finding.subject == f"127.0.0.1:{new.port}"
            assert f"its file has no replicaof ({tmp_path}/new/server.conf)" in finding.evidence
            assert f"-p {new.port} CONFIG REWRITE" in finding.fix
            new.client().config_rewrite()
            assert not doctor(primary).of("replication-not-persisted")

            primary.process.kill()
            primary.process.wait(60)
            until(lambda: new.client().info("replication")["master_link_status"] == "down")
            finding = doctor(new).only("replication-broken")
            assert "master_link_status down" in finding.evidence
            assert f"its primary 127.0.0.1:{primary.port}: no server listens there" in finding.evidence
            assert f"start the server at 127.0.0.1:{primary.port}" in finding.fix
            with running(any_binary, tmp_path / "again", NO_SYNC_DELAY, port=primary.port):
                wait_for_link(new)
                assert not doctor(new).of("replication-broken")


def test_replication_not_persisted_if_the_file_names_another_primary(
    any_binary: Binary, tmp_path: Path
) -> None:
    with (
        replicated(any_binary, tmp_path) as (primary, replica),
        running(any_binary, tmp_path / "other", NO_SYNC_DELAY) as other,
    ):
        replica.client().execute_command("REPLICAOF", "127.0.0.1", other.port)
        wait_for_link(replica)
        finding = doctor(replica).only("replication-not-persisted")
        assert f"its file says replicaof 127.0.0.1 {primary.port}, but it follows" in finding.evidence
        replica.client().config_rewrite()
        assert not doctor(replica).of("replication-not-persisted")


@contextmanager
def writing(server: Server, size: int) -> Iterator[None]:
    """A client writes values of ``size`` bytes, about every two milliseconds."""
    stop = threading.Event()

    def write() -> None:
        client = server.client()
        while not stop.wait(0.002):
            client.set("key", b"x" * size)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def test_backlog_too_small_for_the_write_rate_is_reported(binary: Binary, tmp_path: Path) -> None:
    small = "repl-backlog-size 64kb\n"
    with replicated(binary, tmp_path, primary=small, replicas=(small,)) as (primary, replica):
        assert not doctor(primary).of("backlog-too-small")
        with writing(primary, 2000):
            until(lambda: doctor(primary).of("backlog-too-small"), what="the server's own average")
            time.sleep(2)  # the average covers the last 1.6 s, and is still rising
            finding = doctor(primary).only("backlog-too-small")
            assert finding.severity == "warning"
            assert "repl-backlog-size 64.0 KiB holds" in finding.evidence
            assert "are written each second (INFO replication twice" in finding.evidence
            run_fix(finding)
            sizes = {
                s.client().config_get("repl-backlog-size")["repl-backlog-size"] for s in (primary, replica)
            }
            assert len(sizes) == 1
            assert not doctor(primary).of("backlog-too-small")


def test_lag_of_a_frozen_replica_is_reported(any_binary: Binary, tmp_path: Path) -> None:
    with replicated(any_binary, tmp_path) as (primary, replica):
        assert not doctor(primary).of("replication-lag")
        replica.process.send_signal(signal.SIGSTOP)
        try:
            for _ in range(4):
                primary.client().set("key", b"x" * 1024**2)
            until(lambda: primary.client().info("replication").get("slave0", {}).get("lag", 0) >= 2)
            finding = doctor(primary).only("replication-lag")
        finally:
            replica.process.send_signal(signal.SIGCONT)
        assert finding.severity == "warning"
        assert finding.subject == f"127.0.0.1:{replica.port}"
        assert f"4.0 MiB behind 127.0.0.1:{primary.port}" in finding.evidence
        assert finding.commands[0].endswith("SLOWLOG GET 10")
        until(lambda: not doctor(primary).of("replication-lag"))


def test_lag_under_writes_names_the_bandwidth_that_they_need(binary, tmp_path):
    with replicated(binary, tmp_path) as (primary, replica), ThreadPoolExecutor() as pool:
        client = primary.client()
        replica.process.send_signal(signal.SIGSTOP)
        try:
            client.set("key", bytes(40 * 1024**2))
            until(lambda: client.info("replication")["slave0"]["lag"] >= 2)
            report = pool.submit(doctor, primary)
            while not wait([report], 0.02).done:
                client.set("key", bytes(20_000))
        finally:
            replica.process.send_signal(signal.SIGCONT)
        assert "Mbit/s for each replica" in report.result().only("replication-lag").fix


def test_no_eligible_replica_if_all_have_priority_zero(binary: Binary, tmp_path: Path) -> None:
    priority_zero = "replica-priority 0\n"
    with replicated(binary, tmp_path, replicas=(priority_zero, priority_zero)) as (primary, first, _):
        finding = doctor(primary).only("no-eligible-replica")
        assert finding.severity == "error"
        assert finding.subject == f"127.0.0.1:{primary.port}"
        assert "replica-priority 0 (INFO replication)" in finding.evidence
        assert "CONFIG SET replica-priority 100" in finding.fix
        first.client().config_set("replica-priority", 100)
        assert not doctor(primary).of("no-eligible-replica")


# Sentinels


@pytest.fixture(scope="module", params=available(), ids=str)
def shop(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[tuple[tuple[Server, Server], tuple[Server, ...]]]:
    """A primary, its replica, and three Sentinels with quorum 2. Each test undoes its changes."""
    folder = tmp_path_factory.mktemp("shop")
    with (
        replicated(request.param, folder) as (primary, replica),
        three_sentinels(request.param, folder, primary) as sentinels,
    ):
        yield (primary, replica), sentinels


Shop = tuple[tuple[Server, Server], tuple[Server, ...]]


def sentinel_set(sentinels: tuple[Server, ...], option: str, value: object) -> None:
    for server in sentinels:
        server.client().execute_command("SENTINEL", "SET", "shop", option, value)


def test_healthy_sentinels_get_only_findings_about_the_shared_host(shop: Shop) -> None:
    prefixes = ("replication", "primary-", "quorum", "sentinels", "failover", "no-", "backlog", "colocated")
    (primary, _), sentinels = shop
    until(lambda: sentinels[0].client().sentinel_slaves("shop"), seconds=30)
    diagnosis = doctor(sentinels[0], primary)
    rules = {f.rule for f in diagnosis.findings if f.rule.startswith(prefixes) and f.severity != "info"}
    assert rules == {"sentinels-too-few", "colocated-replica"}, diagnosis.summary


@shop_of_one_engine
def test_quorum_too_low_and_too_high(shop: Shop) -> None:
    _, sentinels = shop
    for quorum, rule in ((1, "quorum-too-low"), (3, "quorum-too-high")):
        sentinel_set(sentinels, "quorum", quorum)
        finding = doctor(sentinels[0]).only(rule)
        assert finding.severity == "warning"
        assert finding.subject == "shop"
        assert f"quorum {quorum} at" in finding.evidence
        assert "there are 3 Sentinels, and a majority is 2" in finding.evidence
        run_fix(finding)
        assert not doctor(sentinels[0]).of(rule)


@shop_of_one_engine
def test_two_of_three_sentinels_on_one_host_are_reported(shop: Shop) -> None:
    (primary, replica), sentinels = shop
    placement = {s.port: (f"host-{i}", "") for i, s in enumerate(sentinels)}
    placement |= {primary.port: ("host-0", ""), replica.port: ("host-1", "")}
    assert "sentinels-too-few" not in {f.rule for f in findings_on_hosts(sentinels, placement)}
    placement[sentinels[1].port] = ("host-0", "")
    (finding,) = (f for f in findings_on_hosts(sentinels, placement) if f.rule == "sentinels-too-few")
    assert finding.severity == "error"
    assert "2 of 3 Sentinels are on host host-0, and 2 must agree" in finding.evidence
    assert f"sentinel monitor shop 127.0.0.1 {primary.port} 2" in finding.fix


def test_two_sentinels_are_too_few(any_binary: Binary, tmp_path: Path) -> None:
    with (
        running(any_binary, tmp_path / "p") as primary,
        three_sentinels(any_binary, tmp_path, primary, count=2) as sentinels,
    ):
        finding = doctor(sentinels[0]).only("sentinels-too-few")
        assert finding.evidence.startswith("2 Sentinels: ")
        config = f"{finding.fix.split('each with: ')[1]}\n"
        with running(any_binary, tmp_path / "third", config, sentinel=True) as third:
            all_sentinels = (*sentinels, third)
            wait_for_discovery(all_sentinels)
            placement = {s.port: (f"host-{i}", "") for i, s in enumerate(all_sentinels)}
            placement[primary.port] = ("host-0", "")
            assert "sentinels-too-few" not in {f.rule for f in findings_on_hosts(all_sentinels, placement)}


def test_sentinels_disagree_on_quorum_and_password(shop: Shop, tmp_path: Path) -> None:
    _, sentinels = shop
    assert not doctor(sentinels[0]).of("sentinels-disagree")
    sentinels[2].client().execute_command("SENTINEL", "SET", "shop", "quorum", 3)
    sentinels[1].client().execute_command("SENTINEL", "SET", "shop", "auth-pass", STRONG_PASSWORD)
    diagnosis = doctor(sentinels[0])
    finding = diagnosis.only("sentinels-disagree")
    assert finding.severity == "error"
    assert f"3 by 127.0.0.1:{sentinels[2].port} (SENTINEL MASTER)" in finding.evidence
    assert f"for 127.0.0.1:{sentinels[1].port}" in finding.evidence.split("auth-pass differs")[1]
    assert "none for 127.0.0.1:" in finding.evidence
    assert STRONG_PASSWORD not in diagnosis.summary
    assert f"-p {sentinels[2].port} SENTINEL SET shop quorum 2" in finding.fix
    sentinel_set(sentinels, "quorum", 2)
    assert "quorum" not in doctor(sentinels[0]).only("sentinels-disagree").evidence
    sentinel_set(sentinels, "auth-pass", STRONG_PASSWORD)
    assert not doctor(sentinels[0]).of("sentinels-disagree")
    sentinel_set(sentinels, "auth-pass", "")


def test_sentinels_disagree_on_the_primary(any_binary: Binary, tmp_path: Path) -> None:
    with (
        running(any_binary, tmp_path / "p") as primary,
        running(any_binary, tmp_path / "other") as other,
        three_sentinels(any_binary, tmp_path, primary, count=2) as (first, second),
    ):
        client = second.client()
        client.execute_command("SENTINEL", "REMOVE", "shop")
        client.execute_command("SENTINEL", "MONITOR", "shop", "127.0.0.1", other.port, 2)
        finding = doctor(first, second).only("sentinels-disagree")
        assert f"primary: 127.0.0.1:{primary.port} by 127.0.0.1:{first.port}" in finding.evidence
        assert f"127.0.0.1:{other.port} by 127.0.0.1:{second.port}" in finding.evidence
        assert f"127.0.0.1:{other.port} has 0 keys" in finding.fix
        assert not finding.commands
        client.execute_command("SENTINEL", "REMOVE", "shop")
        client.execute_command("SENTINEL", "MONITOR", "shop", "127.0.0.1", primary.port, 2)
        assert not doctor(first, second).of("sentinels-disagree")


def test_quorum_is_unreachable_if_two_sentinels_are_frozen(any_binary: Binary, tmp_path: Path) -> None:
    with (
        running(any_binary, tmp_path / "p") as primary,
        three_sentinels(any_binary, tmp_path, primary, down_after=500) as (first, *others),
    ):
        assert not doctor(first).of("quorum-unreachable")
        for server in others:
            server.process.send_signal(signal.SIGSTOP)
        try:
            until(lambda: all(s["is_sdown"] for s in first.client().sentinel_sentinels("shop")), seconds=30)
            finding = doctor(first).only("quorum-unreachable")
        finally:
            for server in others:
                server.process.send_signal(signal.SIGCONT)
        assert finding.severity == "error"
        assert "1 of 3 Sentinels are up, quorum 2, majority 2; seen as down: " in finding.evidence
        assert f"-p {first.port} SENTINEL CKQUORUM shop" in finding.fix
        until(lambda: not doctor(first).of("quorum-unreachable"))


def test_sentinel_epoch_at_its_maximum_is_reported(binary: Binary, tmp_path: Path) -> None:
    epoch = 2**64 - 1
    with running(binary, tmp_path / "p") as primary:
        with one_sentinel(binary, tmp_path, primary) as sentinel:
            message = f"127.0.0.1,1,{1:040x},{epoch},shop,127.0.0.1,{primary.port},{epoch}"
            until(lambda: primary.client().publish(HELLO, message), what="a Sentinel that listens")
            findings = until(lambda: doctor(sentinel).of("sentinel-epoch"))
            assert f"config-epoch {epoch} " in findings[0].evidence
        with one_sentinel(binary, tmp_path, primary) as sentinel:  # with a new configuration file
            assert not doctor(sentinel).of("sentinel-epoch")


def test_sentinels_that_cannot_log_in_are_reported(shop: Shop) -> None:
    (primary, replica), sentinels = shop
    replica.client().config_set("masterauth", STRONG_PASSWORD)
    primary.client().config_set("requirepass", STRONG_PASSWORD)
    admin = primary.client(password=STRONG_PASSWORD)
    try:
        for kind in ("normal", "pubsub"):
            admin.execute_command("CLIENT", "KILL", "TYPE", kind)
        finding = until(lambda: sentinel_auth_findings(sentinels), seconds=20)[0]
        assert finding.severity == "error"
        assert f"cannot log in to 127.0.0.1:{primary.port}" in finding.evidence
        assert "last-ok-ping-reply of SENTINEL MASTER shop" in finding.evidence
        sentinel_set(sentinels, "auth-pass", STRONG_PASSWORD)
        until(lambda: not sentinel_auth_findings(sentinels), seconds=20)
    finally:
        primary.client(password=STRONG_PASSWORD).config_set("requirepass", "")
        sentinel_set(sentinels, "auth-pass", "")
        replica.client().config_set("masterauth", "")


def sentinel_auth_findings(sentinels: tuple[Server, ...]) -> list[Finding]:
    findings = doctor(sentinels[0], password=STRONG_PASSWORD).of("replication-auth")
    return [f for f in findings if "these Sentinels" in f.evidence]


@shop_of_one_engine
def test_too_short_and_too_long_down_after_are_reported(shop: Shop) -> None:
    _, sentinels = shop
    for value, rule in ((999, "failover-hair-trigger"), (10_001, "failover-slow")):
        sentinel_set(sentinels, "down-after-milliseconds", value)
        finding = doctor(sentinels[0]).only(rule)
        assert finding.severity == "warning"
        assert f"down-after-milliseconds {value} at" in finding.evidence
        assert "SENTINEL SET shop down-after-milliseconds 5000 failover-timeout 15000" in finding.fix
        sentinel_set(sentinels, "down-after-milliseconds", 5000)
        assert not doctor(sentinels[0]).of(rule)


@shop_of_one_engine
def test_down_after_shorter_than_a_recorded_stall_is_reported(shop: Shop) -> None:
    (primary, _), sentinels = shop
    stall(primary, 1100)
    sentinel_set(sentinels, "down-after-milliseconds", 1000)
    finding = doctor(sentinels[0]).only("failover-hair-trigger")
    assert "it was blocked for" in finding.evidence
    assert "in LATENCY LATEST), and down-after-milliseconds is 1000" in finding.evidence
    sentinel_set(sentinels, "down-after-milliseconds", 5000)
    assert not doctor(sentinels[0]).of("failover-hair-trigger")


def stall(server: Server, milliseconds: int) -> None:
    """Blocks the server with a script for at least ``milliseconds``. The server records the stall."""
    client = server.client()
    client.config_set("latency-monitor-threshold", 100)
    iterations = 5_000_000
    # Use the server's measurement: on a busy machine, the client waits longer than the server is blocked.
    while not any(event[3] >= milliseconds for event in client.execute_command("LATENCY", "LATEST")):
        client.eval("for i = 1, tonumber(ARGV[1]) do end", 0, iterations)
        iterations = iterations * 3 // 2


# Cluster


@pytest.fixture(scope="module", params=available(), ids=str)
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Fleet]:
    """Three primaries and a replica of the first, on one machine. Each test undoes its changes."""
    with fleet(request.param, tmp_path_factory.mktemp("cluster"), timeout=5000) as cluster:
        yield cluster


def config_set(servers: tuple[Server, ...], name: str, value: object) -> None:
    for server in servers:
        server.client().config_set(name, value)


@cluster_of_one_engine
def test_cluster_primaries_without_replicas_are_reported(cluster: Fleet) -> None:
    _, b, c = cluster.primaries
    finding = doctor(b).only("no-replica")
    assert set(finding.subject.split(", ")) == {f"127.0.0.1:{s.port}" for s in (b, c)}
    assert finding.evidence == "no replica (CLUSTER NODES)"
    assert "--cluster-slave --cluster-master-id" in finding.fix
    primary_id = next(i for i in (my_id(b), my_id(c)) if i in finding.fix)
    cluster.replica.client().execute_command("CLUSTER", "REPLICATE", primary_id)
    wait_for_link(cluster.replica)
    until(lambda: primary_id not in str(doctor(b).of("no-replica")))
    cluster.replica.client().execute_command("CLUSTER", "REPLICATE", my_id(cluster.primaries[0]))
    wait_for_link(cluster.replica)
    cluster.wait_until_settled()


def test_no_eligible_replica_in_a_cluster(cluster: Fleet) -> None:
    replica = cluster.replica
    assert not doctor(replica).of("no-eligible-replica")
    replica.client().config_set("cluster-replica-no-failover", "yes")
    finding = doctor(replica).only("no-eligible-replica")
    assert "cluster-replica-no-failover yes (CONFIG GET)" in finding.evidence
    assert f"-p {replica.port} CONFIG SET cluster-replica-no-failover no" in finding.fix
    replica.client().config_set("cluster-replica-no-failover", "no")
    until(lambda: not doctor(replica).of("no-eligible-replica"))


@cluster_of_one_engine
def test_cluster_timeout_too_short_and_too_long(cluster: Fleet) -> None:
    for value, rule in ((15_000, "failover-slow"), (499, "failover-hair-trigger")):
        config_set(cluster.all, "cluster-node-timeout", value)
        finding = doctor(cluster.replica).only(rule)
        assert f"cluster-node-timeout {value} (CONFIG GET)" in finding.evidence
        assert "CONFIG SET cluster-node-timeout 5000" in finding.fix
        config_set(cluster.all, "cluster-node-timeout", 5000)
        assert not doctor(cluster.replica).of(rule)
    stall(cluster.primaries[1], 600)
    config_set(cluster.all, "cluster-node-timeout", 550)
    finding = doctor(cluster.replica).only("failover-hair-trigger")
    assert finding.subject == f"127.0.0.1:{cluster.primaries[1].port}"
    assert "in LATENCY LATEST), and cluster-node-timeout is 550 (CONFIG GET)" in finding.evidence
    config_set(cluster.all, "cluster-node-timeout", 5000)
    assert not doctor(cluster.replica).of("failover-hair-trigger")


@cluster_of_one_engine
def test_cluster_require_full_coverage_is_reported_as_info(cluster: Fleet) -> None:
    finding = doctor(cluster.replica).only("full-coverage")
    assert finding.severity == "info"
    assert finding.evidence == "cluster-require-full-coverage yes (CONFIG GET)"
    config_set(cluster.all, "cluster-require-full-coverage", "no")
    assert not doctor(cluster.replica).of("full-coverage")
    config_set(cluster.all, "cluster-require-full-coverage", "yes")


@cluster_of_one_engine
def test_replica_in_the_host_or_zone_of_its_primary_is_reported(cluster: Fleet) -> None:
    """The replica is on its primary's host, then in its zone, and finally replicates from another primary."""
    (a, b, c), replica = cluster.primaries, cluster.replica
    placement = {a.port: ("h1", "z1"), b.port: ("h2", "z2"), c.port: ("h3", "z3"), replica.port: ("h1", "z1")}
    (finding,) = (f for f in findings_on_hosts((a,), placement) if f.rule == "colocated-replica")
    assert finding.severity == "error"
    assert finding.evidence == f"on host h1: 127.0.0.1:{a.port} and its replica 127.0.0.1:{replica.port}"
    assert finding.fix.startswith("add a new replica in another host")
    placement[replica.port] = ("h4", "z1")
    (finding,) = (f for f in findings_on_hosts((a,), placement) if f.rule == "colocated-replica")
    assert finding.severity == "warning"
    assert finding.evidence.startswith("on zone z1: ")
    replica.client().execute_command("CLUSTER", "REPLICATE", my_id(b))
    wait_for_link(replica)
    cluster.wait_until_settled()
    assert "colocated-replica" not in {f.rule for f in findings_on_hosts((a,), placement)}
    replica.client().execute_command("CLUSTER", "REPLICATE", my_id(a))
    wait_for_link(replica)
    cluster.wait_until_settled()


@cluster_of_one_engine
def test_most_primaries_in_one_host_or_zone_are_reported(cluster: Fleet) -> None:
    """Two of three primaries share a host or zone, until the replica in another zone is promoted."""
    (a, b, c), replica = cluster.primaries, cluster.replica
    placement = {a.port: ("h1", "z1"), b.port: ("h1", "z1"), c.port: ("h2", "z2"), replica.port: ("h3", "z3")}
    by_rule = {f.rule: f for f in findings_on_hosts((a,), placement)}
    for rule, place in (("host-majority", "host h1"), ("zone-majority", "zone z1")):
        assert by_rule[rule].severity == "warning"
        assert by_rule[rule].subject == place
        assert "2 of 3 primaries are in this" in by_rule[rule].evidence
        assert "1 remain, but a failover needs the votes of 2" in by_rule[rule].evidence
        assert f"-p {replica.port} CLUSTER FAILOVER" in by_rule[rule].fix
    promote(replica)
    cluster.wait_until_settled()
    rules = {f.rule for f in findings_on_hosts((a,), placement)}
    assert not rules & {"host-majority", "zone-majority"}
    wait_for_link(a)
    promote(a)
    wait_for_link(replica)
    cluster.wait_until_settled()


def promote(server: Server) -> None:
    def is_promoted() -> bool:
        client = server.client()
        if client.role()[0] == "master":
            return True
        try:
            client.execute_command("CLUSTER", "FAILOVER")
        except redis.ResponseError:
            return False
        return False

    until(is_promoted, seconds=30, what="the promotion")
    until(lambda: server.client().cluster("INFO")["cluster_state"] == "ok", seconds=30)


@pytest.mark.report("https://github.com/redis/redis/issues/203")
def test_older_replica_that_cannot_load_the_snapshot_is_reported(tmp_path: Path) -> None:
    """The primary was upgraded first."""
    engines = sorted(available(), key=lambda b: b.engine.rdb_version)
    old, new = engines[0], engines[-1]
    if old.engine.loads_from(new.engine):
        pytest.skip("needs two servers with different file formats")
    with running(new, tmp_path / "a", NO_SYNC_DELAY) as primary:
        replica_config = f"replicaof 127.0.0.1 {primary.port}\n"
        with running(old, tmp_path / "b", replica_config) as replica:
            until(lambda: "Can't handle RDB format" in replica.log)
            diagnosis = doctor(replica)
            finding = diagnosis.findings[0]
            assert finding.rule == "cannot-load"
            assert diagnosis.only("replication-broken").cause == f"cannot-load {finding.subject}"
            run_fix(finding)
            assert replica.client().config_get("replica-priority") == {"replica-priority": "0"}
        with running(new, tmp_path / "b", replica_config) as replica:
            wait_for_link(replica)
            assert not doctor(replica).of("cannot-load")


@pytest.mark.report("https://github.com/bitnami/bitnami-docker-redis-sentinel/issues/24")
def test_password_set_only_on_the_primary_is_reported(any_binary: Binary, tmp_path: Path) -> None:
    """The check starts at the replica, without any password."""
    with replicated(any_binary, tmp_path) as (primary, replica):
        primary.client().config_set("requirepass", STRONG_PASSWORD)
        primary.client(password=STRONG_PASSWORD).execute_command("CLIENT", "KILL", "TYPE", "replica")
        until(lambda: replica.client().info("replication")["master_link_status"] == "down")
        diagnosis = doctor(replica)
        assert diagnosis.findings[0].rule == "replication-auth"
        assert "it asks for a password (NOAUTH); the link is down" in diagnosis.findings[0].evidence
        run_fix(diagnosis.findings[0], auth=STRONG_PASSWORD)
        wait_for_link(replica)
        assert not doctor(replica).of("replication-auth")


def test_a_sentinel_that_has_not_found_the_others_keeps_its_quorum(binary, tmp_path):
    with running(binary, tmp_path / "a") as primary:
        config = f"sentinel monitor shop 127.0.0.1 {primary.port} 2\n"
        with running(binary, tmp_path / "s", config, sentinel=True) as sentinel:
            found = doctor(sentinel)
            assert found.of("quorum-unreachable")
            assert not found.of("quorum-too-high")
