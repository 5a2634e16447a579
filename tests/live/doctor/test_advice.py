"""``check`` reports each problem that ``status`` reports, with the same next step, and that step solves the problem."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.live.servers import available, free_port
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    site = Site(tmp_path, "standalone", 3, engine=available()[0])
    site.write("replicas: 2\naccept_risk: true\n")
    try:
        site.apply()
        yield site
    finally:
        site.destroy()


def assert_repaired(site: Site, *silent_rules: str) -> None:
    """Asserts that ``status`` and ``check`` advise ``apply``, and that ``apply`` repairs the deployment.

    ``silent_rules`` must report nothing, because their advice would conflict.
    """
    status = site.run("status", "--json").json
    assert status["state"] == "down"
    assert "redkeep apply" in str(status["problems"])
    check = site.run("check")
    assert check.status == 3, check.transcript
    print(check.stdout)
    findings = [f for f in site.run("check", "--json").json["findings"] if not f.get("cause")]
    assert findings[0]["rule"] == "deployment-degraded", check.transcript
    assert "redkeep apply" in findings[0]["fix"]
    assert not {f["rule"] for f in findings} & {*silent_rules}, check.transcript
    assert site.apply()
    assert site.run("status", "--json").json["state"] == "ok"
    rules = {f["rule"] for f in site.run("check", "--json").ok().json["findings"]}
    assert "deployment-degraded" not in rules


def test_apply_restores_a_changed_admin_password(site: Site) -> None:
    with site.admin(site.port) as admin:
        admin.execute_command("ACL", "SETUSER", "redkeep", "resetpass", ">x")
        admin.execute_command("CLIENT", "KILL", "TYPE", "normal")
    assert_repaired(site)


def test_servers_that_replicate_from_a_stale_address_are_repaired(site: Site) -> None:
    unused_port = free_port()
    for port in site.servers:
        with site.admin(port) as admin:
            admin.execute_command("REPLICAOF", "127.0.0.1", unused_port)
    assert_repaired(site, "signs-of-intrusion", "replication-broken")


def test_switchover_refuses_a_host_name_if_the_host_has_two_servers(tmp_path: Path) -> None:
    site = Site(tmp_path, "standalone", 2, engine=available()[0])
    site.write("replicas: 1\naccept_risk: true\n")
    site.apply()
    try:
        site.run("switchover", "--to", "local", "--yes").error(2, "local has 2 servers", f"local:{site.port}")
    finally:
        site.destroy()
