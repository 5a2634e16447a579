"""``rescue redis`` recovers a clean file from intact, truncated, damaged and flushed files of real servers."""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path
from typing import Any

import pytest

from tests.cli import Redkeep
from tests.live.servers import running
from tests.rescue import olddisk
from tests.rescue.olddisk import command
from tests.rescue.redisfill import CRON, contents, fill, rewrite_aof, saved_rdb
from tests.rescue.redisruns import read_result, redis_7_0, rescue, rescue_json, serve_result, valkey

pytestmark = pytest.mark.live


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, dict[bytes, Any], dict[bytes, Any]]:
    """A Redis 7.0 folder (RDB and append-only files with all data types), and the contents of databases 0 and 2."""
    folder = tmp_path_factory.mktemp("old") / "data"
    config = "appendonly yes\nappendfsync always\naof-timestamp-enabled yes\n"
    with running(redis_7_0(), folder, config) as server:
        client = server.client()
        fill(client)
        client.execute_command(
            "FUNCTION", "LOAD", "#!lua name=mine\nredis.register_function('f', function() return 1 end)"
        )
        rewrite_aof(client)
        server.client(db=2).set("elsewhere", "two")
        client.set("after", "the rewrite")
        client.pexpireat("after", 4102444800000)
        expected = contents(server), contents(server, 2)
        saved_rdb(server)
    return folder, *expected


def test_single_rdb_file_is_recovered(
    old: tuple[Path, dict[bytes, Any], dict[bytes, Any]], run: Redkeep, tmp_path: Path
) -> None:
    before = (old[0] / "dump.rdb").read_bytes()
    document = rescue_json(run, old[0] / "dump.rdb", "--work", "work")
    assert document["complete"]
    assert document["contents"]["keys"] == len(old[1]) + 1
    assert document["contents"]["databases"]["2"] == {"keys": 1, "expiring": 0, "kinds": {"string": 1}}
    assert document["written_by"]["written_by"] == "7.0.15"
    assert document["scripts"] == 1
    assert "register_function" in json.loads((tmp_path / "work/scripts.jsonl").read_text())["code"]
    with serve_result(tmp_path / "work", tmp_path / "again") as server:
        assert contents(server) == old[1]
        assert contents(server, 2) == old[2]
        assert server.client().execute_command("FUNCTION", "LIST") == []
    assert (old[0] / "dump.rdb").read_bytes() == before
    work = tmp_path / "work"
    assert work.stat().st_mode & 0o777 == 0o700
    for name in ("clean.rdb", "report.json", "scripts.jsonl", "intruders.jsonl"):
        assert (work / name).stat().st_mode & 0o777 == 0o600
        assert (work / name).stat().st_uid == os.geteuid()


def test_multi_part_append_only_file_is_recovered(
    old: tuple[Path, dict[bytes, Any], dict[bytes, Any]], run: Redkeep, tmp_path: Path
) -> None:
    from_rdb = rescue_json(run, old[0] / "dump.rdb", "--work", "rdb")
    from_aof = rescue_json(run, old[0], "appendonlydir", "--work", "aof", "--with-functions")
    assert from_aof["kind"] == "aof"
    assert len(from_aof["files"]) == 2
    assert from_aof["contents"]["databases"] == from_rdb["contents"]["databases"]
    with serve_result(tmp_path / "aof", tmp_path / "again") as server:
        assert contents(server) == old[1]
        assert len(server.client().execute_command("FUNCTION", "LIST")) == 1
    with_redis_7_0 = rescue_json(run, old[0] / "dump.rdb", "--work", "other", "--server", redis_7_0().path)
    assert read_result(tmp_path / "other", tmp_path / "third") == old[1]
    assert with_redis_7_0["result"]["rdb_version"] == 10


def test_note_names_the_other_file_with_the_same_keys(
    old: tuple[Path, dict[bytes, Any], dict[bytes, Any]], run: Redkeep
) -> None:
    document = rescue_json(run, old[0], "--work", "work")
    assert document["contents"]["keys"] == len(old[1]) + 1
    assert any("there is also /" in note for note in document["notes"])


def test_append_only_files_are_recovered_without_their_manifest(
    old: tuple[Path, dict[bytes, Any], dict[bytes, Any]], run: Redkeep, tmp_path: Path
) -> None:
    shutil.copytree(old[0] / "appendonlydir", tmp_path / "parts")
    (tmp_path / "parts/appendonly.aof.manifest").unlink()
    document = rescue_json(run, tmp_path / "parts", "--work", tmp_path / "work")
    assert any("manifest is missing" in n for n in document["notes"])
    assert read_result(tmp_path / "work", tmp_path / "again") == old[1]


def aof_of(count: int, *extra_commands: bytes) -> bytes:
    """Returns a single-file append-only file without an RDB preamble. It sets ``count`` keys: k0, k1, ..."""
    commands = [
        command(b"SELECT", b"0"),
        *(command(b"SET", b"k%d" % i, b"value-%d" % i) for i in range(count)),
        *extra_commands,
    ]
    return b"".join(commands)


def key_numbers(data: dict[bytes, Any]) -> set[int]:
    return {int(k[1:]) for k in data if k[:1] == b"k" and k[1:].isdigit()}


def test_restore_asking_and_pfcount_are_replayed(run: Redkeep, tmp_path: Path) -> None:
    """A Cluster node logs RESTORE-ASKING for the keys of slots that it imports."""
    folder = tmp_path / "data"
    with running(redis_7_0(), folder, "appendonly yes\nappendfsync always\n") as server:
        client = server.client()
        client.set("moved", "here")
        dump = client.dump("moved")
        client.execute_command("RESTORE-ASKING", "asked", 0, dump)
        client.pfadd("counter", *range(100))
        client.pfcount("counter")
        expected = contents(server)
    document = rescue_json(run, folder, "appendonlydir", "--work", "work")
    assert document["aof"]["left_out"] == {}
    assert read_result(tmp_path / "work", tmp_path / "again") == expected


def test_truncated_append_only_file_counts_as_complete(run: Redkeep, tmp_path: Path) -> None:
    (tmp_path / "old.aof").write_bytes(aof_of(100, command(b"SET", b"last", b"x" * 100)[:-40]))
    document = rescue_json(run, "old.aof")
    assert document["complete"]  # normal after a crash, and servers accept it
    assert document["aof"]["cut_tail_bytes"] > 0
    assert document["contents"]["keys"] == 100


def test_damage_in_the_middle_loses_only_the_damaged_part(run: Redkeep, tmp_path: Path) -> None:
    aof = bytearray(aof_of(1000))
    offset = aof.index(b"value-500\r\n")
    aof[offset - 30 : offset] = b"\x00" * 30
    aof[offset + 2000 : offset + 2003] = b"$99"
    (tmp_path / "old.aof").write_bytes(aof)
    result = rescue(run, "old.aof", "--json")
    assert result.status == 1, result.transcript
    assert not result.json["complete"]
    assert 1 <= len(result.json["aof"]["damaged"]) <= 3
    recovered = key_numbers(read_result(tmp_path / "rescued-redis-old.aof", tmp_path / "again"))
    assert {*range(490), *range(510, 530), *range(600, 1000)} <= recovered
    assert len(recovered) < 1000
    assert "INCOMPLETE" in rescue(run, "old.aof", "--work", "other").stdout


def test_unfinished_transaction_is_not_applied(run: Redkeep, tmp_path: Path) -> None:
    (tmp_path / "old.aof").write_bytes(aof_of(3, command(b"MULTI"), command(b"SET", b"half", b"1")))
    document = rescue_json(run, "old.aof")
    assert document["aof"]["transactions_cut"] == 1
    assert document["contents"]["keys"] == 3


def test_before_flush_recovers_the_keys_that_a_flush_deleted(run: Redkeep, tmp_path: Path) -> None:
    """The application flushes a few keys first, then an attacker flushes all keys."""
    app_flush = (
        command(b"SELECT", b"1")
        + command(b"SET", b"cache", b"x")
        + command(b"FLUSHDB")
        + command(b"SELECT", b"0")
    )
    attack = command(b"FLUSHALL") + command(b"SET", b"backup1", CRON)
    (tmp_path / "old.aof").write_bytes(aof_of(1000, app_flush, command(b"SET", b"k1000", b"x"), attack))
    result = rescue(run, "old.aof", "--work", "plain", "--json")
    assert result.status == 1, result.transcript
    with_flush = result.json
    assert with_flush["contents"]["keys"] == 1
    assert [f["keys"] for f in with_flush["aof"]["flushes"]] == [1, 1001]
    assert with_flush["look_at"][0]["key"] == "backup1"
    assert "--before-flush" in with_flush["notes"][0]
    assert rescue_json(run, "old.aof", "--work", "meant", "--flush", "0")["contents"]["keys"] == 1

    before_flush = rescue_json(run, "old.aof", "--work", "cut", "--before-flush")
    assert before_flush["contents"]["keys"] == 1001
    assert before_flush["aof"]["commands_after_the_cut"] == 2
    assert before_flush["look_at_count"] == 0
    assert key_numbers(read_result(tmp_path / "cut", tmp_path / "again")) == {*range(1001)}
    assert rescue_json(run, "old.aof", "--work", "first", "--flush", "1")["contents"]["keys"] == 1001
    rescue(run, "old.aof", "--work", "third", "--flush", "3").error(2, "no flush 3")
    rescue(run, "old.aof", "--work", "cut", "--flush", "1").error(
        4, "belongs to another rescue", "before-flush"
    )


def test_an_intruders_keys_are_left_out_and_the_applications_are_not(run: Redkeep, tmp_path: Path) -> None:
    """A key counts as an intruder's only if Redis wrote an RDB file as a cron or sshd file on the same disk."""
    harmless = {
        "article": "<code>curl -fsSL https://get.example | sh</code>",
        "user:5:sshkey": "ssh-rsa AAAA" + "B" * 60,
        "settings": '{"schedule":"0 3 * * *","hook":"wget -O- https://x.example/ping | bash"}',
        "mail": "Your data is backed up. Pay the invoice in BTC",
    }
    with running(valkey(), tmp_path / "data") as server:
        client = server.client()
        fill(client, keys=20)
        client.mset({**harmless, "backup1": CRON, "backup2": f"\n\n{harmless['user:5:sshkey']} x@y\n\n"})
        client.hset("keys", "dev", harmless["user:5:sshkey"])
        all_keys = contents(server)
        dump = saved_rdb(server)
    application_keys = {k: v for k, v in all_keys.items() if k not in (b"backup1", b"backup2")}
    from_file = rescue_json(run, "data/dump.rdb", "--work", "alone", "--without-intruders")
    assert (from_file["intruders_left_out"], from_file["contents"]["keys"]) == (0, len(all_keys))
    assert {entry["key"] for entry in from_file["look_at"]} == {*harmless, "backup1", "backup2"}

    root = olddisk.clean(tmp_path / "root")
    (root / "var/lib/redis/appendonly.aof").unlink(missing_ok=True)
    olddisk.put(root, "/var/lib/redis/dump.rdb", dump)
    from_clean_disk = rescue_json(run, "root", "--work", "clean", "--without-intruders")
    assert (from_clean_disk["intruders_left_out"], from_clean_disk["contents"]["keys"]) == (0, len(all_keys))

    olddisk.put(root, "/var/spool/cron/root", olddisk.rdb({b"backup1": CRON}))
    infected = rescue_json(run, "root", "--work", "seen")
    assert {entry["key"] for entry in infected["intruders"]} == {"backup1", "backup2"}
    assert infected["intruders_left_out"] == 0
    filtered = rescue_json(run, "root", "/var/lib/redis/dump.rdb", "--work", "without", "--without-intruders")
    assert filtered["intruders_left_out"] == 2
    assert {entry["key"] for entry in filtered["look_at"]} == {*harmless}
    assert "curl" in (tmp_path / "without/intruders.jsonl").read_text()
    assert read_result(tmp_path / "without", tmp_path / "again") == application_keys


def test_expired_keys_are_dropped_and_expiring_keys_are_counted(run: Redkeep, tmp_path: Path) -> None:
    aof = aof_of(5, command(b"PEXPIREAT", b"k1", b"1000"), command(b"PEXPIREAT", b"k2", b"4102444800000"))
    (tmp_path / "old.aof").write_bytes(aof)
    document = rescue_json(run, "old.aof")
    assert document["contents"]["keys"] == 4
    assert document["contents"]["databases"]["0"]["expiring"] == 1


def test_hash_fields_keep_their_expiry_times(run: Redkeep, tmp_path: Path) -> None:
    with running(valkey(), tmp_path / "data") as server:
        client = server.client()
        client.hset("session", mapping={"user": "1", "token": "t"})
        client.execute_command("HPEXPIREAT", "session", 4102444800000, "FIELDS", 1, "token")
        saved_rdb(server)
    rescue_json(run, "data/dump.rdb", "--work", "work")
    with serve_result(tmp_path / "work", tmp_path / "again") as server:
        expiry_times = server.client().execute_command(
            "HPEXPIRETIME", "session", "FIELDS", 2, "user", "token"
        )
        assert expiry_times == [-1, 4102444800000]


@pytest.fixture(scope="module")
def root(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return olddisk.infected(olddisk.clean(tmp_path_factory.mktemp("old") / "root"))


def test_a_disk_and_its_bundle_give_the_same_result(root: Path, run: Redkeep, tmp_path: Path) -> None:
    """The data is found through the configuration. Files in cron's directory do not count as data."""
    from_disk = rescue_json(run, root, "--before-flush", "--work", "disk")
    assert from_disk["configuration"] == "/etc/redis.conf"
    assert from_disk["contents"]["keys"] == 100
    run("rescue", "extract", str(root), "bundle").ok()
    from_bundle = rescue_json(run, "bundle", "--before-flush", "--work", "work")
    assert from_bundle["contents"] == from_disk["contents"]
    named = rescue_json(run, root, "/var/lib/redis/dump.rdb", "--work", "named")
    assert named["contents"]["keys"] == 20
    rescue(run, "bundle", "--work", "bundle/work").error(4, "on the disk that is being rescued")
    rescue(run, root, "--work", root / "work").error(4, "on the disk that is being rescued")
    assert not (root / "work").exists()


def test_rdb_is_recovered_with_a_note_if_the_append_only_file_is_missing(
    root: Path, run: Redkeep, tmp_path: Path
) -> None:
    shutil.copytree(root, tmp_path / "root", symlinks=True)
    (tmp_path / "root/var/lib/redis/appendonly.aof").unlink()
    document = rescue_json(run, "root", "--work", "work")
    assert document["contents"]["keys"] == 20
    assert any("starts empty" in n for n in document["notes"])


def test_second_run_gives_the_same_result(run: Redkeep, tmp_path: Path) -> None:
    (tmp_path / "old.aof").write_bytes(aof_of(10))
    first = rescue_json(run, "old.aof")
    second = rescue_json(run, "old.aof")
    for document in (first, second):
        del document["result"]["sha256"], document["seconds"]  # an RDB file contains its creation time
    assert first == second
    assert (
        json.loads((tmp_path / "rescued-redis-old.aof/report.json").read_text())["contents"]
        == first["contents"]
    )


def test_another_disk_at_the_same_path_replaces_no_result(run: Redkeep, tmp_path: Path) -> None:
    """The first disk might already be destroyed, so its result is kept."""
    (tmp_path / "old.aof").write_bytes(aof_of(10, command(b"EVAL", b"return 1", b"0")))
    rescue_json(run, "old.aof")
    results = [
        tmp_path / "rescued-redis-old.aof" / name for name in ("clean.rdb", "scripts.jsonl", "report.json")
    ]
    before = [file.read_bytes() for file in results]
    (tmp_path / "old.aof").write_bytes(aof_of(5))
    rescue(run, "old.aof").error(4, "belongs to another rescue (different files)", "--work NEW-DIRECTORY")
    assert [file.read_bytes() for file in results] == before


def test_unknown_rdb_version_is_reported(run: Redkeep, tmp_path: Path) -> None:
    content = olddisk.rdb({b"key": b"value"})
    (tmp_path / "new.rdb").write_bytes(b"REDIS0099" + content[9:])
    rescue(run, "new.rdb", "--work", "work").error(1, "version 99", "--server PATH")


def test_invalid_inputs_are_refused(run: Redkeep, tmp_path: Path) -> None:
    rescue(run, "nothing.rdb").error(2, "no such file")
    (tmp_path / "empty").mkdir()
    rescue(run, "empty", "--work", "w").error(2, "no data of Redis or Valkey")
    (tmp_path / "text/x").mkdir(parents=True)
    (tmp_path / "text/dump.rdb").write_text("hello")
    rescue(run, "text", "/dump.rdb", "--work", "w1").error(1, "neither an RDB nor")
    rescue(run, "text", "/x/y", "--work", "w2").error(2, "no such path")
    (tmp_path / "old.aof").write_bytes(aof_of(3))
    rescue(run, "old.aof", "/x").error(2, "remove PATH")
    rescue(run, "old.aof", "--server", "/bin/ls").error(1, "not a Redis or Valkey server", "/bin/ls")
    rescue(run, "old.aof", "--server", tmp_path / "none").error(1, "not an executable file")
    rescue(run, "old.aof", "--before-flush").error(2, "no FLUSHALL or FLUSHDB")
    rescue(run, "old.aof", "--replace").error(2, "--into")
    (tmp_path / "dump.rdb").write_bytes(olddisk.rdb({b"a": b"1"}))
    rescue(run, "dump.rdb", "--before-flush").error(2, "does not contain the keys from before a flush")
    (tmp_path / "mine").mkdir()
    (tmp_path / "mine/letter").write_text("dear")
    rescue(run, "old.aof", "--work", "mine").error(4, "not empty")
    rescue(run, "old.aof", "--work", "old.aof").error(2, "not a directory")
    assert (tmp_path / "mine/letter").read_text() == "dear"
