"""``redkeep migrate``: the keys of an old server move into a deployment while an application writes."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from redis import Redis, RedisCluster, Sentinel
from redis.exceptions import ConnectionError as RedisConnectionError
from redis.exceptions import ResponseError

from redkeep.model.engine.versions import Engine, Version
from tests.live.failover.test_recovery import Power
from tests.live.server_sources import redis_5
from tests.live.servers import Binary, Server, available, downloaded, running, until
from tests.live.site import Site, StoredRequests
from tests.live.writer import Writer
from tests.pairing import paired

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]

OLD_PASSWORD = "old-secret"
KEYS = 500
FUNCTION = (
    "#!lua name=ours\nredis.register_function('read', function(keys) return redis.call('GET', keys[1]) end)"
)


@pytest.fixture(scope="module", params=["standalone", "cluster", "sentinel"])
def site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """The deployment has the newest available engine; the old server has the oldest."""
    mode = request.param
    site = Site(tmp_path_factory.mktemp(mode), mode, 1 if mode == "standalone" else 3, engine=available()[-1])
    site.write("persistence: rdb\n" + "replicas: 0\n" * (mode == "cluster"))
    try:
        site.apply()
        yield site
    finally:
        site.destroy()


@pytest.fixture(scope="module")
def old(site: Site, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    config = f"requirepass {OLD_PASSWORD}\nmasterauth {OLD_PASSWORD}\n"
    with running(available()[0], tmp_path_factory.mktemp("old"), config) as server:
        client = server.client(password=OLD_PASSWORD)
        for i in range(KEYS):
            client.set(f"text:{i}", i, ex=10_000 if i % 3 else None)
            client.hset("hash", f"field {i}", i)
            client.zadd("ranking", {f"member {i}": i / 7})
            client.xadd("events", {"number": i})
        client.xgroup_create("events", "workers", 0)
        if site.mode != "cluster":
            client.execute_command("SELECT", 3)
            client.set("elsewhere", "yes")
        yield server


def primary_client(site: Site, old: Server) -> Any:
    """Returns a client of whichever side accepts writes, like an application that has both addresses."""
    addresses = [(old.port, OLD_PASSWORD), *((port, site.password()) for port in follower_ports(site))]
    for port, password in addresses:
        client: Any = Redis(port=port, password=password, socket_timeout=20, decode_responses=True)
        if client.info("replication")["role"] == "master":
            return client
        client.close()
    raise ConnectionError("no primary")


def follower_ports(site: Site) -> list[int]:
    """Returns the ports of the servers that can replicate from the old server. In a Cluster, only one node does."""
    return [site.port] if site.mode == "cluster" else list(site.servers)


def deployment_has_primary(site: Site) -> bool:
    return any(site.roles()[port] == "master" for port in follower_ports(site))


def role_of(old: Server) -> str:
    return str(old.client(password=OLD_PASSWORD).info("replication")["role"])


def migrate(site: Site, *arguments: str) -> Any:
    return site.run("migrate", *arguments, "--yes", "--applications-ready", "--json").ok().json


@pytest.fixture
def following(site: Site, old: Server) -> None:
    """The deployment replicates from the old server. Starts the migration, unless an earlier test did so."""
    if "migrate" not in StoredRequests(site.admin(site.port)).requests:
        migrate(site, f"redis://:{OLD_PASSWORD}@127.0.0.1:{old.port}")


#: A standalone server takes the steps of the mode sentinel, without those for replicas and Sentinels.
with_several_servers = pytest.mark.parametrize("site", ["cluster", "sentinel"], indirect=True)


@pytest.mark.safety("standalone")
def test_cut_over_and_back_lose_no_write(site: Site, old: Server) -> None:
    with Writer(lambda: primary_client(site, old), interval=0.002) as writer:
        result = migrate(site, f"redis://:{OLD_PASSWORD}@127.0.0.1:{old.port}")
        assert result["phase"] == "following"
        assert result["compared"] == result["keys"] >= KEYS + 4
        site.run("apply", "--yes").error(4, "redkeep migrate --cut-over")
        writer.wait_for_writes(50)
        assert site.run("status", "--json").ok().json["state"] == "migrating"
        assert "redkeep migrate --cut-over" in site.run("check").ok().text

        assert migrate(site, "--cut-over")["phase"] == "cut-over"
        writer.wait_for_writes(50)
        assert site.run("status", "--json").ok().json["state"] == "migrating"
        assert role_of(old) == "slave"
        assert deployment_has_primary(site)

        assert migrate(site, "--back")["phase"] == "back"
        writer.wait_for_writes(50)
        assert role_of(old) == "master"
    assert writer.lost() == []


@pytest.mark.usefixtures("following")
@with_several_servers
def test_new_server_replicates_again_after_it_crashes(site: Site, old: Server) -> None:
    new = site.admin(site.port)
    before = new.info("server")
    os.kill(before["process_id"], signal.SIGKILL)
    until(lambda: new.info("server")["run_id"] != before["run_id"], seconds=30)
    until(lambda: new.info("replication")["master_link_status"] == "up", seconds=30)
    assert site.mode == "cluster" or new.config_get("replica-priority") == {"replica-priority": "0"}


@pytest.mark.usefixtures("following")
@with_several_servers
def test_killed_back_command_and_a_crash_leave_one_primary(site: Site, old: Server) -> None:
    migrate(site, "--cut-over")
    new = site.admin(site.port)
    before = new.info("server")
    supervisor = Path(new.config_get("dir")["dir"], "supervisor.pid")
    command = site.run.argv("migrate", "--back", "--yes", "--applications-ready")
    with subprocess.Popen(command, cwd=site.run.folder, env=site.run.variables()) as process:
        until(lambda: role_of(old) == "master", seconds=30)
        process.kill()
    with suppress(ProcessLookupError):  # the command might have restarted the server already
        os.kill(before["process_id"], signal.SIGKILL)
    # In a Cluster, the command restarts the server. Killed between stop and start, it leaves the server stopped.
    until(lambda: not supervisor.exists() or new.info("server")["run_id"] != before["run_id"], seconds=30)
    if supervisor.exists():
        min_replicas = int(new.config_get("min-replicas-to-write")["min-replicas-to-write"])
        assert min_replicas or not deployment_has_primary(site)
    assert migrate(site, "--back")["phase"] == "back"


@pytest.mark.usefixtures("following")
@with_several_servers
def test_a_cut_over_that_was_killed_is_finished_or_undone(site: Site, old: Server) -> None:
    """The cut-over script on the host is killed too."""
    stored = StoredRequests(site.admin(site.port))
    with Writer(lambda: primary_client(site, old), interval=0.002) as writer:
        for option in ("--cut-over", "--back"):
            command = site.run.argv("migrate", "--cut-over", "--yes", "--applications-ready")
            with subprocess.Popen(command, cwd=site.run.folder, env=site.run.variables()) as process:
                until(lambda: stored.requests["migrate"]["phase"] != "following", seconds=30)
                process.kill()
            for cmdline in Path("/proc").glob("[0-9]*/cmdline"):
                with suppress(OSError):
                    if f"{site.name}/bin/cutover" in cmdline.read_text():
                        os.kill(int(cmdline.parent.name), signal.SIGKILL)
            migrate(site, option)
            assert role_of(old) == ("slave" if option == "--cut-over" else "master")
            writer.wait_for_writes(50)
            migrate(site, "--back")
    assert writer.lost() == []


def test_old_server_counts_as_gone_only_if_it_does_not_answer(tmp_path: Path) -> None:
    """If the old server is gone, ``--finish`` keeps the copied keys, even after an interrupted cut-over.

    A server with a changed password does not count as gone.
    """
    site = Site(tmp_path, "standalone", 1, engine=available()[-1])
    site.write()
    try:
        site.apply()
        with running(available()[0], tmp_path / "old") as old:
            old.client().set("k", 1)
            old.client().function_load(FUNCTION)
            migrate(site, f"127.0.0.1:{old.port}")
            site.run("migrate", "--finish", "--yes").error(4, "redkeep migrate --cancel")
            migrate(site, "--cancel")
            new = site.admin(site.port)
            assert (new.dbsize(), new.function_list()) == (0, []), "--cancel must empty the deployment"

            migrate(site, f"127.0.0.1:{old.port}")
            old.client().config_set("requirepass", OLD_PASSWORD)
            site.run("migrate", "--finish", "--yes").error(1, "authentication failed")
            site.run("migrate", "--cancel", "--yes").error(1, "authentication failed")
            assert not deployment_has_primary(site)
            migrate(site, f"redis://:{OLD_PASSWORD}@127.0.0.1:{old.port}")
            stored = StoredRequests(site.admin(site.port))
            request = stored.requests["migrate"] | {"phase": "cut-over"}
            stored.put(migrate=request)
        site.run("migrate", "--cut-over", "--yes", "--applications-ready").error(1)
        migrate(site, "--finish")
        assert site.app(site.password()).incr("k") == 2

        stored.put(migrate=request | {"node": "lost:6379"})  # a dead host, removed from the deployment file
        site.run("apply", "--yes").error(4, "redkeep migrate --abandon")  # apply does not ask the old server
        refusal = site.run("migrate", "--abandon", "--yes")
        assert "redkeep migrate --cancel" in refusal.stderr, refusal.transcript
        site.run("migrate", "--finish", "--yes").error(4, "lost:6379", "redkeep migrate --cancel")
        migrate(site, "--cancel")
        assert site.apply() == []
    finally:
        site.destroy()


def test_outdated_old_server_does_not_loop_on_full_syncs(tmp_path: Path) -> None:
    """The old server cannot load the new primary's snapshot, and would request about ten full syncs a second."""
    site = Site(tmp_path, "standalone", 1, engine=available()[-1])
    site.write()
    try:
        site.apply()
        with running(available()[0], tmp_path / "old") as old:
            old.client().set("k", 1)
            migrate(site, f"127.0.0.1:{old.port}")
            assert migrate(site, "--cut-over")["way_back"]
            new = site.admin(site.port)
            new.client_kill_filter(_type="replica")
            until(lambda: "Unable to AUTH to MASTER" in old.log)
            assert migrate(site, "--cut-over")["way_back"], "replication must resume"
            new.config_set("repl-backlog-size", 16384)
            new.client_kill_filter(_type="replica")
            for _ in range(100):
                new.set("large", "x" * 100_000)
            site.run("migrate", "--back", "--yes", "--applications-ready").error(4, "missed too much")
            assert not migrate(site, "--cut-over")["way_back"]
            assert new.info("stats")["sync_full"] == 0
            migrate(site, "--finish")
            assert old.client().get("k") == "1"
    finally:
        site.destroy()


@pytest.mark.parametrize(
    ("version", "mode"), paired([Version(5, 0, 6), Version(6, 2, 6)], ["standalone", "cluster"]), ids=str
)
def test_cut_over_from_an_old_redis_under_load(mode: str, version: Version, tmp_path: Path) -> None:
    """An old Redis disconnects its replicas when it is demoted, with the last writes in flight. Redis 5 cannot pause
    writes, and does not support ``--back``.
    """
    path = redis_5() if version.major == 5 else downloaded("redis-6.2")
    site = Site(tmp_path, mode, 1 if mode == "standalone" else 3, engine=available()[-1])
    site.write("replicas: 0\n" if mode == "cluster" else "")
    try:
        site.apply()
        with running(Binary(path, Engine("redis", version)), tmp_path / "old") as old:

            def write_until_refused() -> None:
                batch = old.client(socket_timeout=20).pipeline(transaction=False)
                with suppress(ResponseError, RedisConnectionError):  # refused, or disconnected
                    for number in count():
                        for i in range(200):
                            batch.set(f"k{i % 20}", f"{number} {i} " * 2000)
                        if number % 3 == 2:  # or a slow replica is dropped at its buffer limit
                            batch.wait(1, 2000)
                        batch.execute()

            migrate(site, f"127.0.0.1:{old.port}")
            with ThreadPoolExecutor() as threads:
                futures = [threads.submit(write_until_refused) for _ in range(4)]
                try:
                    result = migrate(site, "--cut-over")
                except AssertionError:
                    old.client().config_set("min-replicas-to-write", 9)  # ends the writers
                    raise
                assert (result["phase"], result["way_back"]) == ("cut-over", version.major > 5)
                for future in futures:
                    future.result()
            new = site.admin(site.port)
            assert all(new.get(f"k{i}") == old.client().get(f"k{i}") for i in range(20))
            migrate(site, "--finish")
            assert old.client().config_get("min-replicas-to-write") == {"min-replicas-to-write": "0"}
    finally:
        site.destroy()


@pytest.mark.usefixtures("following")
def test_finished_migration_leaves_an_ordinary_deployment(site: Site, old: Server) -> None:
    """A crash before ``--finish`` must not lose the keys, although the new server has saved no snapshot of them."""
    migrate(site, "--cut-over")
    primary_client(site, old).set("after", 1)
    until(lambda: old.client(password=OLD_PASSWORD).get("after"))
    before = site.admin(site.port).info("server")
    os.kill(before["process_id"], signal.SIGKILL)
    until(lambda: site.admin(site.port).info("server")["run_id"] != before["run_id"], seconds=30)
    until(lambda: primary_client(site, old).get("text:7") and primary_client(site, old).get("after"))
    assert migrate(site, "--finish")["phase"] == "finished"
    steps = site.apply()
    assert steps == [] or site.mode == "cluster"
    assert not list(Path(site.admin(site.port).config_get("dir")["dir"]).glob("appendonly*"))
    assert StoredRequests(site.admin(site.port)).requests == {}
    assert old.client(password=OLD_PASSWORD).info("replication")["master_port"] == 1
    assert old.client(password=OLD_PASSWORD).config_get("masterauth") == {"masterauth": OLD_PASSWORD}

    # The deployment has keys now, so it refuses another migration.
    with running(available()[0], old.folder / "another") as another:
        site.run("migrate", f"127.0.0.1:{another.port}", "--yes").error(4, "has keys already")


@pytest.mark.parametrize("new", available(), ids=str)
def test_single_server_is_migrated_into_a_cluster(new: Binary, tmp_path: Path) -> None:
    """Relies on undocumented behaviour: a Cluster node can replicate from a server outside the Cluster."""
    site = Site(tmp_path, "cluster", 6, engine=new)
    site.write("replicas: 1\n")
    source = next(binary for binary in available() if new.engine.loads_from(binary.engine))
    try:
        site.apply()
        with running(source, tmp_path / "old") as old:
            old.client().mset({f"k{i}": i for i in range(KEYS)})
            old.client().function_load(FUNCTION)
            long_name = f"127.0.0.{'0' * 40}1"  # a name as long as those of managed services
            site.run("migrate", f"{long_name}:{old.port}", "--yes").error(4, "give its IP address")
            migrate(site, f"127.0.0.1:{old.port}")
            node_timeout = site.admin(site.port).config_get("cluster-node-timeout")["cluster-node-timeout"]
            assert int(node_timeout) > 365 * 86_400_000, "the old server must never be marked as failed"
            migrate(site, "--cut-over")
            site.run("apply", "--yes").error(4, "redkeep migrate --finish")
            migrate(site, "--finish")
        assert "--rebalance" not in site.run("status").stdout, "the other servers must join first"
        for port in site.servers[1:]:
            Power(site, port).off()
        site.run("reshard", "--rebalance", "--yes").error(4, "1 of its 3 shards", "redkeep apply")
        site.apply()
        assert "--rebalance" in site.run("status").stdout
        site.run("reshard", "--rebalance", "--yes").ok()
        cluster = RedisCluster(
            host="127.0.0.1", port=site.port, password=site.password(), decode_responses=True
        )
        assert all(cluster.fcall("read", 1, f"k{i}") == str(i) for i in range(KEYS))
        primaries = [site.admin(port) for port, role in site.roles().items() if role == "master"]
        assert len(primaries) == 3
        assert min(owner.dbsize() for owner in primaries) > KEYS / 4
        assert site.apply() == []
    finally:
        site.destroy()


def test_migration_works_if_old_sentinels_have_their_own_password(tmp_path: Path) -> None:
    site = Site(tmp_path, "standalone", 1, engine=available()[-1])
    site.write("")
    binary = available()[0]
    try:
        site.apply()
        with running(binary, tmp_path / "old", f"requirepass {OLD_PASSWORD}\n") as old:
            monitor_config = (
                f"sentinel monitor shop 127.0.0.1 {old.port} 1\nsentinel auth-pass shop {OLD_PASSWORD}\n"
            )
            config = f"{monitor_config}requirepass theirs\n"
            with running(binary, tmp_path / "sentinel", config, sentinel=True) as sentinel:
                old.client(password=OLD_PASSWORD).set("greeting", "hello")
                address = f"127.0.0.1:{sentinel.port}"
                site.run("migrate", f"redis://:theirs@{address}").error(
                    4, "is a Sentinel", f"sentinel://{address}/"
                )
                environment = {"REDKEEP_PASSWORD": OLD_PASSWORD}
                refused = site.run("migrate", f"sentinel://{address}/shop", "--yes", env=environment)
                assert "Sentinels' password" in refused.stderr
                url = f"sentinel://:theirs@{address}/shop"
                site.run("migrate", url, "--yes", env=environment).ok()
                migrate(site, "--cut-over")
                migrate(site, "--back")
                entry = sentinel.client(password="theirs").execute_command("SENTINEL", "MASTER", "shop")
                assert int(entry["quorum"]) == 1, "the Sentinel's quorum must be restored"
                migrate(site, "--cancel")
    finally:
        site.destroy()


@pytest.mark.parametrize("users", ["", "user default on nopass ~* &* +@all -publish\n"], ids=["any", "deaf"])
def test_old_sentinels_redirect_clients_if_the_primary_name_is_the_same(tmp_path: Path, users: str) -> None:
    """A deaf Sentinel takes hello messages only through the servers, and so none from Redkeep."""
    site, binary = Site(tmp_path, "sentinel", 3, engine=available()[-1]), available()[0]
    site.write()
    with ExitStack() as stack:
        stack.callback(site.destroy)
        site.apply()
        name, password = site.name, site.password()
        old = stack.enter_context(running(binary, tmp_path / "old", f"requirepass {password}\n"))
        config = f"sentinel monitor {name} 127.0.0.1 {old.port} 2\nsentinel auth-pass {name} {password}\n"
        old_sentinels = [
            stack.enter_context(running(binary, tmp_path / n, config + users, sentinel=True)) for n in "abc"
        ]
        until(lambda: len(old_sentinels[0].client().sentinel_sentinels(name)) == 2, seconds=30)
        url = f"sentinel://127.0.0.1:{old_sentinels[0].port}/{name}"
        site.run("migrate", url, "--yes", env={"REDKEEP_PASSWORD": password}).ok()
        addresses = [("127.0.0.1", sentinel.port) for sentinel in old_sentinels]
        sentinels: Any = Sentinel(addresses, password=password, decode_responses=True)
        with Writer(lambda: sentinels.master_for(name), interval=0.002) as writer:
            for option in ("--cut-over", "--back", "--cut-over"):
                migrate(site, option)
                writer.wait_for_writes(50)
                assert (sentinels.discover_master(name)[1] == old.port) is (option == "--back")
        assert writer.lost() == []
        migrate(site, "--finish")
        assert [sentinel.client().sentinel_masters() for sentinel in old_sentinels] == [{}] * 3
        assert site.apply() == []
