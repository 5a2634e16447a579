"""Password rotation and an engine change on systemd hosts, while an application on the internet writes."""

from __future__ import annotations

from pathlib import Path

import pytest

from redkeep.model.slots import hash_tag
from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually, unit
from tests.live.writer import Writer

REDIS = "engine: {flavor: redis, source: package}"
VALKEY = "engine: {flavor: valkey, source: bundled}"


@pytest.mark.timeout(900)
def test_cluster_rotation_and_upgrade_lose_no_write(fresh_lab: LabFactory, tmp_path: Path) -> None:
    """Replaces the distribution's Redis with another engine, including units, files and users."""
    hosts = ("a11", "a12", "a13")
    site = Site.at(fresh_lab(dict.fromkeys(hosts, "bookworm")), tmp_path)
    text = "mode: cluster\nshards: 3\nreplicas: 1\nclients: public\ntls: false\naccept_risk: true\n"
    site.write(f"{text}{REDIS}")
    assert site.apply()["verified"]["ok"]
    tags = [hash_tag(slot) for slot in (0, 8000, 16000)]
    with site.lab.inside("cli"), Writer(lambda: eventually(site.client), tags) as writer:
        assert site.run("rotate", "all", "--yes", "--json").ok().json["waiting"] == ["app"]
        writer.wait_for_writes()  # still with the old password
        site.write(f"{text}{VALKEY}")
        applied = site.apply()
        assert applied["verified"]["ok"], applied["verified"]
        writer.wait_for_writes()
    actions = [s["action"] for s in applied["steps"] if s["stage"] == "restart"]
    assert actions == ["restart", "switchover", "restart"] * 3
    with site.lab.inside("cli"):
        assert writer.lost() == []
    assert {n["version"].split()[0] for n in site.status()["nodes"]} == {"valkey"}
    assert "/valkey-" in site.lab.exec("a11", f"systemctl show -p ExecStart {unit(6379)}").stdout
    assert site.apply()["steps"] == []
    site.lab.exec("a11", "systemctl kill -s KILL " + unit(6379))
    site.wait_ok()
    site.run("rotate", "app", "--finish", "--applications-ready", "--yes").ok()
    assert site.apply()["steps"] == []
