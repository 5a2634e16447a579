"""Three hosts in two clouds, deployed from the README's file with ``public:``. The only host of one cloud fails, is
removed, and returns.
"""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from tests.lab.conftest import LabFactory
from tests.lab.site import NAME, Site, eventually

pytestmark = [pytest.mark.lab, pytest.mark.live]


def write_file(site: Site, text: str, *names: str, public: bool = True) -> None:
    hosts = [site.lab[name] for name in names]
    public_fields = [f", public: {h.public}" if public else "" for h in hosts]
    lines = [f"  - {{name: {h.name}, ssh: {h.ssh}{p}}}\n" for h, p in zip(hosts, public_fields, strict=True)]
    site.run.write(f"name: {NAME}\nmode: sentinel\n{text}hosts:\n{''.join(lines)}")


def monitored_primary(site: Site, host: str) -> str:
    return str(site.run("cli", f"{host}:26379", "SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME).ok().stdout)


@pytest.mark.timeout(900)
def test_addresses_and_tls_stay_when_the_other_cloud_is_removed(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    site = Site.at(fresh_lab(["a11", "a12", "b13"]), tmp_path)
    write_file(site, "", "a11", "a12", "b13")
    assert site.apply()["verified"]["ok"]
    site.run("switchover", "--to", "b13:6379", "--yes").ok()
    with site.lab.inside("cli"):
        application = site.client()
        assert eventually(lambda: application.set("k", "before"))

    site.lab.power_cut("b13")
    with site.lab.inside("cli"):
        eventually(lambda: application.set("k", "after"))
    write_file(site, "tls: true\n", "a11", "a12", "b13")  # TLS is already on
    status = site.status()
    assert status["state"] == "degraded", status
    assert "unknown Sentinel" not in str(status["problems"])
    answering = {n["host"] for n in status["nodes"] if n["role"] != "unreachable"}
    assert answering == {"a11", "a12"}, status
    assert {n["announced"].partition(":")[0] for n in status["nodes"]} == {
        site.lab[name].public for name in ("a11", "a12", "b13")
    }
    assert site.run("cli", "a11", "PING").ok().stdout.strip() == "PONG"

    two_host_settings = "replicas: 1\nsentinels: 2\naccept_risk: true\n"
    write_file(site, two_host_settings, "a11", "a12")
    assert "remove the key `public`" in site.run("plan").ok().text
    applied = site.apply()  # needs no --applications-ready
    assert applied["verified"]["ok"], applied["verified"]
    with site.lab.inside("cli"):
        assert application.get("k") == "after"
    assert site.apply()["steps"] == []

    write_file(site, two_host_settings, "a11", "a12", public=False)
    site.run("apply", "--yes").error(4, site.lab["a11"].private)
    applied = site.apply("--applications-ready")
    assert applied["verified"]["ok"], applied["verified"]
    assert "watch-again" in {step["action"] for step in applied["steps"]}

    before = monitored_primary(site, "a11")
    site.lab.power_on("b13")
    site.lab.wait_ready("b13")
    list_sentinels = f"SENTINEL SENTINELS {NAME}".split()
    eventually(
        lambda: site.run("cli", "a11:26379", *list_sentinels).ok().stdout.index(site.lab["b13"].public)
    )
    end = time.monotonic() + 10  # several Sentinel hello messages, sent every 2 s
    while time.monotonic() < end:
        assert {monitored_primary(site, "a11"), monitored_primary(site, "a12")} == {before}
        assert len(site.primaries()) == 1
