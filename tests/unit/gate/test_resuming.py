"""When a server saves a snapshot at its stop, and when its next start may rely on the append-only file again."""

from tests.bash import call, info
from tests.unit.gate.gateworld import table
from tests.unit.hostscripts.rows import check
from tests.unit.kept.keepworld import write

_SERVER = """
set_own() { echo "$2"; [ "$2" != "$REFUSES" ]; }
has_free_bytes() { [ "$1" -le "$FREE" ]; }
managed_value() { :; }
NODE=$PWD/node MAX_PRIMARY_BYTES=100
"""
_SETTINGS = {"MODE": "standalone", "PERSISTENCE": "aof", "REFUSES": "", "FREE": 200}
REPLICA = {
    "role": "slave",
    "aof_enabled": 1,
    "used_memory_dataset": 100,
    "rdb_last_bgsave_status": "ok",
    "run_id": "a",
}
PRIMARY = {"role": "master", "slave0": "state=online"}
FOLDER = {"appendonlydir/manifest": ""}


@table(("fields", "settings", "files", "saves"), [
    ("a replica", {}, {}, {}, True),
    ("without AOF", {}, {"PERSISTENCE": "rdb"}, {}, False),
    ("AOF is off", {"aof_enabled": 0}, {}, {}, False),
    ("all servers are taken down", {}, {}, {"taken-down": ""}, False),
    ("no room", {}, {"FREE": 199}, {}, False),
    ("its snapshots fail", {"rdb_last_bgsave_status": "err"}, {}, {}, False),
    ("it refuses", {}, {"REFUSES": "save"}, {}, False),
    ("a primary with a replica", PRIMARY, {}, FOLDER, True),
    ("a primary with Sentinels", PRIMARY, {"MODE": "sentinel"}, FOLDER, False),
    ("a primary alone", {"role": "master"}, {}, FOLDER, False),
    ("a primary of Redis 6", PRIMARY, {}, {}, False),
    ("a large primary", PRIMARY | {"used_memory_dataset": 101}, {"FREE": 999}, FOLDER, False),
])  # fmt: skip
def test_a_server_saves_at_its_stop_only_if_it_can(fields, settings, files, saves, tmp_path):
    write(tmp_path, files | {"node/file": ""})
    call(
        "keep",
        f"{_SERVER}save_at_stop",
        folder=tmp_path,
        INFO=info(**REPLICA | fields),
        **_SETTINGS | settings,
    )
    assert (tmp_path / "gate.saves").exists() == saves


@table(("fields", "settings", "skips"), [
    ("a server alone", {}, {}, True),
    ("without updates.outage", {}, {"SHORT_STOP": ""}, False),
    ("without AOF", {}, {"PERSISTENCE": "rdb"}, False),
    ("AOF is off", {"aof_enabled": 0}, {}, False),
    ("a write fails", {"aof_last_write_status": "err"}, {}, False),
    ("a write has failed", {}, {"SUSPECT": "yes"}, False),
    ("a rewrite has failed", {"aof_last_bgrewrite_status": "err"}, {}, False),
    ("its replica needs the position", {"connected_slaves": 1}, {}, False),
    ("a replica", {"role": "slave"}, {}, False),
])  # fmt: skip
def test_a_server_skips_its_last_snapshot_only_if_its_append_only_file_is_sound(
    fields, settings, skips, tmp_path
):
    sound = dict.fromkeys(("aof_last_write_status", "aof_last_bgrewrite_status"), "ok")
    call(
        "keep",
        'set_own() { echo "$2=$3" >set; }; is_marked_suspect() { [ "$SUSPECT" ]; }; skip_last_snapshot',
        folder=tmp_path,
        INFO=info(**{"role": "master", "connected_slaves": 0, "aof_enabled": 1} | sound | fields),
        **{"SHORT_STOP": "yes", "PERSISTENCE": "rdb+aof", "SUSPECT": ""} | settings,
    )
    assert [file.read_text() for file in tmp_path.glob("set")] == ["save=\n"] * skips


WRITTEN = {
    "loading": 0,
    "aof_enabled": 1,
    "aof_last_bgrewrite_status": "ok",
    "aof_rewrite_in_progress": 0,
    "aof_rewrite_scheduled": 0,
}
BOTH = "dump.rdb gate.resumes"


@table(("fields", "settings", "expected", "left"), [
    ("the file is written", {}, {}, (0, ""), ""),
    ("it is loading", {"loading": 1}, {}, (0, ""), BOTH),
    ("AOF is off", {"aof_enabled": 0}, {}, (0, "appendonly"), BOTH),
    ("it refuses AOF", {"aof_enabled": 0}, {"REFUSES": "appendonly"}, (1, "appendonly"), BOTH),
    ("the rewrite has failed", {"aof_last_bgrewrite_status": "err"}, {}, (1, ""), BOTH),
    ("it runs", {"aof_rewrite_in_progress": 1}, {}, (0, ""), BOTH),
    ("it is scheduled", {"aof_rewrite_scheduled": 1}, {}, (0, ""), BOTH),
    ("snapshots are wanted too", {}, {"PERSISTENCE": "rdb+aof"}, (0, ""), "dump.rdb"),
    ("only snapshots", {"aof_enabled": 0}, {"PERSISTENCE": "rdb"}, (0, ""), "dump.rdb"),
    ("a later snapshot", {}, {"AGE": 50}, (0, ""), "dump.rdb"),
    ("a hidden primary opens", {}, {"AT": "HIDDEN"}, (0, "bind"), ""),
    ("not before its file is written", {"aof_rewrite_in_progress": 1}, {"AT": "HIDDEN"}, (0, ""), BOTH),
    ("it cannot open", {}, {"AT": "HIDDEN", "REFUSES": "bind"}, (1, "bind"), BOTH),
])  # fmt: skip
def test_the_snapshot_is_deleted_only_after_a_whole_rewrite(fields, settings, expected, left, tmp_path):
    write(tmp_path, {"gate.resumes": "", "dump.rdb": ("keys", settings.get("AGE", 200))})
    variables = _SETTINGS | {"AT": "OWN", "OWN": "127.0.0.1"} | settings
    status, output = call(
        "keep",
        _SERVER + 'advance_resume "${!AT}" "$1"',
        info(**WRITTEN | fields),
        folder=tmp_path,
        **variables,
    )
    assert (status, output.strip()) == expected
    assert [name for name in BOTH.split() if (tmp_path / name).exists()] == left.split()


def test_only_a_hidden_primary_is_killed_if_its_file_cannot_be_written(tmp_path):
    code = """advance_resume() { if $FAILS; then return 1; fi; say $1; rm gate.resumes; }
        kill_hidden_server() { say kill; }; finish_resume 5 60"""
    hidden, opened = {"127.254.0.1,6379-INFO": info(**WRITTEN)}, {"127.0.0.1,6379-INFO": info(**WRITTEN)}
    check(tmp_path, "keep", code, {"gate.resumes": "primary", "FAILS": "true"}, [
        ("it succeeds", hidden | {"FAILS": "false"}, "127.254.0.1"),
        ("it fails", hidden, "kill"),
        ("it has accepted writes", opened, ""),
        ("a replica", hidden | opened | {"gate.resumes": "replica"}, ""),
    ])  # fmt: skip
