"""The age of the backed-up writes is never younger than what the store has."""

import os
import shutil
import time
from contextlib import contextmanager

import pytest

from tests.live.backup.test_backup import deployment_folder, run_backup_script
from tests.live.everykind.engines import VALKEY, deployment, upload_writes
from tests.live.servers import until

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with deployment(VALKEY, tmp_path_factory.mktemp("age"), "sentinel") as site:
        yield site


def shown(site):
    return site.run("status", "--json").json["backup"]["writes"]


def pieces(site):
    return set(site.run.folder.glob("store/*/chains/*/*/*.aof.gz.bin"))


def end_of_store(site):
    return max((int(path.name.split(".")[0].split("-")[2]) for path in pieces(site)), default=0)


def store_until_now(site):
    upload_writes(site)
    now = time.time()
    until(lambda: time.time() > now + 4)
    until(lambda: run_backup_script(site, "writes") and end_of_store(site) >= now, seconds=120)


@contextmanager
def replicas_behind(site):
    """Their links stay up, and they acknowledge. But a paused replica applies no writes."""
    replicas = [site.admin(port) for port in site.servers[1:]]
    for replica in replicas:
        replica.client_pause(300_000, all=False)
    try:
        yield
    finally:
        for replica in replicas:
            replica.client_unpause()


def wrap_rclone(site, line):
    """Runs a line of shell before each start of rclone. Commands would restore the settings, but not this file."""
    wrapper = site.run.folder / "rclone"
    wrapper.write_text(f'#!/bin/bash\n{line}\nexec "$REAL" "$@"\n')
    wrapper.chmod(0o755)
    (deployment_folder(site) / "backup/credentials").write_text(f"export REAL=$RCLONE\nRCLONE={wrapper}\n")


def test_a_shard_without_an_uploading_server_is_unknown_and_a_new_server_uploads_at_once(site):
    store_until_now(site)
    assert shown(site) == end_of_store(site)
    base = deployment_folder(site)
    (chain,) = (path.parent for path in base.glob("backup/chain-*/id"))
    shutil.rmtree(chain)  # as on a host that replaces the uploading one
    for file in ("backup/settings", "unfinished.json"):
        os.utime(base / file, (1e9, 1e9))
    status = site.run("status", "--json").json
    assert status["backup"]["writes"] is None
    assert any("for at least one shard" in problem for problem in status["problems"])
    before = pieces(site)
    run_backup_script(site, "writes")
    assert pieces(site) > before


def test_a_replica_that_is_behind_claims_no_writes_that_it_lacks(site):
    store_until_now(site)
    with replicas_behind(site):
        site.admin(site.port).set("late", 1)
        written = time.time()
        until(lambda: time.time() > written + 5)
        run_backup_script(site, "writes")
        assert site.admin(site.servers[1]).get("late") is None
        assert end_of_store(site) < written
        assert shown(site) < written
        assert site.run("backup", "now", "--json").ok().json["keys"] == 1
    store_until_now(site)
    assert shown(site) > written
    assert not list(
        site.run.folder.glob(f"store/*/chains/*-{site.port}")
    )  # its snapshot was no replica's sync


def test_no_run_after_a_switchover_is_without_an_upload(site):
    store_until_now(site)
    site.run("switchover", "--to", f"local:{site.servers[1]}", "--yes").ok()
    run_id = site.admin(site.servers[1]).info()["run_id"]  # Sentinels learn it with their next INFO
    until(lambda: all(site.admin(p).sentinel_master(site.name)["runid"] == run_id for p in site.sentinels))
    for _ in range(3):
        before = pieces(site)
        site.admin(site.servers[1]).incr("runs")
        result = run_backup_script(site, "writes")
        assert pieces(site) > before, result.stderr


def test_a_routine_run_starts_rclone_once_and_a_later_one_replaces_a_lost_piece(tmp_path):
    with deployment(VALKEY, tmp_path) as site:
        site.admin(site.port).set("order", 1)
        store_until_now(site)
        folder, log = deployment_folder(site) / "backup", tmp_path / "starts"
        wrap_rclone(site, f"echo >>{log}")
        before = pieces(site)
        site.admin(site.port).set("order", 2)
        assert run_backup_script(site, "writes", "routine").returncode == 0
        assert log.read_text() == "\n"

        (lost,) = pieces(site) - before
        lost.unlink()
        compared = folder / f"chain-{site.port}/compared"
        second, store = compared.read_text().split()
        compared.write_text(f"{int(second) - 300} {store}\n")
        run_backup_script(site, "writes", "routine")
        assert [path.name.split("-")[:2] for path in pieces(site) - before] == [lost.name.split("-")[:2]]


def test_backup_work_is_killed_first_and_a_killed_program_is_a_failure(tmp_path):
    with deployment(VALKEY, tmp_path) as site:
        store_until_now(site)
        wrap_rclone(
            site, f'cat /proc/self/oom_score_adj >{tmp_path}/score; [[ $* != *" cat "* ]] || kill -9 $$'
        )
        assert "rclone was killed" in run_backup_script(site, "announce").stderr
        assert (tmp_path / "score").read_text() == "1000\n"

        (deployment_folder(site) / "backup/credentials").write_text(
            "gzip() { echo cut; kill -9 $BASHPID; }\n"
        )
        before = pieces(site)
        site.admin(site.port).set("order", 1)
        assert run_backup_script(site, "writes").returncode
        assert pieces(site) == before


def test_the_seconds_before_a_rolling_restart_can_be_restored(tmp_path):
    """Every server writes a new append-only file, so only the uploader's links have these seconds."""
    with deployment(VALKEY, tmp_path, "sentinel") as site:
        store_until_now(site)
        server = site.admin(site.port)
        server.set("key", "before")
        second = int(time.time()) + 2
        until(lambda: time.time() > second + 2)
        server.set("key", "after")
        site.run("restart", *(f"local:{port}" for port in site.servers), "--yes").ok()
        store_until_now(site)
        site.run("restore", "--at", str(second), "--keys", "key", "--yes").ok()
        until(lambda: site.admin(site.port).get("key") == "before")
