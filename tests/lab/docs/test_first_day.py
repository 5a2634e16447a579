"""The README's first deployment, typed by a new user whose Ubuntu hosts are in two clouds."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.lab.conftest import LabFactory
from tests.lab.site import Site


@pytest.mark.hosts
def test_init_and_apply_give_a_working_deployment_in_two_clouds(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    lab = fresh_lab(
        dict.fromkeys(("a11", "a12", "a13"), "ubuntu24") | dict.fromkeys(("b21", "b22"), "ubuntu22")
    )
    lab.makers.publish("9.1.5")
    site = Site.at(lab, tmp_path)
    hosts = [word for h in lab.hosts.values() for word in ("--host", f"{h.name}=root@{h.public}")]
    site.run("init", "--mode", "sentinel", *hosts).ok()
    applied = site.apply()
    assert applied["verified"]["ok"], applied
    assert {node["version"] for node in site.status()["nodes"]} == {"valkey 9.1.5"}
    assert "download.valkey.io" in lab.exec("b21", "apt-cache policy valkey-server").stdout
    clouds = {n["host"][0] for n in site.status()["nodes"] if n["role"] in ("primary", "replica")}
    assert clouds == {"a", "b"}, "all copies of the data are in one cloud"

    primary = site.primaries()[0]["host"]
    assert site.run("cli", "set", "greeting", "hello").ok().text == "OK"
    lab.power_cut(primary)
    results = {command: site.run(command) for command in ("status", "check", "log")}
    for result in results.values():
        assert max(map(len, result.stdout.splitlines())) <= 80, result.transcript
    assert f"ERRORS\n  host-down  {primary}\n" in results["check"].stdout, results["check"].transcript


def test_apply_updates_outdated_package_lists(fresh_lab: LabFactory, tmp_path: Path) -> None:
    """The apt lists in a cloud's image refer to files that the mirror has deleted."""
    lab = fresh_lab({"a11": "bookworm"})
    lab.exec(
        "a11",
        "apt-get update -qq -o Acquire::GzipIndexes=false && cd /var/lib/apt/lists && rm -f *Release && "
        "sed -i '/^Filename:/s/$/.gone/' *Packages && touch -d 2020-01-01 *Packages && "
        "apt-get install -y redis-server 2>&1 | grep 404",
    )
    site = Site.at(lab, tmp_path)
    site.write("mode: standalone\nengine: {flavor: redis, source: package}\naccept_risk: true\n")
    assert site.apply()["verified"]["ok"]
    assert "a11:6379" in site.run("log").ok().stdout
