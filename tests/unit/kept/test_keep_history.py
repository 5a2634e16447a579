"""When ``keep`` drops a server's old files, and when it turns them into a kept copy."""

from tests.bash import info
from tests.unit.gate.gateworld import ID, INCR, NOW, ONE, OTHER_ID, table
from tests.unit.kept.keepworld import LINKS, WEEK, contents, keep, records

REPLICA = {"K_ROLE": "slave", "K_ID": ID, "K_PRIMARY": ONE}
PRIMARY = {"K_ROLE": "master", "K_ID": ID, "K_PRIMARY": ONE}
STOPPED = REPLICA | {"K_OFFSET": 500}
OLD = {f"{LINKS}/{INCR}": "old"}


def promoted(offset, of=ID):
    return {"OTHER": info(master_replid=OTHER_ID, master_replid2=of, second_repl_offset=offset)}


@table(
    ("state", "history", "harmless"),
    [
        ("a new server", {"K_ROLE": "new"}, OTHER_ID, True),
        ("a server that never answered", {}, OTHER_ID, False),
        ("a primary, even for its own history", PRIMARY, ID, False),
        ("a primary without keys", PRIMARY | {"K_KEYS": "no", "K_SIZES": f"{INCR}=3"}, OTHER_ID, True),
        ("a primary with keys", PRIMARY | {"K_KEYS": "yes", "K_SIZES": f"{INCR}=3"}, OTHER_ID, False),
        ("a replica of the same history", REPLICA, ID, True),
        ("a replica of another history", REPLICA, OTHER_ID, False),
        ("both histories are unknown", REPLICA | {"K_ID": ""}, "", False),
        ("its primary is unknown", REPLICA | {"K_PRIMARY": "", "VOUCHES": ID}, OTHER_ID, False),
        ("only INFO names the history", REPLICA | {"OTHER": info(master_replid=ID)}, "", True),
        ("INFO names another one", REPLICA | {"OTHER": info(master_replid=OTHER_ID)}, "", False),
        ("the log counts before INFO", REPLICA | {"OTHER": info(master_replid=ID)}, OTHER_ID, False),
        ("promoted after our last write", STOPPED | promoted(501), OTHER_ID, True),
        ("promoted before our last write", STOPPED | promoted(500), OTHER_ID, False),
        ("promoted in another history", STOPPED | promoted(501, "c" * 40), OTHER_ID, False),
        ("our offset is unknown", REPLICA | promoted(501), OTHER_ID, False),
        ("the primary vouches", REPLICA | {"VOUCHES": ID}, OTHER_ID, True),
        ("it vouches for other histories", REPLICA | {"VOUCHES": f"{OTHER_ID} itself"}, OTHER_ID, False),
        ("it vouches soon after its start", REPLICA | {"OTHER": info(uptime_in_seconds=19)}, OTHER_ID, True),
        ("it had time to vouch", REPLICA | {"OTHER": info(uptime_in_seconds=20)}, OTHER_ID, False),
    ],
)
def test_a_sync_is_harmless_only_with_evidence(state, history, harmless, tmp_path):
    code = f'sleep() {{ VOUCHES="itself {ID}"; }}; loses_nothing "{history}"'
    assert (keep(tmp_path, code, OLD, **state)[0] == 0) == harmless


@table(
    ("state", "expected"),
    [
        ("a primary", PRIMARY, ("former-primary", "", NOW)),
        (
            "it was confirmed",
            PRIMARY | {"K_CONFIRMED": f"{ONE}={NOW - 50}"},
            ("former-primary", NOW - 50, NOW),
        ),
        ("it was a replica before", PRIMARY | {"K_CURRENT": NOW - 70}, ("former-primary", NOW - 70, NOW)),
        (
            "the fork is known",
            PRIMARY | promoted(501) | {"K_MARKS": f"{ID},501,{NOW - 10} {ID},500,{NOW - 30}"},
            ("former-primary", NOW - 31, NOW),
        ),
        ("a replica", REPLICA, ("replica", "", NOW - 100)),
        ("a replica with snapshots", REPLICA | {"PERSISTENCE": "rdb"}, ("replica", "", NOW)),
        ("a restarted one", REPLICA | {"PERSISTENCE": "rdb", "K_STALE": 5}, ("replica", "", NOW - 100)),
        ("nothing is lost", {"K_ROLE": "new"}, None),
    ],
)
def test_replaced_data_becomes_a_kept_copy(state, expected, tmp_path):
    result = keep(tmp_path, f"data_replaced {OTHER_ID} && echo $K_ROLE $K_ID", OLD, **state)
    assert result == (0, f"slave {OTHER_ID}")
    found = [(r["reason"], r["from"], r["until"]) for r in records(tmp_path)]
    assert found == ([tuple(map(str, expected))] if expected else [])
    assert len(list(tmp_path.glob(f"kept/[0-9]*/{INCR}"))) == bool(expected)


FULL = f"1:S * Full resync from master: {OTHER_ID}:7\n"
FLUSH, LOAD, DONE = (
    f"1:S * MASTER <-> REPLICA sync: {text}\n"
    for text in ("Flushing old data", "Loading DB in memory", "Finished with success")
)
SYNC = FULL + FLUSH + LOAD + DONE
PROMOTED = f"1:M * Setting secondary replication ID to {ID}. New replication ID is {OTHER_ID}\n"
PARTIAL = "1:S * Successful partial resynchronization with master.\n"
CHANGED = f"1:S * Master replication ID changed to {OTHER_ID}\n"
AT = "K_LOG=$(stat -c %i server.log),"


@table(
    ("state", "log", "position", "reasons", "role"),
    [
        ("a full sync", PRIMARY, SYNC, 0, ["former-primary"], "slave"),
        ("only the flush is logged", PRIMARY, FULL + FLUSH, 0, ["former-primary"], "slave"),
        ("only the load is logged", PRIMARY, FULL + LOAD, 0, ["former-primary"], "slave"),
        ("both lines are one sync", PRIMARY, FLUSH + LOAD, 0, ["former-primary"], "slave"),
        ("two syncs", PRIMARY, FLUSH + DONE + FLUSH, 0, ["former-primary", "replica"], "slave"),
        ("the transfer still runs", PRIMARY, FULL, 0, [], "master"),
        ("a switchover", PRIMARY, PARTIAL, 0, [], "slave"),
        ("a new ID of the same data", REPLICA, CHANGED + SYNC, 0, [], "slave"),
        ("a replica was promoted meanwhile", REPLICA, PROMOTED + SYNC, 0, ["former-primary"], "slave"),
        ("promoted before it synced", REPLICA | {"K_STALE": 5}, PROMOTED, 0, ["rollback"], "master"),
        ("promoted after it synced", REPLICA | {"K_STALE": 5}, PARTIAL + PROMOTED, 0, [], "master"),
        ("the sync was read before", PRIMARY, SYNC + "x\n", len(SYNC), [], "master"),
        ("the log was cut", PRIMARY, SYNC, len(SYNC) + 1, ["former-primary"], "slave"),
        (
            "the log is another file",
            PRIMARY,
            SYNC + "x\n",
            f"{len(SYNC)}; K_LOG=9$K_LOG",
            ["former-primary"],
            "slave",
        ),
    ],
)
def test_the_log_tells_of_each_sync(state, log, position, reasons, role, tmp_path):
    code = f"{AT}{position}; read_history && read_history && echo $K_ROLE $EVENTS"
    assert keep(tmp_path, code, OLD | {"server.log": log}, **state) == (0, f"{role} 0")
    assert [record["reason"] for record in records(tmp_path)] == reasons


def own(role="slave", history=OTHER_ID, **fields):
    link = {"master_link_status": "up", "master_host": "10.0.0.2", "master_port": 6379}
    usual = {"loading": 0, "role": role, "master_replid": history, "master_repl_offset": 9, "db0": "keys=1"}
    return info(**(usual | (link if role == "slave" else {}) | fields))


#: Only the record cannot be written.
NO_RECORD = 'printf() { if [[ $* == *format=1* ]]; then return 1; fi; builtin printf "$@"; }; '


@table(
    ("reply", "log", "before", "status", "linked", "copies"),
    [
        ("the server has rewritten its files", own("master", ID), "", "", 0, "new", []),
        ("a sync in the log", own(), SYNC, "", 0, "new", ["old"]),
        ("a sync that only INFO shows", own(), "", "", 0, "new", ["old"]),
        ("a switchover that only INFO shows", own(master_replid2=ID), "", "", 0, "new", []),
        ("it is loading", own(loading=1), "", "", 0, "old", []),
        ("it is stopped", "Connection refused", "", "", 0, "old", []),
        ("no record of a sync in the log", own(), SYNC, NO_RECORD, 1, "old", []),
        ("no record of a sync in INFO", own(), "", NO_RECORD, 1, "old", []),
        ("the log never rests", own("master", ID), "", "read_history() { EVENTS=1; }; ", 0, "old", []),
        (
            "the links are the damaged files",
            own("master", ID),
            "",
            "echo ERROR x >>kept/current/state; ",
            0,
            "old",
            [],
        ),
    ],
)
def test_a_look_drops_the_old_links_only_if_nothing_replaced_them(
    reply, log, before, status, linked, copies, tmp_path
):
    files = OLD | {"server.log": log, INCR: ("new", 5)}
    assert keep(tmp_path, before + "look", files, OWN=reply, K_LOG="0,0", **PRIMARY)[0] == status
    assert (tmp_path / LINKS / INCR).read_text() == linked
    assert [file.read_text() for file in tmp_path.glob(f"kept/[0-9]*/{INCR}")] == copies


@table(
    ("reply", "copies"),
    [
        ("a sync, and then its link broke", own(master_link_status="down"), ["old"]),
        ("a sync, and then a promotion", own("master", "c" * 40, master_replid2=OTHER_ID), ["old"]),
        ("only its link broke", own(history=ID, master_link_status="down"), []),
        ("only a promotion", own("master", master_replid2=ID), []),
    ],
)
def test_a_replica_keeps_its_files_without_any_word_of_the_log(reply, copies, tmp_path):
    files = OLD | {"server.log": "", INCR: ("new", 5)}
    assert keep(tmp_path, "look", files, OWN=reply, K_LOG="0,0", **REPLICA)[0] == 0
    assert [file.read_text() for file in tmp_path.glob(f"kept/[0-9]*/{INCR}")] == copies


@table(
    ("code", "expected"),
    [
        ("with files", "record replica 5 9 with-files", [("5", "9", "kept")]),
        ("without files", "record rollback 5 9", [("5", "9", "none")]),
        ("there are no links", f"rm -r {LINKS}; record replica 5 9 with-files", [("5", "9", "none")]),
        ("unknown times", "record rollback 0 ''", [("", str(NOW), "none")]),
        ("clocks that differ", "record rollback 10 9", [("9", "9", "none")]),
        ("the same failure again", "record rollback 5 8; record rollback 5 9", [("5", "9", "none")]),
        (
            "another loss",
            "record rollback 5 8; record rollback 6 9",
            [("5", "8", "none"), ("6", "9", "none")],
        ),
        (
            "another reason",
            "record rollback 5 8; record replica 5 9",
            [("5", "8", "none"), ("5", "9", "none")],
        ),
        (
            "a copy is never replaced",
            "record rollback 5 8 with-files; record rollback 5 9",
            [("5", "8", "kept"), ("5", "9", "none")],
        ),
    ],
)
def test_a_record_replaces_only_its_own_repetition(code, expected, tmp_path):
    assert keep(tmp_path, code, OLD)[0] == 0
    found = records(tmp_path)
    assert [(r["from"], r["until"], r["files"]) for r in found] == expected
    assert {(r["format"], int(r["kept"]), int(r["expires"])) for r in found} == {("1", NOW, NOW + WEEK)}
    assert ("old" in contents(tmp_path).values()) == ("rm -r" not in code)


FINE = {"aof_enabled": 1, "aof_last_write_status": "ok", "aof_current_size": 1000}
FAILED = "Error writing to the AOF file\n"
NEEDED = 1100 + (1 << 20)


@table(
    ("fields", "log", "option", "free", "expected"),
    [
        ("no write has failed", {}, "", "", 1 << 30, (False, False)),
        ("a failed write in the log", {}, FAILED, "", NEEDED + 1, (True, True)),
        ("no room", {}, FAILED, "", NEEDED, (True, False)),
        ("the keys are smaller", {"used_memory_dataset": 999}, FAILED, "", NEEDED - 1, (True, True)),
        ("the keys are larger", {"used_memory_dataset": 5000}, FAILED, "", NEEDED + 1, (True, True)),
        ("writes still fail", {"aof_last_write_status": "err"}, "", "", 1 << 30, (True, False)),
        ("the size is unknown", {"aof_current_size": ""}, FAILED, "", 1 << 30, (True, False)),
        ("the backup has found a hole", {}, "", "--damaged", 1 << 30, (True, True)),
        ("no append-only file", {"aof_enabled": 0}, FAILED, "--damaged", 1 << 30, (False, False)),
    ],
)
def test_a_suspect_file_is_rewritten_only_with_room(fields, log, option, free, expected, tmp_path):
    code = f'stat() {{ if [ "$1" = -f ]; then echo {free}; else command stat "$@"; fi; }}; '
    files = {"appendonly.aof": "x", "server.log": log}
    keep(tmp_path, f"{code}rewrite_if_suspect {option}", files, INFO=info(**(FINE | fields)))
    assert ((tmp_path / "kept/current/suspect").exists(), (tmp_path / "sent").exists()) == expected


def follows(address):
    return f"1:S * Connecting to MASTER {address.replace(',', ':')}\n"


OUTSIDE = "192.0.2.1,6379"
BACK = follows(ONE) + SYNC.replace(OTHER_ID, "c" * 40)


@table(
    ("log", "expected"),
    [
        ("it copies a foreign server, and comes back", follows(OUTSIDE) + SYNC + BACK, [None, OUTSIDE]),
        ("the foreign server never sent its data", follows(OUTSIDE) + FULL + BACK, [None]),
        ("it copies only members", follows(ONE) + SYNC + BACK, [None, None]),
        ("it became the primary, as in a migration", follows(OUTSIDE) + SYNC + PROMOTED + BACK, [None, None]),
        (
            "a member continued that history",
            follows(OUTSIDE) + SYNC + follows(ONE) + PARTIAL + BACK,
            [None, None],
        ),
    ],
)
def test_a_copy_names_the_foreign_server_that_its_keys_came_from(log, expected, tmp_path):
    # Each look links the files again.
    code = f'eval "real_$(declare -f record)"; record() {{ mkdir -p {LINKS}; real_record "$@"; }}'
    keep(tmp_path, f"{code}; {AT}0; read_history", OLD | {"server.log": log}, PEERS=ONE, **REPLICA)
    assert [record.get("foreign") for record in records(tmp_path)] == expected
