"""Small hosts with the file of ``init``, filled to maxmemory: everything works, and no process is killed for memory."""

import contextlib
import itertools
import os
import random
import re
import threading
import time
from functools import partial

import pytest
import redis

from tests.lab.backup.test_backup_lab import BACKUP, CREDENTIALS, s3_server
from tests.lab.machines.hardware import ONE_GB
from tests.lab.site import Site, eventually

pytestmark = pytest.mark.timeout(2400)

#: Writes small random values, until the server refuses the script.
FILL = "for i = 0, 1999 do redis.call('SET', KEYS[1] .. ARGV[1] + i, ARGV[2]:sub(i * 100 + 1, i * 100 + 100)) end"
SCRIPT = "/var/lib/redkeep/shop/bin/backup"


def fill(client, tags):
    counts = dict.fromkeys(tags, 0)
    for tag in tags:
        with contextlib.suppress(redis.exceptions.OutOfMemoryError):
            while True:
                client.eval(FILL, 1, tag, counts[tag], os.urandom(200_000))
                counts[tag] += 2000
    return counts


@contextlib.contextmanager
def writing(site, counts):
    """Changes keys all over the memory, so that a fork has to copy it. A full server still accepts EXPIRE."""
    stop, written = threading.Event(), []
    touch = "for _, n in ipairs(ARGV) do redis.call('EXPIRE', KEYS[1] .. n, 9999); redis.call('PERSIST', KEYS[1] .. n) end"

    def write():
        with site.lab.inside("cli"):
            client = eventually(site.client)
            while not stop.wait(0.1):
                tag = random.choice(list(counts))
                with contextlib.suppress(redis.RedisError, redis.exceptions.RedisClusterException):
                    written.append(client.eval(touch, 1, tag, *random.sample(range(counts[tag]), 300)))

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    assert written


def restore_on_the_hosts(site, *words):
    result = site.run("restore", *words, "--yes", "--json").ok()
    assert not re.search("this computer(,| instead)", " ".join(result.stderr.split())), result.transcript
    assert result.json["loaded_files"], result.transcript
    return result.json


@pytest.mark.safety("standalone-*-False")
@pytest.mark.parametrize(
    ("mode", "memory", "whole"),
    [
        ("standalone", 530 << 20, False),
        ("cluster", ONE_GB, True),
    ],
)
def test_a_full_host_is_backed_up_and_restored(fresh_lab, tmp_path, mode, memory, whole):
    names = ["a11"] if mode == "standalone" else ["a11", "a12", "a13"]
    lab = fresh_lab(names, layers=["redis"], memory=memory)
    site = Site.at(lab, tmp_path)
    site.run.environment, site.run.timeout = {**site.run.environment, **CREDENTIALS}, 900
    hosts = [word for name in names for word in ("--host", f"{name}={lab[name].ssh}")]
    site.run("init", "--mode", mode, "--name", "shop", "--port", "7000", "--clients", "public", *hosts).ok()
    text = site.run.file.read_text()
    assert "maxmemory: auto" in text
    text += f"accept_risk: true\n{BACKUP}\n" + "sentinel_port: 26380\n" * (mode == "sentinel")
    site.run.write(text + "engine: {flavor: redis, source: package}\n")
    tags = ["{a}", "{b}", "{c}"] if mode == "cluster" else ["{a}"]

    def has(key):
        return eventually(lambda: client.exists(key))

    with s3_server(lab, tmp_path), lab.inside("cli"):
        site.apply()
        site.access()["common"]["socket_timeout"] = 30
        client = eventually(site.client)
        counts = fill(client, tags)
        servers = [site.admin(n["name"]) for n in site.status()["nodes"] if n["role"] != "sentinel"]
        with writing(site, counts):
            backup = site.run("backup", "now", "--json").ok().json
            assert backup["keys"] == sum(counts.values())
            assert mode == "cluster" or backup["verified_by"] == "checker"
            for server in servers:
                eventually(server.bgrewriteaof)
            while any(server.info()["aof_rewrite_in_progress"] for server in servers):
                time.sleep(0.5)
            assert {server.info()["aof_last_bgrewrite_status"] for server in servers} == {"ok"}
            if whole:
                site.run("keys", "--all").ok()
            for name in names * 2:
                eventually(
                    partial(lab.exec, name, f"systemd-run -q --wait {SCRIPT} writes", timeout=600), 600
                )
            client.delete("{a}1")
            time.sleep(2)
            second = time.strftime("%FT%TZ", time.gmtime(time.time() - 1))
            client.delete("{a}2")

            # Each restore also gives each replica a full sync.
            assert restore_on_the_hosts(site, "--at", second)["keys"] == backup["keys"] - 1
            assert (has("{a}1"), has("{a}2")) == (0, 1)
            # A scheduled backup follows each restore. While it lists the store, the smallest host has no memory for
            # the next restore's safety backup, which then goes to this computer.
            for name in names:
                lab.exec(name, "systemctl start redkeep-shop-backup.service", check=False, timeout=600)
            if whole:
                site.run.write(text + "engine: {flavor: valkey, source: bundled, version: '9.0'}\n")
                site.apply()
            restored = restore_on_the_hosts(site, backup["id"])
            assert (restored["keys"], has("{a}1")) == (backup["keys"], 1)
        assert (
            site.run("backup", "verify", restored["kept"], "--json").ok().json["keys"] == backup["keys"] - 1
        )
    assert not any(map(lab.oom_kills, lab.hosts))


def test_a_full_server_grows_into_a_cluster_on_the_same_hosts(fresh_lab, tmp_path):
    lab = fresh_lab(["a11", "a12", "a13"], layers=["redis"], memory=530 << 20)
    site = Site.at(lab, tmp_path)
    text = "port: 7000\nclients: public\ntls: false\naccept_risk: true\nmaxmemory: auto\n"
    text += "engine: {flavor: redis, source: package}\n"
    site.write(text + "mode: sentinel\nsentinel_port: 26380")
    with lab.inside("cli"):
        site.apply()
        with eventually(site.client) as client, contextlib.suppress(redis.exceptions.OutOfMemoryError):
            before = client.info()["maxmemory"]
            for keys in itertools.count():
                client.setrange(keys, 20_000, "x")
        site.write(text + "mode: cluster")
        assert "once the keys of every shard fit" in str(site.run("plan", "--json").ok().json)
        site.run("apply", "--yes", "--applications-ready").ok()
        primaries = [site.admin(node["name"]) for node in site.primaries()]
        assert sum(server.dbsize() for server in primaries) == keys
        assert {server.info()["maxmemory"] for server in primaries} == {before // 2}
        assert site.run("plan", "--json").ok().json["steps"] == []
    assert not any(map(lab.oom_kills, lab.hosts))
