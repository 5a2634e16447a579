"""What only a real kernel shows: memory pressure beside a tenant, and SELinux."""

import threading
import time
from contextlib import contextmanager, suppress

import pymysql
import pytest
import redis

from tests.lab.alerts.alerted import ALERTS, alerted
from tests.lab.backup.test_backup_lab import BACKUP, CREDENTIALS, s3_server
from tests.lab.machines.kernel import own_kernel
from tests.lab.machines.tenants import Tenants
from tests.lab.memory.test_full_hosts import fill, writing
from tests.lab.site import Site, eventually
from tests.live.servers import until

pytestmark = pytest.mark.timeout(3000)

FILE = "mode: standalone\nclients: public\ntls: false\naccept_risk: true\nmaxmemory: auto\n"
OPEN_MARIADB = "printf '[mysqld]\\nbind-address=0.0.0.0\\nport=7005\\nskip-name-resolve\\n' >/etc/mysql/mariadb.conf.d/z.cnf"
MEMORY = "awk '/^MemTotal|^MemAvailable/ { print $2 * 1024 }' /proc/meminfo"


@contextmanager
def answers_of(lab, ask):
    """Yields a list that gets the time of each answer."""
    stop, times = threading.Event(), [time.monotonic()]

    def keep_asking():
        with lab.inside("cli"):
            while not stop.wait(0.2):
                with suppress(redis.RedisError):
                    ask()
                    times.append(time.monotonic())

    thread = threading.Thread(target=keep_asking)
    thread.start()
    try:
        yield times
        assert thread.is_alive(), "the tenant has answered with an error"
    finally:
        stop.set()
        thread.join()


def longest_pause(times, since):
    """Includes the pause that was going on at ``since``, and the present one."""
    return max(b - a for a, b in zip(times, [*times[1:], time.monotonic()], strict=True) if b > since)


def test_a_full_server_leaves_the_tenant_alone(fresh_lab, tmp_path):
    """With -s, it prints the longest pauses."""
    lab = fresh_lab({"a11": "forky"}, layers=["kernel", "mariadb"])
    with own_kernel(lab, "a11", tmp_path) as run, alerted(lab, tmp_path) as shop, s3_server(lab, tmp_path):
        site, tenants = shop.site, Tenants(run, None)
        site.run.environment, site.run.timeout = {**site.run.environment, **CREDENTIALS, **shop.urls}, 1200
        run("a11", OPEN_MARIADB)
        tenants.mariadb("a11", int(run("a11", MEMORY).stdout.split()[0]) * 2 // 5)
        run("a11", "mariadb -e \"GRANT SELECT ON shop.* TO shop IDENTIFIED BY 'secret'\"")
        site.write(FILE + BACKUP + ALERTS)
        assert "mariadbd" in site.run("plan").ok().text
        site.apply()
        site.access()["common"]["socket_timeout"] = 120
        with lab.inside("cli"):
            client = eventually(site.client)
            tenant = pymysql.connect(host=lab["a11"].public, port=7005, user="shop", password="secret")
            counts = fill(client, ["{a}"])
            print("maxmemory, MiB:", client.info()["maxmemory"] >> 20)

        with (
            tenant,
            answers_of(lab, lambda: tenant.cursor().execute("SELECT COUNT(*) FROM shop.held")) as mariadb,
            answers_of(lab, lambda: client.exists("{a}1")) as server,
            writing(site, counts),
        ):

            def timed(*words):
                began = time.monotonic()
                result = site.run(*words, "--json").ok()
                pauses = [longest_pause(times, began) for times in (mariadb, server)]
                print(
                    "{}: longest pause of MariaDB {:.1f} s, of the server {:.1f} s".format(words[0], *pauses)
                )
                assert pauses[0] < 60
                assert "this computer," not in " ".join(result.stderr.split()), result.transcript
                return result.json

            backup = timed("backup", "now")
            assert backup["keys"] == timed("restore", backup["id"], "--yes")["keys"] == counts["{a}"]
            assert not any("mariadbd" in text for text in shop.news())

            began = time.monotonic()
            tenants.grow("a11", int(run("a11", MEMORY).stdout.split()[1]) - (100 << 20))
            until(lambda: any("mariadbd" in text for text in shop.news()), seconds=900, what="the alert")
            print(f"the alert came {time.monotonic() - began:.0f} s after MariaDB began to grow")
            assert any("mariadbd" in problem for problem in site.status()["problems"])
            site.run("backup", "now").error(1, "too little free memory")
            print(f"after it grew: longest pause of MariaDB {longest_pause(mariadb, began):.1f} s")
        assert "oom_kill 0\n" in run("a11", "cat /proc/vmstat").stdout


def test_plan_names_a_confining_policy_and_its_cure_works(fresh_lab, tmp_path):
    lab = fresh_lab({"a11": "forky"}, layers=["kernel", "selinux"])
    with own_kernel(lab, "a11", tmp_path) as run:
        assert run("a11", "getenforce").stdout == "Enforcing\n"
        site = Site.at(lab, tmp_path)
        site.run.timeout = 1200
        site.write(FILE + "engine: {flavor: valkey, source: package}")

        def warnings():
            problems = site.run("plan", "--json").ok().json["problems"]
            return [each for each in problems if each["rule"] == "preflight-selinux"]

        (warning,) = warnings()
        assert "redis_t" in warning["evidence"]
        run("a11", "test ! -e /var/lib/redkeep")
        run("a11", warning["fix"].rpartition(": ")[2], timeout=1200)
        assert warnings() == []
        assert site.apply()["verified"]["ok"]
