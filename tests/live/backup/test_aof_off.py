"""Seconds in which a server did not write its append-only file are neither offered nor restored."""

from __future__ import annotations

import time
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from tests.live.backup.test_backup import deployment_folder, run_backup_script
from tests.live.backup.test_forks import balance_at
from tests.live.backup.test_restore_files import deployed
from tests.live.everykind.engines import DEBIAN, VALKEY, Build, this_second, upload_writes
from tests.live.failover.test_recovery import Power, info
from tests.live.servers import until
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


def is_offered(site: Site, second: str) -> bool:
    ranges = site.run("backup", "list", "--json").ok().json["at"]
    time_of = datetime.fromisoformat
    return any(time_of(r["from"]) <= time_of(second) <= time_of(r["to"]) for r in ranges)


def settled_second() -> str:
    """Returns this second once an upload would count its writes as stored."""
    began, second = time.time(), this_second()
    until(lambda: time.time() > began + 4)
    return second


def switch_on(server: Any) -> None:
    server.config_set("appendonly", "yes")
    until(lambda: not any(server.info()[f"aof_rewrite_{state}"] for state in ("in_progress", "scheduled")))


@pytest.mark.safety
@pytest.mark.parametrize(
    ("build", "mode", "then"),
    [
        (DEBIAN, "cluster", "timer"),
        (VALKEY, "standalone", "on again"),
        (DEBIAN, "standalone", "slow rewrite"),
        (VALKEY, "standalone", "crash"),
    ],
    ids=str,
)
def test_seconds_without_the_file_are_refused(build: Build, mode: str, then: str, tmp_path: Path) -> None:
    count, shape = (3, "replicas: 0\naccept_risk: true\n") if mode == "cluster" else (1, "")
    with deployed(tmp_path, build, mode, count, f"persistence: aof\n{shape}") as site:
        client = site.client()
        client.set("balance", 1)
        port = next(port for port in site.servers if site.admin(port).dbsize())
        server = site.admin(port)
        upload_writes(site)
        before = settled_second()
        upload_writes(site)

        server.config_set("appendonly", "no")
        client.set("balance", 100)
        off = settled_second()
        if then == "on again":  # both bases have the same keys, so the verification of the chain passes
            client.set("balance", 1)
        elif then == "timer":
            run_backup_script(site, "writes")
        elif then == "slow rewrite":
            server.config_set("rdb-key-save-delay", 100_000_000)
            server.config_set("appendonly", "yes")
            run_backup_script(site, "writes")
            server.config_set("appendonly", "no")
            server.config_set("rdb-key-save-delay", 0)
        elif then == "crash":
            power = Power(site, port)
            power.off()
            power.on()
            until(lambda: info(site, port).get("loading") == 0, seconds=60)
            # The time of the start is known only roughly, so its second can be refused too. Later ones cannot.
            upload_writes(site)
        switch_on(site.admin(port))
        after = settled_second()
        upload_writes(site)
        if then == "on again":
            assert (deployment_folder(site) / f"backup/ended-{port}").exists()
            assert not run_backup_script(site, "prove_chain", str(port)).returncode

        assert [is_offered(site, second) for second in (before, off, after)] == [True, False, True]
        site.run("restore", "--at", off, "--yes").error(2, "do not have all writes up to", "restore --at")
        assert balance_at(site, before) == b"1"


def test_idle_seconds_before_a_rewrite_or_a_clean_restart_stay(tmp_path: Path) -> None:
    with deployed(tmp_path, DEBIAN, "standalone", 1, "persistence: aof\n") as site:
        site.client().set("balance", 1)
        upload_writes(site)
        idle = [settled_second()]
        site.admin(site.port).bgrewriteaof()
        switch_on(site.admin(site.port))
        upload_writes(site)
        assert not run_backup_script(site, "prove_chain", str(site.port)).returncode
        idle.append(settled_second())
        site.run("restart", "--yes", "--applications-ready").ok()
        upload_writes(site)
        assert [is_offered(site, second) for second in idle] == [True, True]
