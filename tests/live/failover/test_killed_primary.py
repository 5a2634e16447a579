"""During a slow fsync, a server acknowledges and replicates writes that are not in its append-only file yet."""

from __future__ import annotations

import shutil
import signal
import subprocess
import time
from dataclasses import replace
from pathlib import Path

import pytest

from redkeep.planning.hostfiles.gate import gate_env
from tests.live.gate.gatelab import (
    BUNDLED,
    Cluster,
    Installed,
    Lab,
    Node,
    Sentinels,
    call,
    call_all,
    count_missing,
    info,
    on_engines,
    start_replication,
    until,
)
from tests.live.gate.gatelab import outcomes as outcomes
from tests.live.kept.test_keep import command_file, has_all, keep, records, wait_for_files, wait_for_link

pytestmark = [
    pytest.mark.safety,
    pytest.mark.skipif(not shutil.which("strace"), reason="strace is not installed"),
]


def kill_during_fsync(primary: Node, *replicas: Node, tag: str = "") -> list[str]:
    """Returns keys that all replicas have confirmed, and that the file of the killed primary lacks."""
    wait_for_files(primary, *replicas)
    call_all(primary.port, ("SET", f"first{tag}", 1), ("WAIT", len(replicas), 50_000))
    for node in (primary, *replicas):
        keep(node)
    server = primary.processes[0]
    threads = Path(f"/proc/{server.pid}/task").iterdir()
    syncing = next(t.name for t in threads if (t / "comm").read_text().startswith("bio_aof"))
    delay = ["-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_enter=100s"]
    keys: list[str] = []

    def is_held_back() -> bool:
        keys[:] = [f"held{time.time_ns()}{tag}"]
        confirmed = call_all(primary.port, ("SET", keys[0], 1), ("WAIT", len(replicas), 50_000))[-1]
        server.send_signal(signal.SIGSTOP)
        if confirmed == len(replicas) and keys[0].encode() not in command_file(primary).read_bytes():
            return True
        server.send_signal(signal.SIGCONT)
        return False

    with subprocess.Popen(["strace", "-qq", "-o", "/dev/null", *delay, "-p", syncing]) as tracer:
        try:
            until(is_held_back)
        finally:
            server.kill()
            tracer.kill()
    primary.kill()
    return keys


def notices(node: Node) -> list[str]:
    assert not list(node.data.glob("kept/*/seen"))
    return [record["reason"] for record in records(node)]


@on_engines(("everysec",), ("always",), engines=BUNDLED)
def test_plain_primary_gets_confirmed_writes_back(lab: Lab, installed: Installed, in_file: str) -> None:
    """With "always", apply has written the host's files, but has not changed the running server yet."""
    primary, replica = start_replication(lab, installed, "aof", wait_peers_seconds=60, query_seconds=20)
    (primary.folder / "conf/gate.env").write_text(gate_env(replace(primary.settings, appendfsync=in_file)))
    keys = kill_during_fsync(primary, replica)
    primary.start()
    until(lambda: call(primary.port, "SET", "late", 1))
    assert count_missing(primary.port, keys) == 0, primary.journal
    assert notices(primary) == ["former-primary"]


@on_engines(engines=BUNDLED)
def test_sentinel_replica_with_confirmed_writes_wins(lab: Lab, installed: Installed) -> None:
    deployment = Sentinels.create(lab, installed, "aof", down_after=6000)
    keys = kill_during_fsync(*deployment.nodes)
    deployment.nodes[0].start_and_wait()
    deployment.wait_healthy()
    assert count_missing(deployment.primary().port, keys) == 0, deployment.nodes[0].journal


@on_engines(engines=BUNDLED)
def test_cluster_replica_with_confirmed_writes_wins(lab: Lab, installed: Installed) -> None:
    cluster = Cluster.create(lab, installed, "aof").with_long_timeout()
    keys = kill_during_fsync(cluster.nodes[0], cluster.nodes[3], tag=cluster.tags[0])
    cluster.nodes[0].start_and_wait()
    cluster.wait_healthy()
    assert count_missing(cluster.primary_of(0).port, keys) == 0, cluster.nodes[0].journal


@on_engines(("sentinel",), ("cluster",), engines=BUNDLED)
def test_primary_returns_if_no_replica_can_be_elected(lab: Lab, installed: Installed, mode: str) -> None:
    if mode == "sentinel":
        deployment = Sentinels.create(lab, installed, "aof")
        (primary, *replicas), tag = deployment.nodes, ""
        deployment.kill(keep=1)
    else:
        cluster = Cluster.create(lab, installed, "aof").with_long_timeout()
        primary, replicas, tag = cluster.nodes[0], [cluster.nodes[3]], cluster.tags[0]
        call(replicas[0].port, "CONFIG", "SET", "cluster-replica-no-failover", "yes")
    (primary.folder / "conf/gate.env").write_text(gate_env(replace(primary.settings, wait_peers_seconds=1)))
    keys = kill_during_fsync(primary, *replicas, tag=tag)
    primary.start()
    until(lambda: call(primary.port, "SET", f"late{tag}", 1))
    wait_for_link(replicas[0])
    assert notices(primary) == ["rollback"]
    assert any(has_all(record, keys) for record in records(replicas[0]))


@on_engines(engines=BUNDLED)
def test_single_server_has_a_notice_only_if_writes_may_be_missing(lab: Lab, installed: Installed) -> None:
    (node,) = start_replication(lab, installed, "aof", 0)

    def restart(signum: signal.Signals) -> list[str]:
        keep(node)
        node.kill(signum)
        node.start_and_wait()
        return notices(node)

    call(node.port, "SET", "k", 1)
    written = time.time()
    until(lambda: time.time() > written + 4 and info(node.port)["aof_pending_bio_fsync"] == "0")
    assert restart(signal.SIGKILL) == [], "it was seen idle"
    assert restart(signal.SIGKILL) == [], "it has written nothing since its start"
    call(node.port, "SET", "k", 2)
    (node.data / "server.log").write_text("")
    assert restart(signal.SIGTERM) == [], "a clean stop, after the log was rotated"
    kill_during_fsync(node)
    node.start_and_wait()
    assert notices(node) == ["rollback"]
