"""A fault on one host stays on one host, and the message about it is true."""

import pytest

from tests.lab.images.repackaged import FIXED, publish
from tests.lab.site import NAME
from tests.lab.updates.test_update import writes
from tests.lab.workloads.readmeshop import shop

from .windows import (
    CLUSTER,
    HOSTS,
    REPLACE_LIBRARY,
    SENTINEL,
    WANT_REBOOT,
    await_message,
    deployed,
    logs,
    open_window,
    processes,
)

pytestmark = [pytest.mark.lab, pytest.mark.live, pytest.mark.timeout(3000)]

TYPO = "/etc/mysql/mariadb.conf.d/99-typo.cnf"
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


def test_an_endpoint_that_does_not_return_stops_the_round(fresh_lab, tmp_path):
    with shop(fresh_lab, tmp_path, (FIXED,)) as it:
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


def test_what_can_be_foreseen_is_named_and_refused(fresh_lab, tmp_path):
    with shop(fresh_lab, tmp_path, (FIXED,)) as it:
        hosts, lab = it.hosts, it.lab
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
        publish(lab, HOSTS, FIXED)
        lab.exec("a13", OTHER_SERIES)
        before = processes(hosts)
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
