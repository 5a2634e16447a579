"""Access control: no password, clear text, the firewall, and recovery of lost passwords."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest
from redis import Redis

from tests.lab.conftest import LabFactory
from tests.lab.site import Site
from tests.live.server_sources import redislite

BUNDLED_ENGINE = "engine: {flavor: valkey, source: bundled}"


def can_connect(host: str, port: int) -> bool:
    try:
        socket.create_connection((host, port), 2.0).close()
    except OSError:
        return False
    return True


def test_yes_option_does_not_accept_clear_text_over_the_internet(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    site = Site.at(fresh_lab(["a11", "a12", "a13"]), tmp_path)
    site.write(f"mode: cluster\n{BUNDLED_ENGINE}\ntls: false\nclients: public\n")
    assert "in clear text" in site.run("plan").ok().text.lower()
    result = site.run("apply", "--yes")
    what, _, hint = result.error(4)
    assert "not an interactive terminal" in what
    assert "accept_risk" in hint
    assert site.lab.exec("a11", "ls /var/lib/redkeep 2>/dev/null | wc -l").stdout.strip() == "0"

    # The deployment file accepts clear text. The Cluster bus has no password, so outsiders still cannot reach it.
    site.write(f"mode: cluster\n{BUNDLED_ENGINE}\ntls: false\nclients: public\naccept_risk: true\n")
    assert site.apply()["verified"]["ok"]
    with site.lab.inside("cli"):
        assert can_connect(site.lab["a11"].public, 6379)
        assert not can_connect(site.lab["a11"].public, 16379)
        client = site.client()
        client.set("k", "v")
        assert client.get("k") == "v"
    assert site.apply()["steps"] == []


def test_access_without_password_is_limited_to_allowed_addresses(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    site = Site.at(fresh_lab(["a11", "a13"]), tmp_path)
    without_auth = f"mode: standalone\n{BUNDLED_ENGINE}\nauth: none\n"
    site.write(without_auth)
    site.run("apply", "--yes").error(2, "allow_from")
    site.write(f"{without_auth}allow_from: [10.77.0.13]\n")
    assert site.apply()["verified"]["ok"]
    with site.lab.inside("a13"):
        assert Redis(host=site.lab["a11"].private, socket_timeout=3).set("k", "v")
    with site.lab.inside("cli"):
        assert not can_connect(site.lab["a11"].public, 6379)
    site.lab.power_cut("a11")
    site.lab.power_on("a11")
    site.lab.wait_ready("a11")
    site.wait_ok()
    with site.lab.inside("cli"):
        assert not can_connect(site.lab["a11"].public, 6379), "the firewall is gone after a reboot"
    assert site.apply()["steps"] == []
    site.run("destroy", "--yes").ok()
    assert "redkeep" not in site.lab.exec("a11", "nft list ruleset").stdout


@pytest.mark.timeout(1200)
def test_server_is_built_from_a_tarball_on_the_host(fresh_lab: LabFactory, tmp_path: Path) -> None:
    archive = redislite("6.2.912183")
    site = Site.at(fresh_lab(["a11"], layers=["builder"]), tmp_path)
    site.run.timeout = 1100.0
    site.write(
        f'mode: standalone\nengine: {{flavor: redis, source: tarball, path: "{archive}"}}\nclients: public\n'
    )
    assert site.apply()["verified"]["ok"]
    with site.lab.inside("cli"):
        client = site.client()
        client.set("k", "v")
        assert client.info("server")["redis_version"].startswith("6.2")
        site.lab.exec("a11", "systemctl restart redkeep-shop-6379")
        site.wait_ok()
        assert site.client().get("k") == "v"
    assert site.apply()["steps"] == []
