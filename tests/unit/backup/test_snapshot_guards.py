"""When a snapshot has arrived whole, which server sends it, and what the host records about it."""

import json

from tests.bash import info
from tests.unit.backup.host import NOON
from tests.unit.backup.test_backup_functions import A, B, R, nodes
from tests.unit.gate.gateworld import ONE, OWN, TWO, table
from tests.unit.hostscripts.rows import check
from tests.unit.hostscripts.sandbox import run
from tests.unit.kept.keepworld import contents

USUAL = {"TEMP": ".", "HOST": "a", "PASSWORD": "secret", "INSTALLATION": "0123456789"}
MARK, OK = "a" * 40, "+OK\r\n" * 4


def test_only_a_snapshot_with_its_end_is_whole(tmp_path):
    code = 'receive_snapshot 3 4 "$INFO" 3<replies 4>requests >received && head -c 4 received'
    code += '; grep -o "version 9.*[0-9]" requests'
    valkey = {"INFO": info(valkey_version="9.1.0"), "replies": f"{OK}+OK\r\n$4\r\nkeys"}
    check(tmp_path, "backup", code, USUAL | {"INFO": info(redis_version="8.0.0")}, [
        ("with a length", {"replies": f"{OK}\n\n$4\r\nkeys"}, "keys"),
        ("a byte is missing", {"replies": f"{OK}$5\r\nkeys"}, ""),
        ("with an end mark", {"replies": f"{OK}$EOF:{MARK}\r\nkeys{MARK}"}, "keys"),
        ("the mark is cut", {"replies": f"{OK}$EOF:{MARK}\r\nkeys{MARK[1:]}"}, ""),
        ("nothing comes", {"replies": OK}, ""),
        ("the login is refused", {"replies": f"-WRONGPASS\r\n{OK}$4\r\nkeys"}, ""),
        ("the sync is refused", {"replies": f"{OK}-NOMASTERLINK\r\n$4\r\nkeys"}, ""),
        ("Valkey 9 is told the version", valkey, "keysversion 9.1.0"),
    ])  # fmt: skip


def test_a_failed_transfer_is_a_failed_snapshot(tmp_path):
    code = """receive_snapshot() { $WORKS; }; snapshot_by_cli() { $WORKS; }; kill() { :; }; openssl() { :; }
        command() { $HAS_OPENSSL; }; snapshot"""
    usual = USUAL | {"TLS_CA": "ca", "TLS_CERT": "", "TLS_KEY": "", "SERVER_PORT": 1, "WORKS": "true"}
    check(tmp_path, "backup", code, usual | {"HAS_OPENSSL": "true", f"{OWN}-INFO": info(redis_version=8)}, [
        ("through openssl", {}, True),
        ("that fails", {"WORKS": "false"}, False),
        ("through the client", {"HAS_OPENSSL": "false"}, True),
        ("that fails", {"HAS_OPENSSL": "false", "WORKS": "false"}, False),
        ("the server does not answer", {f"{OWN}-INFO": None}, False),
    ])  # fmt: skip


def server(run_id, history="h", **fields):
    return info(run_id=run_id, master_replid=history, **fields)


def test_one_server_of_a_shard_has_the_duty_of_a_snapshot(tmp_path):
    code = """is_source() { return $SOURCE; }; has_room_to_begin() { $ROOM; }
        mark_text() { echo "$1-$3"; }; has_script() { [[ " $MARKS " == *" $2 "* ]]; }
        has_duty id node $KILLED; echo $?"""
    usual = {
        "SOURCE": 0,
        "ROOM": "true",
        "KILLED": "",
        "MARKS": "",
        f"{ONE}-SCRIPT": MARK,
        f"{TWO}-SCRIPT": MARK,
    }
    usual |= {f"{OWN}-INFO": server("me"), f"{ONE}-INFO": server("b"), f"{TWO}-INFO": server("c")}
    crowded, first, second = {"ROOM": "false"}, "one SCRIPT LOAD asked-b; 1", "two SCRIPT LOAD asked-c; 1"
    check(tmp_path, "backup", code, usual, [
        ("the source has room", {}, "0"),
        ("it has none", crowded, first),
        ("its snapshot was killed", {"KILLED": "killed"}, first),
        ("it has asked already", {"MARKS": "asked-c"}, "1"),
        ("the first has declined", crowded | {"MARKS": "asked-b declined-b"}, second),
        ("all have declined", crowded | {"MARKS": "declined-b declined-c"}, "0"),
        ("the first has another history", crowded | {f"{ONE}-INFO": server("b", "other")}, second),
        ("the first has no link", crowded | {f"{ONE}-INFO": server("b", master_link_status="down")}, second),
        ("the request is refused", crowded | {f"{ONE}-SCRIPT": "-ERR"}, "one SCRIPT LOAD asked-b; 0"),
        ("another server is the source", {"SOURCE": 1}, "1"),
        ("that server has asked", {"SOURCE": 1, "MARKS": "asked-me"}, "0"),
        ("asked, without room", crowded | {"SOURCE": 1, "MARKS": "asked-me"}, "own SCRIPT LOAD declined-me; 1"),
        ("it has declined before", {"SOURCE": 1, "MARKS": "asked-me declined-me"}, "1"),
        ("asked, but the primary is unsure", {"SOURCE": 2, "MARKS": "asked-me"}, "2"),
    ])  # fmt: skip


def test_the_source_in_a_cluster(tmp_path):
    lost = nodes(A).replace("0 0 1 connected\n", "0 0 1 disconnected\n")
    earlier = f"{'0' * 40} 10.0.0.3:6380@16380 slave {{}} 0 0 1 connected\n"
    code = 'MODE=cluster; covers_replica() { false; }; duty . "$INFO" "" "$NODES" 0'
    live = info(slave0="ip=b,port=1,state=online,offset=1,lag=0")
    check(tmp_path, "backup", code, {"INFO": live}, [
        ("a primary with a replica", {"NODES": nodes(A)}, "nothing"),
        ("the replica gets no writes", {"NODES": nodes(A), "INFO": ""}, "upload"),
        ("the replica is disconnected", {"NODES": lost}, "upload"),
        ("the replica is never promoted", {"NODES": nodes(A, r_flags="slave,nofailover")}, "upload"),
        ("a primary without slots", {"NODES": nodes(A, a="connected", r_flags="slave,fail"), "INFO": ""}, "nothing"),
        ("the second replica", {"NODES": nodes(R) + earlier.format(A), "INFO": ""}, "nothing"),
        ("a replica of another shard is first", {"NODES": nodes(R) + earlier.format(B)}, "upload"),
    ])  # fmt: skip


def test_a_primary_that_reaches_only_half_of_the_primaries_has_no_slots(tmp_path):
    one_lost = nodes(A).replace("2 connected", "2 disconnected")
    check(tmp_path, "backup", 'MODE=cluster; shard_slots "$NODES"', {}, [
        ("two of three", {"NODES": one_lost}, "0-99,200"),
        ("one of two", {"NODES": one_lost.replace(" 201-16383", "")}, ""),
    ])  # fmt: skip


def test_a_primary_uploads_too_after_the_restart_of_its_replica(tmp_path):
    host, port = ONE.split(",")
    reply = info(
        role="master",
        sync_full=1,
        sync_partial_ok=2,
        slave0=f"ip={host},port={port},state=online,offset=1,lag=0",
    )
    usual = {"INFO": reply, f"{ONE}-INFO": info(uptime_in_seconds=299)}
    usual |= {"backup/chain-6379/synchronized": "1 0\n", "backup/chain-6379/continued": "1\n"}
    backup = {"backup/chain-6379/synchronized": "0 0\n", "backup/chain-6379/continued": "2\n"}
    check(tmp_path, "backup", 'covers_replica backup/chain-6379 "$INFO" 100', usual, [
        ("a restart", {}, True),
        ("only its link broke", {f"{ONE}-INFO": info(uptime_in_seconds=300)}, False),
        ("no new sync", {"backup/chain-6379/continued": "2\n"}, False),
        ("an earlier process has counted those", {"backup/chain-6379/continued": "2 earlier\n"}, True),
        ("a foreign replica", {"PEERS": TWO}, False),
        ("a full sync", backup, True),
        ("that was a backup's snapshot", backup | {"DO": "discount_snapshot"}, False),
    ])  # fmt: skip


def test_a_snapshot_is_written_to_the_disk_only_with_ample_room(tmp_path):
    needed = 3 * 2 * 100 + (1 << 30)
    usual = {"6379/x": "", "6380/x": "", "FREE": needed + 1, "TYPE": "ext4", "BYTES": 100}
    check(tmp_path, "backup", 'stat() { echo "$FREE 1 $TYPE"; }; spool_folder 6379 "$BYTES"', usual, [
        ("enough", {}, True),
        ("too little", {"FREE": needed}, False),
        ("the disk is memory", {"TYPE": "tmpfs"}, False),
        ("the size is unknown", {"BYTES": ""}, False),
    ])  # fmt: skip


def record(**fields):
    return {"unfinished.json": json.dumps({"generation": 12, "work": fields}, indent=2)}


def test_no_snapshot_is_taken_during_a_restore(tmp_path):
    locked = {"DO": "exec 5<operator.lock; flock 5"}
    behind = {"behind": {"b": {"restore": 1}}}
    check(tmp_path, "backup", "(require_idle $KIND); echo $?", {"operator.lock": "me (restore)\n", "KIND": "now"}, [
        ("a manual backup has lost its lock", locked, "5"),
        ("it has its lock", locked | {"operator.lock": "me (backup now)\n"}, "0"),
        ("the restore has ended", {}, "0"),
        ("the restore's own backup", locked | {"KIND": "restore"}, "0"),
        ("an unfinished restore", {"KIND": "timer"} | record(**behind, restore=1), "1"),
        ("a host has missed one", {"KIND": "timer"} | record(**behind), "0"),
    ])  # fmt: skip


def test_the_hosts_that_are_behind_are_read_from_the_record(tmp_path):
    check(tmp_path, "backup", "record_generation; if is_behind b; then echo behind; fi", {}, [
        ("this host", record(behind={"b": {}}), "12; behind"),
        ("another host", record(behind={"ab": {"x": 1}}, other={"b": {}}), "12"),
        ("no record", {}, "0"),
    ])  # fmt: skip


@table(("files", "status", "left"), [
    ("earlier problems", {"b/problem-due": "", "b/seen": "", "b/lost": ""}, 0, {"proved": f"{NOON}\n", "looked": ""}),
    ("a record cannot be deleted", {"b/lost/x": ""}, 1, {"lost/x": ""}),
])  # fmt: skip
def test_a_verified_backup_ends_the_problems_of_earlier_ones(files, status, left, tmp_path):
    files = files | {"b/problem-writes": ""}
    assert run(tmp_path, "backup/verified", files=files, FOLDER="b", SECOND=NOON)[0] == status
    assert contents(tmp_path / "b") == left | {"problem-writes": ""}
    assert status or (tmp_path / "b/proved").stat().st_mtime == NOON


def test_nothing_is_called_verified_without_the_folder_of_the_backups(tmp_path):
    assert run(tmp_path, "backup/verified", files={"lost": ""}, FOLDER="none", SECOND=NOON)[0] != 0
    assert contents(tmp_path).keys() & {"lost", "proved"} == {"lost"}


def test_a_file_in_a_directory_is_stored_only_after_its_sync(tmp_path):
    code = """store() { cat >/dev/null; }; discard() { say discard; }; sync() { say "sync $1"; $WORKS; }
        $WAY </dev/null; echo $?"""
    usual = USUAL | {
        "RCLONE_CONFIG_STORE_TYPE": "local",
        "RCLONE_CONFIG_BACKUP_REMOTE": "store:s",
        "WORKS": "true",
    }
    check(tmp_path, "backup", code, usual | {"WAY": "upload id/a 1"}, [
        ("a snapshot", {}, "sync s/id/a.bin; sync s/id; 0"),
        ("the disk fails", {"WORKS": "false"}, "sync s/id/a.bin; discard; 1"),
        ("a receipt", {"WAY": "store_file x id/a", "WORKS": "false"}, "sync s/id/a.bin; 1"),
    ])  # fmt: skip
