"""``redkeep check`` while the hosts have the lock of a turn in the update window."""

import shlex

import pytest

from redkeep.model.state.lockholder import window_line
from tests.lab.alerts.alerted import BASE
from tests.lab.site import Site, eventually, unit
from tests.lab.window.windows import CLUSTER, HOSTS

pytestmark = pytest.mark.timeout(600)


def errors(site):
    findings = site.run("check", "--json").json["findings"]
    return [f"{f['rule']} {f['subject']}: {f['evidence']}" for f in findings if f["severity"] == "error"]


def test_a_turn_explains_only_its_own_host(fresh_lab, tmp_path):
    lab = fresh_lab(HOSTS)
    site = Site.at(lab, tmp_path)
    site.write(CLUSTER + "maxmemory: 64mb\naccept_risk: true\n")
    site.apply()
    usual = errors(site)
    line, lock = shlex.quote(window_line("a11", 5)), f"{BASE}/operator.lock"
    for host in HOSTS:
        lab.exec(host, f"printf %s {line} >{lock}; systemd-run -q sh -c 'exec sleep 600 9>>{lock}'")

    lab.shut_down("a11")
    assert errors(site) == usual
    lab.power_on("a11")
    assert errors(site) == usual

    eventually(
        lambda: next(node for node in site.status()["nodes"] if node["name"] == "a11:6379" and node["role"])
    )
    lab.exec("a13", f"systemctl stop {unit(6379)}")
    assert any("a13:6379" in error for error in errors(site) if error not in usual)
