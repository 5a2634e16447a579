"""Three hosts that also run MariaDB and Docker, and Debian's webdis in a container: it knows only one address."""

import http.client
import itertools
import json
import threading
from contextlib import contextmanager, suppress

import pytest

from tests.lab.restarts.reboots import boot_all, shut_down_all
from tests.lab.site import Site, eventually
from tests.live.servers import until

pytestmark = pytest.mark.timeout(2400)

HOSTS = ["a11", "a12", "a13"]
FILE = """mode: sentinel
engine: {source: bundled}
maxmemory: auto
allow_from: [10.77.0.99]
endpoint: {port: 6400, containers: true, hosts: [a11, a12, a13]}
"""
#: webdis reads only a file.
ENTRY_POINT = """cat >/tmp/webdis.json <<END
{"redis_host": "$REDIS_HOST", "redis_port": $REDIS_PORT, "redis_auth": "$REDIS_PASSWORD",
 "http_host": "0.0.0.0", "http_port": 7379, "daemonize": false, "logfile": "/dev/stderr"}
END
exec webdis /tmp/webdis.json
"""


def ask(lab, path):
    with lab.inside("a11"):
        connection = http.client.HTTPConnection("127.0.0.1", 7379, timeout=10)
        try:
            connection.request("GET", path)
            return json.load(connection.getresponse())[path.split("/")[1]]
        finally:
            connection.close()


@contextmanager
def visitor(lab):
    """Yields the numbers whose writes the application has acknowledged."""
    stop, written = threading.Event(), []

    def write():
        for number in itertools.count():
            with suppress(OSError, ValueError, http.client.HTTPException):
                if ask(lab, f"/SADD/visits/{number}") == 1:
                    written.append(number)
            if stop.wait(0.02):
                return

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield written
    finally:
        stop.set()
        thread.join()


def test_an_application_in_a_container_lives_through_everything(fresh_lab, tmp_path):
    lab = fresh_lab(HOSTS, tenants=HOSTS)
    site = Site.at(lab, tmp_path)
    site.run.timeout = 900
    site.write(FILE)
    assert "mariadbd" in site.run("plan").ok().text
    site.apply()
    (lab.root_of("a11") / "usr/local/bin/start-webdis").write_text(ENTRY_POINT)
    lab.tenants.compose(
        "a11",
        "web",
        "sh /usr/local/bin/start-webdis",
        lines=site.run("client", "compose").ok().stdout + "    ports: ['7379:7379']",
        variables={"REDIS_PASSWORD": site.access()["common"]["password"]},
    )

    with visitor(lab) as written:

        def lost():
            count = len(written)
            until(lambda: len(written) > count + 20, seconds=300, what="writes of the application")
            return set(written) - set(map(int, eventually(lambda: ask(lab, "/SMEMBERS/visits"))))

        assert not lost()
        for host in ("a12", "a13", "a11", "a12"):
            site.run("switchover", "--to", f"{host}:6379", "--yes").ok()
            assert not lost(), host
        lab.exec("a11", "systemctl restart docker.service", timeout=300)
        assert not lost()
        shut_down_all(lab, dict.fromkeys(HOSTS, 0))
        boot_all(lab, dict.fromkeys(HOSTS, 0))
        assert not lost()
        if site.wait_ok() and site.primaries()[0]["name"] == "a11:6379":
            site.run("switchover", "--yes").ok()
        primary, before = site.primaries()[0]["name"].partition(":")[0], set(written)
        assert not lost()
        lab.power_cut(primary)
        print("the power cut lost", len(gone := lost()), "of", len(written), "writes")
        assert not gone & before
        lab.power_on(primary)
        site.wait_ok()
        assert lost() == gone
    assert site.apply()["changed"] is False
    for host in HOSTS:
        lab.exec(host, "mariadb -e 'SELECT COUNT(*) FROM shop.held' && docker exec tenant_app_1 true")
