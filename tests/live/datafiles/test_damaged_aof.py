"""A failed write or a torn transaction costs no later write: not at a restart, and not in the backups."""

import itertools
import os
import resource
import shutil
import signal
import subprocess
import time
from pathlib import Path

import pytest
import redis

from redkeep.hostscripts import script
from tests.live.backup.test_aof_off import is_offered, settled_second
from tests.live.backup.test_backup import run_backup_script
from tests.live.backup.test_forks import balance_at
from tests.live.backup.test_restore_files import deployed
from tests.live.everykind.engines import DEBIAN, REDIS, REDIS_6_2, VALKEY, upload_writes
from tests.live.gate.gatelab import APP_PASSWORD, Installed, Lab, start_replication
from tests.live.kept.test_keep import command_file, keep, records, stop
from tests.live.servers import until
from tests.live.site import Site
from tests.looks import look_here
from tests.releases.released import WITH_UPDATE, Released, start

pytestmark = [pytest.mark.safety, pytest.mark.live]


@pytest.fixture(params=[VALKEY, DEBIAN], ids=str)
def node(request, tmp_path):
    lab, binary = Lab(tmp_path), request.param.binary
    try:
        (node,) = start_replication(lab, Installed(binary.engine, binary.path, None), "aof", 0)
        yield node
    finally:
        lab.close()


@pytest.fixture
def client(node):
    with redis.Redis(port=node.port, password=APP_PASSWORD) as client:
        yield client


def rewrite(client):
    client.bgrewriteaof()
    until(lambda: not client.info()["aof_rewrite_in_progress"])


def fail_a_write(client, data):
    """A limit on the size of files makes a write short, as a full disk does, and also stops the log."""
    pid, (file,) = client.info()["process_id"], data.glob("appendonlydir/*.incr.aof")
    until(lambda: not client.info()["aof_buffer_length"])
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (file.stat().st_size + 50, resource.RLIM_INFINITY))
    client.set("short", "x" * 200)
    until(lambda: client.info()["aof_last_write_status"] == "err")
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY,) * 2)
    until(lambda: client.info()["aof_last_write_status"] == "ok")
    assert bytes(50) in file.read_bytes()
    return file


@pytest.fixture(autouse=True)
def servers_outlive_the_limit(tmp_path_factory, monkeypatch):
    """Bash starts every server, which inherits that the limit's signal is ignored."""
    folder = tmp_path_factory.mktemp("bin")
    (folder / "bash").write_text('#!/bin/sh\ntrap "" XFSZ\nexec /bin/bash "$@"\n')
    (folder / "bash").chmod(0o755)
    monkeypatch.setenv("PATH", f"{folder}:{os.environ['PATH']}")


def write_keys(client, prefix):
    for number in range(20):
        client.set(f"{prefix}{number}", number)
    until(lambda: not client.info()["aof_buffer_length"])


def test_a_failure_between_two_looks_gets_one_rewrite_without_a_line_in_the_log(node, client):
    rewrite(client)
    client.config_set("loglevel", "warning")
    keep(node)
    file = fail_a_write(client, node.data)
    (node.data / "server.log").write_text("")
    keep(node)
    until(lambda: not file.exists(), seconds=6)
    keep(node)
    assert client.info()["aof_rewrites"] == 2


@pytest.mark.parametrize("node", [VALKEY], indirect=True, ids=str)
def test_one_rewrite_is_enough_after_a_rewrite_has_failed(node, client):
    rewrite(client)
    file, pid = fail_a_write(client, node.data), node.processes[0].pid
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (1, resource.RLIM_INFINITY))
    with pytest.raises(redis.ResponseError):
        client.bgrewriteaof()
    resource.prlimit(pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY,) * 2)
    keep(node)
    until(lambda: not file.exists())
    keep(node)
    assert not (node.data / "kept/current/suspect").exists()


@pytest.mark.parametrize(
    ("node", "by"), [(VALKEY, "gate"), (DEBIAN, "gate"), (VALKEY, "salvage")], indirect=["node"], ids=str
)
def test_the_writes_behind_holes_survive_a_crash(node, client, by):
    rewrite(client)
    for prefix in ("file", "after"):  # the checker of Redis 7.0 takes a line "file..." for a manifest
        fail_a_write(client, node.data)
        write_keys(client, prefix)
    node.kill()
    if by == "salvage":
        words = ["cut", node.data, node.installed.server, "yes", "Bad file format"]
        subprocess.run(["bash", "-c", script("salvage"), "salvage", *words], check=True)
    node.start()
    node.wait_up(30)
    assert len(client.keys("after*")) == 20
    assert len(client.keys("file*")) == 18, (
        "the second failure has cut off as many bytes as the first hole has"
    )
    assert any(
        r["reason"] == "damaged" and b"\0*3\r\n" in r["data"].replace(b"*2", b"*3") for r in records(node)
    )


@pytest.mark.parametrize("node", [VALKEY, DEBIAN, REDIS, REDIS_6_2], indirect=True, ids=str)
@pytest.mark.parametrize("first_start", ["start", "start_without_gate"])
def test_a_torn_transaction_costs_no_later_write(node, client, first_start):
    rewrite(client)
    client.set("before", 1)
    client.pipeline().set("half", 1).set("other half", "x" * 5000).execute()
    until(lambda: not client.info()["aof_buffer_length"])
    node.kill()
    os.truncate(command_file(node), 4096)
    getattr(node, first_start)()
    node.wait_up()
    write_keys(client, "after")
    stop(node) if first_start == "start" else node.kill()
    node.start_and_wait()
    assert (client.dbsize(), client.get("half")) == (21, None)
    assert any(b"half" in file.read_bytes() for file in node.data.glob("kept/**/*.aof"))


@pytest.mark.parametrize("node", [VALKEY], indirect=True, ids=str)
def test_files_from_the_store_are_mended_before_they_fill_a_lost_shard(node, client):
    rewrite(client)
    file = fail_a_write(client, node.data)
    write_keys(client, "behind")
    client.pipeline().set("half", 1).set("other half", 1).execute()
    node.kill(signal.SIGTERM)
    os.truncate(file, file.read_bytes().rindex(b"other half"))
    shutil.rmtree(node.data / "kept")
    for leftover in (*node.data.glob("gate.*"), node.data / "server.log", node.data / "dump.rdb"):
        leftover.unlink(missing_ok=True)
    (node.data / ".redkeep-refill").touch()
    os.renames(file.parent, node.data / ".redkeep-staged/appendonlydir")
    node.start_and_wait()
    assert (len(client.keys("behind*")), client.get("half")) == (20, None)


def test_a_stop_while_writes_fail_leaves_a_notice_from_the_first_failure_on(node, client):
    client.set("larger than the log", "x" * 100_000)
    until(lambda: not client.info()["aof_buffer_length"])
    resource.prlimit(node.processes[0].pid, resource.RLIMIT_FSIZE, (command_file(node).stat().st_size,) * 2)
    assert client.set("acknowledged", 1)
    acknowledged = time.time()
    until(lambda: client.info()["aof_last_write_status"] == "err" and time.time() > acknowledged + 3)
    stop(node)
    node.start_and_wait()
    assert not client.exists("acknowledged")
    (record,) = records(node)
    assert record["reason"] == "rollback"
    assert int(record["from"] or 0) <= acknowledged <= int(record["until"])


def test_status_and_backups_after_a_failed_write(tmp_path):
    with deployed(tmp_path, VALKEY, "standalone", 1, "persistence: rdb+aof\n") as site:
        server = site.admin(site.port)
        data = tmp_path / server.config_get("dir")["dir"]
        rewrite(server)
        upload_writes(site)
        assert not run_backup_script(site, "due").returncode
        server.set("balance", 1)
        before = settled_second()
        server.set("balance", 2)
        server.config_set("rdb-key-save-delay", 100_000_000)  # the host's rewrite takes its time
        file = fail_a_write(server, data)
        damaged = settled_second()
        status = site.run("status", "--json").json
        assert status["state"] != "ok"
        assert "a write to its append-only file has failed" in str(status["problems"])
        assert run_backup_script(site, "writes").returncode
        assert not is_offered(site, damaged)

        server.config_set("rdb-key-save-delay", 0)
        subprocess.run(["pkill", "-USR1", "-P", str(server.info()["process_id"])], check=True)
        until(lambda: not server.info()["aof_rewrite_in_progress"])
        upload_writes(site)
        assert not file.exists()
        server.set("balance", 3)
        after = settled_second()
        upload_writes(site)
        assert site.run("status", "--json").json["problems"] == []
        assert (balance_at(site, before), balance_at(site, after)) == (b"1", b"3")


def test_the_writes_behind_a_hole_that_a_release_has_stored_are_restored(tmp_path):
    site = Site(tmp_path, "standalone", 1, engine=VALKEY.binary)
    site.write(f"backup: {{to: '{tmp_path}/store', every: 7d}}\npersistence: rdb+aof\n")
    try:
        Released.like(site.run, WITH_UPDATE)("apply", "--yes").ok()
        server = site.admin(site.port)
        rewrite(server)
        upload_writes(site)
        server.set("balance", 1)
        file = fail_a_write(server, tmp_path / server.config_get("dir")["dir"])
        server.set("balance", 2)
        behind = settled_second()
        upload_writes(site)
        assert any(tmp_path.glob(f"store/**/0-{file.stat().st_size}-*")), "the store has the hole"
        server.set("balance", 3)
        site.apply()
        assert balance_at(site, behind) == b"2"
    finally:
        site.destroy()


@pytest.mark.skipif(os.geteuid() != 0, reason="mounts a disk")
def test_restarts_and_crashes_while_the_disk_is_full(tmp_path):
    site, disk = Site(tmp_path, "standalone", 1, engine=VALKEY.binary), tmp_path / "disk"
    disk.mkdir()

    def fill():
        subprocess.run(["mount", "-o", "remount,size=20m", disk], check=True)
        subprocess.run(["cp", "/dev/zero", disk / "ballast"], check=False)

    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2g,mode=755", "tmpfs", disk], check=True)
    try:
        site.write(f"persistence: rdb+aof\ndata_dir: {disk}\n")
        site.apply()
        server, data = site.admin(site.port), disk / f"{site.name}/{site.port}/data"
        fill()
        server.set("acknowledged", "x" * 50_000)
        until(lambda: server.info()["aof_last_write_status"] == "err")
        assert "Make room" in site.run("status", "--json").json["problems"][0]
        with start(site.run, "apply", "--yes", "--json") as apply:
            waits = itertools.takewhile(lambda line: "waiting" not in line, apply.stderr)
            says_why = any("free disk space" in line for line in waits)
            apply.send_signal(signal.SIGINT)
            apply.communicate()
        assert says_why
        site.run("restart", "--yes", "--json").error(4, "would lose writes")
        os.kill(pid := server.info()["process_id"], signal.SIGKILL)
        until(lambda: server.info()["process_id"] != pid)
        (disk / "ballast").unlink()
        look_here(Path("/var/lib/redkeep", site.name))
        assert {copy["reason"] for copy in site.run("status", "--json").json["kept"]} == {"rollback"}

        until(lambda: not server.info()["aof_rewrite_in_progress"])
        rewrite(server)
        server.set("kept", "x" * 500_000)
        until(lambda: not server.info()["aof_buffer_length"])
        fill()
        fail_a_write(server, data)  # within the last block of the file
        site.run("restart", "--yes", "--json").error(4, "would lose writes")
        os.kill(server.info()["process_id"], signal.SIGKILL)
        until((data / "gate.full").exists)
        until(
            lambda: "no room for another copy" in site.run("status", "--json").json["problems"][0], seconds=8
        )
        with start(site.run, "apply", "--yes", "--json") as apply:
            assert any("needs a repair" in line for line in apply.stderr)
            (disk / "ballast").unlink()
            apply.communicate()
        until(lambda: server.exists("kept"))
    finally:
        site.run("destroy", "--yes", "--delete-data")
        subprocess.run(["umount", "--lazy", disk], check=True)


def test_servers_that_cannot_save_are_not_said_to_refuse_the_sentinels(tmp_path):
    with deployed(tmp_path, VALKEY, "sentinel", 2, "replicas: 1\npersistence: rdb\n") as site:
        sentinels = [site.admin(port) for port in site.sentinels]
        for server in map(site.admin, reversed(site.servers)):
            resource.prlimit(server.info()["process_id"], resource.RLIMIT_FSIZE, (1, 1))
            server.bgsave()
            until(lambda: all(s.sentinel_slaves(site.name)[0]["is_sdown"] for s in sentinels))
        until(lambda: sentinels[0].sentinel_master(site.name)["is_sdown"])
        status = site.run("status", "--json").json
        fixes = {f["rule"]: f["fix"] for f in site.run("check", "--json").json["findings"]}
        for server in map(site.admin, site.servers):
            server.config_set("save", "")  # or it would refuse to stop
        assert "save to" in status["problems"][0]
        assert "cannot log in" not in str(status["problems"])
        assert status["health"]["failover"] == "no"
        assert "persistence-failing" in fixes["no-eligible-replica"]
