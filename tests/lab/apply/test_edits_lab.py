"""Typical right and wrong edits, each there and back, over SSH and under systemd, while an application writes."""

from __future__ import annotations

import pytest

from tests.lab.site import Site
from tests.writing import access_of, writing

pytestmark = [pytest.mark.timeout(1800)]
HOSTS = ("a11", "a12", "a13")
ACCOUNT = "persistence: rdb+aof\naccounts: {shop: {}}\n"

#: Edit -> the exit status and a word of the error. tests/live/edits/test_edits.py has wrong settings.
WRONG = {
    ACCOUNT + 'application: {deny: ["@hash"]}': (4, "would lose writes"),
    "backup: {to: /var/backups/redis}": (1, "own disk"),
    "allow_from: [192.0.2.9]": (4, "198.51.100.200"),
}
RIGHT = ("persistence: aof", 'persistence: rdb+aof\napplication: {deny: ["@hash"]}')


def test_edits_there_and_back_lose_no_write(fresh_lab, tmp_path):
    lab = fresh_lab(HOSTS)
    site = Site.at(lab, tmp_path)
    base = "mode: sentinel\nengine: {source: bundled}\nclients: public\ntls: false\naccept_risk: true\n"
    site.write(base)
    site.apply()
    with lab.inside("cli"):
        admins = [site.admin(n["name"]) for n in site.status()["nodes"] if n["role"] != "sentinel"]
        client = site.client()
        for number in range(120):
            client.set(f"large:{number}", "x" * 200_000)

    def settings():
        with lab.inside("cli"):
            return [admin.config_get("*") | {"replicaof": "", "slaveof": ""} for admin in admins]

    start, access = settings(), access_of(site.run)
    for text in (*WRONG, *RIGHT):
        with writing(access, streams=3, interval=0.1, call=lab.call) as load:
            site.write(base + text)
            if text in WRONG:
                site.run("apply", "--yes", "--json").error(*WRONG[text])
                assert settings() == start, text
            else:
                print(site.run("plan").ok().stdout)
                site.apply("--applications-ready")
            site.write(base)
            assert (site.apply()["steps"] == []) == (text in WRONG), text
        print(f"longest pause {load.longest_gap:.1f} s of {load.acknowledged} writes: {text!r}")
        assert load.lost() == 0, text
        assert settings() == start, text
    assert site.status()["state"] == "ok"


def test_a_server_that_the_sandbox_stops_gets_its_program_back(fresh_lab, tmp_path):
    lab = fresh_lab(dict.fromkeys(HOSTS[:2], "bookworm"), layers=["redis"])
    site = Site.at(lab, tmp_path)
    for host in HOSTS[:2]:
        lab.exec(host, "systemctl disable --now redis-server redis-sentinel", check=False)
    lab.exec("a11", "cp -L /usr/bin/redis-server /opt/ && cp -L /usr/bin/redis-server /home/")
    text = "mode: standalone\nengine: {{source: binary, path: {}/redis-server}}\n".format
    site.write(text("/opt"), only=["a11"])
    site.apply()
    site.run("cli", "set", "kept", "yes").ok()

    site.write(text("/home"), only=["a11"])  # ProtectHome hides it from the unit
    site.run("apply", "--yes", "--json").error(1, "taken back", "redkeep.yaml:3: engine")
    assert "yes" in site.run("cli", "get", "kept").ok().stdout

    site.write(text("/opt") + "replicas: 1")
    plan = site.run("plan")
    assert (plan.status, "a11 has it" in plan.text) == (1, True), plan.transcript
    site.run("apply", "--json").error(1, "no server program at /opt/redis-server")
    site.write(text("/opt"), only=["a11"])
    site.apply()
    assert site.status()["state"] == "ok"
