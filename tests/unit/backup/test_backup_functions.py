"""The backup script's functions, from tables of replies and receipts."""

import gzip
import json

import pytest
from tests.bash import call, info

from redkeep.backup.backups import complete_backups, host_of, short
from redkeep.keys.flushing import OWN_FLUSH

A, B, C, R = (letter * 40 for letter in "abcd")


def nodes(myself, *, a="connected 0-99 200", b_flags="master", r_flags="slave"):
    lines = {
        A: f"10.0.0.1:6379@16379 master - 0 0 1 {a}",
        B: f"10.0.0.2:6379@16379 {b_flags} - 0 0 2 connected 100-199",
        C: f"10.0.0.3:6379@16379 {b_flags} - 0 0 3 connected 201-16383",
        R: f"10.0.0.2:6380@16380 {r_flags} {A} 0 0 1 connected",
    }
    lines[myself] = lines[myself].replace(" ", " myself,", 1)
    return "".join(f"{id_} {line}\n" for id_, line in lines.items())


@pytest.mark.parametrize(
    ("own", "of_primary", "slots"),
    [
        (nodes(A), "", "0-99,200"),
        (nodes(R), nodes(A), "0-99,200"),
        (nodes(R), nodes(A, a=f"connected 0-99 200 [5->-{B}]"), ""),
        (nodes(A, b_flags="master,fail?"), "", ""),
        (nodes(R), "Connection refused", ""),
        ("NOAUTH Authentication required.", "", ""),
    ],
)
def test_slots_of_a_shard(own, of_primary, slots, tmp_path):
    code = 'query() { [ "$1" = 10.0.0.1,6379 ] && echo "$OF_PRIMARY" || echo "$OWN"; }; shard_slots'
    variables = {"MODE": "cluster", "PORT": 1, "OWN": own, "OF_PRIMARY": of_primary}
    assert call("backup", code, folder=tmp_path, **variables)[1].strip() == slots


@pytest.mark.parametrize(
    ("reply", "is_source"),
    [
        (nodes(R), True),
        (nodes(A), False),
        (nodes(A, r_flags="slave,fail"), True),
        (nodes(B), True),
        ("", False),
    ],
)
def test_a_healthy_replica_takes_the_backup_of_its_shard(reply, is_source, tmp_path):
    assert (call("backup", 'is_cluster_source "$1"', reply, folder=tmp_path)[0] == 0) == is_source


def test_used_memory_of_a_server_is_not_executed(tmp_path):
    (tmp_path / "backup/ended-6379").mkdir(parents=True)
    (tmp_path / "backup/ended-6379/id").touch()
    code = 'has_room() { :; }; open_node() { :; }; query_node() { echo "$REPLY"; }; prove_chain 6379 2>&1'
    reply = info(used_memory="BASH_VERSINFO[$(touch HERE)]")
    status, output = call("backup", code, folder=tmp_path, BASE=tmp_path, HOST="a", REPLY=reply)
    assert (status, output) == (1, "a:6379 does not report how much memory it uses\n")
    assert not (tmp_path / "HERE").exists()


@pytest.mark.parametrize(
    ("snapshots", "complete"),
    [
        ([("all", "x")], True),
        ([("0-99,200-16383", "x"), ("100-199", "x")], True),
        ([("0-99", "x"), ("101-16383", "x")], False),
        ([("0-99", "x"), ("100-16383", "y")], False),  # lost hosts and their replacements
        ([("0-99", "x"), ("100-16383", "x"), ("0-99", "y")], True),
        ([("all", "x"), ("all", "x")], False),  # an isolated former primary
        ([("0-a[0]", "x")], False),
    ],
)
def test_shell_and_python_agree_on_complete_backups(snapshots, complete, tmp_path):
    receipts = [
        {"id": "20260101-000000", "name": f"h{i}-6379", "kind": "timer", "slots": slots}
        | {"time": "2026-01-01T00:00:00Z", "bytes": 1, "sha256": "0", "installation": installation}
        for i, (slots, installation) in enumerate(snapshots)
    ]
    (tmp_path / "all").write_text("".join(json.dumps(receipt) + "\n" for receipt in receipts))
    assert bool(call("backup", "complete_ids all", folder=tmp_path)[1]) == complete
    assert any(not backup.has_duplicate_slots for backup in complete_backups(receipts)) == complete
    for owner in "xy":
        code = "own_records all >own; complete_ids own"
        of_owner = [b for b in complete_backups(receipts) if b.installation == owner]
        in_shell = bool(call("backup", code, folder=tmp_path, INSTALLATION=owner)[1])
        assert in_shell == any(not backup.has_duplicate_slots for backup in of_owner)


def test_shell_and_python_agree_on_the_owner_in_a_name(tmp_path):
    installation = "0123456789abcdef"
    _, name = call("backup", "stored_name 6379", folder=tmp_path, INSTALLATION=installation, HOST="a.b-1")
    assert name == f"{short(installation)}.a.b-1-6379\n"
    assert host_of(name.strip(), installation) == host_of("a.b-1-6379", installation) == "a.b-1"


@pytest.mark.parametrize(
    ("pieces", "commands"),
    [
        ({"0-2-10": b"ab", "2-4-20": b"cd"}, "abcd"),
        ({"0-2-10": b"ab", "2-3-20": None, "2-4-30": b"cd"}, "abcd"),
        ({"0-2-10": b"ab", "2-9-20": None, "2-4-30": b"cd", "4-5-40": b"e"}, "abcde"),
        ({"0-2-10": b"ab", "2-2-20": b"", "2-4-30": None}, "ab"),
        ({"0-2-10": b"ab", "3-4-20": b"d"}, "ab"),
    ],
)
def test_cut_pieces_of_a_chain_are_skipped(pieces, commands, tmp_path):
    (tmp_path / "stored").mkdir()
    for name, content in pieces.items():
        packed = gzip.compress(b"cut off")[:12] if content is None else gzip.compress(content)
        (tmp_path / f"stored/{name}.aof.gz").write_bytes(packed)
    code = 'store() { cp stored/* "$3"; }; appended a-1/20260101-000000'
    assert call("backup", code, folder=tmp_path, TEMP=tmp_path) == (0, commands)


def resp(*words):
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


@pytest.mark.parametrize(
    ("commands", "found"),
    [
        (resp(b"flushall"), ["1700000000 FLUSHALL"]),
        (b"#TS:1700000005\r\n" + resp(b"MULTI") + resp(b"FlushDb", b"ASYNC"), ["1700000005 FLUSHDB"]),
        (resp(OWN_FLUSH.encode(), b"ASYNC"), ["1700000000 OWN"]),
        (resp(b"DEL", b"flushall") + resp(b"SET", b"flushdb", b"\0" * 100_000), []),
        (resp(b"SET", b"key", b"*1\nflushall"), []),
    ],
    ids=["first piece", "in a transaction", "of a restore", "keys", "a value"],
)
def test_only_commands_count_as_flushes(commands, found, tmp_path):
    (tmp_path / "piece").write_bytes(commands + b"#TS:1700000009\r\n")
    output = call("backup", "find_flushes 1700000000 <piece", folder=tmp_path)[1]
    assert output.splitlines() == [*found, "stamp 1700000009"]


def test_a_replica_has_the_writes_of_the_last_second_whose_offset_it_has_reached(tmp_path):
    def run(second, of_primary, own, history=A):
        reply = info(master_replid=history, master_repl_offset=own)
        return call("backup", f'note_position . {second} {A},{of_primary} "$1"', reply, folder=tmp_path)[
            1
        ].split()

    assert run(60, 100, 100) == []
    assert run(120, 200, 150) == ["60", "60"]
    assert run(180, 300, 250) == ["120", "60"]
    assert run(240, 400, 999, history=B) == ["0", "0"]
    assert run(300, 500, 500) == []


def test_the_stored_writes_are_read_from_the_files_of_a_release(tmp_path):
    (tmp_path / "uploaded").write_text("base.rdb.gz;9\nchain.json;9\n0-5-100.aof.gz;9\n5-5-160.aof.gz;9\n")
    (tmp_path / "source").write_text(f"{A} 0-99,200\n")
    assert call("backup", "stored_until .", folder=tmp_path) == (0, "160 0-99,200\n")


@pytest.mark.parametrize(
    ("commands", "stamp"),
    [
        (resp(b"SET", b"key", b"\0\0"), "1700000009\n"),
        (resp(b"FlushAll"), ""),
        (b"\0\0" + resp(b"DEL", b"key"), ""),
        (b"\0", ""),
    ],
    ids=["plain", "flush", "hole", "hole before a timestamp"],
)
def test_only_a_plain_piece_skips_the_searches_for_flushes_and_holes(commands, stamp, tmp_path):
    size = (tmp_path / "1.aof").write_bytes(b"#TS:1700000001\r\n" + commands + b"#TS:1700000009\r\n")
    assert call("backup", f"stamp_of_plain_piece . 0 {size}", folder=tmp_path) == (int(not stamp), stamp)


@pytest.mark.parametrize(("kills", "result"), [(3, (0, "purge\n")), (4, (1, ""))])
def test_nothing_is_deleted_after_the_kernel_has_killed_a_process(kills, result, tmp_path):
    code = f'oom_kills() {{ echo {kills}; }}; store() {{ echo "$1"; }}; delete purge old'
    assert call("backup", code, folder=tmp_path, KILLS_BEFORE=3) == result
