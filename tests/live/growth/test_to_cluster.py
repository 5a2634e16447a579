"""Servers without Cluster mode become a Cluster in place."""

import os
import signal
from contextlib import contextmanager
from functools import partial

import pytest
from redis import Redis

from tests.cli import delete_removed_data
from tests.killed import killed_after
from tests.live.endpoint.test_endpoint import READY
from tests.live.servers import available, until
from tests.live.site import NO_RETRY, Site, TlsSite
from tests.live.writer import Writer

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]
one_engine = pytest.mark.parametrize("engine", available()[-1:], ids=str)


@contextmanager
def deployed(site, more=""):
    site.write(more)
    try:
        site.apply()
        yield site
    finally:
        site.destroy()
        delete_removed_data(site.name)


def one_address(site, **options):
    options = {"port": site.port, "decode_responses": True, "retry": NO_RETRY, **options}
    return partial(Redis, password=site.password(), socket_timeout=20, **options)


def to_cluster(site, more):
    site.mode = "cluster"
    site.write(more)


@one_engine
def test_a_lone_server_replays_nothing_of_another_database(tmp_path, engine):
    with deployed(Site(tmp_path, "standalone", 1, engine=engine), "persistence: aof\n") as site:
        site.admin(site.port).mset({"a": "0", "b": "0"})
        site.admin(site.port).sort("list")
        other = one_address(site, db=1)()
        other.set("a", "1")
        to_cluster(site, "persistence: aof\nshards: 1\nreplicas: 0\n")
        other.close()
        site.run("apply", *READY).error(4, "database 1")
        other.delete("a")
        site.run("plan").error(4, "database 1")
        other.close()
        text = site.run("plan").ok().text
        assert "it has no replica" in text
        assert "MSET (1 call)" in text
        assert "patterns of SORT" in text
        site.run("restart", "--yes").error(4, "redkeep apply")
        site.run("apply", *READY).ok()
        assert one_address(site)().get("a") == "0"
        site.mode = "standalone"
        site.write()
        site.run("plan").error(4, "mode: cluster")


def test_commands_that_look_show_what_runs_until_an_edit_is_applied(tmp_path):
    with deployed(Site(tmp_path, "sentinel", 7)) as site:

        def looks():
            status, findings = site.run("status", "--json").json, site.run("check", "--json").json["findings"]
            errors = [each["rule"] for each in findings if each["severity"] == "error"]
            urls, settings = site.run("url", "--json").ok().json, site.run("client", "redis-py").ok().stdout
            return (
                status["mode"],
                status["problems"],
                errors,
                urls,
                settings,
                site.run("cli", "SET", "a", "1").stdout,
            )

        before = looks()
        for site.mode in ("standalone", "sentinel", "cluster"):
            site.write("tls: both\n" * (site.mode == "sentinel"))
            assert looks() == before, site.mode
            assert "redkeep plan" in site.run("status").text


def test_a_new_cluster_needs_three_shards(tmp_path):
    site = Site(tmp_path, "cluster", 2)
    site.write("shards: 1\n")
    site.run("plan").error(2, "needs 3 shards")


@one_engine
def test_sentinel_becomes_one_shard_and_then_three(tmp_path, engine):
    common = "persistence: none\n"
    with deployed(Site(tmp_path, "sentinel", 7, engine=engine), common) as site:
        with Writer(one_address(site), "abc", interval=0.01) as writer:
            to_cluster(site, common + "shards: 1\n")
            site.run("apply", "--yes").error(4, f"must use 127.0.0.1:{site.port}")
            site.run("apply", *READY).ok()
            writer.wait_for_writes(5)
        assert (writer.lost(), site.apply()) == ([], [])
        (problem,) = site.run("status", "--json").json["problems"]
        assert "one shard has no failover" in problem
        keys = site.admin(site.port).dbsize()
        to_cluster(site, common + "shards: 1\ntls: both\n")
        site.run("apply", "--yes").error(4, "a replica becomes the primary")
        to_cluster(site, common + "settings: {notify-keyspace-events: Ex}\n")
        site.run("apply", "--yes").error(4, "Cluster client", "only its own keys")
        site.run("apply", *READY).ok()
        assert (site.client().dbsize(target_nodes="primaries"), site.apply()) == (keys, [])


def test_with_tls_and_to_three_shards_at_once(tmp_path):
    with deployed(TlsSite(tmp_path, "standalone", 6, available()[0]), "tls: true\nreplicas: 1\n") as site:
        site.admin(site.port).mset({str(n): n for n in range(100)})
        to_cluster(site, "tls: true\n")
        site.run("apply", *READY).ok()
        assert (site.application().dbsize(target_nodes="primaries"), site.apply()) == (100, [])


@pytest.mark.safety("valkey*")
@one_engine
def test_a_crash_of_either_primary_halfway_loses_no_write(tmp_path, engine):
    with deployed(Site(tmp_path, "standalone", 2, engine=engine), "replicas: 1\n") as site:
        to_cluster(site, "shards: 1\n")
        assert killed_after(site.run, ("apply", *READY), 1, action="enable-cluster")
        origin, deputy = map(site.admin, site.servers)
        origin.mset({"a": 1, "b": 1})  # two hash slots
        for key, primary, replica in (("c", origin, deputy), ("d", deputy, origin)):
            until(partial(primary.set, key, 1), seconds=60)
            assert primary.wait(1, 30_000) == 1
            os.kill(primary.info()["process_id"], signal.SIGKILL)
            until(lambda r=replica: r.info()["role"] == "master" and r.info()["connected_slaves"], seconds=60)
        site.run("apply", *READY).ok()
        assert [origin.get(key) for key in "abcd"] == ["1"] * 4
        assert (origin.info()["role"], site.apply()) == ("master", [])


@one_engine
def test_apply_ends_each_state_that_an_accident_leaves(tmp_path, engine):
    with deployed(Site(tmp_path, "standalone", 2, engine=engine), "replicas: 1\n") as site:
        origin = site.admin(site.port)
        origin.set("a", "0")
        to_cluster(site, "shards: 1\n")
        assert killed_after(site.run, ("apply", *READY), 1, action="prepare-host")
        site.mode = "standalone"
        site.write("replicas: 1\n")
        site.apply()
        to_cluster(site, "shards: 1\n")
        assert killed_after(site.run, ("apply", *READY), 1, action="enable-cluster")
        with one_address(site, db=1)() as other:  # the replica runs these in database 0
            other.set("a", "1")
            other.delete("a")
            assert other.wait(1, 30_000) == 1
        origin.replicaof("127.0.0.1", 1)  # as if the script had died behind its fence
        site.run("apply", *READY).ok()
        assert (origin.get("a"), origin.info()["role"], site.apply()) == ("0", "master", [])
