"""Servers that start without the data on their disk: https://github.com/redis/redis/issues/12762"""

from __future__ import annotations

import shutil
from contextlib import contextmanager

import pytest

from tests.live.doctor.diagnosis import doctor
from tests.live.doctor.fixes import commands, run_lines
from tests.live.everykind.engines import REDIS, REDIS_6_2, VALKEY
from tests.live.servers import running, until

pytestmark = pytest.mark.safety

RULE = "data-not-loaded"
RDB, AOF = "save 3600 1\n", "appendonly yes\n"
KEYS = {f"key:{number}": "1" for number in range(200)}


@contextmanager
def started(build, folder, config):
    with running(build.binary, folder, config) as server:
        until(server.client().ping)
        yield server


def fill(build, folder, config):
    with started(build, folder, config) as server:
        server.client().mset(KEYS)


def rewrite(client):
    client.bgrewriteaof()
    until(lambda: not client.info("persistence")["aof_rewrite_in_progress"])


@pytest.mark.parametrize(("before", "after"), [(RDB, RDB + AOF), (AOF, RDB)], ids=["aof-on", "aof-off"])
def test_the_advice_brings_the_keys_back(tmp_path, before, after):
    fill(VALKEY, tmp_path / "data", before)
    with started(VALKEY, tmp_path / "data", after) as server:
        server.client().set("new", "2")
        server.client().config_set("requirepass", "secret")
        client = server.client(password="secret")
        first = doctor(server, password="secret").findings[0]
        assert (first.rule, first.severity) == ("data-not-loaded", "error")
        keep, *load = commands(first)
        run_lines([keep])
        client.save()
        run_lines([f"cd {tmp_path}", *load], auth="secret")
        assert (client.dbsize(), client.mget("new", "key:1")) == (201, ["2", "1"])
        if before == AOF:
            (tmp_path / "data/appendonlydir").rename(tmp_path / "aside")
        assert not doctor(server, password="secret").of("data-not-loaded")


CHANGES = {
    "aof-on-6.2": (REDIS_6_2, RDB, RDB + AOF, "dump.rdb"),
    "aof-off-6.2": (REDIS_6_2, AOF, RDB, "appendonly.aof"),
    "dbfilename": (VALKEY, RDB, RDB + "dbfilename new.rdb\n", "dump.rdb"),
    "appendfilename": (VALKEY, AOF, AOF + "appendfilename new.aof\n", "appendonly.aof"),
    "appenddirname": (VALKEY, AOF, AOF + "appenddirname new\n", "appendonlydir"),
    "restarted-twice": (VALKEY, RDB, AOF, "dump.rdb"),
    "rewritten": (VALKEY, RDB, AOF, "dump.rdb"),
    "outdated-aof": (VALKEY, RDB, AOF, "dump.rdb"),
    "outdated-snapshot": (VALKEY, AOF, RDB, "appendonly.aof"),
}


@pytest.mark.parametrize("case", CHANGES)
def test_check_says_it_first(tmp_path, case):
    build, before, after, file = CHANGES[case]
    if case.startswith("outdated"):
        with started(build, tmp_path, after) as server:
            server.client().set("early", "1")
            if after == AOF:
                rewrite(server.client())
    fill(build, tmp_path, before)
    if case == "restarted-twice":
        with started(build, tmp_path, after) as server:
            server.client().set("between", "1")
    with started(build, tmp_path, after) as server:
        server.client().set("new", "1")
        if case == "dbfilename":
            server.client().save()
        if case == "rewritten":
            rewrite(server.client())
        first = doctor(server).findings[0]
        assert (first.rule, first.severity) == (RULE, "error")
        assert file in first.evidence


@pytest.mark.parametrize(
    ("build", "rewritten"), [(VALKEY, False), (VALKEY, True), (REDIS, False), (REDIS_6_2, False)], ids=str
)
def test_deleted_and_expired_keys_in_an_old_snapshot_are_no_finding(tmp_path, build, rewritten):
    with started(build, tmp_path, AOF) as server:
        client = server.client()
        client.mset(KEYS | {"short": "1"})
        client.save()
        client.pexpire("short", 1)
        client.delete(*KEYS)
        until(lambda: not client.dbsize())
        if rewritten:
            rewrite(client)
    with started(build, tmp_path, AOF) as server:
        assert not doctor(server).of(RULE)


def test_leftovers_copies_and_the_files_of_a_neighbour_are_no_finding(tmp_path):
    fill(VALKEY, tmp_path, RDB + AOF)
    shutil.copy(tmp_path / "dump.rdb", tmp_path / "backup.rdb")
    with started(VALKEY, tmp_path, RDB) as server:
        server.client().delete(*KEYS)
        assert not doctor(server).of(RULE)
        with started(VALKEY, tmp_path / "other", f"dir {tmp_path}\ndbfilename other.rdb\n") as other:
            assert not doctor(other).of(RULE)
