"""A server of either side fails, or is replaced as the primary, during a migration by copy."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.live.migrate.test_following import cut_over_after
from tests.live.migrate.test_guards import OLD, attempt, fill
from tests.live.migrate.test_migrate import migrate
from tests.live.servers import available, delete_data, running, until
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@pytest.fixture
def site(mode: str, tmp_path: Path) -> Iterator[Site]:
    site = Site(tmp_path, mode, {"standalone": 1, "sentinel": 3, "cluster": 6}[mode], engine=available()[-1])
    site.write()
    try:
        site.apply()
        yield site
    finally:
        site.destroy()


def test_promoted_old_replica_stops_the_cut_over(empty: Site, tmp_path: Path) -> None:
    with (
        running(OLD, tmp_path / "old", "repl-diskless-sync-delay 0\n") as old,
        running(OLD, tmp_path / "replica", f"replicaof 127.0.0.1 {old.port}\n") as replica,
    ):
        fill(old)
        until(lambda: replica.client().dbsize() == 200)
        migrate(empty, f"127.0.0.1:{old.port}", "--copy")
        text = " ".join(cut_over_after(empty, lambda: replica.client().replicaof("NO", "ONE"), 4).split())
        assert "has become a primary" in text
        assert "still the primary" not in text
        assert replica.client().set("still", "writable")
        assert old.client().set("still", "writable")


@pytest.mark.parametrize("mode", ["sentinel"])
def test_failover_of_the_deployment_loses_no_change(site: Site, tmp_path: Path) -> None:
    with running(OLD, tmp_path / "old") as old:
        client, keys = old.client(), [f"key:{number}" for number in range(100)]
        client.mset(dict.fromkeys(keys, "early"))
        migrate(site, f"127.0.0.1:{old.port}", "--copy")

        def fail_over() -> None:
            replica = site.admin(next(port for port, role in site.roles().items() if role == "slave"))
            # The former primary keeps its role, as in the first seconds of a failover by Sentinels.
            replica.replicaof("NO", "ONE")
            client.mset(dict.fromkeys(keys, "late"))

        text = " ".join(cut_over_after(site, fail_over, 4).split())
        assert "had a failover" in text
        assert client.set("still", "writable")
        until(lambda: site.run("status", "--json").json["state"] == "migrating", seconds=90)
        migrate(site, "--cut-over")
        new = site.client()
        assert {new.get(key) for key in keys} == {b"late"}


@pytest.mark.parametrize("mode", ["standalone", "cluster"])
def test_apply_repairs_a_deleted_data_folder(site: Site, tmp_path: Path) -> None:
    with running(OLD, tmp_path / "old") as old:
        client = fill(old)
        migrate(site, f"127.0.0.1:{old.port}", "--copy")
        primary = site.admin(next(port for port, role in site.roles().items() if role == "master"))
        delete_data(primary.config_get("dir")["dir"])
        client.set("late", 1)
        attempt(site, "--cut-over").error(1, "redkeep status")
        assert "redkeep apply" in " ".join(site.run("status").text.split())
        site.write("maxmemory: 100MiB\n")
        site.run("apply", "--yes").error(4, "a migration from")
        site.write()
        site.run("apply", "--yes", "--applications-ready").ok()
        assert migrate(site, "--cut-over")["keys"] == 201
        migrate(site, "--finish")
        assert site.client().get("late") == b"1"
