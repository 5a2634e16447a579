"""``apply`` makes the smallest change that matches an edited file. Uses a local Cluster of six nodes."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from redis import Redis

from redkeep.model.slots import key_slot
from tests.cli import Redkeep
from tests.live.servers import until
from tests.ports import free_block

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]

DEPLOYMENT_FILE = "name: changed-{port}\nmode: cluster\nhosts: [local]\nport: {port}\n"


class Cluster:
    """The deployment, with admin access to its servers."""

    def __init__(self, folder: Path) -> None:
        self.port = free_block(6)
        self.run = Redkeep(folder, environment={"HOME": str(folder)})
        self.write("")

    def write(self, extra_lines: str) -> None:
        self.run.write(DEPLOYMENT_FILE.format(port=self.port) + extra_lines)

    def apply(self, *options: str) -> list[dict[str, Any]]:
        applied = self.run("apply", "--yes", "--json", *options).ok().json
        assert applied["verified"]["ok"], applied
        return list(applied["steps"])

    def nodes(self) -> list[dict[str, Any]]:
        return list(self.run("status", "--json").ok().json["nodes"])

    def admin(self, port: int) -> Any:
        password = self.run("url", "--user", "admin", "--reveal", "--json").ok().json["password"]
        return Redis(port=port, username="redkeep", password=password, decode_responses=True)

    def admins(self) -> list[Any]:
        return [self.admin(self.port + i) for i in range(6)]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    deployed = Cluster(tmp_path_factory.mktemp("changed"))
    try:
        deployed.apply()
        yield deployed
    finally:
        deployed.run("destroy", "--yes", "--delete-data").ok()


def run_ids(cluster: Cluster) -> list[str]:
    return [server.info("server")["run_id"] for server in cluster.admins()]


def test_changing_a_runtime_setting_restarts_no_server(cluster: Cluster) -> None:
    before = run_ids(cluster)
    cluster.write("maxmemory: 64MiB\neviction: allkeys-lru\n")
    steps = cluster.apply()
    assert {s["action"] for s in steps} == {"write-files", "set"}
    assert run_ids(cluster) == before
    assert {s.config_get("maxmemory")["maxmemory"] for s in cluster.admins()} == {str(64 * 1024**2)}
    assert cluster.apply() == []


def test_apply_resets_settings_and_keeps_users_made_by_hand(cluster: Cluster) -> None:
    server = cluster.admin(cluster.port)
    server.config_set("cluster-node-timeout", 60000)
    server.execute_command("ACL", "SETUSER", "default", "+bgsave")
    server.execute_command("ACL", "SETUSER", "exporter", "on", ">of-others", "+info")
    steps = cluster.apply("--applications-ready")  # applications might use a manually added permission
    assert sorted(s["action"] for s in steps) == ["set", "set-users", "write-files"]
    assert server.config_get("cluster-node-timeout")["cluster-node-timeout"] == "5000"
    assert "+bgsave" not in server.execute_command("ACL", "GETUSER", "default")["commands"]
    assert Redis(port=cluster.port, username="exporter", password="of-others").info("server")
    assert cluster.apply() == []


def test_setting_that_needs_a_restart_loses_no_write(cluster: Cluster) -> None:
    password = cluster.run("url", "--reveal", "--json").ok().json["password"]
    owner = Redis(port=cluster.port, password=password, decode_responses=True)
    # a slot of the first shard
    tag = next(str(i) for i in range(100_000) if key_slot(str(i).encode()) <= 5460)
    for i in range(200):
        owner.set(f"{{{tag}}}:{i}", i)
    before = run_ids(cluster)
    roles = {n["name"]: n["role"] for n in cluster.nodes()}
    cluster.write("maxmemory: 64MiB\neviction: allkeys-lru\nsettings: {tcp-backlog: 256}\n")
    steps = [s for s in cluster.apply() if s["action"] == "restart"]
    assert len(steps) == 6
    assert [roles[s["node"]] for s in steps] == ["replica", "primary"] * 3
    assert not set(before) & set(run_ids(cluster))
    assert {s.config_get("tcp-backlog")["tcp-backlog"] for s in cluster.admins()} == {"256"}
    owners = [server for server in cluster.admins() if _is_primary_of(server, tag)]
    assert [owners[0].get(f"{{{tag}}}:{i}") for i in range(200)] == [str(i) for i in range(200)]
    assert cluster.apply() == []


def test_apply_has_no_steps_after_a_failover(cluster: Cluster) -> None:
    replica = next(n for n in cluster.nodes() if n["role"] == "replica")
    server = cluster.admin(int(replica["name"].partition(":")[2]))
    old_primary = cluster.admin(int(replica["primary"].partition(":")[2]))
    server.execute_command("CLUSTER", "FAILOVER")
    until(lambda: old_primary.info("replication").get("master_link_status") == "up", what="the new roles")
    assert cluster.apply() == []


def test_shard_without_its_replica_is_not_healthy(cluster: Cluster) -> None:
    """A replica moves to another shard. All nodes are up and all slots are served, but one shard has no replica."""

    def state() -> str:
        return str(cluster.run("status", "--json").ok().json["state"])

    nodes = cluster.nodes()
    ids = {n["name"]: cluster.admin(int(n["name"].partition(":")[2])).cluster("MYID") for n in nodes}
    replica = next(n for n in nodes if n["role"] == "replica")
    other = next(n for n in nodes if n["role"] == "primary" and n["name"] != replica["primary"])
    moved = cluster.admin(int(replica["name"].partition(":")[2]))
    for server in cluster.admins():  # otherwise the engine moves a replica back within seconds
        server.config_set("cluster-allow-replica-migration", "no")
    try:
        assert state() == "ok"
        moved.cluster("REPLICATE", ids[other["name"]])
        until(lambda: moved.info("replication")["master_link_status"] == "up", seconds=30)
        until(lambda: state() == "degraded")
    finally:
        moved.cluster("REPLICATE", ids[replica["primary"]])
        for server in cluster.admins():
            server.config_set("cluster-allow-replica-migration", "yes")
    until(lambda: state() == "ok", seconds=30)


def test_a_file_with_its_keys_in_another_order_changes_nothing(cluster: Cluster) -> None:
    text = cluster.run.file.read_text()
    cluster.run.file.write_text("\n".join(reversed(text.splitlines())) + "\n")
    assert cluster.apply() == []


def test_apply_starts_a_server_that_died_with_its_supervisor(cluster: Cluster) -> None:
    victim = cluster.admin(cluster.port + 1)
    server_pid = victim.info("server")["process_id"]
    folder = Path(victim.config_get("dir")["dir"])
    supervisor_pid = int((folder / "supervisor.pid").read_text())
    os.kill(supervisor_pid, signal.SIGKILL)
    os.kill(server_pid, signal.SIGKILL)
    assert [s["action"] for s in cluster.apply()] == ["start"]


def _is_primary_of(server: Any, tag: str) -> bool:
    try:
        server.get(f"{{{tag}}}:0")
    except Exception:  # MOVED to another shard
        return False
    return bool(server.info("replication")["role"] == "master")
