"""With one, two or all of three hosts off, ``status`` fits a terminal, and begins with the least harmful step."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from redkeep.messages.columns import width
from tests.lab.site import Site

pytestmark = [pytest.mark.lab, pytest.mark.live, pytest.mark.timeout(900)]

HOSTS = ["a11", "a12", "a13"]
FILE = """engine: {source: package}
clients: public
tls: false
accept_risk: [clear-text]
backup: {to: /srv/backups, every: 1h}"""
MODES = ("cluster", "sentinel")


def screen(site, language):
    run = replace(
        site.run, environment={**site.run.environment, "REDKEEP_LANG": language, "LC_ALL": "C.UTF-8"}
    )
    result = run("status")
    text = result.stdout + result.stderr
    print(text)
    assert sum(max(1, -(-width(line) // 80)) for line in text.splitlines()) <= 24, text
    return text


@pytest.mark.parametrize("mode", MODES)
def test_status_fits_the_screen_while_hosts_are_off(fresh_lab, tmp_path, mode):
    site = Site.at(fresh_lab(HOSTS, shared="/srv/backups"), tmp_path)
    site.write(f"mode: {mode}\nfailover: fast\n{FILE}")
    site.apply()
    site.run("backup", "now").ok()
    for left in (2, 1, 0):
        primaries = [node["host"] for node in site.primaries()]
        site.lab.power_cut(next(filter(site.lab.is_on, [*primaries, *HOSTS])))
        with ThreadPoolExecutor() as pool:
            english, _ = pool.map(screen, [site, site], ["en", "zh"])
        assert "none is verified" not in english
        if left:
            assert english.index("Start it") < english.index("redkeep ")
        if left == 1:
            assert english.index("redkeep promote") < english.index("--lost")
            assert ("End the outage" in english) == (mode != "cluster")
            refusal = site.run("promote", site.status()["next_argv"][2])
            assert (refusal.status, "this apply" in refusal.stderr) == (4, False)
            assert ("stays down" in refusal.stderr) == (mode == "cluster")
