"""A replica that has a link and is behind: at the stop of its primary, and in the period of a notice."""

import signal
import socket
import subprocess
import threading
import time
from contextlib import suppress

import pytest

from tests.live.gate.gatelab import (
    BUNDLED,
    HOST,
    Cluster,
    ErrorReply,
    Sentinels,
    call,
    count_missing,
    info,
    on_engines,
    start_replication,
    until,
    write_confirmed,
)
from tests.live.gate.gatelab import outcomes as outcomes
from tests.live.kept.test_keep import keep, records, wait_for_link

pytestmark = pytest.mark.live


def thin_link(lab, primary, replica, bytes_per_second):
    listener = socket.create_server((HOST, 0))
    lab.cleanups.append(listener.close)

    def copy(source, target):
        with suppress(OSError), source:
            while data := source.recv(bytes_per_second // 20):
                target.sendall(data)
                time.sleep(len(data) / bytes_per_second)

    call(replica.port, "REPLICAOF", *listener.getsockname())
    ends = listener.accept()[0], socket.create_connection((HOST, primary.port))
    for direction in (ends, ends[::-1]):
        threading.Thread(target=copy, args=direction, daemon=True).start()
    write_confirmed(primary.port)


def burst(node, count, size=100_000, tag=""):
    keys = [f"burst{i}{tag}" for i in range(count)]
    for key in keys:
        call(node.port, "SET", key, "x" * size)
    return keys


def begin_stop(node):
    return subprocess.Popen([node.base / "bin/switchover", node.folder], stderr=subprocess.PIPE, text=True)


def refuses(node):
    return call(node.port, "CONFIG", "GET", "min-replicas-to-write")[1] != "0"


@pytest.mark.safety("bundled-20*")
@on_engines((20, 100_000), (1, 2_000_000), engines=BUNDLED)
def test_stop_waits_as_long_as_the_replica_makes_progress(lab, installed, count, size):
    primary, replica = start_replication(lab, installed, "aof")
    thin_link(lab, primary, replica, 100_000)
    keys = burst(primary, count, size)
    said = begin_stop(primary).communicate()[1]
    assert count_missing(replica.port, keys) == 0, said
    with pytest.raises(ErrorReply, match="NOREPLICAS"):
        call(primary.port, "SET", "late", 1)


@pytest.mark.safety("bundled*")
@on_engines(("sentinel",), ("cluster",), engines=BUNDLED)
def test_stop_switches_over_once_the_replicas_have_caught_up(lab, installed, mode):
    if mode == "cluster":
        old, *replicas = Cluster.create(lab, installed, "aof").with_long_timeout().nodes[::3]
    else:
        old, *replicas = Sentinels.create(lab, installed, "aof", down_after=30_000).nodes
    write_confirmed(old.port, slot_tag="{b}")
    for node in replicas:
        node.processes[0].send_signal(signal.SIGSTOP)
    keys = burst(old, 150, tag="{b}")
    hook = begin_stop(old)
    until(lambda: refuses(old) or hook.poll() is not None)
    with pytest.raises(ErrorReply, match="NOREPLICAS"):
        call(old.port, "SET", "late{b}", 1)
    for node in replicas:
        node.processes[0].send_signal(signal.SIGCONT)
    said = hook.communicate()[1]
    assert info(old.port)["role"] == "slave", said
    old.kill()
    until(lambda: any(info(node.port)["role"] == "master" for node in replicas))
    new = next(node for node in replicas if info(node.port)["role"] == "master")
    assert count_missing(new.port, keys) == 0


@on_engines(engines=BUNDLED)
def test_stop_does_not_wait_for_ever_and_never_resumes_writes(lab, installed):
    primary, replica = start_replication(lab, installed, "aof")
    write_confirmed(primary.port)
    replica.processes[0].send_signal(signal.SIGSTOP)
    burst(primary, 1)
    assert "gave up waiting" in begin_stop(primary).communicate(timeout=120)[1]
    assert refuses(primary)


@pytest.mark.safety("bundled*")
@on_engines(engines=BUNDLED)
def test_notice_begins_before_the_first_write_that_the_replica_lacks(lab, installed):
    primary, replica = start_replication(lab, installed, "aof")
    thin_link(lab, primary, replica, 20_000)
    keep(primary)
    sent = int(time.time())
    burst(primary, 1, 5_000_000)
    acknowledged = time.time()
    time.sleep(5)
    keep(primary)
    primary.kill()
    call(replica.port, "REPLICAOF", "NO", "ONE")
    primary.start()
    wait_for_link(primary)
    (record,) = records(primary)
    assert int(record["from"]) <= acknowledged
    assert sent <= int(record["until"])
