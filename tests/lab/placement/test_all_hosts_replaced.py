"""Every host is replaced in the deployment file. That moves the data, and is no new deployment."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.lab.conftest import LabFactory
from tests.lab.site import NAME, Site

pytestmark = [pytest.mark.lab, pytest.mark.live]

KEYS = [f"key:{number}" for number in range(100)]


@pytest.mark.safety("standalone-*")
@pytest.mark.parametrize(
    ("mode", "old", "new"),
    [
        ("standalone", ["a11"], ["a12"]),
        ("sentinel", ["a11", "a12", "a13"], ["a14", "a15", "a16"]),
    ],
)
def test_data_moves_to_the_new_hosts(
    fresh_lab: LabFactory, tmp_path: Path, mode: str, old: list[str], new: list[str]
) -> None:
    site, text = Site.at(fresh_lab(old + new), tmp_path), f"mode: {mode}\nengine: {{source: package}}"
    site.write(text, only=old)
    site.apply()
    with site.lab.inside(old[0]):
        client = site.client()
        for key in KEYS:
            client.set(key, key)

    site.write(text, only=new)
    assert "a new deployment" not in site.run("plan").ok().text
    site.apply("--applications-ready")
    site.trust_keys()
    with site.lab.inside(new[0]):
        client = site.client()
        assert [client.get(key) for key in KEYS] == KEYS
    assert site.status()["state"] == "ok"
    assert site.apply()["steps"] == []
    assert not any((site.lab.root_of(host) / f"var/lib/redkeep/{NAME}/identity").exists() for host in old)


def test_plan_says_that_the_servers_start_empty_if_the_earlier_host_is_silent(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    site, text = Site.at(fresh_lab(["a11", "a12"]), tmp_path), "mode: standalone\nengine: {source: package}"
    site.write(text, only=["a11"])
    site.apply()
    site.lab.power_cut("a11")
    site.write(text, only=["a12"])
    said = " ".join(site.run("apply", "--yes").ok().stderr.split())
    assert "the data is on a11" in said
    assert "start EMPTY" in said


@pytest.mark.safety
def test_an_earlier_host_that_is_slow_is_waited_for(fresh_lab, tmp_path):
    site, text = Site.at(fresh_lab(["a11", "a12"]), tmp_path), "mode: standalone\nengine: {source: package}"
    site.write(text, only=["a11"])
    site.apply()
    site.lab.exec("a11", "printf '#!/bin/sh\\nsleep 6; exec /usr/bin/uname \"$@\"' >/usr/local/bin/uname")
    site.lab.exec("a11", "chmod +x /usr/local/bin/uname")
    site.write(text, only=["a12"])
    assert "switchover" in [step["action"] for step in site.run("plan", "--json").json["steps"]]
