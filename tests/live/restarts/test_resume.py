"""A planned restart with an append-only file sends only the missed writes, and a crash in it loses nothing."""

import os
import signal
import subprocess
from pathlib import Path

import pytest

from tests.live.gate.gatelab import (
    BUNDLED,
    Cluster,
    call,
    count_missing,
    info,
    on_engines,
    start_replication,
    until,
    write_confirmed,
)
from tests.live.gate.gatelab import outcomes as outcomes
from tests.live.kept.test_keep import command_file, keep, records, stop, wait_for_link, write_on_all_disks

pytestmark = pytest.mark.live


def stop_as_planned(node):
    subprocess.run([node.base / "bin/switchover", node.folder], check=True)
    stop(node)


def start_again(node):
    node.start_and_wait()
    until(lambda: not (node.data / "gate.resumes").exists())
    assert info(node.port)["aof_enabled"] == "1"


def start_without_keep(node):
    assert node.start_gate().wait() == 0
    assert (node.data / "gate.resumes").exists(), node.journal
    node.start_without_gate()
    until(lambda: (node.data / "server.log").read_text().count("Ready to accept") == 2)


def pair(lab, installed, persistence="aof"):
    primary, replica = start_replication(lab, installed, persistence)
    keys = write_on_all_disks(primary, replica)
    return primary, replica, keys


@pytest.mark.safety("bundled-aof")
@on_engines(("aof",), ("rdb+aof",))
def test_replica_and_primary_restart_without_a_full_sync(lab, installed, persistence):
    primary, replica, keys = pair(lab, installed, persistence)
    stop_as_planned(replica)
    call(primary.port, "SET", "missed", 1)
    start_again(replica)
    keys += ["missed", *write_confirmed(primary.port, "later")]
    assert info(primary.port)["sync_full"] == "1", replica.journal
    stop_as_planned(primary)
    start_again(primary)
    keys += write_confirmed(primary.port, "last")
    assert int(info(primary.port)["sync_full"]) == (installed.engine.version.major < 7), primary.journal
    for node in (primary, replica):
        assert count_missing(node.port, keys) == 0
        assert records(node) == []
    assert f"127.0.0.1:{primary.port}" in Path(f"/proc/{primary.processes[0].pid}/cmdline").read_text()
    until(lambda: keys[-1].encode() in command_file(primary).read_bytes())
    for node in (replica, primary):
        node.kill()
    primary.start_and_wait()
    assert count_missing(primary.port, keys) == 0


@on_engines(engines=BUNDLED)
def test_former_primary_of_a_cluster_restarts_without_a_full_sync(lab, installed):
    cluster = Cluster.create(lab, installed, "rdb+aof").with_long_timeout()
    old, new = cluster.nodes[0], cluster.nodes[3]
    keys = write_on_all_disks(old, new, slot_tag=cluster.tags[0])
    stop_as_planned(old)
    start_again(old)
    keys += write_confirmed(new.port, "later", cluster.tags[0])
    assert (info(new.port)["sync_full"], call(old.port, "DBSIZE")) == ("0", len(keys)), old.journal
    assert records(old) == []


@pytest.mark.safety("*killed")
@on_engines(("killed",), ("timer",), ("no-rewrite",), engines=BUNDLED)
def test_primary_accepts_no_write_without_its_file(lab, installed, ending):
    primary, _, keys = pair(lab, installed)
    stop_as_planned(primary)
    start_without_keep(primary)
    with pytest.raises(ConnectionRefusedError):
        call(primary.port, "SET", "early", 1)
    if ending == "no-rewrite":
        (primary.data / "appendonlydir/appendonly.aof.2.base.rdb").mkdir()
        keep(primary)
        assert primary.processes[-1].wait(60) == -signal.SIGKILL
    if ending == "timer":
        keep(primary)
    else:
        primary.kill()
        start_again(primary)
    assert info(primary.port)["role"] == "master", primary.journal
    assert count_missing(primary.port, keys + write_confirmed(primary.port, "later")) == 0
    assert records(primary) == []


@pytest.mark.safety("*9")
@on_engines((9,), (15,), engines=BUNDLED)
def test_old_file_of_a_replica_that_was_promoted_meanwhile_does_not_win(lab, installed, signum):
    primary, replica, keys = pair(lab, installed)
    stop_as_planned(replica)
    start_without_keep(replica)
    wait_for_link(replica)
    for node, role in ((replica, ("NO", "ONE")), (primary, ("127.0.0.1", replica.port))):
        call(node.port, "REPLICAOF", *role)
        call(node.port, "CONFIG", "REWRITE")
    keys += write_confirmed(replica.port, "later")
    replica.kill(signal.Signals(signum))
    replica.start()
    until(lambda: info(replica.port)["role"] == "master")
    assert count_missing(replica.port, keys) == 0, replica.journal


@pytest.mark.safety("*damaged")
@on_engines(("damaged",), ("edited",), engines=BUNDLED)
def test_append_only_file_counts_if_the_snapshot_differs(lab, installed, change):
    primary, _, keys = pair(lab, installed)
    stop_as_planned(primary)
    if change == "edited":
        with command_file(primary).open("a") as file:
            file.write("*3\r\n$3\r\nSET\r\n$4\r\nhand\r\n$1\r\n1\r\n")
        keys.append("hand")
    else:
        snapshot = primary.data / "dump.rdb"
        before = snapshot.stat()
        os.truncate(snapshot, before.st_size // 2)
        os.utime(snapshot, ns=(before.st_atime_ns, before.st_mtime_ns))
    until(lambda: primary.restart_if_ended() or info(primary.port)["loading"] == "0")
    assert count_missing(primary.port, keys) == 0
    assert records(primary) == []
