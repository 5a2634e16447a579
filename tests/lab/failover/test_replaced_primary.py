"""A standalone primary that ``promote`` has replaced returns while the other hosts are off."""

import pytest

from tests.lab.health.hostoff import (
    HOSTS,
    KEYS,
    MISTAKES,
    MODES,
    assert_every_server_has,
    deploy,
    follow_advice,
    write,
)
from tests.lab.site import Site, eventually

from .test_most_hosts_gone import FILES, OLD, lose_majority

pytestmark = pytest.mark.timeout(1200)


@pytest.mark.safety
def test_no_advice_gives_up_the_real_primary(fresh_lab, tmp_path):
    site, _ = deploy(fresh_lab, tmp_path, MODES["standalone"])
    lab, old = site.lab, site.primaries()[0]["host"]
    others = [host for host in HOSTS if host != old]
    lab.shut_down(old)
    site.run("promote", others[0], "--yes").ok()
    write(site, {"key:newer": "paid"})
    for host in others:
        lab.shut_down(host)
    lab.power_on(old)
    eventually(lambda: site.run("status").text.index("was replaced by"), 180)
    assert site.primaries() == []
    for command in (["status"], ["check"], ["plan"], ["apply", "--yes"]):
        said = " ".join(site.run(*command).transcript.split())
        assert "was replaced by" in said, said
        assert "--lost" not in said, said

    (record,) = site.run.folder.glob(".redkeep/*/promoted.json")
    record.unlink()  # as on another computer
    for command in ("status", "check"):
        said = " ".join(site.run(command).text.split())
        assert ("until it learns whether" in said, "--lost" in said) == (True, False), said
    for host in others:
        lab.power_on(host)
    follow_advice(site)
    eventually(lambda: assert_every_server_has(site, KEYS | MISTAKES | {"key:newer": "paid"}))


def test_an_old_majority_that_returns_alone_is_called_replaced(fresh_lab, tmp_path):
    site = Site.at(fresh_lab(OLD), tmp_path)
    survivor, gone = lose_majority(site, "sentinel")
    site.write(FILES["sentinel"] + "accept_risk: [lost-writes]", only=OLD)
    eventually(lambda: site.run("promote", f"{survivor}:6379", "--yes").ok(), 90)
    site.lab.power_cut(survivor)
    for host in gone:
        site.lab.power_on(host)
    problems = eventually(lambda: [next(p for p in site.status()["problems"] if "was replaced by" in p)], 180)
    assert f"{survivor}:6379" in problems[0]
    assert "--lost" not in site.run("status").stdout
    site.lab.power_on(survivor)
    site.wait_ok()
