"""Access control: no password, clear text, the firewall, and recovery of lost passwords."""

from __future__ import annotations

import socket
from pathlib import Path

from redis import Redis

from tests.lab.conftest import LabFactory
from tests.lab.site import Site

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
    assert "others can read the data" in site.run("plan").ok().text
    result = site.run("apply", "--yes")
    what, _, hint = result.error(4)
    assert "not an interactive terminal" in what
    assert "accept_risk" in hint
    assert site.lab.exec("a11", "ls /var/lib/redkeep 2>/dev/null | wc -l").stdout.strip() == "0"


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
