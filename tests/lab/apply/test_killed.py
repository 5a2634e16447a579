"""``apply`` over SSH is killed with kill -9 after each step, and the next run continues."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.killed import apply_killed_after
from tests.lab.conftest import LabFactory
from tests.lab.site import Site


@pytest.mark.timeout(900)
def test_a_cluster_of_six_comes_up_although_every_apply_is_killed_after_one_step(
    fresh_lab: LabFactory, tmp_path: Path
) -> None:
    site = Site.at(fresh_lab(["a11", "a12", "a13", "a14", "a15", "a16"]), tmp_path)
    site.write("mode: cluster\nclients: public\nfailover: fast\n")
    kills = 0
    while apply_killed_after(site.run, 1, site.lab.popen) is not None:
        kills += 1
        assert kills < 80, site.run("log").stdout
    assert kills >= 6
    assert site.apply()["steps"] == []
    with site.lab.inside("cli"):
        client = site.client()
        client.set("k", "v")
        assert client.get("k") == "v"
