"""A repository offers another series of the server's package: apt holds it back, and a change is reported."""

import pytest

from tests.lab.alerts.alerted import ALERTS, alerted
from tests.lab.images.otherseries import APT, INSTALL_NEW, NEW, OLD, installed, offer_other_series
from tests.lab.site import NAME, Site

pytestmark = pytest.mark.timeout(1200)

HOSTS = ["a11", "a12", "a13"]
HOLD = f"/etc/apt/preferences.d/00-redkeep-{NAME}"


def file_with(version="", mode="sentinel", source="package"):
    pinned = f', version: "{version}"' if version else ""
    return f"mode: {mode}\nengine: {{source: {source}{pinned}}}\nmaxmemory: 64mb\naccept_risk: true\n"


def held(lab, host):
    return lab.exec(host, f"grep -o 'fixes of [0-9.]*' {HOLD}", check=False).stdout.strip()[9:]


def problems(site):
    return {problem["kind"]: problem["text"] for problem in site.status()["health"]["problems"]}


def test_a_change_of_series_is_held_back_reported_and_cured(fresh_lab, tmp_path):
    lab = fresh_lab(dict.fromkeys(HOSTS, "bookworm"))
    with alerted(lab, tmp_path) as shop:
        site = shop.site
        site.write(file_with() + ALERTS)
        steps = site.run("apply", "--yes", "--json", env=shop.urls).ok().json["steps"]
        assert [step["action"] for step in steps].count("prepare-host") == len(HOSTS)
        assert not site.apply()["changed"]
        shop.news()

        offer_other_series(lab, HOSTS)
        lab.exec("a12", f"{APT} dist-upgrade")
        assert installed(lab, "a12") == "7.0.15-99"
        assert (problems(site), shop.look()) == ({}, [])

        lab.exec("a12", INSTALL_NEW)
        fact = f"the package on a12 has changed from {OLD} to {NEW}"
        assert [fact in text for text in problems(site).values()] == [True]
        assert [fact in text for text in shop.look()] == [True]
        assert fact in " ".join(site.run("check").text.split())
        applied = site.apply()
        assert (applied["changed"], [fact in text for text in applied["problems"]]) == (False, [True])

        site.write(file_with(OLD) + ALERTS)
        assert site.apply()["problems"] == []
        assert installed(lab, "a12").startswith(OLD)
        assert ["has the deployment's series again" in text for text in shop.look()] == [True]

        lab.exec("a12", INSTALL_NEW)
        assert fact in next(iter(problems(site).values()))
        lab.shut_down("a12")
        lab.power_on("a12")
        lab.exec("a12", "systemctl is-system-running --wait", check=False)
        started = problems(site)["series-changed"]
        assert f"have started with {NEW}" in started
        assert "go back" not in started
        assert any(fact in text for text in shop.look())

        site.write(file_with(NEW) + ALERTS)
        assert "series-changed" not in problems(site)
        assert site.apply()["problems"] == []
        assert [(installed(lab, host), held(lab, host)) for host in HOSTS] == [("7.1.15-1", NEW)] * 3
        assert ["has the deployment's series again" in text for text in shop.look()] == [True]
        assert not site.apply()["changed"]

        site.run("release", "--yes").ok()
        assert [held(lab, host) for host in HOSTS] == [""] * 3


def test_the_hold_yields_to_other_users_of_the_package(fresh_lab, tmp_path):
    lab = fresh_lab({"a11": "bookworm"})
    site, second = Site.at(lab, tmp_path / "shop"), Site.at(lab, tmp_path / "blog")
    site.write(file_with(mode="standalone") + "port: 7000\n")
    site.apply()
    offer_other_series(lab, ["a11"])
    site.run("update", "--yes").ok()
    assert (installed(lab, "a11"), held(lab, "a11")) == ("7.0.15-99", OLD)

    for command, series in (("enable", ""), ("disable", OLD), ("start", ""), ("stop", OLD)):
        lab.exec("a11", f"systemctl {command} redis-server")
        assert site.status()["state"] == "ok"
        assert site.apply()["problems"] == []
        assert held(lab, "a11") == series

    second.write(file_with(NEW, "standalone") + "port: 7005\n")
    file = tmp_path / "blog/redkeep.yaml"
    file.write_text(file.read_text().replace(f"name: {NAME}", "name: blog"))
    assert second.apply()["problems"] == []
    assert "series-changed" in problems(site)
    second.run("destroy", "--delete-data", "--yes").ok()
    assert lab.exec("a11", "ls /etc/apt/preferences.d").stdout.split() == [f"00-redkeep-{NAME}"]

    site.write(file_with(mode="standalone", source="binary, path: /usr/bin/redis-server") + "port: 7000\n")
    site.apply("--applications-ready")
    assert held(lab, "a11") == ""
