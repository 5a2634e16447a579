"""``apply`` while one of three hosts is off, and that host's return."""

from __future__ import annotations

import pytest
import redis

from tests.lab.site import Site, eventually

pytestmark = pytest.mark.timeout(1200)


def test_a_host_that_missed_an_edit_is_named_and_brought_up_to_date(fresh_lab, tmp_path):
    lab, off = fresh_lab(("a11", "a12", "a13")), "a11"
    site = Site.at(lab, tmp_path)
    base = "mode: sentinel\nengine: {source: bundled}\nclients: public\naccept_risk: true\n"
    site.write(base + "maxmemory: 100MiB\naccounts: {former: {}}")
    site.apply()
    site.run("cli", "set", "key", "kept").ok()
    password = site.run("url", "--account", "former", "--reveal", "--json").ok().json["password"]
    login = site.access()["common"] | {"username": "former", "password": password}

    def former_logs_in(host):
        with lab.inside("cli"), redis.Redis(lab[host].public, **login) as client:
            try:
                return client.ping()
            except redis.AuthenticationError:
                return False

    lab.power_cut(off)
    assert eventually(site.apply)["steps"] == []
    site.write(base + "maxmemory: 100MiB\naccounts: {former: {}}\nsettings: {databases: 1, tcp-backlog: 99}")
    site.run("apply", "--yes", "--json").error(4, "needs all hosts", "restart")
    edited = (
        base + "maxmemory: 200MiB\nsettings: {hz: 20}\naccounts: {shop: {}}\nallow_from: [198.51.100.200]\n"
    )
    site.write(edited)
    result = site.run("apply", "--yes", "--applications-ready").ok()
    print(result.transcript)
    assert f"{off} is behind: it has missed the edit of accounts.former" in result.text
    assert not former_logs_in("a12")

    lab.power_on(off)
    lab.wait_ready(off)
    assert eventually(lambda: former_logs_in(off))
    (problem,) = [p for p in site.status()["health"]["problems"] if "access that was withdrawn" in p["text"]]
    assert site.run("check").status == 3
    steps = site.run(*problem["next_argv"][1:], "--yes", "--json").ok().json["steps"]
    assert {step["host"] for step in steps} == {off}
    assert not former_logs_in(off)
    site.wait_ok()
    assert site.run("cli", "--account", "shop", f"{off}:6379", "ping").ok().text == "PONG"
    assert "kept" in site.run("cli", "get", "key").ok().text
