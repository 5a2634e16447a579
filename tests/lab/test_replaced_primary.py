"""A standalone primary that ``promote`` has replaced returns while the other hosts are off."""

import pytest

from .hostoff import HOSTS, KEYS, MISTAKES, MODES, assert_every_server_has, deploy, follow_advice, write
from .site import eventually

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
    eventually(lambda: site.run("status").text.index("PROBLEM: was replaced"), 180)
    for command in (["check"], ["plan"], ["apply", "--yes"]):
        said = " ".join(site.run(*command).transcript.split())
        assert "was replaced by" in said, said
        assert "--lost" not in said, said

    (record,) = site.run.folder.glob(".redkeep/*/promoted.json")
    record.unlink()  # as on another computer
    assert "might have been replaced" in site.run("status").text
    assert "cannot be known" in site.run("check").text
    for host in others:
        lab.power_on(host)
    follow_advice(site)
    eventually(lambda: assert_every_server_has(site, KEYS | MISTAKES | {"key:newer": "paid"}))
