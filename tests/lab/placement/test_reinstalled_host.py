"""A host is reinstalled at the same address. One ``apply`` brings it back, and its replicas keep their keys."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.lab import Lab
from tests.lab.conftest import LabFactory
from tests.lab.site import NAME, Site, eventually

pytestmark = [pytest.mark.lab, pytest.mark.live]

KEYS = [f"key:{number}" for number in range(300)]


def reinstall(lab: Lab, host: str) -> None:
    lab.crash(host)
    root = lab.root_of(host)
    for pattern in (f"var/lib/redkeep/{NAME}", "etc/systemd/system/**/redkeep-*"):
        for path in list(root.glob(pattern)):
            lab.run(["rm", "-rf", str(path)], check=True)
    lab.power_on(host)


@pytest.mark.safety
def test_replicas_replace_the_two_primaries_of_a_reinstalled_host(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    site = Site.at(fresh_lab(["a11", "a12", "a13"]), tmp_path)
    # That host had the majority, so no other one knows until when it has confirmed writes.
    site.write("mode: cluster\nreplicas: 1\nengine: {source: package}\naccept_risk: [lost-writes]")
    site.apply()
    replica = next(n["name"] for n in site.status()["nodes"] if (n["host"], n["role"]) == ("a12", "replica"))
    site.run("switchover", "--to", replica, "--yes").ok()
    with site.lab.inside("a11"):
        client = site.client()
        for key in KEYS:
            client.set(key, key)
    assert [n["host"] for n in site.primaries()].count("a12") == 2
    site.wait_ok()

    reinstall(site.lab, "a12")
    planned = site.run("plan").ok().text
    site.apply()
    with site.lab.inside("a11"):
        client = eventually(site.client, 30)
        assert [client.get(key) for key in KEYS] == KEYS
    assert planned.count("has lost its files") == 2
    assert site.status()["state"] == "ok"
    assert site.apply()["steps"] == []


def test_nothing_starts_while_the_only_replica_is_off(fresh_lab: LabFactory, tmp_path: Path) -> None:
    site = Site.at(fresh_lab(["a11", "a12", "a13", "a14"]), tmp_path)
    site.write("mode: sentinel\nreplicas: 1\nengine: {source: package}\naccept_risk: true")
    site.apply()
    hosts = {node["role"]: node["host"] for node in site.status()["nodes"]}
    with site.lab.inside("a11"):
        client = site.client()
        assert (client.set("k", "v"), client.wait(1, 30000)) == (True, 1)
    site.lab.shut_down(hosts["replica"])
    reinstall(site.lab, hosts["primary"])
    refused = site.run("apply", "--yes")
    assert refused.status == 4, refused.transcript
    assert not list(site.lab.root_of(hosts["primary"]).glob(f"var/lib/redkeep/{NAME}/6379/data/*"))

    site.lab.power_on(hosts["replica"])
    site.apply()
    with site.lab.inside("a11"):
        assert eventually(lambda: site.client().get("k"), 30) == "v"


def test_a_server_of_the_new_system_on_the_port_is_the_cause(fresh_lab, tmp_path):
    site = Site.at(fresh_lab(["a11", "a12"], layers=["redis"]), tmp_path)
    for host in site.lab.hosts:
        site.lab.exec(host, "systemctl disable --now redis-server redis-sentinel")
    site.write("mode: standalone\nreplicas: 1\nengine: {source: package}")
    site.apply()
    site.lab.reinstall("a12")
    site.trust_keys()
    site.lab.exec("a12", "systemctl is-system-running --wait", check=False)
    status = site.status()
    assert (status["next"], "another program listens at a12:6379" in status["problems"][0]) == (None, True)
    site.run("apply", "--yes").error(4, "stop and disable")
