"""With ``updates.outage``, one server gets a fix, a broken package and a reboot while an application writes."""

import re

import pytest

from tests.lab.images.repackaged import FIXED, PICKY, publish, revision
from tests.lab.site import NAME

from .windows import (
    HOSTS,
    ONE_SERVER,
    STORE,
    WANT_REBOOT,
    Writer,
    await_message,
    await_step,
    deployed,
    logs,
    next_window,
    pause_in,
)

pytestmark = [pytest.mark.lab, pytest.mark.live, pytest.mark.timeout(1200)]


def test_one_server_gets_a_fix_a_broken_package_and_a_reboot(fresh_lab, tmp_path):
    lab, text = fresh_lab({"a11": "bookworm"}, shared=STORE), ONE_SERVER.replace("rdb+aof", "rdb")
    with deployed(lab, tmp_path, text, later=(FIXED, PICKY)) as hosts:
        site = hosts.site

        def round_with(number, *words):
            with Writer(site, number) as writer:
                next_window(hosts, text, number, reboot=True, outage=True)
                (message,) = await_message(hosts, seconds=240)
            print(f"the writer saw {writer.longest_pause:.1f} s\n{message}")
            assert all(each in message for each in (*words, "verified the backup")), message + logs(hosts)
            assert (writer.lost(), revision(lab, "a11")) == (0, FIXED)
            return pause_in(message), writer.longest_pause

        publish(lab, ["a11"], FIXED)
        stranger = "/etc/apt/sources.list.d/stranger.list"  # its error must not hold the fix back
        lab.exec("a11", f"echo 'deb http://127.0.0.1:9/stranger ./' >{stranger}")
        said, seen = round_with(1, f"{NAME}: the window has updated a11")
        lab.exec("a11", f"rm {stranger}")
        assert (said, seen < 15) == (pytest.approx(seen, abs=1), True)
        expected = site.status()["window"]["expected_pause"]
        assert (expected["restart_seconds"], expected["restart_measured"]) == (
            pytest.approx(said, abs=1.1),
            True,
        )
        assert "a restart pauses writes for about" in " ".join(site.run("plan").stdout.split())

        publish(lab, ["a11"], FIXED, PICKY)
        said, seen = round_with(2, "does not start", "went back")
        assert (said, seen < 30) == (pytest.approx(seen, abs=1), True)

        lab.exec("a11", WANT_REBOOT)
        said, seen = round_with(3, "rebooted the system")
        assert seen - 2 < said < seen + 20  # the writer can need 2 s to connect again
        assert (site.status()["state"], site.run("plan", "--json").json["steps"]) == ("ok", [])
        assert "writes paused for" in site.run("log").stdout
        backups = site.run("backup", "list", "--json").json["backups"]
        assert sum(each["keys"] is not None for each in backups) >= 3
        assert hosts.look() == []


def test_a_power_cut_with_a_broken_package_ends_with_the_previous_one(fresh_lab, tmp_path):
    lab = fresh_lab({"a11": "bookworm"}, shared=STORE, real_disks=True)
    with deployed(lab, tmp_path, ONE_SERVER, later=(PICKY,)) as hosts:
        publish(lab, ["a11"], PICKY)
        with Writer(hosts.site, "before") as writer:
            next_window(hosts, ONE_SERVER, 1, outage=True)
        await_step(hosts, "restart")
        lab.power_cut("a11")
        lab.power_on("a11")
        (message,) = await_message(hosts, seconds=120)
        print(message)
        assert ("went back" in message, writer.lost()) == (True, 0), message


def test_three_hosts_without_failover_get_a_fix(fresh_lab, tmp_path):
    lab = fresh_lab(HOSTS, shared=STORE)
    text = ONE_SERVER.replace("mode: standalone\n", "mode: cluster\nreplicas: 0\n")
    with deployed(lab, tmp_path, text) as hosts:
        site, primaries = hosts.site, [node["name"] for node in hosts.site.primaries()]
        publish(lab, HOSTS, FIXED)
        with Writer(site, "key") as writer:
            next_window(hosts, text, 1, outage=True)
            (message,) = await_message(hosts, seconds=400)
        print(f"the writer saw {writer.longest_pause:.1f} s\n{message}")
        assert message.startswith(f"{NAME}: the window has updated a11, a12, a13\n"), message + logs(hosts)
        assert (writer.lost(), pause_in(message) < 15) == (0, True)
        assert [node["name"] for node in site.primaries()] == primaries
        taken = set(re.findall(r"verified the backup (\S+)", message))
        backups = site.run("backup", "list", "--json").json["backups"]
        assert len(taken & {each["id"] for each in backups if each["keys"] is not None}) == len(primaries)
