"""Changes by other hands: ``status`` is not ok, ``check`` names the same command, and that command ends the problem."""

from __future__ import annotations

import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from tests.live.health.test_health import data_folder, deployed, ports_of
from tests.live.servers import available, until

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    yield from deployed(tmp_path_factory.mktemp("back"), available()[-1], "sentinel", 2, "replicas: 1\n")


def follow(site, words, command):
    """The first problem has these words. Types the next step, after which all is well."""
    status = site.run("status", "--json").json
    assert status["state"] != "ok"
    assert words in status["problems"][0], status["problems"]
    assert status["next"] == site.run("check", "--json").json["next"] == f"redkeep {command}"
    site.run(*status["next_argv"][1:], "--yes").ok()
    until(lambda: site.run("status", "--json").json["state"] == "ok", seconds=60)


def stop(site, folder):
    pid = int((folder / "supervisor.pid").read_text())
    os.kill(pid, signal.SIGTERM)
    until(
        lambda: any(n["role"] == "unreachable" for n in site.run("status", "--json").json["nodes"]),
        seconds=60,
    )


@pytest.mark.parametrize(
    "line", ["maxmemroy 1gb", "maxmemory-policy allkeys-lur", 'masterauth "s3cret" twice']
)
def test_a_line_that_would_end_the_next_start_is_found_and_mended(site, line):
    (port,) = ports_of(site, "slave")
    file = data_folder(site, port) / "node.conf"
    file.write_text(f"{file.read_text()}{line}\nlfu-decay-time 1\n{line}\n")
    assert "s3cret" not in site.run("status").stdout
    follow(site, f"({line.split()[0]})", "apply")
    assert "\nlfu-decay-time 1\n" in file.read_text()
    site.run("restart", f"local:{port}", "--yes").ok()


def test_a_hidden_setting_in_the_file_is_no_problem(site):
    (port,) = ports_of(site, "slave")
    file = data_folder(site, port) / "node.conf"
    file.write_text(f"{file.read_text()}rdb-key-save-delay 0\n# a comment\n")
    assert site.run("status", "--json").json["problems"] == []


def test_a_stopped_server_is_the_cause_and_its_start_removes_leftovers(site):
    (port,) = ports_of(site, "slave")
    folder = data_folder(site, port)
    leftovers = [folder / name for name in ("temp-17.rdb", "temp-1767.18.rdb", "temp-rewriteaof-bg-19.aof")]
    stop(site, folder)
    for file in leftovers:
        file.write_bytes(b"x")
    first, *others = site.run("status", "--json").json["health"]["problems"]
    assert others
    assert [problem["follows"] for problem in (first, *others)] == [None, *[first["name"]] * len(others)]
    assert site.run("status").stdout.count("redkeep ") == 2
    follow(site, "To start it", "apply")
    assert not any(file.exists() for file in leftovers)


def take_keys_away(site, port, *keys):
    with site.admin(port) as replica:
        until(lambda: replica.dbsize() >= len(keys))
        replica.config_set("replica-read-only", "no")
        replica.execute_command("FLUSHALL")
        replica.config_set("replica-read-only", "yes")


@pytest.mark.parametrize(
    ("engine", "mode", "count", "persistence"),
    [
        (available()[-1], "standalone", 2, "rdb"),
        (available()[0], "sentinel", 2, "aof"),
    ],
    ids=str,
)
def test_a_replica_that_has_lost_keys_copies_them_again_while_clients_write(
    tmp_path, engine, mode, count, persistence
):
    text = f"replicas: 1\npersistence: {persistence}\naccept_risk: true\n"
    with contextmanager(deployed)(tmp_path, engine, mode, count, text) as site, ThreadPoolExecutor() as pool:
        keys, done = [f"key:{number}" for number in range(2000)], threading.Event()
        site.client().mset(dict.fromkeys(keys, 1))
        (port,) = ports_of(site, "slave")
        take_keys_away(site, port, *keys)

        def write():
            client = site.client()
            while not done.wait(0.01):
                client.incr("counter")

        writing = pool.submit(write)
        try:
            follow(site, "2,001", "apply")
        finally:
            done.set()
        writing.result()
        assert site.admin(port).dbsize() == 2001


def test_a_half_moved_slot_is_not_ok(tmp_path):
    with contextmanager(deployed)(
        tmp_path, available()[0], "cluster", 3, "replicas: 0\naccept_risk: true\n"
    ) as site:
        site.client().set("{b}1", "here")  # slot 3300
        source, target = (site.admin(port) for port in site.servers[:2])
        target.execute_command(
            "CLUSTER", "SETSLOT", 3300, "IMPORTING", source.execute_command("CLUSTER", "MYID")
        )
        source.execute_command(
            "CLUSTER", "SETSLOT", 3300, "MIGRATING", target.execute_command("CLUSTER", "MYID")
        )
        applied = site.run("apply", "--yes").text
        assert "is ready" not in applied
        assert "redkeep reshard" in applied
        follow(site, "in the middle of a move", "reshard")
        assert site.client().get("{b}1") == b"here"


def test_a_replica_that_cannot_save_is_not_ok(site):
    (port,) = ports_of(site, "slave")
    snapshot = data_folder(site, port) / "dump.rdb"
    snapshot.unlink(missing_ok=True)
    snapshot.mkdir()
    with site.admin(port) as replica:
        replica.bgsave()
        until(lambda: replica.info()["rdb_last_bgsave_status"] == "err")
    status = site.run("status", "--json").json
    snapshot.rmdir()
    site.apply()
    assert status["state"] == "degraded"
    assert "the last save to the disk has failed" in status["problems"][0]


def test_a_queue_whose_settings_were_evicted_is_still_a_queue(tmp_path):
    text = "replicas: 0\naccept_risk: true\nmaxmemory: 64MiB\neviction: allkeys-lru\n"
    with contextmanager(deployed)(tmp_path, available()[0], "standalone", 1, text) as site:
        client = site.client()
        client.hset("bull:mail:meta", "opts.maxLenEvents", 10000)
        for number in range(1000):
            client.hset(f"bull:mail:{number}", "data", bytes(100_000))
        client.delete("bull:mail:meta")
        assert "evicting-jobs" in {
            finding["rule"] for finding in site.run("check", "--json").json["findings"]
        }


@pytest.mark.safety
@pytest.mark.parametrize("pattern", ["*.rdb", "*"])
def test_deleted_parts_of_the_append_only_file_are_written_again(tmp_path, pattern):
    text = "persistence: aof\naccept_risk: true\n"
    with contextmanager(deployed)(tmp_path, available()[-1], "standalone", 1, text) as site:
        site.client().set("key", "value")
        (port,) = ports_of(site, "master")
        for file in (data_folder(site, port) / "appendonlydir").glob(pattern):
            file.unlink()
        until(lambda: site.run("status", "--json").json["problems"])
        follow(site, "append-only file was deleted", "apply")
        site.run("restart", "--yes").ok()
        assert site.client().exists("key")


def test_a_server_without_a_command_of_the_failover_is_not_ok(site):
    (port,) = ports_of(site, "slave")
    file, line = data_folder(site, port) / "node.conf", 'rename-command SLAVEOF ""\n'
    file.write_text(file.read_text() + line)
    site.run("restart", f"local:{port}", "--yes").ok()
    status = site.run("status", "--json").json
    assert (status["health"]["failover"], status["next"]) == ("no", None)
    assert "Remove rename-command" in status["problems"][0]
    file.write_text(file.read_text().replace(line, ""))
    site.run("restart", f"local:{port}", "--yes").ok()
    until(lambda: site.run("status", "--json").json["state"] == "ok", seconds=60)


def test_a_foreign_administrator_is_named_and_reported_until_it_is_removed(site):
    def findings():
        return {f["rule"]: f for f in site.run("check", "--json").json["findings"]}

    node = f"local:{ports_of(site, 'master')[0]}"
    site.run("cli", node, "ACL", "SETUSER", "eve", "on", "nopass", "+@all", "allkeys").ok()
    assert "the user eve is not in the deployment file" in site.run("plan").text
    assert "needs no password, has the rights of an administrator" in " ".join(
        site.run("apply", "--yes").stderr.split()
    )
    finding = findings()["dangerous-user"]
    assert (finding["severity"], finding["subject"]) == ("error", "eve")
    assert f"redkeep cli {node} ACL DELUSER eve" in finding["fix"]
    site.run("cli", node, "ACL", "DELUSER", "eve").ok()
    site.apply()
    assert "dangerous-user" not in findings()
    assert (
        "eve"
        not in (data_folder(site, ports_of(site, "master")[0]).parent / "conf/users.acl").read_text().split()
    )
