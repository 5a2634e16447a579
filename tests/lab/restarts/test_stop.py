"""Hosts are safe to reboot: a primary switches over before it stops, and no write is lost."""

from __future__ import annotations

from pathlib import Path

import pytest

from redkeep.model.slots import hash_tag
from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually, unit
from tests.live.writer import Writer

#: Failure detection takes 15 or 30 seconds. A switchover is much faster.
MAX_OUTAGE_SECONDS = 12.0


@pytest.mark.safety
@pytest.mark.parametrize(
    ("hosts", "text"),
    [
        pytest.param(("a11", "a12", "a13"), "mode: cluster\nshards: 3\nreplicas: 1", id="cluster"),
        pytest.param(("a11", "a12", "a13"), "mode: sentinel\nreplicas: 2", id="sentinel"),
    ],
)
def test_stop_and_reboot_of_a_primary_lose_nothing(
    fresh_lab: LabFactory, tmp_path: Path, hosts: tuple[str, ...], text: str
) -> None:
    site = Site.at(fresh_lab(dict.fromkeys(hosts, "bookworm")), tmp_path)
    site.write(f"{text}\nengine: {{flavor: redis, source: package}}\nclients: public\nfailover: patient\n")
    assert site.apply()["verified"]["ok"]
    is_cluster = site.access()["mode"] == "cluster"
    tags = [hash_tag(slot) for slot in (0, 8000, 16000)] if is_cluster else ["a"]
    with site.lab.inside("cli"), Writer(lambda: eventually(site.client), tags) as writer:
        primary = site.primaries()[0]
        writer.wait_for_writes()
        port = int(primary["name"].rpartition(":")[2])
        site.lab.exec(primary["host"], f"systemctl stop {unit(port)}")
        writer.wait_for_writes()
        assert primary["name"] not in {n["name"] for n in site.primaries()}
        site.lab.exec(primary["host"], f"systemctl start {unit(port)}")
        site.wait_ok()

        host = site.primaries()[0]["host"]
        site.lab.exec(host, "systemctl reboot", check=False)
        writer.wait_for_writes(500)
        site.lab.wait_ready(host)
        site.wait_ok()
        assert host not in {n["host"] for n in site.primaries()}
        assert site.apply()["steps"] == []
    with site.lab.inside("cli"):
        assert writer.lost() == []
    assert writer.longest_gap() < MAX_OUTAGE_SECONDS
    if is_cluster:
        assert any("--restore" in line for line in site.status()["suggestions"])
        site.run("switchover", "--restore", "--yes").ok()
        assert site.status()["suggestions"] == []


def test_apply_promotes_the_old_primary_if_the_other_host_died(fresh_lab: LabFactory, tmp_path: Path) -> None:
    """A switchover is interrupted after the old primary became a replica, and then the other server's host fails.
    Sentinels have no replica to promote, and nothing else can be planned while a host is missing.
    """
    site = Site.at(fresh_lab(["a11", "a12", "a13"]), tmp_path)
    text = "mode: sentinel\nreplicas: 1\nengine: {flavor: valkey, source: bundled}\nclients: public\nfailover: fast\n"
    site.write(f"{text}tls: false\naccept_risk: true\n")
    assert site.apply()["verified"]["ok"]
    old = site.primaries()[0]["host"]
    new = next(n["host"] for n in site.status()["nodes"] if n["role"] == "replica")
    base = "/var/lib/redkeep/shop"
    for command in (f"REPLICAOF {site.lab[new].public} 6379", "CONFIG REWRITE"):
        script = f"set -a; . {base}/6379/conf/gate.env; bash {base}/bin/gate --query 127.0.0.1 6379 {command}"
        site.lab.exec(old, f"bash -c '{script}'")
    site.lab.power_cut(new)
    assert site.primaries() == []
    assert site.apply()["left_out"] == [new]
    assert [n["host"] for n in site.primaries()] == [old]
