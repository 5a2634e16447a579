"""Bad nights on three hosts: ``check`` names the cause, and its commands, typed as printed, end the problem."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any

import pytest

from tests.lab.conftest import LabFactory
from tests.lab.site import NAME, Site, eventually
from tests.live.servers import delete_data

pytestmark = [pytest.mark.lab, pytest.mark.live, pytest.mark.timeout(900)]


def deploy(
    fresh_lab: LabFactory, tmp_path: Path, text: str, hosts: tuple[str, ...] = ("a11", "a12", "b13")
) -> Site:
    site = Site.at(fresh_lab(list(hosts)), tmp_path)
    site.write(f"clients: public\n{text}")
    assert site.apply()["verified"]["ok"]
    return site


def first_finding(site: Site, rule: str, text: str = "") -> dict[str, Any]:
    """Waits until this rule's finding comes first, and has the text. No check on the way may guess a wrong cause."""
    wrong: list[Any] = []

    def check() -> dict[str, Any]:
        findings = site.run("check", "--json").json["findings"]
        wrong.extend(f for f in findings if f["rule"] in ("signs-of-intrusion", "replication-auth"))
        assert findings[0]["rule"] == rule, findings
        assert text in str(findings[0]), findings
        return dict(findings[0])

    finding: dict[str, Any] = eventually(check, 120)
    assert not wrong
    return finding


def follow(site: Site, finding: dict[str, Any], *options: str) -> None:
    commands = [shlex.split(line) for line in finding["fix"].split("\n") if line.startswith("  ")]
    assert commands, finding
    for program, *words in commands:
        assert program == "redkeep", finding
        site.run(*words, *(() if words[0] == "cli" else ("--yes", *options))).ok()


def write(site: Site, key: str) -> None:
    with site.lab.inside("cli"):
        eventually(lambda: site.client().set(key, "1"))


def assert_gone(site: Site, rule: str, *keys: str) -> None:
    site.wait_ok()
    assert rule not in {f["rule"] for f in site.run("check", "--json").json["findings"]}
    with site.lab.inside("cli"):
        assert all(site.client().get(key) == "1" for key in keys)


def test_deleted_data_folder_is_named(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = deploy(fresh_lab, tmp_path, "mode: sentinel")
    write(site, "before")
    primary = site.primaries()[0]
    server = site.admin(primary["name"])
    delete_data(site.lab.root_of(primary["host"]) / f"var/lib/redkeep/{NAME}/6379/data")
    site.lab.call(server.bgsave)
    # the failover has ended when the other replica follows the new primary
    eventually(lambda: next(n for n in site.status()["nodes"] if n["primary"] not in (None, primary["name"])))
    follow(site, first_finding(site, "data-folder-missing", "6379/data"))
    assert "data-folder-missing" not in str(site.run("check", "--json").json)
    assert_gone(site, "persistence-failing", "before")


def test_own_replica_at_its_old_address_is_no_intruder(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = deploy(fresh_lab, tmp_path, "mode: sentinel")
    write(site, "before")
    old = site.lab["b13"].public
    site.lab.power_cut("b13")
    site.lab.change_public("b13", f"{old.rpartition('.')[0]}.99")
    site.lab.power_on("b13")
    site.lab.wait_ready("b13")
    site.trust_keys()
    site.write("clients: public\nmode: sentinel")
    follow(site, first_finding(site, "address-changed", old), "--applications-ready")
    assert_gone(site, "address-changed", "before")
