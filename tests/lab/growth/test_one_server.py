"""A whole deployment on one server behind NAT, which is later spread over three hosts while an application writes."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import pytest

from tests.lab.conftest import LabFactory
from tests.lab.site import Site, eventually, unit
from tests.writing import access_of, application, writing

HOSTS = ("a11", "a12", "a13")


@pytest.mark.timeout(900)
def test_one_server_is_spread_without_losing_a_write(fresh_lab: LabFactory, tmp_path: Path) -> None:
    lab = fresh_lab(dict.fromkeys(HOSTS, "bookworm"), layers=["redis"])
    for host in HOSTS:
        lab.exec(host, "systemctl disable --now redis-server redis-sentinel", check=False)
    site = Site.at(lab, tmp_path)
    text = (
        "mode: cluster\nport: 7001\nclients: public\nengine: {source: package}\n"
        "allow_from: [198.51.100.200]\ntls: false\n"
    )
    site.write(text, only=HOSTS[:1])
    site.run("plan").error(2, "accept_risk: [one-host]")

    site.write(text + "accept_risk: [one-host, clear-text]\n", only=HOSTS[:1])
    assert "does not survive the loss of host a11" in site.run("plan").ok().text
    assert site.apply()["verified"]["ok"]
    status = site.status()
    ports = sorted(int(n["announced"].removeprefix(lab["a11"].public + ":")) for n in status["nodes"])
    assert ports == [*range(7001, 7007)]
    assert "does not survive the loss of host a11" in " ".join(status["suggestions"])

    lab.exec("a11", f"systemctl kill -s KILL {unit(7001)}")
    with lab.inside("cli"):
        eventually(lambda: site.client().set("bar", "before the reboot"))
    site.wait_ok()
    lab.shut_down("a11")
    lab.power_on("a11")
    lab.wait_ready("a11")
    site.wait_ok()

    with writing(access_of(site.run), interval=0.1, call=lambda f: lab.call(f), client=application) as load:
        site.write(text + "accept_risk: [one-host, clear-text]\n")
        assert "redkeep url" in site.run("plan").ok().text
        site.run("apply", "--yes", "--json").error(4, "these addresses go away", "--applications-ready")
        applied = site.apply("--applications-ready")
        assert applied["verified"]["ok"], applied["verified"]
    assert load.acknowledged > 100
    assert load.lost() == 0
    assert [error for stream in load.streams for error in stream.errors] == []
    with lab.inside("cli"):
        assert site.client().get("bar") == "before the reboot"

    site.write(text)
    assert site.apply()["steps"] == []
    status = site.status()
    assert (status["state"], status["suggestions"]) == ("ok", [])
    assert Counter(n["host"] for n in status["nodes"]) == dict.fromkeys(HOSTS, 2)
    assert all(
        s["writes_now"] for s in site.run("plan", "--json").json["survives"] if s["loss"][:5] == "host "
    )
