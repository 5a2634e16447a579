"""Replicas that are not promoted after the primary fails. The finding names the cause, and its fix works."""

from __future__ import annotations

import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.live.deployments import one_sentinel, replicated
from tests.live.doctor.diagnosis import doctor
from tests.live.doctor.fixes import run_fix
from tests.live.doctor.test_rules_outage import kill, role
from tests.live.fleets import fleet
from tests.live.servers import Binary, available, running, until

pytestmark = pytest.mark.live

ACL_WITHOUT_CONFIG = "user default on nopass ~* &* +@all -config\n"


@pytest.fixture
def binary() -> Binary:
    """Debian's Redis if installed, otherwise another server."""
    return available()[0]


@pytest.mark.parametrize(
    ("config", "cause"),
    [
        ("replica-priority 0\n", "has replica-priority 0"),
        pytest.param(
            'rename-command CONFIG ""\n',
            "has no command CONFIG",
            marks=pytest.mark.report("https://github.com/redis/redis/issues/2733"),
        ),
        (ACL_WITHOUT_CONFIG, "refuses config|rewrite to default, the user of the Sentinels"),
    ],
)
def test_fix_promotes_a_replica_that_sentinels_cannot_promote(
    binary: Binary, tmp_path: Path, config: str, cause: str
) -> None:
    with (
        replicated(binary, tmp_path, replicas=(config,)) as (primary, replica),
        one_sentinel(binary, tmp_path / "s", primary) as sentinel,
    ):
        until(lambda: sentinel.client().sentinel_slaves("shop"))
        target = f"sentinel://127.0.0.1:{sentinel.port}/shop"
        if "priority" not in config:
            (finding,) = until(lambda: doctor(target).of("failover-blocked"))
            assert finding.subject == f"127.0.0.1:{replica.port}"
        kill(primary)
        until(lambda: doctor(target).findings[0].rule == "host-down")
        until(lambda: cause in doctor(target).only("host-down").why)
        run_fix(doctor(target).only("host-down"), refused=True)
        until(lambda: role(replica) == "master")
        until(lambda: sentinel.client().sentinel_master("shop")["port"] == replica.port)


@pytest.mark.report("https://github.com/redis/redis/issues/5677")
def test_fix_promotes_if_sentinels_started_after_the_outage(binary: Binary, tmp_path: Path) -> None:
    with replicated(binary, tmp_path) as (primary, replica):
        kill(primary)
        time.sleep(2.1)  # the replica's link must be down for longer than ten times down-after-milliseconds
        extra = f"sentinel down-after-milliseconds shop 100\nsentinel known-replica shop 127.0.0.1 {replica.port}\n"
        with one_sentinel(binary, tmp_path / "s", primary, extra=extra) as sentinel:
            target = f"sentinel://127.0.0.1:{sentinel.port}/shop"
            until(lambda: "lost its link too long ago" in doctor(target).only("host-down").why)
            run_fix(doctor(target).only("host-down"), refused=True)
            until(lambda: role(replica) == "master")


@pytest.mark.report("https://github.com/redis/redis/issues/10328")
def test_fix_tells_the_sentinels_about_a_renamed_config_command(binary: Binary, tmp_path: Path) -> None:
    config = "rename-command CONFIG secret-config\n"
    with (
        replicated(binary, tmp_path, primary=config, replicas=(config,)) as (primary, replica),
        one_sentinel(binary, tmp_path / "s", primary) as sentinel,
    ):
        until(lambda: sentinel.client().sentinel_slaves("shop"))
        target = f"sentinel://127.0.0.1:{sentinel.port}/shop"
        finding = doctor(target).only("failover-blocked")
        assert finding.commands, finding.fix
        run_fix(finding)
        assert not doctor(target).of("failover-blocked")
        kill(primary)
        until(lambda: role(replica) == "master")


@pytest.mark.report("https://github.com/redis/redis/issues/5742")
def test_sentinels_with_a_copied_config_file_cannot_reach_quorum(binary: Binary, tmp_path: Path) -> None:
    """The Sentinels have the same ID, so they never discover each other."""
    with replicated(binary, tmp_path) as (primary, _), ExitStack() as stack:
        config = f"sentinel monitor shop 127.0.0.1 {primary.port} 2\n"
        copied = f"{config}sentinel myid {'a' * 40}\n"
        first, second = (
            stack.enter_context(running(binary, tmp_path / name, copied, sentinel=True)) for name in "ab"
        )
        finding = doctor(first, second).only("quorum-unreachable")
        assert "have the same ID" in finding.evidence
        run_fix(finding)
        second.process.wait(60)
        assert "myid" not in (second.folder / "sentinel.conf").read_text()
        stack.enter_context(running(binary, second.folder, config, sentinel=True, port=second.port))
        until(lambda: not doctor(first, second).of("quorum-unreachable"))


@pytest.mark.report("https://github.com/redis/redis/issues/3914")
def test_fix_promotes_a_cluster_replica_that_has_failover_disabled(binary: Binary, tmp_path: Path) -> None:
    with fleet(binary, tmp_path) as cluster:
        cluster.replica.client().config_set("cluster-replica-no-failover", "yes")
        kill(cluster.primaries[0])
        until(lambda: "does not promote" in str(doctor(cluster.primaries[1]).of("host-down")))
        run_fix(doctor(cluster.primaries[1]).only("host-down"))
        until(lambda: role(cluster.replica) == "master")
