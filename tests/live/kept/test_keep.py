"""Damaged files, kept copies, and the hold of a primary: the gate and ``keep`` on real local servers."""

from __future__ import annotations

import fcntl
import os
import re
import shutil
import signal
import subprocess
import time
from dataclasses import replace

import pytest

from redkeep.planning.hostfiles.gate import gate_env
from tests.live.gate.gatelab import (
    BUNDLED,
    HOST,
    WRITES,
    Cluster,
    ErrorReply,
    Sentinels,
    call,
    call_all,
    count_missing,
    info,
    kill_at_once,
    on_engines,
    start_replication,
    until,
    write_confirmed,
)
from tests.live.gate.gatelab import outcomes as outcomes
from tests.looks import look_here

pytestmark = pytest.mark.live


def keep(node, *options):
    """Also raises the time limit of a query, so that a look does not fail on a busy machine."""
    settings = node.folder / "conf/gate.env"
    if "QUERY_SECONDS=30" not in settings.read_text():
        with settings.open("a") as file:
            file.write("QUERY_SECONDS=30\n")
    look_here(node.base, *options, node.folder)


def records(node):
    """Returns the node's records after a last look, each with the text of its kept files."""
    keep(node)
    return [
        dict(line.split("=", 1) for line in file.read_text().splitlines())
        | {"data": b"".join(f.read_bytes() for f in file.parent.rglob("*") if f.is_file())}
        for file in sorted(node.data.glob("kept/[0-9]*/record"))
    ]


def has_all(record, keys):
    return all(key.encode() in record["data"] for key in keys)


def as_after_a_reboot(*nodes):
    for node in nodes:
        boot_file = node.data / "gate.boot"
        boot_file.write_text(" ".join(["another-boot", *boot_file.read_text().split()[1:]]) + "\n")


def stop(node):
    """Stops a server as its service does."""
    keep(node, "--stopping")
    node.kill(signal.SIGTERM)
    keep(node)


def command_file(node):
    return max(node.data.glob("appendonlydir/*.incr.aof"), default=node.data / "appendonly.aof")


def wait_for_files(*nodes):
    """A replica rewrites its append-only file after its first sync."""
    for node in nodes:
        until(
            lambda n=node: (i := info(n.port))["aof_rewrite_in_progress"] == i["aof_rewrite_scheduled"] == "0"
        )


def wait_for_link(node):
    until(lambda: info(node.port)["master_link_status"] == "up")


def write_on_all_disks(primary, *replicas, slot_tag=""):
    wait_for_files(*replicas)
    keys = write_confirmed(primary.port, slot_tag=slot_tag)
    for node in replicas:
        until(lambda n=node: keys[-1].encode() in command_file(n).read_bytes())
    return keys


@on_engines(("halved",), ("zeros",), ("garbage",), engines=BUNDLED)
def test_cluster_replica_replaces_a_primary_with_a_damaged_file_after_a_power_cut(lab, installed, damage):
    cluster = Cluster.create(lab, installed, "aof")
    old, new = cluster.nodes[0], cluster.nodes[3]
    keys = write_on_all_disks(old, new, slot_tag=cluster.tags[0])
    kill_at_once(*cluster.nodes)
    as_after_a_reboot(*cluster.nodes)
    data = command_file(old).read_bytes()
    half = data.index(b"SET", len(data) // 2)
    damaged = {
        "halved": data[: half + 1],
        "zeros": data + bytes(4096),
        "garbage": data.replace(b"*3", b"??", 1),
    }
    command_file(old).write_bytes(damaged[damage])
    for node in cluster.nodes:
        node.start()
    until(lambda: old.restart_if_ended() or info(old.port)["master_link_status"] == "up", 180)
    cluster.wait_healthy()
    assert count_missing(new.port, keys) == 0, old.journal
    (record,) = (r for r in records(old) if r["reason"] == "damaged")
    assert data[data.index(b"SET") : half - 20] in record["data"]
    assert ("Bad file format" in record.get("error", "")) == (damage == "garbage")


@pytest.mark.safety("bundled*")
@on_engines()
def test_zeros_at_the_end_of_the_only_copy_do_not_keep_the_server_down(lab, installed):
    (node,) = lab.servers(installed, "standalone", 1, "aof")
    node.prepare()
    node.start_and_wait()
    call(node.port, "SET", "k", "v")
    node.kill()
    as_after_a_reboot(node)
    with command_file(node).open("ab") as file:
        file.write(b"*3\r\n$3\r\nSE" + bytes(1_500_000))
    node.start_and_wait()
    assert count_missing(node.port, ["k"]) == 0
    assert [record["reason"] for record in records(node)] == ["rollback"]


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_manifest_that_lost_its_last_line_hides_no_writes(lab, installed):
    (node,) = lab.servers(installed, "standalone", 1, "aof")
    node.prepare()
    node.start_and_wait()
    call(node.port, "SET", "k", "v")
    node.kill()
    manifest = node.data / "appendonlydir/appendonly.aof.manifest"
    manifest.write_text(manifest.read_text().splitlines(keepends=True)[0])
    node.start_and_wait()
    assert count_missing(node.port, ["k"]) == 0, node.journal


@on_engines(engines=BUNDLED)
def test_primary_whose_first_start_failed_has_lost_nothing(lab, installed):
    (node,) = lab.servers(installed, "standalone", 1, "rdb")
    node.prepare()
    assert node.start_gate().wait(60) == 0
    node.start_and_wait()
    assert records(node) == []


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_replica_keeps_writes_that_the_primary_lost_without_a_trace(lab, installed):
    primary, replica = start_replication(lab, installed, "aof")
    keys = write_on_all_disks(primary, replica)
    kill_at_once(primary, replica)
    as_after_a_reboot(primary, replica)
    shutil.rmtree(primary.data / "kept")
    data = command_file(primary).read_bytes()
    command_file(primary).write_bytes(data[: data.index(b"*3", len(data) // 2)])
    for node in (replica, primary):
        node.start_and_wait()
    wait_for_link(replica)
    assert count_missing(primary.port, keys) > 0
    (record,) = records(replica)
    assert record["reason"] == "replica"
    assert has_all(record, keys)
    assert [r["reason"] for r in records(primary)] == ["rollback"]


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_file_that_was_cut_after_a_clean_shutdown_is_not_trusted(lab, installed):
    primary, replica = start_replication(lab, installed, "aof", wait_peers_seconds=60, query_seconds=20)
    keys = write_on_all_disks(primary, replica)
    for node in (replica, primary):
        stop(node)
    data = command_file(primary).read_bytes()
    command_file(primary).write_bytes(data[: data.index(b"*3", len(data) // 2)])
    primary.start()
    until(lambda: "files are damaged" in primary.journal)
    replica.start()
    until(lambda: call(primary.port, "SET", "late", "1") == "OK")
    assert count_missing(primary.port, keys) == 0, primary.journal


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_former_primary_keeps_the_writes_that_it_accepted_alone(lab, installed):
    deployment = Sentinels.create(lab, installed, "aof")
    old, *replicas = deployment.nodes
    write_on_all_disks(old, *replicas)
    keep(old)
    for node in replicas:
        stop(node)
    begin = time.time()
    keys = [f"alone{i}" for i in range(WRITES)]
    call_all(old.port, *(("SET", key, key) for key in keys))
    end = time.time()
    stop(old)
    for node in replicas:
        node.start_and_wait()
    call(replicas[0].port, "CONFIG", "SET", "replica-priority", 100)  # the operator ends the wait
    until(lambda: info(replicas[0].port)["role"] == "master")
    new = deployment.primary()
    until(lambda: records(new))
    assert [r["reason"] for r in records(new)] == ["rollback"], (
        "the loss is named before the old primary is back"
    )
    old.start_and_wait()
    deployment.wait_healthy()
    (record,) = records(old)
    assert record["reason"] == "former-primary"
    assert has_all(record, keys)
    assert int(record["from"]) <= begin <= end <= int(record["until"]) + 1


@pytest.mark.safety("bundled*")
@on_engines()
def test_running_primary_that_is_made_a_replica_keeps_its_writes(lab, installed):
    """As after a partition: no server restarts."""
    old, new = start_replication(lab, installed, "aof")
    write_on_all_disks(old, new)
    keep(old)
    call(new.port, "REPLICAOF", "NO", "ONE")
    call(old.port, "SET", "only-here", "1")
    call(old.port, "REPLICAOF", HOST, new.port)
    wait_for_link(old)
    wait_for_files(old)
    (record,) = records(old)
    assert (record["reason"], has_all(record, ["only-here"])) == ("former-primary", True)
    assert records(new) == []


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_the_period_covers_the_writes_after_a_rewrite_that_no_look_has_seen(lab, installed):
    old, new = start_replication(lab, installed, "aof")
    write_on_all_disks(old, new)
    keep(old)
    folder = os.open(old.data / "kept/current", os.O_RDONLY)
    fcntl.flock(folder, fcntl.LOCK_EX)  # no look until after the sync
    call(old.port, "BGREWRITEAOF")
    call(new.port, "REPLICAOF", "NO", "ONE")
    time.sleep(2)
    written = int(time.time())
    call(old.port, "SET", "only-here", "1")
    call(old.port, "REPLICAOF", HOST, new.port)
    wait_for_link(old)
    os.close(folder)
    (record,) = records(old)
    assert int(record["from"]) <= written <= int(record["until"])
    assert record["incomplete"] == "yes"


@on_engines(("aof",), ("rdb",))
def test_restarts_and_switchovers_that_lose_nothing_leave_no_record(lab, installed, persistence):
    primary, replica = start_replication(
        lab, installed, persistence, appendfsync="always", wait_peers_seconds=60, query_seconds=20
    )

    def restart(node, follower):
        stop(node)
        node.start_and_wait()
        wait_for_link(follower)
        wait_for_files(follower)
        assert records(primary) + records(replica) == [], node.journal

    keys = write_confirmed(primary.port)
    restart(replica, replica)
    restart(primary, replica)
    until(lambda: "state=online" in info(primary.port)["slave0"])
    call(primary.port, "FAILOVER", "TO", HOST, replica.port, "TIMEOUT", 50_000)
    wait_for_link(primary)
    for node in (primary, replica):
        call(node.port, "CONFIG", "REWRITE")
    restart(primary, primary)
    if persistence == "aof":  # then a crash loses nothing either
        replica.kill()
        replica.start_and_wait()
        wait_for_link(primary)
        assert records(primary) + records(replica) == []
    assert count_missing(replica.port, keys) == 0


@pytest.mark.safety("bundled*")
@on_engines()
def test_replica_that_cannot_load_its_file_copies_its_primary(lab, installed):
    primary, replica = start_replication(lab, installed, "aof")
    keys = write_on_all_disks(primary, replica)
    stop(replica)
    command_file(replica).write_bytes(command_file(replica).read_bytes().replace(b"*3", b"??", 1))
    replica.start()
    until(lambda: replica.restart_if_ended() or info(replica.port)["master_link_status"] == "up")
    assert count_missing(replica.port, keys) == 0
    assert records(replica) == []


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_return_to_a_snapshot_is_recorded_and_the_record_expires(lab, installed):
    (node,) = lab.servers(installed, "standalone", 1, "rdb")
    node.prepare()
    node.start_and_wait()
    call_all(node.port, ("SET", "k", "v"), ("SAVE",), ("SET", "lost", "v"))
    written = time.time()
    node.kill()
    node.start_and_wait()
    (record,) = records(node)
    assert (record["reason"], record["files"]) == ("rollback", "none")
    assert int(record["from"]) <= written <= int(record["until"]) + 1
    (file,) = node.data.glob("kept/[0-9]*/record")
    file.write_text(file.read_text().replace(f"expires={record['expires']}", "expires=1"))
    assert len(records(node)) == 1, "the wall clock alone deletes nothing"
    file.with_name("age").write_text(f"{7 * 86400} 0\n")
    assert records(node) == []


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_primary_accepts_no_write_until_the_sentinels_see_it(lab, installed):
    """An election that begins as the primary starts must not meet a primary that accepts writes."""
    deployment = Sentinels.create(lab, installed, "aof", down_after=600_000)
    old, *replicas = deployment.nodes
    keys = write_on_all_disks(old, *replicas)
    stop(old)
    as_after_a_reboot(old)
    assert old.start_gate().wait(60) == 0
    until(lambda: call(deployment.ports[0], "SENTINEL", "FAILOVER", "main"))
    old.start_without_gate()
    until(lambda: info(old.port)["loading"] == "0")
    with pytest.raises(ErrorReply, match="READONLY"):
        call(old.port, "SET", "zombie", 1)
    subprocess.run([old.base / "bin/gate", "--after", old.folder], check=True, timeout=120)
    deployment.wait_healthy()
    assert deployment.primary() is not old
    assert count_missing(deployment.primary().port, keys) == 0


@on_engines(engines=BUNDLED)
def test_held_primary_is_released_when_the_sentinels_see_it(lab, installed):
    deployment = Sentinels.create(lab, installed, "aof", down_after=600_000)
    old, *replicas = deployment.nodes
    keys = write_on_all_disks(old, *replicas)
    stop(old)
    as_after_a_reboot(old)
    old.start_and_wait()
    deployment.wait_healthy()
    assert deployment.primary() is old
    assert count_missing(old.port, keys) == 0
    until(lambda: "replicaof" not in (old.data / "node.conf").read_text())
    assert [record for node in deployment.nodes for record in records(node)] == []


@on_engines(engines=BUNDLED)
def test_replica_that_missed_the_election_is_promoted_without_a_long_wait(lab, installed):
    deployment = Sentinels.create(lab, installed, "aof")
    old, new, other = deployment.nodes
    keys = write_on_all_disks(old, new, other)
    for port in deployment.ports:
        call(port, "SENTINEL", "SET", "main", "failover-timeout", 600_000)  # they retry after 20 minutes
    kill_at_once(new, other)
    kill_at_once(old)
    logs = list(lab.base.glob("sentinel-*/data/server.log"))
    until(lambda: any("-failover-abort" in log.read_text() for log in logs))
    new.start()
    until(lambda: info(new.port)["role"] == "master", 480)  # it waits five minutes for its primary
    assert count_missing(new.port, keys) == 0


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_snapshot_is_kept_if_the_append_only_file_was_switched_off_by_hand(lab, installed):
    (node,) = lab.servers(installed, "standalone", 1, "rdb+aof")
    node.prepare()
    node.start_and_wait()
    call_all(node.port, ("SET", "k", "v"), ("CONFIG", "SET", "appendonly", "no"), ("SET", "only-saved", "v"))
    stop(node)
    node.start_and_wait()
    assert count_missing(node.port, ["only-saved"]) == 1
    (record,) = records(node)
    assert has_all(record, ["only-saved"])


@on_engines(engines=BUNDLED)
def test_append_only_file_that_was_switched_on_without_a_restart_is_trusted(lab, installed):
    primary, replica = start_replication(lab, installed, "rdb")
    call(primary.port, "CONFIG", "SET", "appendonly", "yes")
    managed = primary.folder / "conf/managed.conf"
    managed.write_text(managed.read_text().replace("appendonly no", "appendonly yes"))
    (primary.folder / "conf/gate.env").write_text(gate_env(replace(primary.settings, persistence="rdb+aof")))
    wait_for_files(primary)
    keys = write_confirmed(primary.port)
    stop(primary)
    primary.start_and_wait()
    wait_for_link(replica)
    assert count_missing(primary.port, keys) == 0
    assert records(primary) + records(replica) == [], primary.journal


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_plain_primary_with_a_damaged_file_copies_its_replica_after_a_power_cut(lab, installed):
    primary, replica = start_replication(lab, installed, "aof", wait_peers_seconds=60, query_seconds=20)
    keys = write_on_all_disks(primary, replica)
    primary.kill()
    as_after_a_reboot(primary)
    command_file(primary).write_bytes(command_file(primary).read_bytes().replace(b"*3", b"??", 1))
    primary.start()
    until(lambda: primary.restart_if_ended() or call(primary.port, "SET", "late", "1") == "OK")
    assert count_missing(primary.port, keys) == 0


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_plain_primary_does_not_take_its_role_back_from_a_promoted_replica(lab, installed):
    old, new = start_replication(lab, installed, "rdb", wait_peers_seconds=60, query_seconds=20)
    write_confirmed(old.port)
    old.kill()
    assert old.start_gate().wait(60) == 0
    assert (old.data / "gate.returns").exists()
    call_all(new.port, ("REPLICAOF", "NO", "ONE"), ("CONFIG", "REWRITE"))
    new.processes.append(subprocess.Popen([lab.base / "bin/gate", "--fence", new.folder]))
    until(lambda: (new.data / "gate.fences").exists())
    old.start()
    until(lambda: not (old.data / "gate.returns").exists())
    wait_for_link(old)
    assert info(new.port)["role"] == "master"


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_plain_primary_follows_a_promoted_replica_without_keys_and_keeps_its_files(lab, installed):
    old, new = start_replication(lab, installed, "aof", query_seconds=20)
    call(new.port, "REPLICAOF", "NO", "ONE")
    call(old.port, "SET", "only here", "1")
    stop(old)
    new.processes.append(subprocess.Popen([lab.base / "bin/gate", "--fence", new.folder]))
    until(lambda: (new.data / "gate.fences").exists())
    old.start_and_wait()
    assert info(old.port).get("master_port") == str(new.port)
    wait_for_link(old)
    assert any(has_all(record, ["only here"]) for record in records(old))


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_plain_primary_takes_its_role_back_if_both_servers_follow_each_other(lab, installed):
    old, other = start_replication(lab, installed, "rdb", query_seconds=20)
    keys = write_confirmed(old.port)
    call(old.port, "REPLICAOF", HOST, other.port)
    (old.data / "gate.returns").write_text(f"{HOST},{other.port}\n")
    subprocess.run([lab.base / "bin/gate", "--after", old.folder], check=False, timeout=90)
    assert info(old.port)["role"] == "master"
    assert count_missing(old.port, keys) == 0


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_primary_whose_snapshot_was_deleted_waits_for_its_replica(lab, installed):
    primary, replica = start_replication(lab, installed, "rdb", wait_peers_seconds=60, query_seconds=20)
    keys = write_confirmed(primary.port)
    for node in (replica, primary):
        stop(node)
    (primary.data / "dump.rdb").unlink()
    primary.start()
    until(lambda: "files are damaged" in primary.journal)
    replica.start()
    until(lambda: call(primary.port, "SET", "late", "1") == "OK")
    assert count_missing(primary.port, keys) == 0


@on_engines(engines=BUNDLED)
def test_cluster_primary_is_not_replaced_just_after_its_return(lab, installed):
    """Its restarted replica could be elected as soon as it had copied the primary, which accepted writes by then."""
    cluster = Cluster.create(lab, installed, "aof", wait_peers_seconds=10)
    primary, replica, other = cluster.nodes[0], cluster.nodes[3], cluster.nodes[1]
    for node in cluster.nodes:
        call(node.port, "CONFIG", "SET", "cluster-node-timeout", 6000)
    keys = write_on_all_disks(primary, replica, slot_tag=cluster.tags[0])
    kill_at_once(primary, replica)
    as_after_a_reboot(primary, replica)
    replica.start_and_wait()
    until(lambda: "master,fail " in call(other.port, "CLUSTER", "NODES"))
    primary.start()
    until(lambda: "fail" not in call(other.port, "CLUSTER", "NODES"))
    cluster.wait_healthy()
    assert cluster.primary_of(0) is primary, primary.journal
    assert count_missing(primary.port, keys) == 0


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_the_period_does_not_end_at_the_last_look_that_a_full_disk_has_stored(lab, installed):
    (node,) = lab.servers(installed, "standalone", 1, "rdb")
    node.prepare()
    node.start_and_wait()
    call(node.port, "SET", "k", "v")
    keep(node)
    state = node.data / "kept/current/state"
    outdated = re.sub(r"(?m)^AT .*", f"AT {int(time.time()) - 600}", state.read_text())
    written = time.time()
    call(node.port, "SET", "lost", "v")
    node.kill()
    state.write_text(outdated)
    as_after_a_reboot(node)
    node.start_and_wait()
    assert written <= int(records(node)[0]["until"]) + 1


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_start_anyway_is_used_up_by_a_start_that_did_not_wait(lab, installed):
    (node,) = lab.servers(installed, "standalone", 1, "rdb")
    node.prepare()
    (node.data / "start-anyway").touch()
    assert node.start_gate().wait(60) == 0
    assert not (node.data / "start-anyway").exists()
