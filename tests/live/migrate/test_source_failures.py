"""The old servers or their Sentinels fail during ``redkeep migrate``."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.live.migrate.test_migrate import migrate
from tests.live.servers import Server, available, running, until
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]

OLD_BINARY = available()[0]


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    site = Site(tmp_path, "standalone", 1, engine=available()[-1])
    site.write()
    try:
        site.apply()
        yield site
    finally:
        site.destroy()


@pytest.fixture
def monitored(site: Site, tmp_path: Path) -> Iterator[tuple[Server, Server, Server]]:
    """The old primary, its replica and their Sentinel. The new deployment has their password and replicates."""
    password = site.password()
    config = (
        f"requirepass {password}\nmasterauth {password}\nreplica-priority 200\nrepl-diskless-sync-delay 0\n"
    )
    with ExitStack() as stack:
        old = stack.enter_context(running(OLD_BINARY, tmp_path / "old", config))
        config += f"replicaof 127.0.0.1 {old.port}\n"
        replica = stack.enter_context(running(OLD_BINARY, tmp_path / "replica", config))
        config = (
            f"sentinel monitor shop 127.0.0.1 {old.port} 1\nsentinel auth-pass shop {password}\n"
            "sentinel down-after-milliseconds shop 2000\nsentinel failover-timeout shop 5000\n"
        )
        sentinel = stack.enter_context(running(OLD_BINARY, tmp_path / "sentinel", config, sentinel=True))
        url = f"sentinel://127.0.0.1:{sentinel.port}/shop"
        site.run("migrate", url, "--yes", env={"REDKEEP_PASSWORD": password}).ok()
        yield old, replica, sentinel


def monitored_primary(sentinel: Server) -> Any:
    return sentinel.client().execute_command("SENTINEL", "MASTER", "shop")


def test_old_sentinel_does_not_promote_the_new_server(site: Site, monitored: tuple[Server, ...]) -> None:
    old, replica, sentinel = monitored
    until(lambda: int(monitored_primary(sentinel)["num-slaves"]) == 2, seconds=30)
    old.process.kill()
    until(lambda: "+switch-master" in sentinel.log, seconds=30)
    replica.client(password=site.password()).set("late", 1)
    migrate(site, "--cut-over")
    migrate(site, "--finish")
    assert site.admin(site.port).get("late") == "1"
    assert site.apply() == []


def test_migrate_back_starts_no_failover(site: Site, monitored: tuple[Server, ...]) -> None:
    """A primary counts as down after it has reported the replica role for 20 s plus ``down-after-milliseconds``."""
    sentinel = monitored[2]
    migrate(site, "--cut-over")
    until(lambda: monitored_primary(sentinel)["role-reported"] == "slave", seconds=30)
    until(lambda: int(monitored_primary(sentinel)["role-reported-time"]) > 22_000, seconds=60)
    migrate(site, "--back")
    until(lambda: monitored_primary(sentinel)["role-reported"] == "master", seconds=30)
    assert "+try-failover" not in sentinel.log
    assert int(monitored_primary(sentinel)["quorum"]) == 1


def test_dead_sentinel_is_not_mistaken_for_a_dead_server(site: Site, monitored: tuple[Server, ...]) -> None:
    old, _, sentinel = monitored
    sentinel.process.kill()
    site.run("migrate", "--finish", "--yes", "--applications-ready").error(4, "still runs")
    old.process.kill()
    site.run("migrate", "--finish", "--yes").error(4, "--applications-ready")
    assert site.roles()[site.port] == "slave"


def test_old_cluster_still_refuses_writes_after_cut_over_and_failover(site: Site, tmp_path: Path) -> None:
    config = "cluster-enabled yes\nrepl-diskless-sync-delay 0\n"
    with (
        running(OLD_BINARY, tmp_path / "a", config) as old,
        running(OLD_BINARY, tmp_path / "b", config) as other,
    ):
        on_primary, on_replica = old.client().execute_command, other.client().execute_command
        on_primary("CLUSTER", "ADDSLOTS", *range(16384))
        on_primary("CLUSTER", "MEET", "127.0.0.1", other.port)
        until(lambda: "cluster_state:ok" in on_replica("CLUSTER", "INFO"), seconds=30)
        on_replica("CLUSTER", "REPLICATE", on_primary("CLUSTER", "MYID"))
        until(lambda: "slave" in on_primary("CLUSTER", "NODES"), seconds=30)
        migrate(site, f"127.0.0.1:{old.port}")
        migrate(site, "--cut-over")
        on_replica("CLUSTER", "FAILOVER", "TAKEOVER")
        with pytest.raises(Exception, match="NOREPLICAS"):
            on_replica("SET", "lost", 1)
