"""The start gate and the simple supervisor, on real local servers. "Plain" means replication without Sentinels.

The gate is a script that runs before a server starts, and keeps a primary with old data from erasing newer writes.
Writes are confirmed by WAIT before the fault, and read back from the current primary afterwards.
"""

from __future__ import annotations

import os
import random
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from redkeep.model.deploymentfile.spec import Persistence
from redkeep.planning.hostfiles.gate import (
    gate_env,
)
from tests.live.gate.gatelab import (
    BUNDLED,
    ENGINES,
    GATE_PASSWORD,
    HOST,
    NODE_TIMEOUT,
    WRITES,
    Cluster,
    ErrorReply,
    Installed,
    Lab,
    Node,
    Sentinels,
    call,
    call_all,
    count_missing,
    digest,
    info,
    kill_at_once,
    on_engines,
    save,
    start_replication,
    until,
    write_confirmed,
)
from tests.live.gate.gatelab import outcomes as outcomes

pytestmark = pytest.mark.live

# ---------------------------------------------------------------- Cluster


@on_engines(engines=BUNDLED)
def test_without_the_gate_confirmed_writes_are_erased(lab: Lab, installed: Installed) -> None:
    """Shows why the gate is needed, and that the tests below can fail."""
    cluster = Cluster.create(lab, installed, "rdb").with_long_timeout()
    keys = write_confirmed(cluster.nodes[0].port, slot_tag=cluster.tags[0])
    cluster.nodes[0].kill()
    cluster.nodes[0].start_without_gate()
    cluster.nodes[0].wait_up()
    cluster.wait_healthy()
    assert count_missing(cluster.primary_of(0).port, keys) == WRITES


@pytest.mark.safety("bundled*")
@on_engines()
def test_cluster_primary_with_only_a_snapshot_is_replaced_after_a_crash(
    lab: Lab, installed: Installed
) -> None:
    cluster = Cluster.create(lab, installed, "rdb")
    for crash_number, (old, new) in enumerate(((0, 3), (3, 0))):
        if crash_number:
            time.sleep(2 * NODE_TIMEOUT / 1000)  # a primary votes only once per shard in that time
        save(cluster.nodes[old])
        keys = write_confirmed(cluster.nodes[old].port, f"r{crash_number}", cluster.tags[0])
        cluster.nodes[old].kill()
        cluster.nodes[old].start()
        cluster.nodes[old].wait_up()
        cluster.wait_healthy()
        assert cluster.primary_of(0) is cluster.nodes[new], cluster.nodes[old].journal
        assert count_missing(cluster.nodes[new].port, keys) == 0
        assert "another primary has these slots" in cluster.nodes[old].journal


@on_engines(engines=BUNDLED)
def test_cluster_gate_waits_until_a_majority_can_vote(lab: Lab, installed: Installed) -> None:
    cluster = Cluster.create(lab, installed, "rdb")
    first, second, third = cluster.nodes[:3]
    keys = [write_confirmed(cluster.nodes[shard].port, slot_tag=cluster.tags[shard]) for shard in range(3)]
    kill_at_once(first, second, third)
    gate = first.start_gate()
    until(lambda: (first.data / "voter.pid").exists() and "waiting" in first.journal)
    time.sleep(3)
    assert gate.poll() is None, first.journal
    assert first.journal.count("waiting") == 1, first.journal
    assert info(cluster.nodes[3].port)["role"] == "slave"
    # Simulate stopping the service.
    begin = time.monotonic()
    gate.terminate()
    exit_status = gate.wait(30)
    assert time.monotonic() - begin < 30
    # Bash 5.2 exits with 1 and a syntax error if a signal arrives while it re-parses a $(...).
    assert exit_status == 143 or "unexpected EOF while looking for matching" in first.journal, first.journal
    assert exit_status != 143 or not (first.data / "voter.pid").exists()
    # A killed gate leaves its voter (a temporary server that only votes) running. The next gate stops that voter.
    gate = first.start_gate()
    until(lambda: (first.data / "voter.pid").exists())
    gate.kill()
    gate.wait()
    for node in (first, second, third):
        node.start()
    for node in (first, second, third):
        node.wait_up(180)
    cluster.wait_healthy()
    for shard in range(3):
        assert count_missing(cluster.primary_of(shard).port, keys[shard]) == 0, cluster.nodes[shard].journal


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_cluster_primary_without_persistence_is_replaced(lab: Lab, installed: Installed) -> None:
    cluster = Cluster.create(lab, installed, "none")
    keys = write_confirmed(cluster.nodes[1].port, slot_tag=cluster.tags[1])
    cluster.nodes[1].kill()
    cluster.nodes[1].start_and_wait()
    cluster.wait_healthy()
    assert count_missing(cluster.primary_of(1).port, keys) == 0
    assert cluster.primary_of(1) is cluster.nodes[4]


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_cluster_keeps_writes_if_a_replica_crashes_right_after_its_promotion(
    lab: Lab, installed: Installed
) -> None:
    """The nodes.conf of the new primary does not list the old primary as a replica yet.

    Regression: the new primary started empty and erased the data of the old primary.
    """
    cluster = Cluster.create(lab, installed, "rdb")
    old, new = cluster.nodes[0], cluster.nodes[3]
    keys = write_confirmed(old.port, slot_tag=cluster.tags[0])
    call(new.port, "CLUSTER", "FAILOVER")
    while info(new.port)["role"] != "master":
        pass
    new.kill()
    new.start_and_wait()
    cluster.wait_healthy()
    assert count_missing(cluster.primary_of(0).port, keys) == 0, new.journal


@pytest.mark.safety("bundled*")
@on_engines(("rdb",), ("aof",), engines=BUNDLED)
def test_cluster_keeps_writes_if_no_node_has_heard_of_a_promotion(
    lab: Lab, installed: Installed, persistence: Persistence
) -> None:
    """A promoted replica stores its new role before it announces it. Here it dies between the two."""
    cluster = Cluster.create(lab, installed, persistence)
    old, new = cluster.nodes[0], cluster.nodes[3]
    keys = write_confirmed(old.port, slot_tag=cluster.tags[0])
    new.kill()
    file = new.data / "nodes.conf"
    text = file.read_text().replace(" 0-5460", "")
    text = re.sub(r"myself,slave .*", "myself,master - 0 0 50 connected 0-5460", text)
    file.write_text(re.sub(r"currentEpoch \d+", "currentEpoch 50", text))
    keys.append(f"later{cluster.tags[0]}")
    call(old.port, "SET", keys[-1], 1)
    new.start_and_wait()
    cluster.wait_healthy()
    assert count_missing(cluster.primary_of(0).port, keys) == 0, new.journal


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_cluster_gate_waits_while_the_replica_must_not_be_promoted(lab: Lab, installed: Installed) -> None:
    cluster = Cluster.create(lab, installed, "rdb", wait_peers_seconds=60, query_seconds=20)
    primary, replica = cluster.nodes[0], cluster.nodes[3]
    call(replica.port, "CONFIG", "SET", "cluster-replica-no-failover", "yes")
    keys = write_confirmed(primary.port, slot_tag=cluster.tags[0])
    primary.kill()
    gate = primary.start_gate()
    until(lambda: "prevents its promotion" in primary.journal)
    time.sleep(1)
    assert gate.poll() is None
    assert info(replica.port)["role"] == "slave"
    call(replica.port, "CONFIG", "SET", "cluster-replica-no-failover", "no")
    assert gate.wait(60) == 0
    primary.start_without_gate()
    primary.wait_up()
    cluster.wait_healthy()
    assert count_missing(cluster.primary_of(0).port, keys) == 0


@on_engines(engines=BUNDLED)
def test_cluster_primary_that_lost_nothing_restarts_at_once(lab: Lab, installed: Installed) -> None:
    """With ``appendfsync always``, kill -9 loses no write."""
    cluster = Cluster.create(lab, installed, "aof", appendfsync="always").with_long_timeout()
    keys = write_confirmed(cluster.nodes[0].port, slot_tag=cluster.tags[0])
    cluster.nodes[0].kill()
    gate = cluster.nodes[0].start_gate()
    begin = time.monotonic()
    assert gate.wait(60) == 0
    assert time.monotonic() - begin < 30
    cluster.nodes[0].start_without_gate()
    cluster.nodes[0].wait_up()
    cluster.wait_healthy()
    assert cluster.primary_of(0) is cluster.nodes[0]
    assert count_missing(cluster.nodes[0].port, keys) == 0


@pytest.mark.safety("bundled*")
@on_engines(("rdb",), ("none",), engines=BUNDLED)
def test_cluster_recovers_from_a_total_power_cut(
    lab: Lab, installed: Installed, persistence: Persistence
) -> None:
    """The nodes do not deadlock, and saved data survives."""
    cluster = Cluster.create(lab, installed, persistence)
    keys = write_confirmed(cluster.nodes[2].port, slot_tag=cluster.tags[2])
    if persistence == "rdb":
        for node in cluster.nodes:
            save(node)
    kill_at_once(*cluster.nodes)
    for node in cluster.nodes:
        node.start()
    for node in cluster.nodes:
        node.wait_up()
    cluster.wait_healthy()
    assert count_missing(cluster.primary_of(2).port, keys) == (0 if persistence == "rdb" else WRITES)


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_cluster_primary_that_was_replaced_erases_no_writes(lab: Lab, installed: Installed) -> None:
    cluster = Cluster.create(lab, installed, "rdb")
    keys = write_confirmed(cluster.nodes[0].port, slot_tag=cluster.tags[0])
    cluster.nodes[0].kill()
    until(lambda: info(cluster.nodes[3].port)["role"] == "master")
    cluster.nodes[0].start_and_wait()
    cluster.wait_healthy()
    assert "another primary has these slots" in cluster.nodes[0].journal
    assert count_missing(cluster.nodes[3].port, keys) == 0


@pytest.mark.safety("bundled*")
@on_engines(("rdb",), ("aof",), engines=BUNDLED)
def test_cluster_primary_replaced_while_slots_move_returns_as_a_replica(
    lab: Lab, installed: Installed, persistence: Persistence
) -> None:
    """Valkey finishes an import with a new config epoch once the source releases the slot. The old primary would then
    win its shard back.
    """
    cluster = Cluster.create(lab, installed, persistence)
    old, source, slot = cluster.nodes[0], cluster.nodes[1], 8000
    ids = [call(n.port, "CLUSTER", "MYID") for n in (old, source)]
    assert call(old.port, "CLUSTER", "SETSLOT", slot, "IMPORTING", ids[1]) == "OK"
    assert call(source.port, "CLUSTER", "SETSLOT", slot, "MIGRATING", ids[0]) == "OK"
    keys = write_confirmed(old.port, slot_tag=cluster.tags[0])
    old.kill()
    until(lambda: info(cluster.nodes[3].port)["role"] == "master")
    later = [f"later{i}{cluster.tags[0]}" for i in range(WRITES)]
    assert set(call_all(cluster.nodes[3].port, *(("SET", key, key) for key in later))) == {"OK"}
    keys += later
    assert call(source.port, "CLUSTER", "SETSLOT", slot, "NODE", ids[0]) == "OK"
    old.start_and_wait()
    until(lambda: info(old.port)["role"] == "slave")
    assert count_missing(cluster.nodes[3].port, keys) == 0
    assert "unfinished slot moves" in old.journal
    assert "-<-" not in (old.data / "nodes.conf").read_text()


# ---------------------------------------------------------------- replication, plain and with Sentinels


@pytest.mark.safety("bundled*")
@on_engines(("rdb",), ("none",), engines=BUNDLED)
def test_sentinel_primary_waits_for_the_failover_after_a_crash(
    lab: Lab, installed: Installed, persistence: Persistence
) -> None:
    deployment = Sentinels.create(lab, installed, persistence)
    old = deployment.nodes[0]
    keys = write_confirmed(old.port)
    old.kill()
    old.start()
    old.wait_up()
    # The old primary starts as a replica, so it never accepts a write.
    assert info(old.port)["role"] == "slave", old.journal
    deployment.wait_healthy()
    assert deployment.primary() is not old
    assert count_missing(deployment.primary().port, keys) == 0
    assert (old.data / "node.conf").read_text().count("replicaof") == 1


@pytest.mark.safety("bundled*")
@on_engines()
def test_sentinel_primary_that_returns_later_becomes_a_replica(lab: Lab, installed: Installed) -> None:
    """Regression: a returning primary stayed writable for 10 s, and lost the writes it acknowledged."""
    deployment = Sentinels.create(lab, installed, "aof")
    old = deployment.nodes[0]
    old.kill()
    until(lambda: any(info(n.port)["role"] == "master" for n in deployment.nodes[1:]))
    keys = write_confirmed(deployment.primary().port)
    old.start_and_wait()
    with pytest.raises(ErrorReply, match="READONLY"):
        call(old.port, "SET", "zombie", 1)
    deployment.wait_healthy()
    assert count_missing(deployment.primary().port, keys) == 0


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_sentinel_replica_that_died_in_a_switchover_is_not_promoted(lab: Lab, installed: Installed) -> None:
    """The switchover was killed while no server was a primary. Without the gate, the Sentinels would promote the only
    replica, although it has an old snapshot.
    """
    primary, replica = start_replication(lab, installed, "rdb", primary_name="main")
    save(replica)
    keys = write_confirmed(primary.port)
    call(primary.port, "REPLICAOF", HOST, 1)
    replica.kill()
    replica.start_and_wait()
    assert info(primary.port)["role"] == "master", replica.journal
    until(lambda: info(replica.port)["master_link_status"] == "up")
    assert count_missing(replica.port, keys) == 0


@on_engines(("none", False), ("rdb", True), engines=BUNDLED)
def test_sentinel_candidate_that_died_in_a_switchover_erases_no_writes(
    lab: Lab, installed: Installed, persistence: Persistence, promoted: bool
) -> None:
    """The old primary already replicates from the candidate (step 3 of run/steps/failover/sentinelswitchover.py). The
    candidate restarts with old data, before its promotion or before any Sentinel has noticed the promotion.
    """
    deployment = Sentinels.create(lab, installed, persistence)
    old, new, other = deployment.nodes
    call(other.port, "CONFIG", "SET", "replica-priority", 200)
    if persistence == "rdb":
        save(new)
    until(lambda: all(_replica_entry(port, other)["slave-priority"] == "200" for port in deployment.ports))
    keys = write_confirmed(old.port)
    call(old.port, "REPLICAOF", HOST, 1)
    call(old.port, "REPLICAOF", HOST, new.port)
    call(deployment.ports[0], "SENTINEL", "FAILOVER", "main")
    if promoted:
        until(lambda: info(new.port)["role"] == "master")
    else:
        until(lambda: _primary_entry(deployment.ports[0])["failover-state"] == "send_slaveof_noone")
    new.kill()
    new.start()
    until(lambda: any(_role(n) == "master" for n in deployment.nodes))
    new.wait_up()
    deployment.wait_healthy()
    assert count_missing(deployment.primary().port, keys) == 0, new.journal


def _role(node: Node) -> str:
    with suppress(OSError, KeyError, ErrorReply):
        return info(node.port)["role"]
    return ""


def _primary_entry(sentinel: int) -> dict[str, str]:
    reply = call(sentinel, "SENTINEL", "MASTER", "main")
    return {"failover-state": "", **dict(zip(reply[::2], reply[1::2], strict=True))}


def _replica_entry(sentinel: int, node: Node) -> dict[str, str]:
    entries = [
        dict(zip(e[::2], e[1::2], strict=True)) for e in call(sentinel, "SENTINEL", "REPLICAS", "main")
    ]
    return next(e for e in entries if e["port"] == str(node.port))


@on_engines(engines=BUNDLED)
def test_sentinel_replica_that_the_operator_promoted_stays_primary(lab: Lab, installed: Installed) -> None:
    """The gate asked the operator to promote the replica, whose link had been down too long for the Sentinels.

    Regression: the old primary then started with old data, and the Sentinels made the new primary replicate from it.
    """
    deployment = Sentinels.create(lab, installed, "rdb")
    old, new, other = deployment.nodes
    save(old)
    keys = write_confirmed(old.port)
    other.kill()
    call(new.port, "CONFIG", "SET", "masterauth", "wrong")
    call(new.port, "CLIENT", "KILL", "TYPE", "master")
    for port in deployment.ports:
        call(port, "SENTINEL", "SET", "main", "failover-timeout", 15_000)  # Sentinels retry every 30 s
    time.sleep(20)  # Sentinels tolerate a link that is down for 10 x down-after-milliseconds
    old.kill()
    old.start()
    until(lambda: "promote it (REPLICAOF NO ONE" in old.journal)
    call_all(new.port, ("REPLICAOF", "NO", "ONE"), ("CONFIG", "REWRITE"))
    deployment.nodes.remove(other)
    deployment.wait_healthy()
    assert deployment.primary() is new, old.journal
    assert count_missing(new.port, keys) == 0


@on_engines(engines=BUNDLED)
def test_sentinel_primary_that_lost_nothing_restarts_at_once(lab: Lab, installed: Installed) -> None:
    deployment = Sentinels.create(lab, installed, "aof", down_after=30_000, appendfsync="always")
    keys = write_confirmed(deployment.nodes[0].port)
    deployment.nodes[0].kill()
    deployment.nodes[0].start_and_wait()
    deployment.wait_healthy()
    assert deployment.primary() is deployment.nodes[0]
    assert count_missing(deployment.nodes[0].port, keys) == 0


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_sentinel_deployment_recovers_from_a_total_power_cut(lab: Lab, installed: Installed) -> None:
    deployment = Sentinels.create(lab, installed, "rdb")
    keys = write_confirmed(deployment.nodes[0].port)
    for node in deployment.nodes:
        save(node)
    deployment.kill()
    kill_at_once(*deployment.nodes)
    for node in deployment.nodes:
        node.start()
    deployment.start(installed.server)
    for node in deployment.nodes:
        node.wait_up()
    deployment.wait_healthy()
    assert count_missing(deployment.primary().port, keys) == 0


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_primary_follows_a_server_that_is_elected_just_after_its_start(
    lab: Lab, installed: Installed
) -> None:
    deployment = Sentinels.create(lab, installed, "rdb")
    old = deployment.nodes[0]
    (old.folder / "conf/gate.env").write_text(gate_env(replace(old.settings, wait_peers_seconds=60)))
    with subprocess.Popen([old.base / "bin/gate", "--after", old.folder], stderr=subprocess.PIPE) as watcher:
        old.processes.append(watcher)
        until(lambda: call(deployment.ports[0], "SENTINEL", "FAILOVER", "main"))
        assert b"was elected during our start" in watcher.communicate(timeout=200)[1]
    assert info(old.port)["role"] == "slave"


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_sentinel_gate_waits_until_the_sentinels_are_back(lab: Lab, installed: Installed) -> None:
    deployment = Sentinels.create(lab, installed, "rdb")
    old = deployment.nodes[0]
    keys = write_confirmed(old.port)
    deployment.kill()
    old.kill()
    gate = old.start_gate()
    until(lambda: "waiting" in old.journal)
    time.sleep(4)  # longer than wait_peers_seconds
    assert gate.poll() is None, old.journal
    deployment.start(installed.server)
    assert gate.wait(60) == 0
    old.start_without_gate()
    old.wait_up()
    deployment.wait_healthy()
    assert deployment.primary() is not old
    assert count_missing(deployment.primary().port, keys) == 0


@pytest.mark.safety("bundled*")
@on_engines(("aof",), ("rdb",), engines=BUNDLED)
def test_sentinel_primary_waits_while_the_other_hosts_are_down(
    lab: Lab, installed: Installed, persistence: Persistence
) -> None:
    """The other hosts are down, and might have a newer primary.

    Regression: the old primary accepted writes after a few seconds, and lost them later.
    """
    deployment = Sentinels.create(lab, installed, persistence, down_after=600_000)
    old = deployment.nodes[0]
    write_confirmed(old.port)
    save(old)
    deployment.kill()
    kill_at_once(*deployment.nodes)
    # only the Sentinel on the primary's host runs, and has just started
    deployment.start(installed.server, count=1)
    gate = old.start_gate()
    until(lambda: "start the other hosts" in old.journal)
    assert gate.poll() is None, old.journal
    # all hosts are back, and recovery needs no operator
    deployment.kill()
    deployment.start(installed.server)
    assert gate.wait(60) == 0, old.journal


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_sentinel_primary_with_all_writes_restarts_without_its_peers(lab: Lab, installed: Installed) -> None:
    """The server was the primary until the crash, and has every write."""
    deployment = Sentinels.create(lab, installed, "aof", down_after=600_000)
    old = deployment.nodes[0]
    keys = write_confirmed(old.port)
    deployment.kill(keep=1)
    kill_at_once(*deployment.nodes[1:])
    old.kill()
    old.start_and_wait()
    assert info(old.port)["role"] == "master"
    assert count_missing(old.port, keys) == 0


@pytest.mark.safety("bundled*")
@on_engines(("rdb",), ("none",))
def test_plain_primary_copies_newer_writes_from_its_replica_after_a_crash(
    lab: Lab, installed: Installed, persistence: Persistence
) -> None:
    """Applications use the primary's address, so the same server must be the primary again.

    Regression: the gate waited for an operator, who could only promote another server.
    """
    primary, replica = start_replication(lab, installed, persistence, wait_peers_seconds=60, query_seconds=20)
    keys = write_confirmed(primary.port)
    primary.kill()
    primary.start()
    until(lambda: call(primary.port, "SET", "late", "1") == "OK")
    assert count_missing(primary.port, keys) == 0, primary.journal
    until(lambda: info(replica.port)["master_link_status"] == "up")
    until(lambda: not (primary.data / "gate.returns").exists())
    assert "replicaof" not in (primary.data / "node.conf").read_text()
    assert f"replicaof {HOST} {primary.port}" in (replica.data / "node.conf").read_text()


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_plain_primary_keeps_writes_if_it_crashes_repeatedly_while_copying_them(
    lab: Lab, installed: Installed
) -> None:
    primary, replica = start_replication(lab, installed, "rdb", wait_peers_seconds=60, query_seconds=20)
    keys = write_confirmed(primary.port)
    for i in range(8):
        primary.kill()
        primary.start()
        time.sleep(random.uniform(0, 2))
        with suppress(OSError, ErrorReply):  # count a write only if the replica confirmed it
            if call_all(primary.port, ("SET", f"x{i}", i), ("WAIT", 1, 500))[-1] == 1:
                keys.append(f"x{i}")
    until(lambda: call(primary.port, "SET", "late", "1") == "OK")
    assert count_missing(primary.port, keys) == 0, primary.journal + replica.journal
    until(lambda: info(replica.port)["master_link_status"] == "up")


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_plain_primary_follows_a_replica_that_the_operator_promoted(lab: Lab, installed: Installed) -> None:
    primary, replica = start_replication(lab, installed, "rdb", wait_peers_seconds=60, query_seconds=20)
    keys = write_confirmed(primary.port)
    primary.kill()
    call_all(replica.port, ("REPLICAOF", "NO", "ONE"), ("CONFIG", "REWRITE"))
    primary.start()
    until(lambda: info(primary.port)["master_link_status"] == "up")
    time.sleep(1)
    assert info(primary.port)["role"] == "slave"
    assert count_missing(primary.port, keys) == 0


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_plain_primary_that_was_unreachable_is_made_read_only(lab: Lab, installed: Installed) -> None:
    """The operator promoted the replica. Regression: both servers accepted writes until the next apply."""
    old, new = start_replication(lab, installed, "rdb", query_seconds=20)
    keys = write_confirmed(old.port)
    old.processes[0].send_signal(signal.SIGSTOP)
    call_all(new.port, ("REPLICAOF", "NO", "ONE"), ("CONFIG", "REWRITE"))
    gate_process = subprocess.Popen([lab.base / "bin/gate", "--fence", new.folder])
    old.processes[0].send_signal(signal.SIGCONT)
    until(lambda: info(old.port)["role"] == "slave")
    with pytest.raises(ErrorReply, match="READONLY"):
        call(old.port, "SET", "k", "v")
    assert count_missing(old.port, keys) == 0
    assert call(new.port, "SET", "k", "v") == "OK"
    call(old.port, "REPLICAOF", HOST, new.port)  # as redkeep apply does
    assert gate_process.wait(60) == 0
    assert not (new.data / "gate.fences").exists(), "the old primary may be promoted again later"


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_plain_promoted_primary_keeps_its_role_when_the_old_one_returns(
    lab: Lab, installed: Installed
) -> None:
    """Regression: the new primary replicated from the old primary, and lost all writes since its promotion."""
    old, new = start_replication(lab, installed, "aof", query_seconds=20)
    write_confirmed(old.port)
    old.processes[0].send_signal(signal.SIGSTOP)
    call_all(new.port, ("REPLICAOF", "NO", "ONE"), ("CONFIG", "REWRITE"))
    gate_process = subprocess.Popen([lab.base / "bin/gate", "--fence", new.folder])
    until(lambda: (new.data / "gate.fences").exists())
    call_all(new.port, *(("SET", f"n{i}", i) for i in range(100)))
    new.kill()
    gate_process.kill()
    gate_process.wait()
    old.processes[0].send_signal(signal.SIGCONT)
    new.start_and_wait()
    assert info(new.port)["role"] == "master", new.journal
    assert count_missing(new.port, [f"n{i}" for i in range(100)]) == 0, new.journal
    until(lambda: info(old.port)["role"] == "slave")


@on_engines(engines=BUNDLED)
def test_plain_primary_restored_from_an_older_copy_gets_newer_writes_back(
    lab: Lab, installed: Installed
) -> None:
    """The copy of the data folder was taken after a clean shutdown.

    Regression: the primary started with old data and overwrote its replica.
    """
    primary, replica = start_replication(lab, installed, "aof", wait_peers_seconds=60, query_seconds=20)
    primary.kill(signal.SIGTERM)
    copy = lab.base / "copy"
    shutil.copytree(primary.data, copy)
    for file in copy.rglob("*"):
        os.utime(file, (time.time() - 3600,) * 2)
    primary.start_and_wait()
    until(lambda: info(replica.port)["master_link_status"] == "up")
    keys = write_confirmed(primary.port)
    primary.kill()
    shutil.rmtree(primary.data)
    copy.rename(primary.data)
    boot_file = primary.data / "gate.boot"
    boot_file.write_text(" ".join(["another-boot", *boot_file.read_text().split()[1:]]))
    primary.start()
    until(lambda: call(primary.port, "SET", "late", "1") == "OK")
    assert count_missing(primary.port, keys) == 0, primary.journal


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_plain_primary_keeps_a_newer_snapshot_than_that_of_its_replica(
    lab: Lab, installed: Installed
) -> None:
    """The replica crashes while its newer writes are copied, and restarts with an older snapshot than the primary's.
    Regression: the primary copied that snapshot.
    """
    primary, second = start_replication(lab, installed, "rdb", wait_peers_seconds=60, query_seconds=20)
    save(second)
    keys = write_confirmed(primary.port)
    save(primary)
    call(primary.port, "SET", "large", "x" * 12_000_000)  # exceeds the backlog, which forces a full sync
    write_confirmed(primary.port, "newer")
    primary.kill()
    call(second.port, "CONFIG", "SET", "rdb-key-save-delay", 50000)  # microseconds: the copy takes 20 s
    primary.start()
    until(
        lambda: info(second.port)["role"] == "master" and info(primary.port)["master_sync_in_progress"] == "1"
    )
    second.kill()
    second.start()
    until(lambda: call(primary.port, "SET", "late", "1") == "OK")
    assert count_missing(primary.port, keys) == 0, primary.journal
    until(lambda: info(second.port)["master_link_status"] == "up")


@on_engines(engines=BUNDLED)
def test_plain_primary_waits_for_the_replica_that_crashed_with_newer_writes(
    lab: Lab, installed: Installed
) -> None:
    """That replica restarts with all writes, but without its replication offset. Regression: the primary copied
    another replica, whose link had long been down.
    """
    primary, synced, outdated = start_replication(
        lab, installed, "aof", 2, wait_peers_seconds=60, query_seconds=20
    )
    write_confirmed(primary.port, "first")
    until(lambda: all(info(n.port)["aof_rewrite_in_progress"] == "0" for n in (synced, outdated)))
    call(outdated.port, "CONFIG", "SET", "masterauth", "wrong")
    call(outdated.port, "CLIENT", "KILL", "TYPE", "master")
    until(lambda: info(outdated.port)["master_link_status"] == "down")
    time.sleep(4)
    keys = write_confirmed(primary.port)
    primary.kill()
    boot_file = primary.data / "gate.boot"
    boot_file.write_text(" ".join(["another-boot", *boot_file.read_text().split()[1:]]))
    call(synced.port, "CONFIG", "SET", "rdb-key-save-delay", 50000)
    primary.start()
    until(
        lambda: info(synced.port)["role"] == "master" and info(primary.port)["master_sync_in_progress"] == "1"
    )
    synced.kill()
    synced.start()
    until(lambda: call(primary.port, "SET", "late", "1") == "OK")
    assert count_missing(primary.port, keys) == 0, primary.journal


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_plain_primary_reattaches_its_replica_after_an_interrupted_recovery(
    lab: Lab, installed: Installed
) -> None:
    """The primary dies in the last step of recovering its writes.

    Regression: the replica had no primary until the next apply.
    """
    primary, replica = start_replication(lab, installed, "aof", query_seconds=20)
    call_all(replica.port, ("REPLICAOF", HOST, 1), ("CONFIG", "REWRITE"))
    primary.kill()
    (primary.data / "gate.returns").write_text(f"{HOST},{replica.port}\n")
    primary.start_and_wait()
    until(lambda: info(replica.port)["master_link_status"] == "up")


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_plain_old_primary_waits_for_an_unreachable_new_primary(lab: Lab, installed: Installed) -> None:
    """Regression: the old primary took over the new primary's replica, and became a second primary."""
    old, new, third = start_replication(lab, installed, "rdb", 2)
    write_confirmed(old.port)
    old.kill()
    call_all(new.port, ("REPLICAOF", "NO", "ONE"), ("CONFIG", "REWRITE"))
    call_all(third.port, ("REPLICAOF", HOST, new.port), ("CONFIG", "REWRITE"))
    until(lambda: info(third.port)["master_link_status"] == "up")
    keys = write_confirmed(new.port, "n")
    new.processes[0].send_signal(signal.SIGSTOP)
    old.start()
    until(lambda: "has a replica, so it is the primary" in old.journal)
    new.processes[0].send_signal(signal.SIGCONT)
    until(lambda: info(old.port)["master_link_status"] == "up")
    assert info(new.port)["role"] == "master"
    assert count_missing(old.port, keys) == 0


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_plain_primary_that_returns_late_does_not_fence_the_current_primary(
    lab: Lab, installed: Installed
) -> None:
    """Regression: the returning server made the current primary refuse writes, and continued with its own old data."""
    current, returning, replica = start_replication(lab, installed, "aof", 2)
    returning.kill()
    node_conf = returning.data / "node.conf"
    node_conf.write_text(node_conf.read_text().replace("replicaof", "# replicaof"))
    fences = returning.data / "gate.fences"
    fences.write_text(f" {HOST},{current.port}\n")
    os.utime(fences, (time.time() - 3600,) * 2)
    keys = write_confirmed(current.port)
    returning.start()
    until(lambda: "rm " in returning.journal or _role(returning))
    assert info(current.port)["role"] == "master", returning.journal
    fences.unlink()
    until(lambda: info(returning.port)["master_link_status"] == "up")
    assert count_missing(returning.port, keys) == 0
    assert info(replica.port)["master_port"] == str(current.port)


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_plain_primary_with_a_full_disk_does_not_start(lab: Lab, installed: Installed) -> None:
    """Regression: node.conf was replaced by an empty file, so the primary served old data and overwrote its replica."""
    primary, _replica = start_replication(lab, installed, "rdb", wait_peers_seconds=60, query_seconds=20)
    write_confirmed(primary.port)
    primary.kill()
    node_conf = (primary.data / "node.conf").read_text()
    (primary.data / "node.conf.gate").mkdir()  # fails as on a full disk
    assert primary.start_gate().wait(60) == 1, primary.journal
    assert "node.conf cannot be written" in primary.journal
    assert (primary.data / "node.conf").read_text() == node_conf


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_plain_primary_does_not_start_if_the_password_changed_while_it_was_down(
    lab: Lab, installed: Installed
) -> None:
    """Regression: the old primary started as a primary, and clients with old addresses wrote to it."""
    old, new = start_replication(lab, installed, "rdb")
    old.kill()
    call(new.port, "REPLICAOF", "NO", "ONE")
    call(new.port, "SET", "k", "v")
    call(new.port, "ACL", "SETUSER", "gate", "resetpass", ">other")
    assert old.start_gate().wait(60) == 1, old.journal
    assert "refuse this node's password" in old.journal
    call(new.port, "ACL", "SETUSER", "gate", digest(GATE_PASSWORD))
    old.start_and_wait()
    assert info(old.port)["role"] == "slave", old.journal


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_plain_replica_that_was_promoted_starts_as_the_primary(lab: Lab, installed: Installed) -> None:
    """The switchover was interrupted before it rewrote node.conf, so the new primary's file still has ``replicaof``."""
    old, new = start_replication(lab, installed, "aof", appendfsync="always")
    until(lambda: "state=online" in info(old.port).get("slave0", ""))
    # A replica rewrites its append-only file after its first sync. A crash during the rewrite leaves the file empty.
    until(lambda: info(new.port)["aof_rewrite_in_progress"] == info(new.port)["aof_rewrite_scheduled"] == "0")
    call(old.port, "FAILOVER", "TO", HOST, new.port, "TIMEOUT", 50_000)
    until(lambda: info(new.port)["role"] == "master" and info(old.port)["master_link_status"] == "up")
    keys = write_confirmed(new.port)
    assert f"replicaof {HOST} {old.port}" in (new.data / "node.conf").read_text()
    new.kill()
    new.start_and_wait()
    assert info(new.port)["role"] == "master", new.journal
    until(lambda: info(old.port)["master_link_status"] == "up")
    assert count_missing(new.port, keys) == 0


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_plain_primary_with_an_incomplete_first_aof_erases_no_writes(lab: Lab, installed: Installed) -> None:
    """A replica writes its append-only file after its first sync, and is promoted and killed meanwhile.

    Regression: that server started empty and erased the data of the old primary.
    """
    old, new = lab.servers(installed, "standalone", 2, "aof")
    old.prepare()
    old.start_and_wait()
    keys = [f"k{i}" for i in range(WRITES)]
    call_all(old.port, *(("SET", key, key) for key in keys))
    new.prepare(replica_of=old.port)
    with (new.folder / "conf/managed.conf").open("a") as settings:
        settings.write("rdb-key-save-delay 50000\n")  # microseconds: writing the file takes 10 s
    new.start()
    until(lambda: info(new.port)["master_link_status"] == "up")
    call_all(new.port, ("REPLICAOF", "NO", "ONE"), ("CONFIG", "REWRITE"))
    call(old.port, "REPLICAOF", HOST, new.port)
    until(lambda: info(old.port)["master_link_status"] == "up")
    new.kill()
    new.start()
    until(lambda: "holds writes" in new.journal or info(old.port)["master_link_status"] == "up")
    assert count_missing(old.port, keys) == 0, new.journal


@pytest.mark.safety("bundled*")
@on_engines()
def test_a_snapshot_is_kept_when_the_append_only_file_is_turned_on(lab: Lab, installed: Installed) -> None:
    """Regression: the server stopped before it had written the append-only file, and started empty."""
    (node,) = lab.servers(installed, "standalone", 1, "rdb")
    node.prepare()
    node.start_and_wait()
    call_all(node.port, ("SET", "k", "v"), ("SAVE",))
    node.kill()
    managed = node.folder / "conf/managed.conf"
    managed.write_text(managed.read_text().replace("appendonly no", "appendonly yes"))
    (node.folder / "conf/gate.env").write_text(gate_env(replace(node.settings, persistence="rdb+aof")))
    for _ in range(2):
        node.start_and_wait()
        assert count_missing(node.port, ["k"]) == 0, node.journal
        node.kill()


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_plain_replica_that_died_before_its_promotion_erases_no_writes(
    lab: Lab, installed: Installed
) -> None:
    old, new = start_replication(lab, installed, "aof")
    keys = write_confirmed(old.port)
    new.processes[0].send_signal(signal.SIGSTOP)
    # With FORCE, the old primary becomes a replica after the timeout, even without the replica's acknowledgement.
    call(old.port, "FAILOVER", "TO", HOST, new.port, "FORCE", "TIMEOUT", 100)
    until(lambda: info(old.port)["master_failover_state"] == "failover-in-progress")
    new.kill()
    new.start_and_wait()
    until(lambda: sorted(info(n.port)["role"] for n in (old, new)) == ["master", "slave"])
    primary = old if info(old.port)["role"] == "master" else new
    assert count_missing(primary.port, keys) == 0


@on_engines(engines=BUNDLED)
def test_plain_failover_is_aborted_even_if_the_primary_is_slow(lab: Lab, installed: Installed) -> None:
    """Regression: the failover was not aborted, because the primary did not answer in time."""
    old, new = start_replication(lab, installed, "rdb")
    write_confirmed(old.port)
    new.processes[0].send_signal(signal.SIGSTOP)
    call(old.port, "FAILOVER", "TO", HOST, new.port, "FORCE", "TIMEOUT", 100)
    until(lambda: info(old.port)["master_failover_state"] == "failover-in-progress")
    new.kill()
    old.processes[0].send_signal(signal.SIGSTOP)
    gate_process = subprocess.Popen([lab.base / "bin/gate", "--failover", old.folder])
    time.sleep(10)
    old.processes[0].send_signal(signal.SIGCONT)
    gate_process.wait(60)
    assert info(old.port)["role"] == "master"


@pytest.mark.safety("bundled*")
@on_engines()
def test_plain_replica_with_an_old_snapshot_is_not_promoted(lab: Lab, installed: Installed) -> None:
    """The replica dies after the old primary starts replicating from it, but before its promotion.

    Its snapshot has the right replication ID and an old offset. The engine compares only the ID, so it would promote
    the replica and overwrite the old primary.
    """
    old, new = start_replication(lab, installed, "rdb")
    save(new)
    keys = write_confirmed(old.port)
    new.processes[0].send_signal(signal.SIGSTOP)
    call(old.port, "FAILOVER", "TO", HOST, new.port, "FORCE", "TIMEOUT", 100)
    until(lambda: info(old.port)["master_failover_state"] == "failover-in-progress")
    new.kill()
    new.start_and_wait()
    until(lambda: sorted(info(n.port)["role"] for n in (old, new)) == ["master", "slave"])
    primary = old if info(old.port)["role"] == "master" else new
    assert count_missing(primary.port, keys) == 0


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_plain_primary_does_not_wait_for_an_outdated_replica(lab: Lab, installed: Installed) -> None:
    """The replica's link broke before the primary's last snapshot, so promoting the replica would lose data."""
    primary, replica = start_replication(lab, installed, "rdb")
    call(replica.port, "CONFIG", "SET", "masterauth", "wrong")
    call(replica.port, "CLIENT", "KILL", "TYPE", "master")
    until(lambda: info(replica.port)["master_link_status"] == "down")
    call(primary.port, "SET", "newer", "1")
    save(primary)
    primary.kill()
    primary.start_and_wait()
    assert call(primary.port, "GET", "newer") == "1"


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_append_only_file_is_not_trusted_after_a_power_cut(lab: Lab, installed: Installed) -> None:
    primary, _replica = start_replication(lab, installed, "aof", wait_peers_seconds=60, query_seconds=20)
    assert call_all(primary.port, ("SET", "k", "v"), ("WAIT", 1, 50_000))[-1] == 1  # WAIT is per connection
    boot_file = primary.data / "gate.boot"
    primary.kill()
    _, *rest = boot_file.read_text().split()
    boot_file.write_text(" ".join(["another-boot", *rest]) + "\n")
    node_conf = (primary.data / "node.conf").read_text()
    assert primary.start_gate().wait(60) == 0
    assert "has writes that this node lacks" in primary.journal
    (primary.data / "gate.returns").unlink()
    (primary.data / "node.conf").write_text(node_conf)
    # With appendfsync always every acknowledged write was on the disk.
    always = replace(primary.settings, appendfsync="always")
    (primary.folder / "conf/gate.env").write_text(gate_env(always))
    (primary.data / "gate.fsync").write_text("always\n")
    boot_file.write_text(" ".join(["another-boot", *rest]) + "\n")
    assert primary.start_gate().wait(60) == 0
    assert "no replica is ahead" in primary.journal


@pytest.mark.safety("bundled*")
@on_engines()
def test_append_only_file_is_trusted_after_a_clean_shutdown_and_a_reboot(
    lab: Lab, installed: Installed
) -> None:
    primary, _replica = start_replication(lab, installed, "aof")
    call(primary.port, "SET", "k", "v")
    primary.kill(signal.SIGTERM)
    boot_file = primary.data / "gate.boot"
    _, *rest = boot_file.read_text().split()
    boot_file.write_text(" ".join(["another-boot", *rest]) + "\n")
    assert primary.start_gate().wait(60) == 0, primary.journal


@on_engines(engines=BUNDLED)
def test_gate_does_not_delay_a_first_start_or_a_replica(lab: Lab, installed: Installed) -> None:
    nodes = lab.servers(installed, "standalone", 2, "rdb")
    nodes[0].prepare()
    nodes[1].prepare(replica_of=nodes[0].port)
    (nodes[1].data / "dump.rdb").write_bytes(b"REDIS0010")
    for node in nodes:
        assert node.start_gate().wait(60) == 0
        assert "waiting" not in node.journal
    assert "the first start" in nodes[0].journal
    assert "a replica" in nodes[1].journal


# ---------------------------------------------------------------- the simple supervisor


def supervise(node: Node) -> subprocess.CompletedProcess[str]:
    words = [str(node.base / "bin/supervise"), str(node.folder), *node.command]
    return subprocess.run(words, capture_output=True, text=True, timeout=60, check=False)


def process_id(node: Node, name: str) -> int:
    return int((node.data / name).read_text())


@pytest.fixture
def supervised(tmp_path: Path) -> Iterator[Node]:
    (node,) = Lab(tmp_path).servers(ENGINES["bundled"], "standalone", 1, "rdb")
    node.prepare()
    yield node
    for name in ("supervisor.pid", "server.pid"):
        with suppress(OSError, ValueError):
            os.kill(process_id(node, name), signal.SIGKILL)


def test_supervisor_restarts_a_crashed_server(supervised: Node) -> None:
    begin = time.monotonic()
    first = supervise(supervised)
    assert (first.returncode, first.stderr) == (0, "")
    assert time.monotonic() - begin < 30
    supervised.wait_up()
    assert (supervised.data / "server.log").stat().st_mode & 0o777 == 0o600
    crashed = process_id(supervised, "server.pid")
    # A second supervisor is refused, and does no harm.
    second = supervise(supervised)
    assert second.returncode == 1
    assert "already has a supervisor" in second.stderr
    os.kill(crashed, signal.SIGKILL)
    until(lambda: process_id(supervised, "server.pid") != crashed)
    supervised.wait_up()
    assert "waiting" not in (supervised.data / "supervisor.log").read_text()
    # SIGTERM stops the supervisor and the server.
    supervisor, server = process_id(supervised, "supervisor.pid"), process_id(supervised, "server.pid")
    os.kill(supervisor, signal.SIGTERM)
    until(lambda: not Path(f"/proc/{supervisor}").exists() and not Path(f"/proc/{server}").exists())
    assert "stopped" in (supervised.data / "supervisor.log").read_text()


def test_killed_supervisor_is_replaced_without_a_server_restart(supervised: Node) -> None:
    (supervised.data / "supervisor.pid").write_text("1\n")  # stale: the PID of another process
    (supervised.data / "server.pid").write_text("1\n")
    assert supervise(supervised).returncode == 0
    supervised.wait_up()
    server = process_id(supervised, "server.pid")
    os.kill(process_id(supervised, "supervisor.pid"), signal.SIGKILL)
    until(lambda: supervise(supervised).returncode == 0)
    time.sleep(0.5)
    assert process_id(supervised, "server.pid") == server
    os.kill(server, signal.SIGKILL)
    until(lambda: process_id(supervised, "server.pid") != server)
    supervised.wait_up()
    assert "waiting" not in (supervised.data / "supervisor.log").read_text()
    supervisor = process_id(supervised, "supervisor.pid")
    os.kill(supervisor, signal.SIGTERM)
    until(lambda: not Path(f"/proc/{supervisor}").exists())
