"""Kept copies from real servers' files: the notices, and ``redkeep kept`` in every mode."""

from __future__ import annotations

import itertools
import os
import re
import shutil
import subprocess
import time
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.cli import delete_removed_data
from tests.live.servers import available, running, until
from tests.live.site import Site

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]

NAMES = (f"20260301-0215{second:02}" for second in itertools.count())
#: No primary has its commands since the times that ``keep`` records.
NAMED = ("--keys", "*")


@contextmanager
def deployed(site, settings):
    site.write(settings)
    try:
        site.apply()
        yield site
    finally:
        site.destroy()


@pytest.fixture(params=available()[-1:], ids=str, scope="module")
def binary(request):
    return request.param


@pytest.fixture(scope="module")
def standalone(binary, tmp_path_factory):
    with deployed(
        Site(tmp_path_factory.mktemp("one"), "standalone", 1, engine=binary), "replicas: 0\n"
    ) as site:
        yield site


@pytest.fixture
def site(standalone):
    yield standalone
    standalone.admin(standalone.port).flushall()
    for folder in data_folder(standalone, standalone.port).glob("kept/[0-9]*"):
        shutil.rmtree(folder)


def data_folder(site, port):
    return Path(site.admin(port).config_get("dir")["dir"])


def keep(site, tmp_path, fill=None, *, port=0, name="", aof=True, record="reason=former-primary\n"):
    """Makes a kept copy of the files of a server that ``fill`` wrote to. Returns its ID and its folder."""
    port, name = port or site.port, name or next(NAMES)
    data = data_folder(site, port)
    folder = data / "kept" / name
    folder.mkdir(parents=True)
    if fill:
        settings = "appendonly yes\nappendfsync always\n" if aof else ""
        with running(site.engine, tmp_path / f"{port}-{name}", settings) as old:
            fill(old.client())
            if not aof:
                old.client().save()
            if (old.folder / "dump.rdb").exists():
                shutil.copy2(old.folder / "dump.rdb", folder)
            if aof:
                shutil.copytree(old.folder / "appendonlydir", folder / "appendonlydir")
    times = f"from=1772331300\nuntil=1772331345\nkept=1772331345\nexpires={int(time.time()) + 86400}\n"
    (folder / "record").write_text(f"format=1\n{times}files={'kept' if fill else 'none'}\n{record}")
    for path in (folder.parent, folder, *folder.rglob("*")):
        os.chown(path, data.stat().st_uid, data.stat().st_gid)
    return f"local:{port}/{name}", folder


def contents(folder):
    """Without the file in which the minute timer counts the copy's age."""
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file() and path.name != "age"}


def orders(client):
    for number in range(100):
        client.set(f"order:{number}", f"paid {number}")


def names(entries):
    return [entry["key"] for entry in entries]


def test_status_check_and_log_report_a_copy_until_it_is_dismissed(site, tmp_path):
    assert "No host has a record" in site.run("kept").ok().stdout
    copy_id, folder = keep(site, tmp_path, orders)
    for command in ("status", "check", "log", "kept"):
        result = site.run(command).ok()
        assert re.search(r"between 2026-\S+ \S+:00 and \S+:45 UTC\S* may be missing", result.text)
        assert f"local:{folder}" in result.stdout
        assert f"redkeep kept show {copy_id}\n" in result.stdout
        assert all(
            len(line) <= 80
            for line in result.stdout.splitlines()
            if "kept" not in line and command != "check"
        )
    assert "writes-may-be-missing" in site.run("check", "--json").stdout
    status = site.run("status", "--json").ok().json
    (copy,) = status["kept"]
    assert (status["state"], copy["host"], copy["path"]) == ("ok", "local", str(folder))
    assert (copy["from"], copy["until"]) == ("2026-03-01T02:15:00+00:00", "2026-03-01T02:15:45+00:00")
    assert (
        site.run("kept", "--json").ok().json["copies"]
        == site.run("log", "--json").ok().json["kept"]
        == [copy]
    )

    site.run("kept", "dismiss", copy_id).error(4, "--yes")
    assert (folder / "appendonlydir").exists()
    site.run("kept", "dismiss", copy_id, "--yes").ok()
    assert sorted(path.name for path in folder.iterdir()) == ["record", "seen"]
    assert site.run("status", "--json").ok().json["kept"] == []
    assert "writes-may-be-missing" not in site.run("check", "--json").stdout
    assert "dismissed" in site.run("kept", "show", copy_id).ok().stdout


@pytest.mark.quick("valkey*-aof")
@pytest.mark.parametrize("aof", [True, False], ids=["aof", "rdb"])
def test_restore_writes_missing_keys_and_overwrites_only_when_asked(site, binary, tmp_path, aof):
    def fill(client):
        orders(client)
        client.set("session", "x", ex=100_000)
        client.set(b"\xff\x1b[2J", "binary")
        client.rpush("queue", *range(100_000))
        client.hset("cart", "a", 1)
        client.move("cart", 5)

    live = site.admin(site.port)
    orders(live)
    live.delete("order:7")
    live.mset({"order:8": "refunded", "new": 1})
    copy_id, folder = keep(site, tmp_path, fill, aof=aof)
    files = contents(folder)
    (shown,) = site.run("kept", "show", copy_id, "--json").ok().json["copies"]
    assert names(shown["only_in_copy"]) == ["order:7", "queue", "session", "\\xff\x1b[2J", "cart"]
    assert (names(shown["other_value"]), shown["keys"], shown["not_read"]) == (["order:8"], 104, [])
    text = site.run("kept", "show", "--all").ok().stdout
    assert "cart  (database 5)" in text
    assert "\x1b" not in text

    site.run("kept", "restore", copy_id, *NAMED).error(4, "--yes")
    site.run("kept", "restore", copy_id, "--keys", "order:*", "--yes").ok()
    assert (live.get("order:7"), live.exists("queue")) == ("paid 7", 0)
    (done,) = site.run("kept", "restore", copy_id, *NAMED, "--yes", "--json").ok().json["copies"]
    assert (done["restored"], done["replaced"], live.get("order:8")) == (4, 0, "refunded")
    assert (live.llen("queue"), live.info("keyspace")["db5"]["keys"]) == (100_000, 1)
    assert 0 < live.ttl("session") <= 100_000

    (done,) = site.run("kept", "restore", copy_id, "--replace", "--yes", "--json").ok().json["copies"]
    assert (done["restored"], done["replaced"], live.mget("order:8", "new")) == (0, 1, ["paid 8", "1"])
    assert b"refunded" in Path(done["saved_to"]).read_bytes()
    assert contents(folder) == files
    assert not list(site.run.folder.glob(".redkeep/*/kept-*"))


@pytest.mark.parametrize(
    ("damage", "readable", "said"),
    [
        (lambda aof: aof[: aof.index(b"order:50") + 3], range(50), "cut off"),
        (lambda aof: aof + bytes(8192), range(100), "8,192 damaged bytes"),
        (lambda aof: aof.replace(b"*3\r\n$3\r\nSET\r\n$8\r\norder:50\r\n$7\r\npaid 50\r\n", bytes(40)),
         [*range(50), *range(51, 100)], "40 damaged bytes"),
    ],
    ids=["cut off", "zeros at the end", "zeros in the middle"],
)  # fmt: skip
def test_damaged_append_only_file_gives_all_that_can_be_read(site, tmp_path, damage, readable, said):
    copy_id, folder = keep(site, tmp_path, orders)
    (increment,) = folder.glob("appendonlydir/*.incr.aof")
    increment.write_bytes(damage(increment.read_bytes()))
    files = contents(folder)
    assert said in site.run("kept", "restore", copy_id, *NAMED, "--yes").ok().text
    assert set(site.admin(site.port).keys("order:*")) == {f"order:{number}" for number in readable}
    assert contents(folder) == files


def test_snapshot_adds_keys_only_if_the_append_only_file_is_damaged(site, tmp_path):
    def fill(client):
        orders(client)
        client.save()
        client.delete("order:99")

    copy_id, folder = keep(site, tmp_path, fill)
    assert site.run("kept", "show", copy_id, "--json").ok().json["copies"][0]["keys"] == 99
    (increment,) = folder.glob("appendonlydir/*.incr.aof")
    os.truncate(increment, increment.read_bytes().index(b"order:50"))
    next(folder.glob("appendonlydir/*.manifest")).write_bytes(bytes(80))
    (shown,) = site.run("kept", "show", copy_id, "--json").ok().json["copies"]
    assert (shown["keys"], shown["not_read"][-1]) == (
        100,
        "50 more keys were read from the snapshot dump.rdb",
    )


def test_damaged_snapshot_gives_the_keys_before_the_damage(site, tmp_path):
    copy_id, folder = keep(site, tmp_path, orders, aof=False)
    os.truncate(folder / "dump.rdb", 1000)
    (shown,) = site.run("kept", "show", copy_id, "--json").ok().json["copies"]
    assert 0 < shown["keys"] < 100
    assert "dump.rdb is damaged" in shown["not_read"][0]
    (folder / "dump.rdb").write_bytes(bytes(1000))
    site.run("kept", "show", copy_id).error(1, "no key can be read", str(folder))


def test_restore_evicts_no_key(site, tmp_path):
    copy_id, _ = keep(site, tmp_path, lambda c: c.mset({f"big:{i}": os.urandom(100_000) for i in range(40)}))
    live = site.admin(site.port)
    orders(live)
    before = live.config_get("maxmemory") | live.config_get("maxmemory-policy")
    live.config_set("maxmemory", live.info()["used_memory"] + 2_000_000, "maxmemory-policy", "allkeys-lru")
    try:
        site.run("kept", "restore", copy_id, *NAMED, "--yes").error(
            4, "below maxmemory; nothing was changed", "--keys"
        )
        site.run("kept", "restore", copy_id, "--keys", "big:1", "--yes").ok()
        assert (len(live.keys("order:*")), live.keys("big:*")) == (100, ["big:1"])
    finally:
        live.config_set(*itertools.chain(*before.items()))


def test_records_without_files_and_wrong_arguments(site, tmp_path):
    copy_id, _ = keep(site, tmp_path, record="reason=rollback\n")
    assert (
        "This server has no file with these writes"
        in site.run("kept", "restore", copy_id, *NAMED, "--yes").ok().text
    )
    assert f"redkeep kept dismiss {copy_id}" in site.run("status").ok().text
    site.run("kept", "dismiss").error(2, "--all")
    site.run("kept", "dismiss", "../..", "--yes").error(2, "no kept copy", "redkeep kept list")
    site.run("kept", "restore", "--all", "--replace").error(2, "one ID")
    newer, folder = keep(site, tmp_path, orders, record="format=2\n")
    site.run("kept", "dismiss", newer, "--yes").error(4, "upgrade Redkeep")
    assert (folder / "appendonlydir").exists()
    site.run("kept", "dismiss", copy_id.rpartition("/")[2]).ok()


def test_cluster_keys_go_to_the_owners_of_their_slots(binary, tmp_path):
    with deployed(Site(tmp_path, "cluster", 3, engine=binary), "shards: 3\nreplicas: 0\n") as site:
        name = next(NAMES)
        keep(site, tmp_path, orders, name=name)
        keep(site, tmp_path, lambda client: client.sadd("tags", "a"), name=name, port=site.port + 1)
        site.run("kept", "show", name).error(2, f"local:{site.port + 1}/{name}")
        assert "redkeep kept show --all" in site.run("status").ok().text
        site.run("kept", "restore", "--all", *NAMED, "--yes").ok()
        with site.client() as client:
            assert [client.get(f"order:{n}") for n in range(100)] == [b"paid %d" % n for n in range(100)]
            assert client.smembers("tags") == {b"a"}


@pytest.mark.parametrize("persistence", ["none", "rdb+aof"])
def test_apply_keeps_the_writes_of_a_second_primary(binary, tmp_path, persistence):
    site = Site(tmp_path, "standalone", 3, engine=binary)
    with deployed(site, f"replicas: 2\npersistence: {persistence}\naccept_risk: true\n"):
        first, second = site.admin(site.port), site.admin(site.port + 2)
        orders(first)
        assert first.wait(2, 30_000) == 2
        time.sleep(2)  # the clocks' tolerance: the primary's file must begin that long before the write
        second.replicaof("NO", "ONE")
        second.set("only-here", "paid")
        applied = site.run("apply", "--yes").ok()
        assert second.get("only-here") is None
        (copy,) = site.run("kept", "--json").ok().json["copies"]
        assert f"redkeep kept show {copy['id']}" in " ".join((applied.stdout + applied.stderr).split())
        named = NAMED if persistence == "none" else ()
        site.run("kept", "restore", copy["id"], *named, "--yes").ok()
        assert first.get("only-here") == "paid"


def test_removal_of_a_node_moves_its_copy_aside_and_says_so(binary, tmp_path):
    site = Site(tmp_path, "standalone", 2, engine=binary)
    settings = "persistence: none\naccept_risk: true\n"
    try:
        with deployed(site, f"replicas: 1\n{settings}"):
            _, folder = keep(site, tmp_path, orders, port=site.port + 1)
            files = sorted(contents(folder).values())
            site.write(f"replicas: 0\n{settings}")
            applied = site.run("apply", "--yes").ok()
            said = " ".join((applied.stdout + applied.stderr).split())
            moved = re.search(r"may be missing.* in (\S+/data/kept)", said)
            assert moved, applied.transcript
            assert sorted(contents(Path(moved[1], folder.name)).values()) == files
    finally:
        delete_removed_data(site.name)


def test_a_copy_from_before_a_missed_restore_gives_no_notice_and_blocks_no_other(site, tmp_path):
    replaced, _ = keep(site, tmp_path, orders, record="reason=replica\n")
    later = "reason=former-primary\nfrom=1772331500\nuntil=1772331600\n"
    lost, _ = keep(site, tmp_path, lambda client: client.set("lost", 1), record=later)
    marks = data_folder(site, site.port).parents[1] / "outdated"
    marks.mkdir()
    try:
        (marks / "replaced-local").write_text("1772331400\n")
        for command in ("status", "log"):
            assert [copy["id"] for copy in site.run(command, "--json").json["kept"]] == [lost]
        assert replaced in site.run("kept").ok().stdout
        site.run("kept", "restore", replaced, "--yes").error(4, "before a restore")
        assert "before a restore" in site.run("kept", "restore", "--all", *NAMED, "--yes").ok().text
        assert site.admin(site.port).keys() == ["lost"]
    finally:
        shutil.rmtree(marks)


def test_the_keys_of_a_foreign_server_are_not_offered_for_a_restore(tmp_path):
    binary = available()[-1]
    with (
        deployed(
            Site(tmp_path, "standalone", 2, engine=binary), "replicas: 1\npersistence: rdb+aof\n"
        ) as site,
        running(binary, tmp_path / "foreign", "repl-diskless-sync-delay 0\n") as foreign,
    ):
        replica, data = site.admin(site.port + 1), data_folder(site, site.port + 1)
        site.client().set("own", 1)
        foreign.client().set("theirs", 1)
        login = replica.config_get("masteruser", "masterauth")
        foreign.client().acl_setuser(login["masteruser"], enabled=True, nopass=True, commands=["+@all"])

        def look_at(key):
            until(lambda: replica.exists(key) and replica.info()["master_link_status"] == "up")
            until(
                lambda: (
                    not replica.info()["aof_rewrite_in_progress"] + replica.info()["aof_rewrite_scheduled"]
                )
            )
            subprocess.run([data.parents[1] / "bin/keep", data.parent], check=True)

        look_at("own")
        replica.replicaof("127.0.0.1", foreign.port)
        look_at("theirs")
        replica.replicaof("127.0.0.1", site.port)
        look_at("own")
        own, theirs = site.run("status", "--json").json["kept"]
        assert (own["foreign"], theirs["foreign"]) == (None, f"127.0.0.1:{foreign.port}")
        shown = site.run("kept", "show", theirs["id"]).ok().text
        assert ("outside this deployment" in shown, "kept restore" in shown) == (True, False)
        site.run("kept", "restore", theirs["id"], "--yes").error(4, "outside this deployment", "--keys")
        site.run("kept", "restore", "--all", "--yes").ok()
        assert site.client().keys() == [b"own"]
        site.run("kept", "restore", theirs["id"], "--keys", "theirs", "--yes").ok()
        assert site.client().exists("theirs")
