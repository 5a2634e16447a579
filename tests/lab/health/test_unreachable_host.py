"""Command output when a host is unreachable and the deployment file has no addresses, as in the README."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually

pytestmark = [pytest.mark.lab, pytest.mark.live]


def write_file(site: Site, *hosts: str, more: str = "") -> None:
    lines = "".join(f"  - {{name: {name}, ssh: {site.lab[name].ssh}}}\n" for name in hosts)
    site.run.write(f"name: shop\nmode: sentinel\naccept_risk: true\n{more}hosts:\n{lines}")


def root_causes(site: Site) -> list[dict[str, Any]]:
    """Returns the findings that are root causes, most severe first."""
    return [f for f in site.run("check", "--json").json["findings"] if not f.get("cause")]


def test_replaced_host_that_comes_back_is_recognised(fresh_lab: LabFactory, tmp_path: Path) -> None:
    """Regression: the host's Sentinel was reported as unknown ("stop it if it runs"), and its replica as an
    intrusion. The address may now belong to another team's deployment with the same name.
    """
    site = Site.at(fresh_lab(["a11", "a12", "a13", "a14"]), tmp_path)
    write_file(site, "a11", "a12", "a13")
    site.apply()
    site.run("switchover", "--to", "a13", "--yes").ok()  # the only server of this host
    addresses = {n["name"]: n["announced"] for n in site.status()["nodes"]}

    site.lab.power_cut("a12")
    status = site.status()
    assert (status["state"], status["health"]["nodes"]) == ("degraded", "unknown")
    assert any("the host cannot be reached" in problem for problem in status["problems"])
    assert {n["name"]: n["announced"] for n in status["nodes"]} == addresses
    rules = {f["rule"]: f for f in root_causes(site)}
    assert "10.77.0.12" in rules["host-down"]["fix"]
    assert "signs-of-intrusion" not in rules
    advice = ("applications can write", "run the command again", "redkeep apply --lost a12")
    assert site.apply()["left_out"] == ["a12"]
    site.run("restart", "--yes").error(4, "a12 did not answer in time", *advice)

    write_file(site, "a11", "a13", "a14")
    planned = site.run("plan").ok()
    assert "a12 cannot be reached" in planned.text
    assert "systemctl" not in planned.transcript
    site.apply("--lost", "a12")

    site.lab.power_on("a12")
    site.lab.wait_ready("a12")
    assert "a12 is no longer in the deployment file" in str(site.status()["problems"])
    first = root_causes(site)[0]
    assert (first["rule"], first["subject"]) == ("deployment-degraded", "a12")
    assert "redkeep apply" in first["fix"]
    eventually(site.apply)  # retry until the other Sentinels notice that the old one is gone

    site.lab.change_host_key("a13")
    first = root_causes(site)[0]
    assert (first["rule"], first["subject"]) == ("deployment-degraded", "a13")
    assert "SSH host key of a13 has changed" in first["evidence"]
    site.lab.ssh.write_client_files(site.lab.hosts.values())
    site.trust_keys()
    assert [f["evidence"] for f in root_causes(site) if f["rule"] == "deployment-degraded"] == []


#: Opens connections until the server refuses one, and keeps them.
LEAK = """
import socket, sys, time
kept = []
while True:
    one = socket.create_connection((sys.argv[1], int(sys.argv[2])))
    one.settimeout(0.2)
    try:
        one.recv(100)
        break
    except TimeoutError:
        kept.append(one)
print("full", flush=True)
time.sleep(600)
"""


def test_apply_closes_connections_leaked_from_a_host_of_the_deployment(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    """Regression: connections of that host's Sentinel were mistaken for connections through NAT, and apply refused."""
    site = Site.at(fresh_lab(["a11", "a12", "a13"]), tmp_path)
    write_file(site, "a11", "a12", "a13", more="settings: {maxclients: 60}\n")
    site.apply()
    primary = site.primaries()[0]["host"]
    other = next(h for h in site.lab.hosts if h != primary)
    leaking = site.lab.popen(
        [sys.executable, "-c", LEAK, site.lab[primary].private, "6379"], where=other, stdout=subprocess.PIPE
    )
    try:
        assert leaking.stdout is not None
        assert b"full" in bytes(leaking.stdout.readline())
        assert "accepts no new client" in str(site.status()["problems"])
        assert site.apply()["steps"][0]["id"].startswith("close-connections")
        site.wait_ok()
    finally:
        leaking.kill()
        leaking.wait()


def test_cli_names_the_host_that_is_off(fresh_lab: LabFactory, tmp_path: Path) -> None:
    lab = fresh_lab(["a11", "a12"])
    site = Site.at(lab, tmp_path)
    site.write("mode: standalone\nreplicas: 1\nengine: {source: package}")
    site.apply()
    lab.exec("a12", "systemctl stop redkeep-shop-6379")
    stopped = site.run("cli", "a12", "PING")
    assert stopped.status == 1
    assert "a12:6379 cannot be reached" in stopped.stderr
    lab.power_cut("a12")
    site.run("cli", "a12", "PING").error(1, "a12:6379 cannot be reached", "redkeep status")
