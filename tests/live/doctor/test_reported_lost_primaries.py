"""Publicly reported outages: a primary is lost, has moved, or exists twice. The first finding's fix must lose no keys."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.live.deployments import linked, replicated
from tests.live.doctor.diagnosis import doctor
from tests.live.doctor.fixes import cure
from tests.live.doctor.test_reported_outages import STRONG, first_finding
from tests.live.doctor.test_rules_outage import kill, role
from tests.live.doctor.test_rules_resync import NO_SYNC_DELAY
from tests.live.fleets import three_sentinels, wait_for_discovery
from tests.live.netns import in_public_network, needs_network
from tests.live.servers import Binary, Server, available, running, until

pytestmark = pytest.mark.live

#: Repeat an aborted failover after seconds, not minutes.
QUICK_RETRY = "sentinel failover-timeout shop 3000\n"


@pytest.fixture
def binary() -> Binary:
    return available()[0]


def write(primary: Server, *replicas: Server, key: str = "k", password: str | None = None) -> None:
    """Waits until the primary accepts a write, and until all replicas have it."""
    until(lambda: primary.client(password=password).set(key, "v"))
    until(lambda: all(r.client(password=password).get(key) for r in replicas), seconds=30)


def wait_for_replicas(sentinels: tuple[Server, ...], count: int = 1) -> None:
    until(lambda: all(len(s.client().sentinel_slaves("shop")) == count for s in sentinels), seconds=30)


def wait_for_primary(sentinels: tuple[Server, ...], *servers: Server) -> Server:
    """Waits until all Sentinels name the same primary among ``servers``, and returns it."""

    def agreed_primary() -> Server | None:
        ports = {s.client().sentinel_master("shop")["port"] for s in sentinels}
        return next((s for s in servers if ports == {s.port} and role(s) == "master"), None)

    primary: Server = until(agreed_primary, seconds=30)
    return primary


@needs_network
@pytest.mark.report("https://github.com/redis/docker-library-redis/issues/227")
@pytest.mark.report("https://github.com/safe-global/safe-transaction-service/issues/1252")
def test_an_intruder_made_the_server_a_replica(binary: Binary, tmp_path: Path) -> None:
    """The intruder's server no longer answers."""

    def body() -> None:
        with running(binary, tmp_path, "bind 0.0.0.0\nprotected-mode no\n") as server:
            write(server)
            server.client().replicaof("203.0.113.12", 8886)
            cure("signs-of-intrusion", server)
            write(server, key="new")
            assert server.client().get("k")

    in_public_network(body)


@pytest.mark.report("https://github.com/redis/redis/issues/6751")
def test_both_servers_stopped_and_only_the_replica_started(binary: Binary, tmp_path: Path) -> None:
    with (
        replicated(binary, tmp_path) as (primary, killed),
        three_sentinels(binary, tmp_path, primary, down_after=1000) as sentinels,
    ):
        wait_for_replicas(sentinels)
        write(primary, killed)
        for server in (killed, primary):
            server.client().save()
            kill(server)
        until(lambda: sentinels[0].client().sentinel_master("shop")["is_odown"])
        with running(
            binary, killed.folder, f"replicaof 127.0.0.1 {primary.port}\n", port=killed.port
        ) as replica:
            until(lambda: not sentinels[0].client().sentinel_slaves("shop")[0]["is_sdown"])
            cure("host-down", sentinels[0])
            write(wait_for_primary(sentinels, replica), key="new")
            assert replica.client().get("k")


@pytest.mark.report("https://github.com/bitnami/charts/issues/3700")
@pytest.mark.report("https://github.com/redis/redis/issues/4755")
def test_all_servers_and_sentinels_wait_for_a_former_address(binary: Binary, tmp_path: Path) -> None:
    """All pods were recreated. Only the second one has its data."""
    with replicated(binary, tmp_path) as (old_primary, old_replica):
        write(old_primary, old_replica)
        old_replica.client().save()
    replica_config = f"replicaof 127.0.0.1 {old_primary.port}\n{NO_SYNC_DELAY}"
    sentinel_config = (
        f"sentinel monitor shop 127.0.0.1 {old_primary.port} 2\nsentinel down-after-milliseconds shop 1000\n"
    )
    with ExitStack() as stack:
        servers = [
            stack.enter_context(running(binary, f, replica_config))
            for f in (tmp_path / "a", old_replica.folder)
        ]
        sentinels = tuple(
            stack.enter_context(running(binary, tmp_path / n, sentinel_config, sentinel=True)) for n in "xyz"
        )
        until(lambda: all(s.client().sentinel_master("shop")["is_sdown"] for s in sentinels))
        sentinel_finding = first_finding(doctor(sentinels[0]), "host-down")
        assert sentinel_finding.fix.startswith("if the primary has replicas, do not start it yet")
        cure("host-down", *sentinels, *servers)
        write(wait_for_primary(sentinels, *servers), *servers, key="new")
        assert all(s.client().get("k") for s in servers)


@pytest.mark.report("https://github.com/OT-CONTAINER-KIT/redis-operator/issues/1779")
def test_only_the_replica_waits_for_a_former_address(binary: Binary, tmp_path: Path) -> None:
    with replicated(binary, tmp_path) as (old_primary, replica):
        write(old_primary, replica)
        old_primary.client().save()
        kill(old_primary)
        with (
            running(binary, old_primary.folder, NO_SYNC_DELAY) as primary,
            three_sentinels(binary, tmp_path, primary) as sentinels,
        ):
            write(primary, key="new")
            cure("address-changed", sentinels[0], replica)
            write(primary, replica, key="newer")
            assert replica.client().exists("k", "new") == 2


@pytest.mark.report("https://github.com/OT-CONTAINER-KIT/redis-operator/issues/802")
def test_the_primary_came_back_empty_at_another_address(binary: Binary, tmp_path: Path) -> None:
    with replicated(binary, tmp_path, replicas=(NO_SYNC_DELAY, NO_SYNC_DELAY)) as (old_primary, *replicas):
        write(old_primary, *replicas)
        kill(old_primary)
        with running(binary, tmp_path / "new", NO_SYNC_DELAY) as empty:
            cure("host-down", empty, *replicas)
            primary = until(lambda: next((r for r in replicas if role(r) == "master"), None))
            write(primary, *replicas, key="new")
            assert all(r.client().get("k") for r in replicas)


@pytest.mark.report("https://github.com/bitnami/charts/issues/5418")
@pytest.mark.report("https://github.com/helm/charts/issues/21303")
def test_the_former_primary_came_back_as_a_second_primary(binary: Binary, tmp_path: Path) -> None:
    """The former primary has a new address, so the Sentinels do not make it a replica."""
    with (
        replicated(binary, tmp_path, replicas=(NO_SYNC_DELAY,)) as (old_primary, replica),
        three_sentinels(binary, tmp_path, old_primary, down_after=1000, extra=QUICK_RETRY) as sentinels,
    ):
        wait_for_replicas(sentinels)
        write(old_primary, replica)
        kill(old_primary)
        write(wait_for_primary(sentinels, replica), key="new")
        with running(binary, old_primary.folder) as second:
            cure("wrong-primary", sentinels[0], second)
            write(replica, second, key="newer")
            assert second.client().exists("k", "new") == 2


@pytest.mark.report("https://github.com/redis/redis/issues/2728")
def test_the_primary_is_a_replica_of_itself(binary: Binary, tmp_path: Path) -> None:
    with (
        replicated(binary, tmp_path, replicas=("replica-priority 0\n",)) as (primary, replica),
        three_sentinels(binary, tmp_path, primary) as sentinels,
    ):
        wait_for_replicas(sentinels)
        write(primary, replica)
        primary.client().replicaof("127.0.0.1", primary.port)
        cure("wrong-primary", sentinels[0])
        write(primary, replica, key="new")
        assert replica.client().get("k")


@pytest.mark.report("https://github.com/redis/redis/issues/5970")
def test_the_quorum_needs_a_sentinel_that_was_lost_with_the_primary(binary: Binary, tmp_path: Path) -> None:
    with (
        replicated(binary, tmp_path) as (primary, replica),
        three_sentinels(binary, tmp_path, primary, down_after=1000, extra=QUICK_RETRY) as sentinels,
    ):
        wait_for_replicas(sentinels)
        for sentinel in sentinels:
            sentinel.client().sentinel_set("shop", "quorum", 3)
        write(primary, replica)
        kill(sentinels[2])
        kill(primary)
        until(lambda: all(s.client().sentinel_master("shop")["is_sdown"] for s in sentinels[:2]))
        cure("host-down", replica)
        write(wait_for_primary(sentinels[:2], replica), key="new")
        assert replica.client().get("k")


@pytest.mark.report("https://github.com/kubernetes-up-and-running/examples/issues/4")
def test_the_name_of_the_primary_does_not_resolve(binary: Binary, tmp_path: Path) -> None:
    with running(binary, tmp_path / "a", NO_SYNC_DELAY) as primary:
        write(primary)
        with running(binary, tmp_path / "b", f"replicaof redis-0.invalid {primary.port}\n") as replica:
            cure("address-changed", primary, replica)
            write(primary, replica, key="new")
            assert replica.client().get("k")


@pytest.mark.report("https://github.com/redis/redis/issues/9009")
def test_the_former_primary_has_no_masterauth(binary: Binary, tmp_path: Path) -> None:
    config = f"requirepass {STRONG}\n"
    with replicated(
        binary,
        tmp_path,
        primary=config,
        replicas=(f"{config}masterauth {STRONG}\n{NO_SYNC_DELAY}",),
        password=STRONG,
    ) as (former, primary):
        write(former, primary, password=STRONG)
        primary.client(password=STRONG).replicaof("NO", "ONE")
        former.client(password=STRONG).replicaof("127.0.0.1", primary.port)
        until(lambda: "NOAUTH" in former.log)
        cure("replication-auth", former, password=STRONG)
        write(primary, former, key="new", password=STRONG)


@pytest.mark.report("https://github.com/redis/redis/issues/2025")
def test_the_new_primary_has_no_password(binary: Binary, tmp_path: Path) -> None:
    """The replica still sends a password."""
    with running(binary, tmp_path / "a", f"masterauth {STRONG}\n{NO_SYNC_DELAY}") as primary:
        write(primary)
        config = f"masterauth {STRONG}\nreplicaof 127.0.0.1 {primary.port}\n"
        with running(binary, tmp_path / "b", config) as replica:
            until(lambda: "Unable to AUTH" in replica.log)
            cure("replication-auth", replica)
            until(lambda: linked(replica))
            write(primary, replica, key="new")


@pytest.mark.report("https://github.com/selcukusta/redis-sentinel-with-haproxy/issues/2")
def test_the_primary_is_lost_and_the_sentinels_lack_the_password_of_the_replica(
    binary: Binary, tmp_path: Path
) -> None:
    with replicated(binary, tmp_path) as (primary, replica):
        write(primary, replica)
        replica.client().config_set("requirepass", STRONG)
        with three_sentinels(binary, tmp_path, primary, down_after=1000, extra=QUICK_RETRY) as sentinels:
            wait_for_replicas(sentinels)
            kill(primary)
            until(lambda: sentinels[0].client().sentinel_master("shop")["is_odown"])
            cure("host-down", sentinels[0], password=STRONG)
            until(lambda: replica.client(password=STRONG).set("new", "v"), seconds=30)
            assert replica.client(password=STRONG).get("k")
            until(lambda: not any(s.client().sentinel_master("shop")["is_sdown"] for s in sentinels))


def test_the_primary_is_lost_and_its_only_replica_is_empty(binary: Binary, tmp_path: Path) -> None:
    """The only copy is on the primary's disk. The fix protects it before and after a failover."""
    with (
        replicated(binary, tmp_path) as (primary, old_replica),
        three_sentinels(binary, tmp_path, primary, down_after=1000) as sentinels,
    ):
        wait_for_replicas(sentinels)
        kill(old_replica)
        write(primary)
        kill(primary)
        until(lambda: any("no-good-slave" in s.log for s in sentinels), seconds=30)
        with running(
            binary, tmp_path / "new", f"replicaof 127.0.0.1 {primary.port}\n", port=old_replica.port
        ) as empty:
            assert "FAILOVER" not in cure("host-down", sentinels[0]).fix
            assert empty.client().info("replication")["slave_priority"] == 0
            empty.client().config_set("replica-priority", 100)
            until(lambda: sentinels[0].client().execute_command("SENTINEL", "FAILOVER", "shop"))
            wait_for_primary(sentinels, empty)
            assert first_finding(doctor(sentinels[0]), "host-down").fix.startswith(
                "first copy the data folder"
            )


def test_one_replica_was_promoted_by_hand_and_the_other_forgotten(binary: Binary, tmp_path: Path) -> None:
    with replicated(binary, tmp_path, replicas=(NO_SYNC_DELAY, NO_SYNC_DELAY, NO_SYNC_DELAY)) as (
        old_primary,
        primary,
        repointed,
        forgotten,
    ):
        write(old_primary, primary, repointed, forgotten)
        kill(old_primary)
        primary.client().replicaof("NO", "ONE")
        repointed.client().replicaof("127.0.0.1", primary.port)
        write(primary, repointed, key="new")
        cure("address-changed", primary, forgotten)
        write(primary, forgotten, key="newer")
        assert forgotten.client().exists("k", "new") == 2


@pytest.mark.report("https://github.com/redis/redis/issues/13658")
def test_one_sentinel_names_another_primary_after_a_restart(binary: Binary, tmp_path: Path) -> None:
    """That Sentinel monitors the replica, and all Sentinels have the same epoch."""
    with (
        replicated(binary, tmp_path) as (primary, replica),
        three_sentinels(binary, tmp_path, primary, count=2) as sentinels,
        running(
            binary, tmp_path / "s", f"sentinel monitor shop 127.0.0.1 {replica.port} 2\n", sentinel=True
        ) as third,
    ):
        write(primary, replica)
        wait_for_discovery([*sentinels, third])
        cure("sentinel-monitors-replica", sentinels[0])
        assert wait_for_primary((*sentinels, third), primary, replica).client().get("k")
