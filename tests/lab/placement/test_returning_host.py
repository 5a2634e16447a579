"""A host returns after it was removed from the deployment file while it was off or unreachable."""

from __future__ import annotations

import json
import time
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually

pytestmark = [pytest.mark.lab, pytest.mark.live]


def remove_host(site: Site, settings: str, remaining: Sequence[str]) -> None:
    """Removes an unreachable host from the deployment."""
    site.write(settings, only=remaining)
    deadline = time.monotonic() + 180
    while (result := site.run("apply", "--yes")).status:  # apply fails until the failover is done
        assert time.monotonic() < deadline, result.transcript
        time.sleep(2)


def check_unreachable_removal(site: Site, settings: str, remaining: Sequence[str], host: str) -> None:
    """The host keeps running while it is removed. The next apply stops its old servers."""
    site.lab.network.cut(host)
    remove_host(site, settings, remaining)
    assert site.wait_ok()["problems"] == []
    site.lab.network.heal(host)
    if "sentinel" in settings:  # the returning server learns of the new primary
        log = "grep 'REPLICAOF .* enabled' /var/lib/redkeep/shop/6379/data/server.log"
        eventually(lambda: site.lab.exec(host, log), 60)
    read_secrets = "cat /var/lib/redkeep/shop/secrets.json"
    old, new = (
        json.loads(site.lab.exec(h, read_secrets).stdout)["passwords"]["replication"]
        for h in (host, remaining[0])
    )
    assert old != new, "the removed host still has the replication password"
    problem = f"{host} is no longer in the deployment file"
    deadline = time.monotonic() + 60  # a busy host might answer too late for the first try
    while problem not in str(site.status()["problems"]):
        assert time.monotonic() < deadline
    while site.lab.exec(host, "systemctl list-units --no-legend 'redkeep-*'").stdout:
        result = site.run("apply", "--yes", "--json").ok()
        assert result.json["verified"]["ok"]
        assert "nothing to do" not in result.transcript
        assert not result.json["steps"] or "Steps (" in result.transcript, (
            "apply ran steps that it did not show"
        )
        assert time.monotonic() < deadline + 60
    assert site.wait_ok()["problems"] == []


def test_host_that_was_off_when_it_was_removed_can_be_added_again(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    """Regression: the host's old firewall rules blocked connections, but the error blamed the cloud's security group."""
    site = Site.at(fresh_lab(["a11", "a12", "a13", "a14", "a15"]), tmp_path)
    client = "198.51.100.200"
    settings = f"mode: cluster\nclients: public\nfailover: fast\naccept_risk: true\nallow_from: [{client}]\nreplicas: 1"
    site.write(settings, only=("a11", "a12", "a13", "a14"))
    site.apply()
    with site.lab.inside("cli"):
        assert eventually(lambda: site.client().set("k", "before"))

    site.lab.power_cut("a14")
    remove_host(site, settings, ("a11", "a12", "a13", "a15"))
    site.lab.power_on("a14")
    site.lab.wait_ready("a14")

    site.write(settings)
    assert "could not be reached" in site.run("plan").ok().text
    applied = site.run("apply", "--yes", "--json")
    assert applied.ok().json["verified"]["ok"], applied.transcript
    assert site.apply()["steps"] == []
    assert "shop.removed-" in site.lab.exec("a14", "ls /var/lib/redkeep").stdout

    with site.lab.inside("cli"):
        assert site.client().get("k") == "before"


def test_host_restored_from_an_older_copy_rejoins(fresh_lab: LabFactory, tmp_path: Path) -> None:
    """Regression: with old passwords and an old CA, the host came back as a second primary, and apply refused to run."""
    site = Site.at(fresh_lab(["a11", "a12", "a13"]), tmp_path)
    settings = "mode: sentinel\nreplicas: 2\nfailover: fast\ntls: true\naccept_risk: true\nallow_from: [198.51.100.200]"
    site.write(settings)
    site.apply()
    folder = "/var/lib/redkeep/shop"
    site.lab.exec("a11", f"cp -a {folder} /root/copy")
    site.run("rotate", "all", "--yes").ok()
    finish = ("rotate", "--finish", "--applications-ready", "--yes")
    site.lab.power_cut("a13")
    before = site.lab.exec("a12", f"cat {folder}/secrets.json").stdout
    site.run(*finish).error(4, "a13")
    assert site.lab.exec("a12", f"cat {folder}/secrets.json").stdout == before, "the secrets must not change"
    site.lab.power_on("a13")
    site.lab.wait_ready("a13")
    site.wait_ok()
    site.run(*finish).ok()
    first_primary = site.primaries()[0]["name"]
    site.lab.exec("a11", f"systemctl stop 'redkeep-*'; rm -r {folder} && mv /root/copy {folder}")
    site.lab.power_cut("a11")
    site.lab.power_on("a11")
    site.lab.wait_ready("a11")
    applied = site.apply()
    assert applied["verified"]["ok"], applied["verified"]
    assert "start-anew" in {step["action"] for step in applied["steps"]}
    assert first_primary.startswith("a11")
    assert site.apply()["steps"] == []
    assert site.wait_ok()["problems"] == []

    primary = site.primaries()[0]["host"]
    remaining = [host for host in ("a11", "a12", "a13") if host != primary]
    check_unreachable_removal(
        site, settings.replace("replicas: 2", "replicas: 1\nsentinels: 2"), remaining, primary
    )


def test_former_primary_starts_if_its_successor_is_declared_lost(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    """Regression: the former primary waited for its successor, and apply waited until an empty server was elected."""
    site = Site.at(fresh_lab(["a11", "a12", "a13", "a14"]), tmp_path)
    settings = (
        "mode: sentinel\nreplicas: 1\nfailover: fast\npersistence: aof\nclients: public\naccept_risk: true\n"
        "allow_from: [198.51.100.200]"
    )
    hosts = ["a11", "a12", "a13"]
    site.write(settings, only=hosts)
    site.apply()
    roles = {n["role"]: n for n in site.status()["nodes"]}
    first_primary, successor = roles["primary"], roles["replica"]
    site.access()
    with site.lab.inside("cli"):
        assert eventually(lambda: site.client().set("k", "old"))
    time.sleep(2)  # until the data is on disk
    site.lab.power_cut(first_primary["host"])
    with site.lab.inside("cli"):
        assert eventually(lambda: site.client().set("new", "lost"))
    site.lab.power_cut(successor["host"])
    site.lab.power_on(first_primary["host"])
    site.lab.wait_ready(first_primary["host"])

    site.write(settings, only=[h for h in (*hosts, "a14") if h != successor["host"]])
    applied = site.apply("--lost", successor["host"])
    assert applied["verified"]["ok"], applied["verified"]
    assert "start-anyway" in {step["action"] for step in applied["steps"]}
    assert [n["name"] for n in site.primaries()] == [first_primary["name"]]
    assert site.apply()["steps"] == []
    with site.lab.inside("cli"):
        assert eventually(lambda: site.client().get("k")) == "old"


def test_destroy_includes_a_removed_host_that_came_back(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = Site.at(fresh_lab(["a11", "a12"]), tmp_path)
    settings = "mode: standalone\naccept_risk: true\nreplicas: "
    site.write(settings + "1")
    site.apply()
    site.lab.power_cut("a12")
    site.write(settings + "0", only=("a11",))
    site.run("apply", "--yes", "--lost", "a12").ok()
    site.lab.power_on("a12")
    site.lab.wait_ready("a12")
    result = site.run("destroy", "--yes", "--delete-data", "--json").ok().json
    assert result["destroyed"] == ["a11", "a12"]
    left = "ls -d /var/lib/redkeep/shop* /etc/systemd/system/redkeep-* 2>/dev/null; true"
    assert site.lab.exec("a12", left).stdout == ""
