"""A fault on one host stays on one host, and the message about it is true."""

import time

import pytest

from tests.lab.alerts.alerted import BASE
from tests.lab.images.repackaged import BROKEN, FIXED, FLAW, FLAWED, outdated_processes, publish, revision
from tests.lab.site import NAME, unit
from tests.lab.updates.test_update import writes
from tests.lab.workloads.readmeshop import shop
from tests.live.servers import until

from .windows import (
    CLUSTER,
    FILE,
    HOSTS,
    REPLACE_LIBRARY,
    SENTINEL,
    WANT_REBOOT,
    await_message,
    deployed,
    logs,
    open_window,
    processes,
    window,
)

pytestmark = [pytest.mark.lab, pytest.mark.live, pytest.mark.timeout(3000)]

TYPO = "/etc/mysql/mariadb.conf.d/99-typo.cnf"
#: As unattended-upgrades does it.
INSTALL = "dpkg -i /srv/repository/redis-{{tools,server}}-{}.deb".format
OTHER_SERIES = """cd /tmp && for name in tools server; do
    dpkg-deb -R /srv/repository/redis-$name-91.deb $name && sed -i 's/5:7.0.15-91/6:8.8.0-1/' $name/DEBIAN/control
    dpkg-deb -Znone -b $name $name.deb
done && dpkg -i tools.deb server.deb"""


def of_window(shop, words="the window"):
    return [message for message in await_message(shop.hosts, words, seconds=1500) if words in message][-1]


def test_an_ordinary_round_and_then_a_database_that_does_not_return(fresh_lab, tmp_path):
    with shop(fresh_lab, tmp_path, (FIXED,)) as it:
        hosts, boots = it.hosts, it.boots()
        publish(it.lab, HOSTS, FIXED)
        hosts.on_all(WANT_REBOOT)
        it.open_window()
        (message,) = await_message(hosts, seconds=1500)
        assert message.startswith(f"{NAME}: the window has updated a11, a12, a13\n"), message + logs(hosts)
        assert f"The primary is now {it.site.primaries()[0]['name']}." in message
        assert (it.rebooted_since(boots), hosts.look()) == (HOSTS, [])
        it.require_writes()
        assert it.site.status()["window"]["last_round"]["result"] == "updated"

        boots = it.boots()
        hosts.on_all(f"printf '[mysqld]\\nmax_conections=9\\n' >{TYPO}")
        it.open_window(opens_in=0)
        hosts.on_all(WANT_REBOOT)
        message = of_window(it)
        (first,) = it.rebooted_since(boots)
        assert f"was stopped: {first}: mariadb.service did not return" in message
        assert "mariadb.service did not return" in it.said("status")
        other = next(host for host in HOSTS if host != first)
        it.site.run("restart", "--reboot", other, "--yes").error(4, "mariadb.service", first)
        it.open_window()
        assert "did not return from the last reboot" in of_window(it, "leaves an update")
        assert it.rebooted_since(boots) == [first]

        it.site.write(it.site.run.file.read_text().partition("\n")[2].partition("updates:")[0])
        it.site.apply()
        it.lab.exec(first, f"rm {TYPO}; systemctl start mariadb")
        it.site.run("restart", "--reboot", "--yes").error(1, "mariadb.service did not return")
        assert len(it.rebooted_since(boots)) == 2
        primaries = it.site.primaries()
        it.site.run("apply", "--yes").error(4, "mariadb.service")
        assert "mariadb.service did not return" in it.said("status")
        assert [node["name"] for node in it.site.primaries()] == [node["name"] for node in primaries]
        hosts.on_all(f"rm -f {TYPO}; systemctl start mariadb")
        it.site.apply()
        assert it.rebooted_since(boots) == HOSTS


def test_an_endpoint_that_does_not_return_and_then_a_broken_package_of_another_updater(fresh_lab, tmp_path):
    with shop(fresh_lab, tmp_path, (BROKEN,)) as it:
        hosts, boots = it.hosts, it.boots()
        hosts.on_all(f"""sed -i 's|}}|, "bip": "172.29.0.1/16"}}|' /etc/docker/daemon.json; {WANT_REBOOT}""")
        it.open_window()
        message = of_window(it)
        (first,) = it.rebooted_since(boots)
        assert f"{first}: the endpoint proxy of {NAME} at 172.29.0.1:6400 did not return" in message
        assert "redkeep apply" in message
        it.require_writes({*HOSTS} - {first})
        it.site.apply()
        it.require_writes()

        hosts.on_all(f"rm -f /run/reboot-required; {INSTALL(BROKEN)}")
        publish(it.lab, HOSTS, BROKEN)  # the old package is gone
        before = processes(hosts)
        it.open_window()
        message = of_window(it)
        assert all(
            words in message for words in ("do not start", f"went back to 5:7.0.15-{FLAWED}", "also have")
        )
        assert processes(hosts) == before
        it.site.run("update", "--yes").error(1, "do not start")
        assert processes(hosts) == before
        for host in HOSTS:
            it.lab.exec(host, f"systemctl restart {unit(6379)}")
            it.site.wait_ok()


def test_what_can_be_foreseen_is_named_and_the_other_work_goes_on(fresh_lab, tmp_path):
    with shop(fresh_lab, tmp_path, (FIXED,)) as it:
        hosts, lab, boots = it.hosts, it.lab, it.boots()
        it.open_window(opens_in=600)
        lab.exec(
            "a11", "sed -i 's/^port .*/port 7777/' /etc/redis/redis.conf; systemctl enable --now redis-server"
        )
        lab.exec("a12", "docker update --restart no tenant_app_1")
        plan = it.said("plan")
        assert (
            "no fix on a11, because the installation would restart the host's own redis-server.service"
            in plan
        )
        assert "the container tenant_app_1 would not start after a boot of a12" in plan
        assert ("restart: unless-stopped" in plan, "a13, because" in plan) == (True, False)
        it.site.run("restart", "--reboot", "--yes").error(4, "tenant_app_1")
        it.open_window(opens_in=2)
        publish(lab, HOSTS, FIXED)
        hosts.on_all(WANT_REBOOT)
        lab.exec("a13", OTHER_SERIES)
        before = processes(hosts)
        message = of_window(it)
        assert message.startswith(f"{NAME}: the window has updated a11, a12\n"), message + logs(hosts)
        assert all(
            words in message for words in ("own redis-server", "tenant_app_1", "from 7.0 to 8.8", FLAW)
        )
        assert (it.rebooted_since(boots), processes(hosts)["a13"]) == (["a11"], before["a13"])
        assert (revision(lab, "a11"), revision(lab, "a12")) == (FLAWED, FIXED)
        for command in (("update",), ("restart", "a13"), ("restart", "--reboot", "a13")):
            it.site.run(*command, "--yes").error(4)
        assert processes(hosts)["a13"] == before["a13"]


@pytest.mark.safety("sentinel")
@pytest.mark.parametrize("mode", ["sentinel", "cluster"])
def test_a_primary_whose_switchover_fails_keeps_running(fresh_lab, tmp_path, mode):
    lab, text = fresh_lab(HOSTS), (SENTINEL if mode == "sentinel" else CLUSTER) + "tls: false\n"
    with deployed(lab, tmp_path, text, later=()) as hosts:
        site = hosts.site
        primaries = site.primaries()
        host, name = primaries[0]["host"], primaries[0]["name"]
        open_window(hosts, text, opens_in=-1)
        for node in site.status()["nodes"]:
            if (node["role"] == "sentinel") == (mode == "sentinel"):
                with lab.inside("cli"):
                    site.admin(node["name"]).execute_command("ACL", "SETUSER", "gate", f"-{mode}|failover")
        with lab.inside("cli"):
            run_id = site.admin(name).info()["run_id"]
        with writes(site):
            lab.exec(host, REPLACE_LIBRARY)
            message = await_message(hosts, "the window")[-1]
        assert f"the switchover of {name} has failed" in message
        with lab.inside("cli"):
            assert site.admin(name).info()["run_id"] == run_id
        assert [node["name"] for node in site.primaries()] == [node["name"] for node in primaries]


def test_a_pause_ends_by_itself_and_apt_gets_neither_the_proxy_nor_a_strangers_error(fresh_lab, tmp_path):
    lab, text = fresh_lab(HOSTS), SENTINEL + "tls: false\n"
    with deployed(lab, tmp_path, text) as hosts:
        site, before = hosts.site, processes(hosts)
        publish(lab, HOSTS, FIXED)
        hosts.on_all(
            "echo 'deb http://127.0.0.1:9/stranger ./' >/etc/apt/sources.list.d/stranger.list; "
            """echo 'APT::Update::Pre-Invoke {"env >>/run/apt-env";};' >/etc/apt/apt.conf.d/99env"""
        )
        end = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(time.time() + 100))
        site.write(text + FILE + window().replace("}", f", paused_until: {end}}}"))
        site.apply()
        hosts.on_all(
            f"echo 'export http_proxy=http://127.0.0.1:9 no_proxy=198.51.100.200' >{BASE}/http-proxy"
        )
        assert f"paused until {end[:16]}" in " ".join(site.run("status").stdout.split())
        hosts.on_all(f"systemctl start redkeep-{NAME}-window.service")
        assert processes(hosts) == before
        (message,) = await_message(hosts)
        assert message.startswith(f"{NAME}: the window has updated a11, a12, a13\n"), message + logs(hosts)
        assert not any(outdated_processes(lab, host) for host in HOSTS)
        assert all(
            "PATH=" in env and "proxy" not in env and "PYTHON" not in env
            for env in hosts.on_all("cat /run/apt-env")
        )
        until(
            lambda: hosts.on_all(f'grep -c \'"doubt": ""\' {BASE}/window/memory.json') == ["1\n"] * 3,
            seconds=30,
        )
        assert site.status()["window"]["paused_until"] is None
