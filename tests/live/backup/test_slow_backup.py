"""A backup over a thin link. rclone's own limit makes the store slow."""

import os
import re
import shutil
import socket
import subprocess
from contextlib import contextmanager

import pytest

from tests.live.backup.test_backup import deployment_folder
from tests.live.backup.test_stored_age import wrap_rclone
from tests.live.everykind.engines import REDIS_6_2, VALKEY, deployment
from tests.live.failover.test_recovery import Power
from tests.live.servers import until
from tests.live.site import Site, TlsSite

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@contextmanager
def started(site, *arguments):
    command = [deployment_folder(site) / "bin/backup", *arguments]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True, start_new_session=True) as process:
        try:
            yield process
        finally:
            if process.poll() is None:
                os.killpg(process.pid, 9)


def ports_in_sentinels(site):
    return {r["port"] for port in site.sentinels for r in site.admin(port).sentinel_slaves(site.name)}


@pytest.mark.parametrize(("build", "tls"), [(VALKEY, False), (REDIS_6_2, True)], ids=str)
def test_sentinels_do_not_learn_of_a_snapshot_from_the_primary(tmp_path, build, tls):
    site = (TlsSite if tls else Site)(tmp_path, "sentinel", 3, engine=build.binary)
    site.write(f"backup: {{to: '{tmp_path}/store'}}\ntls: {tls}\n")
    try:
        site.apply()
        primary = site.admin(site.port)
        primary.mset({f"key:{n}": n for n in range(24)})
        primary.config_set("rdb-key-save-delay", 500_000)  # Sentinels read INFO every ten seconds
        with started(
            site, "take", "20200101-000001", deployment_folder(site) / str(site.port), "now"
        ) as take:
            assert take.wait(200) == 0, take.stderr.read()
        assert ports_in_sentinels(site) == set(site.servers[1:])
        assert site.run("backup", "verify", "20200101-000001", "--json").ok().json["keys"] == 24
    finally:
        site.destroy()


def test_the_replica_that_an_earlier_release_left_in_the_sentinels_is_removed(tmp_path):
    with deployment(VALKEY, tmp_path, "sentinel") as site:
        with socket.create_connection(("127.0.0.1", site.port)) as receiver:
            receiver.sendall(f"AUTH redkeep {site.password('admin')}\r\n".encode())
            receiver.recv(100)
            receiver.sendall(b"SYNC\r\n")
            until(lambda: 0 in ports_in_sentinels(site), seconds=60)
        site.run("apply", "--yes").ok()
        assert 0 not in ports_in_sentinels(site)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Has one backup, and more data than all pipes and buffers take."""
    with deployment(VALKEY, tmp_path_factory.mktemp("slow")) as site:
        site.admin(site.port).set("order", 1)
        site.run("backup", "now").ok()
        site.admin(site.port).set("large", os.urandom(40 << 20))
        yield site


def slow_down(site, command):
    """Limits rclone's next such command for a snapshot."""
    once = site.run.folder / "once"
    once.touch()
    wrap_rclone(
        site, f'if [[ $* == *" {command} "*.rdb.gz* ]] && rm {once}; then export RCLONE_BWLIMIT=100k; fi'
    )


def wait_for_figures(site, stage):
    def has_figures():
        running = site.run("status", "--json").json["running_backups"]
        return any(
            each["stage"] == stage and (each["transfer"] or {}).get("seconds_left") for each in running
        )

    until(has_figures, seconds=200)


def restore_one_key(site):
    site.admin(site.port).set("order", 2)
    site.run("restore", "--keys", "order", "--yes").ok()
    assert site.admin(site.port).get("order") == "1"


def test_a_manual_backup_shows_its_progress_and_gives_way_to_a_restore(site):
    slow_down(site, "rcat")
    options = {"cwd": site.run.folder, "env": site.run.variables(None), "text": True}
    log = site.run.folder / "log"
    with (
        log.open("w") as file,
        subprocess.Popen(site.run.argv("backup", "now"), stderr=file, **options) as backup,
    ):
        try:
            figures = re.compile(r"uploading the snapshot of \S+ .* of about .*/s, about .* left")
            until(lambda: figures.search(" ".join(log.read_text().split())), seconds=120)
            status = site.run("status").text
            assert figures.search(status)
            assert "another command" not in status
            if shutil.disk_usage(deployment_folder(site)).free > 2 << 30:
                assert not site.admin(site.port).info()["rdb_bgsave_in_progress"]
            site.run("restart", "--yes").error(1, "another operator")
            site.run("restore", "--keys", "order").error(4)  # not confirmed
            assert backup.poll() is None
            restore_one_key(site)
            assert backup.wait(120) == 1
        finally:
            backup.terminate()
    assert "because a restore or a repair has begun" in log.read_text()
    assert len(site.run("backup", "list", "--json").ok().json["backups"]) == 1


def test_a_stalled_backup_gives_way_to_the_start_of_a_stopped_server(site):
    slow_down(site, "rcat")
    options = {"cwd": site.run.folder, "env": site.run.variables(None), "text": True}
    with subprocess.Popen(site.run.argv("backup", "now"), **options) as backup:
        try:
            until(lambda: "uploading the snapshot" in site.run("status").text, seconds=120, pause=1)
            site.run("apply", "--yes").error(1, "another operator")
            Power(site, site.port).off()
            site.apply()
            assert backup.wait(120) == 1
        finally:
            backup.terminate()
    assert site.admin(site.port).ping()


@pytest.mark.parametrize(("stage", "command", "snapshots"), [("verification", "cat", 1)])
def test_a_scheduled_backup_is_no_problem_and_gives_way_to_a_restore(site, stage, command, snapshots):
    slow_down(site, command)
    with started(site, "due") as due:
        wait_for_figures(site, stage)
        assert site.run("status", "--json").json["state"] == "ok"
        restore_one_key(site)
        assert "because a restore has begun" in due.communicate(timeout=120)[1]
    status = site.run("status", "--json").json
    assert (status["problems"], status["running_backups"]) == ([], [])
    assert len(list(site.run.folder.glob("store/*/*-000000/*.rdb.gz*"))) == snapshots
