"""The poor lab itself: thin links, byte counters, slow disks, and what it leaves behind.

Times are only compared with lower limits, which a busy machine cannot break.
"""

from __future__ import annotations

import os
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.histories.judges import within
from tests.histories.resp import Login, ask, info
from tests.lab import CLIENT_ADDRESS
from tests.lab.workloads import ballast
from tests.lab.workloads.stopwatch import Stopwatch

from .hardware import QUARTER_GB
from .test_lab import leftovers

#: Two seconds at 2 Mbit/s.
SIZE = 500_000


@pytest.fixture(scope="module")
def lab(lab_factory):
    return lab_factory(["a11", "a12", "b13"], poor=True)


def send(lab, source, target, address, size=SIZE, timeout=60):
    """Returns the seconds until all bytes have arrived."""
    with lab.call(lambda: socket.create_server(("", 7000)), target) as server, ThreadPoolExecutor() as pool:
        began = time.monotonic()
        with lab.call(lambda: socket.create_connection((address, 7000), timeout), source) as sender:
            sending = pool.submit(sender.sendall, bytes(size))
            with server.accept()[0] as receiver:
                receiver.settimeout(timeout)
                while size:
                    size -= len(receiver.recv(1 << 20))
            sending.result()
        return time.monotonic() - began


@pytest.mark.parametrize(("target", "kind"), [("b13", "hosts"), ("a12", "hosts"), ("cli", "outside")])
def test_public_traffic_is_slow_and_counted(lab, target, kind):
    before = lab.network.sent("a11")
    assert send(lab, "a11", target, CLIENT_ADDRESS if target == "cli" else lab[target].public) > 1.8
    after = lab.network.sent("a11")
    assert SIZE < getattr(after, kind) - getattr(before, kind) <= sum(after) - sum(before) < 1.3 * SIZE


def test_other_traffic_has_no_limit(lab):
    """With the limit, each would take 200 s, and time out."""
    send(lab, "cli", "a11", lab["a11"].public, 100 * SIZE)
    send(lab, "a11", "a12", lab["a12"].private, 100 * SIZE)
    assert lab.network.sent("a11").private > 100 * SIZE
    with lab.network.unlimited():
        send(lab, "a11", "a12", lab["a12"].public, 100 * SIZE)
    assert send(lab, "a11", "a12", lab["a12"].public) > 1.8


def test_a_cut_between_the_clouds_leaves_the_operator_connected(lab):
    lab.network.cut_clouds()
    for source, target in [("cli", "a11"), ("cli", "b13"), ("a11", "a12")]:
        send(lab, source, target, lab[target].public, 1)
    with pytest.raises(TimeoutError):
        send(lab, "a11", "b13", lab["b13"].public, 1, timeout=1)
    lab.network.heal_clouds()
    assert send(lab, "a11", "b13", lab["b13"].public, 1) > 0.03


def test_link_and_disk_are_slow_after_a_power_cut(lab):
    lab.power_cut("a12")
    lab.power_on("a12")
    assert send(lab, "a12", "cli", CLIENT_ADDRESS) > 1.8
    # As a service, because `lab.exec` stays outside of the host's control groups.
    (lab.root_of("a12") / "srv/fsync.sh").write_text("""
until ((took > 700000)); do
    sleep 0.1
    began=${EPOCHREALTIME/./}
    echo line >>/srv/log; sync -d /srv/log
    took=$((${EPOCHREALTIME/./} - began))
    echo $took
done
""")
    times = lab.exec("a12", "systemd-run -q --pipe bash /srv/fsync.sh", timeout=300).stdout.split()
    print("the last times of fsync, in microseconds:", times[-5:])


def test_ballast_makes_a_sync_slow_and_the_stopwatch_waits_for_it(fresh_lab):
    lab = fresh_lab(["a11", "a12"], layers=["redis"], poor=True)
    lab.network.limit_private_too()
    options = "--port 7000 --dir /srv --protected-mode no --appendonly yes --repl-diskless-sync-delay 0"
    for host in lab.hosts:
        lab.exec(host, f"systemd-run redis-server {options}")
    primary, replica = ((host.public, 7000) for host in lab.hosts.values())
    with lab.inside():
        assert within(60, lambda: info(primary, Login()) and info(replica, Login()))
        ballast.load(lab, [primary], Login(), megabytes=3)
        assert int(info(primary, Login(), 30)["aof_base_size"]) > 3e6
        stopwatch, began = Stopwatch(lab), time.monotonic()
        ask(replica, Login(), "REPLICAOF", lab["a11"].private, 7000)
        while info(replica, Login()).get("master_link_status") != "up":
            assert stopwatch.seconds() < 60
            time.sleep(0.5)
    assert time.monotonic() - began > max(11, stopwatch.seconds() + 4)


def test_a_slow_disk_does_not_use_up_the_memory(fresh_lab):
    """The disk's image is in this machine's memory, and the file is larger than the host's."""
    lab = fresh_lab(["a11"], poor=True, memory=QUARTER_GB)
    lab.exec("a11", "systemd-run -q --wait dd if=/dev/zero of=/srv/file bs=1M count=200 conv=fsync")
    assert lab.oom_kills("a11") == 0
    began = time.monotonic()
    lab.exec("a11", "systemd-run -q --wait dd if=/dev/zero of=/srv/file bs=1M count=60 oflag=direct")
    assert time.monotonic() - began > 2.5
    assert lab.exec("a11", "cat /sys/fs/cgroup/cgroup.controllers").stdout.split() == []


def test_a_lab_that_is_killed_during_a_stall_leaves_nothing(fresh_lab):
    lab = fresh_lab(["a11"], poor=True)
    device = lab.root_of("a11").parent.stat().st_dev
    # This number changes when the loop device is detached. Another lab may take the device itself at once.
    sequence = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/diskseq")
    attached = sequence.read_text()
    assert leftovers(lab.directory.name)
    with ThreadPoolExecutor() as pool:
        pool.submit(lab.disk.stall, "a11")
        time.sleep(0.3)
        os.kill(lab.keeper_pid, signal.SIGKILL)
    lab.close()
    deadline = time.monotonic() + 60
    while leftovers(lab.directory.name) or sequence.read_text() == attached:
        assert time.monotonic() < deadline
        time.sleep(0.1)
