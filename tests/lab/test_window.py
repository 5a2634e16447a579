"""The hosts install fixes by themselves, one at a time, while an application writes."""

import pytest

from tests.live.servers import until

from .repackaged import BROKEN, FIXED, FLAWED, outdated_processes, publish, revision
from .site import NAME
from .test_update import writes
from .windows import HOSTS, REPLACE_LIBRARY, WANT_REBOOT, await_message, deployed, logs, open_window, steps_of

pytestmark = [pytest.mark.lab, pytest.mark.live, pytest.mark.timeout(2400)]


@pytest.mark.parametrize("mode", ["sentinel", "cluster"])
def test_a_package_a_library_and_a_reboot_reach_all_hosts(fresh_lab, tmp_path, mode):
    lab, text = fresh_lab(HOSTS), f"mode: {mode}\ntls: true\n"
    with deployed(lab, tmp_path, text) as hosts:
        site, primaries = hosts.site, [node["name"] for node in hosts.site.primaries()]
        assert "; next on " in site.run("status").stdout
        publish(lab, HOSTS, FIXED)
        lab.exec("a12", REPLACE_LIBRARY)
        hosts.on_all(WANT_REBOOT)
        with writes(site):
            open_window(hosts, text, reboot=True)
            first = until(lambda: steps_of(hosts), seconds=300, what="a turn")
            site.run("restart", "--yes").error(1, "installing fixes in their window", "wait about")
            (message,) = await_message(hosts, 1500)
        assert message.startswith(f"{NAME}: the window has updated a11, a12, a13\n"), message + logs(hosts)
        assert "a11, a12, a13: rebooted" in message
        assert {revision(lab, host) for host in HOSTS} == {FIXED}
        assert not any(outdated_processes(lab, host) for host in HOSTS)
        if mode == "cluster":
            assert [node["name"] for node in site.primaries()] == primaries
        else:
            assert f"{next(iter(first))}:6379" not in primaries
        assert (site.status()["state"], site.run("plan", "--json").json["steps"]) == ("ok", [])
        assert site.run("log").stdout.count("the window has updated") == 1
        assert hosts.look() == []


def test_a_broken_package_stops_the_round_at_the_first_host(fresh_lab, tmp_path):
    lab, text = fresh_lab(HOSTS), "mode: sentinel\ntls: false\n"
    with deployed(lab, tmp_path, text, later=(BROKEN,)) as hosts:
        publish(lab, HOSTS, FLAWED, BROKEN)
        with writes(hosts.site):
            open_window(hosts, text)
            (message,) = await_message(hosts)
        assert all(words in message for words in ("was stopped", "do not start", "went back")), message
        assert {revision(lab, host) for host in HOSTS} == {FLAWED}
        assert hosts.site.status()["state"] == "ok"
        assert hosts.look() == []
