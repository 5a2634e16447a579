"""A running deployment gets TLS in two steps, and can go back after the first."""

import json
import os
import signal
import socket
from functools import partial
from pathlib import Path

import pytest
from redis import Redis
from redis.cluster import ClusterNode, RedisCluster
from redis.exceptions import ConnectionError as RedisConnectionError
from redis.sentinel import Sentinel

from redkeep.model.network.tlsstage import TLS_OFFSET
from tests.killed import killed_after
from tests.live.endpoint import test_endpoint
from tests.live.endpoint.test_endpoint import READY
from tests.live.growth.test_to_cluster import deployed, one_engine
from tests.live.servers import available, until
from tests.live.site import NO_RETRY, Site
from tests.live.writer import Writer
from tests.pairing import paired
from tests.releases.released import WITH_JOBS, Released

pytestmark = [pytest.mark.live, pytest.mark.timeout(900)]


def application(site, *, tls):
    options = {"password": site.password(), "decode_responses": True, "socket_timeout": 10}
    if tls:
        options |= {"ssl": True, "ssl_ca_certs": str(site.run.folder / ".redkeep" / site.name / "pki/ca.crt")}
    offset = TLS_OFFSET if tls else 0
    if site.mode == "cluster":
        return RedisCluster(
            startup_nodes=[ClusterNode("127.0.0.1", p + offset) for p in site.servers], **options
        )
    options["retry"] = NO_RETRY
    if site.mode == "sentinel":
        sentinels = [("127.0.0.1", port + offset) for port in site.sentinels]
        return Sentinel(sentinels, sentinel_kwargs=options, **options).master_for(site.name)
    return Redis("127.0.0.1", site.port + offset, client_name="shop", **options)


def writer(site, *, tls):
    return Writer(partial(application, site, tls=tls), "abc", interval=0.05)


def open_ports(site, offset):
    def is_open(port):
        with socket.socket() as sock:
            return sock.connect_ex(("127.0.0.1", port)) == 0

    return [port for port in (*site.servers, *site.sentinels) if is_open(port + offset)]


def change(site, text):
    site.write(text)
    site.run("apply", *READY).ok()
    status = site.run("status", "--json").json
    assert (status["state"], site.apply()) == ("ok", []), status


@pytest.mark.parametrize(
    ("mode", "count", "engine"),
    paired([("sentinel", 2), ("cluster", 6)], available()),
    ids=str,
)
def test_there_and_back_and_there_again(tmp_path, engine, mode, count):
    common = "replicas: 1\n"
    with deployed(Site(tmp_path, mode, count, engine=engine), common) as site:
        with writer(site, tls=False) as clear:
            change(site, common + "tls: both\n")
            if mode == "sentinel":
                site.run("switchover", *READY).ok()
                assert site.apply() == []
            clear.wait_for_writes(3)
            change(site, common)
            assert open_ports(site, TLS_OFFSET) == []
            change(site, common + "tls: both\n")
            clear.wait_for_writes(3)
        assert clear.lost() == []
        with writer(site, tls=True) as encrypted:
            change(site, common + "tls: true\n")
        assert (encrypted.errors, encrypted.lost(), open_ports(site, 0)) == ([], [], [])
        site.run("check").ok()
        Released.like(site.run, WITH_JOBS)("status", "--json").error(4, "upgrade Redkeep")
        assert f":{site.port + TLS_OFFSET}" in str(site.run("url", "--json").ok().json["urls"])


@pytest.mark.safety("valkey*")
@one_engine
def test_a_crash_halfway_loses_no_write_and_no_clear_client_is_left(tmp_path, engine):
    with deployed(Site(tmp_path, "standalone", 2, engine=engine), "replicas: 1\n") as site:
        primary = site.admin(site.port)
        identity = Path(primary.config_get("dir")["dir"]).parents[1] / "identity"
        assert json.loads(identity.read_text())["version"] == 1
        site.write("replicas: 1\ntls: true\n")
        site.run("plan").error(4, "tls: both")
        site.write("replicas: 1\ntls: both\n")
        with socket.create_server(("127.0.0.1", site.port + TLS_OFFSET)):
            site.run("plan").error(4, "not free")
        # The scripts use TLS already, and the servers do not.
        assert killed_after(site.run, ("apply", "--yes"), 4, action="write-files")
        primary.set("a", 1)
        assert primary.wait(1, 30_000) == 1
        os.kill(primary.info()["process_id"], signal.SIGKILL)
        until(lambda: primary.set("b", 1), seconds=60)
        site.apply()
        assert json.loads(identity.read_text())["version"] == 2
        clear = application(site, tls=False)
        assert clear.get("a") == "1"
        assert "clear text: 127.0.0.1 (shop)" in site.run("status").ok().text
        site.write("replicas: 1\ntls: true\n")
        site.run("apply", "--yes").error(4, "shop")
        site.run("apply", *READY).ok()
        with pytest.raises(RedisConnectionError):
            clear.ping()
        assert application(site, tls=True).get("a") == "1"


def test_the_endpoint_follows(tmp_path):
    with test_endpoint.deployed(tmp_path, "sentinel", 3) as site:
        with Writer(site.application, interval=0.05) as through_proxy:
            for tls in ("both", "false", "both", "true"):
                change(site, f"tls: {tls}\n")
                through_proxy.wait_for_writes(3)
        assert through_proxy.lost() == []


@pytest.mark.timeout(1500)
def test_growth_to_a_cluster_with_tls_continues_after_each_step(tmp_path):
    with deployed(Site(tmp_path, "sentinel", 6), "replicas: 1\ntls: true\n") as site:
        site.run("cli", "SET", "order", "paid").ok()
        site.mode = "cluster"
        site.write("replicas: 1\ntls: true\n")
        assert any(killed_after(site.run, ("apply", *READY), 1) is None for _ in range(60))
        assert "paid" in site.run("cli", "GET", "order").ok().stdout
