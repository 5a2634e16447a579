"""The key ``modules``: what ``plan`` refuses, how modules are added, and what ``status`` says after changes by hand."""

import pytest
from redis.exceptions import NoPermissionError, RedisError

from tests.live.servers import until
from tests.modules import JSON, SEARCH, install

from .site import NAME, Site
from .test_update import writes

pytestmark = [pytest.mark.lab, pytest.mark.live, pytest.mark.timeout(900)]

HOSTS = ["a11", "a12", "a13"]
NODE = f"/var/lib/redkeep/{NAME}/6379"
COMMON = "clients: public\ntls: false\naccept_risk: true\n"
PACKAGE = COMMON + "engine: {source: package}\n"
SENTINEL = PACKAGE + "mode: sentinel\npersistence: rdb+aof\n"
PAIR = PACKAGE + "mode: standalone\nreplicas: 1\n"


def send(site, command, node=None):
    """As an application, or as the administrator to one server."""
    with site.lab.inside("cli"), site.admin(node) if node else site.client() as client:
        return client.execute_command(*command.split())


def problems(site):
    return [
        (c["kind"], c["text"])
        for c in site.status()["health"]["conditions"]
        if c["answer"] != "yes" and c["fact"]
    ]


@pytest.mark.safety
def test_no_write_of_a_module_is_accepted_before_every_server_has_it(fresh_lab, tmp_path):
    site = Site.at(fresh_lab(HOSTS), tmp_path)
    site.write(SENTINEL)
    site.apply()
    install(site.lab, JSON)
    install(site.lab, SEARCH)
    site.write(SENTINEL + "modules: [json, search]")
    accepted, refusals = [], set()
    options = {"cwd": tmp_path, "env": site.run.variables()}
    with writes(site), site.lab.popen(site.run.argv("apply", "--yes"), **options) as apply:
        client = site.client()

        def write():
            has_ended = apply.poll() is not None
            try:
                client.execute_command("NOTE.SET", key := f"note:{len(accepted)}", key)
                accepted.append(key)
            except RedisError as error:
                refusals.add(type(error))
            return has_ended

        until(write, seconds=280, what="the end of apply")
    assert apply.returncode == 0
    assert NoPermissionError in refusals
    assert accepted
    for host in HOSTS:
        assert send(site, f"EXISTS {' '.join(accepted)}", f"{host}:6379") == len(accepted)
        assert "sending an error" not in site.lab.exec(host, f"cat {NODE}/data/server.log").stdout
    assert len(send(site, "MODULE LIST")) == 2
    for command in (f"MODULE LOAD {JSON}", "NOTE.TUNE"):
        with pytest.raises(RedisError, match=r"not allowed|no permissions"):
            send(site, command)
    assert site.run("plan", "--json").ok().json["steps"] == []
    assert site.status()["state"] == "ok"
