"""Primaries load a large backup of the same shape as files. A kill at any moment leaves a restore that can be finished."""

import contextlib
import os
import re
import signal
import subprocess
import threading
from pathlib import Path

import pytest
import redis

from tests.everykind import differences, read, write
from tests.live.everykind.engines import DEBIAN, REDIS, VALKEY, primaries, this_second, upload_writes
from tests.live.servers import until
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]

#: With this much memory, a shard is loaded as a file. Zeros cost little in the store.
BALLAST = 101_000_000


@contextlib.contextmanager
def deployed(folder, build, mode, count, more=""):
    site = Site(folder, mode, count, engine=build.binary)
    every = ", every: 7d" if "aof" in more else ""
    site.write(f"backup: {{to: '{folder}/store'{every}}}\n{more}")
    try:
        site.apply()
        yield site
    finally:
        site.destroy()


def with_ballast(site):
    client = site.client()
    client.setrange("ballast", BALLAST - 1, "x")
    client.set("marker", "backed up")
    return client


def sizes_of(site):
    return {port: site.admin(port).dbsize() for port in site.servers}


def settings_of(site):
    names = ("replica-priority", "cluster-replica-no-failover")
    return [site.admin(port).config_get(*names) for port in site.servers]


@contextlib.contextmanager
def watching_sizes(site):
    """Yields the pairs of port and number of keys that an application gets to see on any server."""
    seen, stop = set(), threading.Event()
    clients = {port: site.app(site.password(), port) for port in site.servers}

    def watch():
        while not stop.wait(0.02):
            for port, client in clients.items():
                with contextlib.suppress(redis.RedisError):
                    seen.add((port, client.dbsize()))

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        yield seen
    finally:
        stop.set()
        watcher.join()


@pytest.mark.parametrize(
    ("build", "mode", "count", "persistence"),
    [
        (VALKEY, "cluster", 6, "rdb+aof"),
        (REDIS, "sentinel", 3, "aof"),
    ],
    ids=str,
)
def test_every_kind_of_key_comes_back_through_a_file(build, mode, count, persistence, tmp_path):
    with deployed(tmp_path, build, mode, count, f"persistence: {persistence}\n") as site:
        servers = primaries(site)
        write(servers, databases=mode != "cluster")
        expected, client = read(servers), with_ballast(site)
        copies = count // len(servers.ports)
        in_first_database = 2 + sum(database == 0 for database, _ in expected.keys)
        until(lambda: sum(sizes_of(site).values()) == copies * in_first_database)
        backed_up, backup = sizes_of(site), site.run("backup", "now", "--json").ok().json
        client.delete("ballast")
        client.set("marker", "mistake")
        roles, settings = site.roles(), settings_of(site)
        allowed = {(port, size - missing) for port, size in backed_up.items() for missing in (0, 1)}
        with watching_sizes(site) as seen:
            restored = site.run("restore", backup["id"], "--yes", "--json").ok()
        result = restored.json
        assert "warning" not in restored.stderr
        assert (result["loaded_files"], result["keys"]) == (True, backup["keys"])
        assert seen <= allowed
        assert (sizes_of(site), site.roles(), settings_of(site)) == (backed_up, roles, settings)
        client = site.client()
        assert (client.strlen("ballast"), client.get("marker")) == (BALLAST, b"backed up")
        client.delete("ballast")
        client.delete("marker")
        # A replica sends the snapshot, and has only what the engine replicates.
        ignore = build.not_logged * (copies > 1)
        assert differences(expected, read(servers), logged=copies > 1, ignore=ignore) == []
        status = site.run("status", "--json").json
        assert (status["health"]["writes"], status["health"]["deployment"]) == ("yes", "yes"), status
        assert not status["kept"]


@pytest.mark.parametrize("persistence", ["rdb", "rdb+aof"])
def test_all_servers_crash_just_after_the_restore(persistence, tmp_path):
    text = f"replicas: 1\npersistence: {persistence}\n" + "appendfsync: always\n" * ("aof" in persistence)
    with deployed(tmp_path, VALKEY, "standalone", 2, text) as site:
        client, servers = with_ballast(site), [site.admin(port) for port in site.servers]
        until(lambda: sum(sizes_of(site).values()) == 4)
        backup = site.run("backup", "now", "--json").ok().json["id"]
        client.set("marker", "mistake")
        assert site.run("restore", backup, "--no-safety-copy", "--yes", "--json").ok().json["loaded_files"]
        before = [server.info() for server in servers]
        if persistence == "rdb":
            for server in servers:
                assert b"backed up" in Path(server.config_get("dir")["dir"], "dump.rdb").read_bytes()
        for info in before:
            os.kill(info["process_id"], signal.SIGKILL)
        for server, info in zip(servers, before, strict=True):
            until(lambda: server.info()["run_id"] != info["run_id"], seconds=120)  # noqa: B023
        until(lambda: any(server.info().get("master_link_status") == "up" for server in servers), seconds=120)
        assert [server.strlen("ballast") for server in servers] == [BALLAST] * 2
        for server in servers:  # as the timer does
            data = Path(server.config_get("dir")["dir"])
            subprocess.run([data.parents[1] / "bin/keep", data.parent], check=True)
        # Unless every write is synced, a crash might have lost some.
        assert persistence == "rdb" or not site.run("status", "--json").json["kept"]


def test_a_second_is_loaded_as_a_file_and_later_writes_are_backed_up(tmp_path):
    with deployed(tmp_path, VALKEY, "standalone", 1, "persistence: rdb+aof\n") as site:
        client, server = with_ballast(site), site.admin(site.port)
        until(server.bgrewriteaof)
        until(lambda: server.info()["aof_base_size"] > 1000, what="a base with the ballast")
        upload_writes(site)
        for value in ("first", "second"):
            client.set("marker", value)
            second = this_second()
            client.set("marker", "mistake")
            assert (
                site.run("restore", "--at", second, "--no-safety-copy", "--yes", "--json")
                .ok()
                .json["loaded_files"]
            )
            assert client.get("marker") == value.encode()
            upload_writes(site)
            until(lambda: not server.info()["aof_rewrite_in_progress"])
            upload_writes(site)


@pytest.mark.parametrize("moment", ["safety backup", "restart"])
def test_a_killed_job_leaves_no_file_that_replaces_later_writes(moment, tmp_path):
    with deployed(tmp_path, DEBIAN, "standalone", 2, "replicas: 1\npersistence: rdb\n") as site:
        client, server = with_ballast(site), site.admin(site.port)
        until(lambda: site.admin(site.port + 1).exists("marker"))
        backup = site.run("backup", "now", "--json").ok().json["id"]
        client.delete("ballast")
        client.set("marker", "present")
        data, run_id = Path(server.config_get("dir")["dir"]), server.info()["run_id"]
        command = site.run.argv("restore", backup, "--yes")
        with subprocess.Popen(command, cwd=site.run.folder, env=site.run.variables()) as process:
            until((data / "restore.staged").exists, seconds=120)
            if moment != "safety backup":
                until(lambda: "bye bye" in (data / "server.log").read_text(), seconds=120)
            job = int((data.parents[1] / "jobs/restore/pid").read_text())
            os.kill(job, signal.SIGKILL)
        assert process.returncode == 1
        if moment == "safety backup":
            server.shutdown()
        until(lambda: server.info()["run_id"] != run_id and server.ping(), seconds=60)
        assert not list(data.glob("restore.*"))
        if moment == "safety backup":
            assert client.get("marker") == b"present"
            return
        assert server.dbsize() == 2
        with pytest.raises((redis.AuthenticationError, redis.exceptions.NoPermissionError)):
            client.get("marker")
        result = site.run("restore", backup, "--yes", "--json").ok().json
        assert (result["loaded_files"], result["compared"]) == (False, 2)
        assert site.app(site.password(), site.port + 1).get("marker") == b"backed up"
        assert site.admin(site.port + 1).info()["slave_priority"] == 100
        status = site.run("status", "--json").json
        assert (status["state"], status["kept"]) == ("ok", []), status
        site.run("restore", result["kept"], "--yes").ok()
        assert client.get("marker") == b"present"


def test_status_advises_no_promotion_while_a_restore_runs_on_the_primarys_host(tmp_path):
    with deployed(tmp_path, VALKEY, "standalone", 2, "replicas: 1\npersistence: rdb\n") as site:
        with_ballast(site)
        server, replica = site.admin(site.port), site.admin(site.port + 1)
        until(lambda: replica.exists("marker"))
        backup = site.run("backup", "now", "--json").ok().json["id"]
        data, process_id = Path(server.config_get("dir")["dir"]), server.info()["process_id"]
        supervisor = int(Path(f"/proc/{process_id}/stat").read_text().rpartition(")")[2].split()[1])
        command = site.run.argv("restore", backup, "--yes")
        with subprocess.Popen(command, cwd=site.run.folder, env=site.run.variables()) as process:
            until((data / "restore.staged").exists, seconds=120)
            os.kill(supervisor, signal.SIGSTOP)
            try:
                until(lambda: "bye bye" in (data / "server.log").read_text(), seconds=120)
                until(lambda: replica.info()["master_link_status"] == "down")
                text = " ".join(site.run("status").stdout.split())
            finally:
                os.kill(supervisor, signal.SIGCONT)
        assert "a restore is running" in text
        assert "redkeep promote" not in text
        assert process.returncode == 0


def test_no_sentinel_may_promote_an_empty_replica_while_the_primary_restarts(tmp_path):
    with deployed(tmp_path, VALKEY, "sentinel", 3, "failover: fast\n") as site:
        with_ballast(site)
        until(lambda: sum(sizes_of(site).values()) == 6)
        server, roles = site.admin(site.port), site.roles()
        sentinels = [site.admin(port) for port in site.sentinels]
        backup = site.run("backup", "now", "--json").ok().json["id"]
        data, process_id = Path(server.config_get("dir")["dir"]), server.info()["process_id"]
        supervisor = int(Path(f"/proc/{process_id}/stat").read_text().rpartition(")")[2].split()[1])
        logs = list(data.parents[1].glob("sentinel-*/data/supervisor.log"))
        command = site.run.argv("restore", backup, "--yes")
        with subprocess.Popen(command, cwd=site.run.folder, env=site.run.variables()) as process:
            until((data / "restore.staged").exists, seconds=120)
            os.kill(supervisor, signal.SIGSTOP)
            try:
                until(lambda: "bye bye" in (data / "server.log").read_text(), seconds=120)
                read = [
                    entry["slave-priority"] for each in sentinels for entry in each.sentinel_slaves(site.name)
                ]
                until(
                    lambda: any(re.search("no-good-slave|selected-slave", f.read_text()) for f in logs),
                    seconds=60,
                )
            finally:
                os.kill(supervisor, signal.SIGCONT)
        assert (read, process.returncode, site.roles()) == ([0] * 6, 0, roles)
        assert site.client().get("marker") == b"backed up"


def test_a_small_server_that_was_almost_full_accepts_writes_after_a_restore(tmp_path):
    with deployed(tmp_path, VALKEY, "standalone", 1, "maxmemory: 12MiB\n") as site:
        client, server = site.client(), site.admin(site.port)
        while server.info()["used_memory"] < 0.93 * (12 << 20):
            client.mset({os.urandom(8): bytes(100) for _ in range(500)})
        backup = site.run("backup", "now", "--json").ok().json
        assert site.run("restore", "--yes", "--json").ok().json["keys"] == backup["keys"]
        assert client.set("one", "more")
