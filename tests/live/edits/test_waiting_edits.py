"""While an edit of the deployment file waits for ``apply``, health is judged against the file that was applied."""

from __future__ import annotations

import os
import signal
from contextlib import closing

import pytest

from tests.live.servers import available
from tests.live.site import Site
from tests.releases.released import WITH_JOBS, WITH_KEYS, Released

pytestmark = pytest.mark.live

APPLIED = "replicas: 1\nmaxmemory: 100MiB\naccounts: {orders: {keys: ['orders:*']}}\n"
OF_THE_OPERATOR = APPLIED + "alerts: {language: zh}\ndrills: allowed\n"
#: A key that ``status`` must name -> the file with that edit.
OF_THE_HOSTS = {
    "maxmemory": APPLIED.replace("100MiB", "200MiB"),
    "replicas": APPLIED.replace("replicas: 1", "replicas: 2"),
    "accounts.mail": APPLIED.replace("{orders", "{mail: {}, orders"),
    "persistence": APPLIED + "persistence: aof\nsettings: {hz: 20}\n",
    "backup.to": APPLIED + "backup: {to: /tmp/redkeep-unused-store, every: 1h}\n",
}


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path, "standalone", 3, engine=available()[0])
    site.write(APPLIED)
    yield site
    site.write(APPLIED)
    site.destroy()


def change_by_hand(site: Site) -> None:
    with closing(site.admin(site.port)) as server:
        server.config_set("maxmemory-policy", "allkeys-lru")


def test_edit_is_one_more_line_and_turns_no_check_off(site: Site) -> None:
    site.apply()
    before = site.run("status", "--json").ok().json
    for key, text in {"": OF_THE_OPERATOR, **OF_THE_HOSTS}.items():
        site.write(text)
        status = site.run("status", "--json").ok().json
        assert (status["state"], len(status["nodes"])) == ("ok", 2), key
        added = [line for line in status["suggestions"] if line not in before["suggestions"]]
        assert [key in line and "redkeep plan" in line for line in added] == [True] * bool(key)
    site.write(OF_THE_HOSTS["replicas"])
    findings = site.run("check", "--json").ok().json["findings"]
    assert [(f["severity"], f["evidence"]) for f in findings if f["rule"] == "config-drift"] == [
        ("info", "an edit waits for apply: replicas")
    ]

    change_by_hand(site)
    site.write(APPLIED)
    problems = site.run("status", "--json").json["problems"]
    assert "differs from its file" in problems[0]
    for text in (OF_THE_OPERATOR, *OF_THE_HOSTS.values()):
        site.write(text)
        status = site.run("status", "--json").json
        command = "apply" if text == OF_THE_OPERATOR else "plan"  # apply would carry out the edit too
        assert (status["state"], status["problems"]) == (
            "degraded",
            [problems[0].replace("apply", command)],
        ), text
        assert status["health"]["problems"][0]["next_argv"][1] == command
    site.write(OF_THE_HOSTS["maxmemory"])
    findings = site.run("check", "--json").json["findings"]
    (repair,) = (finding for finding in findings if finding["rule"] == "deployment-degraded")
    assert "maxmemory-policy" in repair["evidence"]
    assert repair["next_argv"][1] == "plan"
    assert ["apply"] not in [f.get("next_argv", [])[1:2] for f in findings if f["rule"] == "config-drift"]
    site.mode = "sentinel"
    site.write(APPLIED)
    assert [p["next_argv"][1] for p in site.run("status", "--json").json["health"]["problems"]] == ["plan"]
    site.mode = "standalone"


def test_hung_server_that_the_edit_removes_can_be_restarted(site: Site) -> None:
    site.apply()
    with closing(site.admin(site.port + 1)) as server:
        os.kill(server.info()["process_id"], signal.SIGSTOP)
    site.write(APPLIED.replace("replicas: 1", "replicas: 0"))
    site.run("restart", f"local:{site.port + 1}", "--yes")
    assert site.run("status", "--json").json["nodes"][1]["role"] == "replica"


def test_release_sees_no_edit_in_todays_records(site: Site) -> None:
    site.write(OF_THE_OPERATOR + "persistence: rdb+aof\n")  # that release has another default
    site.apply()
    assert Released.like(site.run, WITH_KEYS)("plan", "--json").ok().json["changes"] == []


@pytest.mark.parametrize(("commit", "answer"), [(WITH_KEYS, "yes"), (WITH_JOBS, "unknown")])
def test_edit_of_a_released_deployment(site: Site, commit: str, answer: str) -> None:
    """Releases before 0.2.0 have recorded only a digest of the file."""
    Released.like(site.run, commit)("apply", "--yes").ok()
    site.write(OF_THE_OPERATOR)
    assert site.run("status", "--json").ok().json["state"] == "ok"
    site.write(OF_THE_HOSTS["maxmemory"])
    assert site.run("status", "--json").json["health"]["deployment"] == answer
