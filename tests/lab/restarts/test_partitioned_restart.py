"""A rolling restart while the replica cannot reach its primary."""

from __future__ import annotations

import pytest

from tests.lab.site import Site

pytestmark = [pytest.mark.timeout(1200)]


def test_a_restart_behind_a_partition_speaks_and_gives_up(fresh_lab, tmp_path):
    lab = fresh_lab(("a11", "a12"))
    site = Site.at(lab, tmp_path)
    # With the long timeout, the link still counts as up when the restart begins.
    site.write(
        "mode: standalone\nreplicas: 1\nengine: {source: bundled}\naccept_risk: true\nsettings: {repl-timeout: 600}"
    )
    site.apply()
    lab.network.cut_pair("a11", "a12")
    result = site.run("restart", "--yes", "--json", timeout=300)
    print(result.transcript)
    result.error(1, "not in sync", "no link to")
    assert 3 <= result.stderr.count("waiting for a12:6379 to be in sync") <= 15
    lab.network.heal_pair("a11", "a12")
    site.run("restart", "--yes").ok()
