"""One deployment meets a full disk, a torn transaction, a kill during an fsync and the loss of most hosts."""

import os
import signal
import subprocess
import time
from contextlib import suppress
from pathlib import Path

import pytest

from tests.lab.endpoint.test_endpoint_without_majority import SERVERS, follow_advice
from tests.lab.site import Site, eventually
from tests.lab.workloads.application import HOST, HostWriter, one_address, write_file
from tests.live.backup.test_aof_off import is_offered
from tests.live.everykind.engines import this_second
from tests.live.servers import until
from tests.looks import look_in_lab

pytestmark = pytest.mark.timeout(2400)

FILE = """\
mode: sentinel
replicas: 2
persistence: rdb+aof
engine: {source: bundled}
accept_risk: [lost-writes]
backup: {to: /mnt/backups, every: 1d}"""
BASE = "var/lib/redkeep/shop"


class Confirmed:
    """A client for ``Writer``. Each write is a transaction, and counts once all connected replicas have it."""

    def __init__(self, password):
        self.client = one_address(password)
        self.mget, self.close = self.client.mget, self.client.close

    def set(self, key, value, ex):
        replicas = self.client.info("replication")["connected_slaves"]
        self.client.pipeline().incr("left").set(key, value).incr("right").execute()
        assert self.client.wait(replicas, 2000) >= replicas


def commands_of(site, host):
    return max(
        site.lab.root_of(host).glob(f"{BASE}/6379/data/appendonlydir/*.incr.aof"), key=os.path.getmtime
    )


def full_disk(site, host, writer):
    first = commands_of(site, host)
    site.run("cli", f"{host}:6379", "BGREWRITEAOF").ok()
    until(lambda: not first.exists())
    writer.wait_for_writes(5)
    file = commands_of(site, host)
    site.lab.disk.fill_system(host)
    until(lambda: "MISCONF" in str(writer.errors))
    site.lab.disk.free_system(host)
    writer.wait_for_writes(5)
    assert site.status()["state"] != "ok" or not file.exists()
    until(lambda: not file.exists(), seconds=60, what="the host's rewrite")


def torn_transaction(site, host, writer):
    site.lab.power_cut(host)
    file = commands_of(site, host)
    os.truncate(file, file.read_bytes().rindex(b"right"))
    site.lab.power_on(host)
    until(lambda: list(site.lab.root_of(host).glob(f"{BASE}/6379/data/kept/cut/*")), what="the cut bytes")


def kill_during_fsync(site, host, writer):
    for comm in Path("/proc").glob("[0-9]*/task/*/comm"):
        with suppress(OSError):
            is_there = (comm.parent / "ns/net").samefile(site.lab.network_of(host))
            if is_there and comm.read_text() == "bio_aof\n" and (comm.parent / "cwd/node.conf").exists():
                pid, thread = int(comm.parts[2]), comm.parts[4]

    def is_held_back():
        os.kill(pid, signal.SIGSTOP)
        key = writer.key("a", writer.acknowledged["a"][-1]).encode()
        return key not in commands_of(site, host).read_bytes() or os.kill(pid, signal.SIGCONT)

    delay = ["-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_enter=100s"]
    with subprocess.Popen(["strace", "-qq", "-o", "/dev/null", *delay, "-p", thread]) as tracer:
        try:
            until(is_held_back)
        finally:
            os.kill(pid, signal.SIGKILL)
            tracer.kill()


def most_hosts_off(site, host, writer):
    survivor, other = (each for each in SERVERS if each != host)
    for each in (host, other):
        site.lab.power_cut(each)
    follow_advice(site, survivor)
    writer.wait_for_writes(5)
    for each in (host, other):
        site.lab.power_on(each)


def test_no_confirmed_write_is_lost_and_a_second_after_each_is_restored(fresh_lab, tmp_path):
    site = Site.at(fresh_lab([*SERVERS, HOST], shared="/mnt/backups"), tmp_path)
    write_file(site, FILE, SERVERS)
    site.apply()
    password = site.run("url", "--reveal", "--json").ok().json["password"]

    def all_keys():
        with site.lab.inside(HOST), one_address(password) as client:
            keys = ["left", "right", *client.scan_iter("redkeep:test:*", count=1000)]
            return dict(zip(keys, client.mget(keys), strict=True))

    seconds = {}
    for fault in (full_disk, torn_transaction, kill_during_fsync, most_hosts_off):
        with HostWriter(site, lambda: Confirmed(password)) as writer:
            fault(site, site.primaries()[0]["host"], writer)
            site.wait_ok()
            writer.wait_for_writes(20)
        assert writer.lost() == [], fault.__name__
        this_second()  # a replica stamps the last write a moment later
        second, keys = this_second(), all_keys()
        assert keys["left"] == keys["right"], fault.__name__
        seconds[second], deadline = keys, time.monotonic() + 400
        while not is_offered(site, second):
            assert time.monotonic() < deadline, fault.__name__
            look_in_lab(site.lab, site.lab.hosts, "shop", "backup-writes")
    for second, keys in seconds.items():
        site.run("restore", "--at", second, "--yes").ok()
        assert eventually(all_keys) == keys, second
