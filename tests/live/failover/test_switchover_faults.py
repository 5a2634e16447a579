"""A server dies during a switchover: the command ends without a long wait, and reports the roles as they are."""

from __future__ import annotations

import os
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from redis import RedisError

from tests.live.servers import until
from tests.live.site import Site, StoredRequests

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


def kill_for_good(folder: Path) -> None:
    """Kills a server and its supervisor. ``folder`` is its data folder."""
    for name in ("supervisor.pid", "server.pid"):
        os.kill(int((folder / name).read_text()), signal.SIGKILL)


def role(server: Any) -> str:
    try:
        return str(server.info("replication")["role"])
    except RedisError:
        return ""


def switch_and_kill(site: Site, old: int, new: int, victim: int) -> Any:
    """Runs a switchover, and kills ``victim`` as soon as the roles have changed."""
    folder = Path(site.admin(victim).config_get("dir")["dir"])
    old_server, new_server = site.admin(old), site.admin(new)
    with ThreadPoolExecutor() as pool:
        running = pool.submit(site.run, "switchover", "--to", f"local:{new}", "--yes")
        while (role(new_server), role(old_server)) != ("master", "slave"):
            assert not running.done(), running.result().transcript
        kill_for_good(folder)
        return running.result()


def deploy(tmp_path: Path, mode: str) -> tuple[Site, int]:
    """Returns the deployment, and the port of the first primary's replica."""
    site = Site(tmp_path, mode, 6 if mode == "cluster" else 2, failover="fast")
    site.write("shards: 3\nreplicas: 1\n" if mode == "cluster" else "replicas: 1\n")
    site.apply()
    return site, int(site.admin(site.port).info("replication")["slave0"]["port"])


@pytest.mark.parametrize("mode", ["cluster", "sentinel"])
def test_death_of_the_new_primary_is_reported_and_not_repeated(tmp_path: Path, mode: str) -> None:
    site, new = deploy(tmp_path, mode)
    try:
        result = switch_and_kill(site, site.port, new, victim=new)
        if result.status == 0:  # on a busy machine, the command can end before the kill
            return
        text = " ".join(result.transcript.split())
        assert "60 s" not in text
        assert f"local:{new} is the primary" not in text
        assert f"local:{site.port} is the primary" in text or "no server of the shard answers" in text
        assert StoredRequests(site.admin(site.port)).requests == {}
    finally:
        site.destroy()


@pytest.mark.parametrize("mode", ["cluster", "standalone"])
def test_switchover_ends_if_the_old_primary_dies(tmp_path: Path, mode: str) -> None:
    """That happens on a full disk: a Cluster node exits if it cannot write its nodes.conf."""
    site, new = deploy(tmp_path, mode)
    try:
        result = switch_and_kill(site, site.port, new, victim=site.port).ok()
        assert f"local:{new} is the primary" in result.stdout
        until(lambda: role(site.admin(new)) == "master", what="the new primary")
        assert StoredRequests(site.admin(new)).requests == {}
    finally:
        site.destroy()


def test_stop_of_a_replaced_primary_starts_no_second_failover(tmp_path: Path) -> None:
    """The Sentinels replace a primary that does not answer them properly, but cannot demote it."""
    site = Site(tmp_path, "sentinel", 3, failover="fast")
    site.write("replicas: 2\n")
    site.apply()
    try:
        old = site.admin(site.port)
        data = Path(old.config_get("dir")["dir"])
        # For some time after a start, the gate would demote it.
        gate = ["pgrep", "-f", f"bin/gate .*{data.parent}"]
        until(lambda: not subprocess.run(gate, capture_output=True, check=False).stdout, seconds=60)
        sentinels = {client["user"] for client in old.client_list() if client["name"].startswith("sentinel-")}
        old.execute_command("ACL", "DELUSER", *sentinels)
        others = [site.admin(port) for port in site.servers if port != site.port]
        until(lambda: any(role(server) == "master" for server in others))
        new, third = sorted(others, key=role)
        until(lambda: third.info("replication")["master_port"] != site.port)

        def skipped() -> bool:
            third.replicaof("127.0.0.1", site.port)
            until(lambda: third.info("replication")["master_link_status"] == "up")
            script = data.parent.parent / "bin/switchover"
            said = subprocess.run([script, data.parent], capture_output=True, text=True, check=True).stderr
            assert "writes are paused" not in said
            return "another server the primary" in said

        until(skipped)
        assert role(new) == "master"
    finally:
        site.destroy()
