"""What ``keep`` notes about the position of an append-only file, and what the gate makes of it at the next start."""

from tests.unit.gate.gateworld import (
    ID,
    INCR,
    NOW,
    ONE,
    OTHER_ID,
    SET,
    aof_disk,
    description,
    following,
    peers,
    rdb_disk,
    run,
    server,
    snapshot,
    table,
)
from tests.unit.kept.keepworld import keep

STAMP, SELECT = f"#TS:{NOW - 100}\r\n", "*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n"
START = len(snapshot(900))  # the size of the files before their first write
LINK = "mkdir -p kept/current/files/appendonlydir; ln appendonlydir/* kept/current/files/appendonlydir;"
NOTED = {
    "ROLE": "slave",
    "LINEAGE": f"{ID},-,-",
    "POSITIONS": f"900+{START + 16 + 23 + len(SET)} 400+{START}",
}
WRITES = {INCR: (STAMP + SELECT + SET + STAMP + SET + SET, 100)}
MARKS = f"/900+{2 * len(SET)}/400+{3 * len(SET)}"


@table(("state", "before", "expected"), [
    ("only writes count", {}, LINK, f"{ID},-,-,-,1,-,{NOW - 100},{MARKS}"),
    ("its age", {"HEARD": f"{ID},5000,{NOW - 100} {ID},900,{NOW - 160}"}, LINK,
     f"{ID},-,-,-,1,{NOW - 161},{NOW - 100},{MARKS}"),
    ("the disk has lost what was noted", {"POSITIONS": f"900+9999 400+{START}"}, LINK,
     f"{ID},-,-,-,1,-,{NOW - 100},/400+{3 * len(SET)}"),
    ("a rewrite since the last look", {}, "", f"{ID},-,-,-,1,-,{NOW - 100},/900+"),
    ("a full sync since then", {"ID": OTHER_ID}, "", f"{OTHER_ID},-,-,-,1,-,{NOW - 100},"),
    ("a failover since then", {"ID": OTHER_ID}, LINK, f"{OTHER_ID},{ID},-,-,1,-,{NOW - 100},{MARKS}"),
    ("notes of an earlier release", {"LINEAGE": "", "POSITIONS": ""}, LINK, f"{ID},-,-,-,1,-,{NOW - 100},"),
    ("notes that are no numbers", {"POSITIONS": "a[$(false)]+1", "LINEAGE": f"{ID},$(false),-"}, LINK,
     f"-,-,-,-,1,-,{NOW - 100},"),
])  # fmt: skip
def test_the_gate_describes_the_file_of_a_replica(state, before, expected, tmp_path):
    files = aof_disk(boot="old", **(NOTED | state)) | WRITES | following(ONE)
    assert (run(tmp_path, before + "gate", files).data / "gate.copy").read_text() == expected + "\n"


def test_the_gate_describes_a_snapshot(tmp_path):
    result = run(tmp_path, "gate", rdb_disk(boot="old", ROLE="slave") | following(ONE), PERSISTENCE="rdb")
    assert (result.data / "gate.copy").read_text() == f"{ID},-,-,500,1,-,{NOW - 100},\n"


@table(
    ("more", "outcome"), [("as much", 0, "primary at 0"), ("one write more", 30, "replica of 10.0.0.2 at 0")]
)
def test_a_primary_compares_its_file_with_that_of_a_restarted_replica(more, outcome, tmp_path):
    files = aof_disk(boot="old", **(NOTED | {"ROLE": "master"})) | WRITES
    replica = server(slave_repl_offset=1, master_replid=OTHER_ID)
    replies = peers(replica, replica) | {f"{ONE}-CLIENT": description(f"/400+{3 * len(SET) + more}")}
    assert run(tmp_path, LINK + "gate", files, replies).outcome == outcome


@table(("ago", "outcome"), [("older", 500, "primary at 0"), ("younger", 50, "replica of 10.0.0.2 at 0")])
def test_of_two_unrelated_snapshots_the_younger_one_is_the_guess(ago, outcome, tmp_path):
    replica = server(master_replid=OTHER_ID)
    name = f"id=9 name=redkeep-copy,-,{OTHER_ID},-,-,500,1,-,{NOW - ago}, age=1 user=gate\n"
    replies = peers(replica, server(keys=False, slave_repl_offset=1)) | {f"{ONE}-CLIENT": name}
    assert run(tmp_path, "gate", rdb_disk(boot="old"), replies, PERSISTENCE="rdb").outcome == outcome


AOF = {"aof_enabled": 1, "aof_rewrite_in_progress": 0, "aof_rewrite_scheduled": 0, "aof_current_size": 70}
LINKED = AOF | {"aof_buffer_length": 7, "master_link_status": "up", "master_link_down_since_seconds": None}


@table(("fields", "is_linked", "expected"), [
    ("a further note", {}, True, f"{ID},-,- 500+77 400+9"),
    ("after a rewrite", {}, False, f"{ID},-,- 500+77"),
    ("during a rewrite", {"aof_rewrite_in_progress": 1}, False, f"{ID},-,- 500+"),
    ("after a failover", {"master_replid": OTHER_ID, "master_replid2": ID, "second_repl_offset": 451}, True,
     f"{OTHER_ID},{ID},450 500+77 400+9"),
    ("restarted, and not synced", {"master_replid": OTHER_ID, "master_link_status": "down",
                                   "master_link_down_since_seconds": -1}, True, f"{ID},-,- 400+9"),
])  # fmt: skip
def test_keep_notes_the_offset_with_the_size(fields, is_linked, expected, tmp_path):
    own = server(**(LINKED | fields)).replace("master_link_down_since_seconds:None\n", "")
    files = {name: entry for name, entry in aof_disk().items() if name.startswith("appendonlydir")}
    state = {"K_ROLE": "slave", "K_ID": ID, "K_LINEAGE": f"{ID},-,-", "K_POSITIONS": "400+9", "K_STALE": 0}
    code = f"{LINK * is_linked} look; load_state; echo $K_LINEAGE $K_POSITIONS"
    assert keep(tmp_path, code, files, OWN=own, **state)[1] == expected
