"""The one mechanism that keeps data, what it says when it fails, and when a copy may be incomplete."""

import subprocess

from tests.unit.gate.gateworld import INCR, MANIFEST, table
from tests.unit.kept.keepworld import LINKS, contents, keep, records, write
from tests.unit.kept.test_keep_history import AT, ID, NO_RECORD, OLD, OTHER_ID, PRIMARY, SYNC, own

from redkeep.hostscripts import invocation, script

FILES = {"dump.rdb": "snapshot", INCR: "commands"}
NO_LINKS = 'cp() { case $1 in -*l*) return 1 ;; esac; command cp "$@"; }; '

SYNC_AFTER_THE_LOG = "aof_is_linked() { :; }; remember_position() { rm -r appendonlydir; }; "


@table(
    ("before", "result"),
    [
        ("links", "", "linked"),
        ("after an interrupted run", "mkdir copy.part; : >copy.part/old; ", "linked"),
        ("a file system without links", NO_LINKS, "copied"),
        ("a full disk", 'cp() { command cp "$@"; echo No space >&2; false; }; ', "No space"),
        ("a failing disk", "sync() { echo I/O error >&2; false; }; ", "I/O error"),
        ("only the files are not synced", 'sync() { [ "$1" = . ] || ! echo I/O error >&2; }; ', "I/O error"),
        ("only the rename is not synced", 'sync() { [ "$1" != . ] || ! echo I/O error >&2; }; ', "I/O error"),
        ("no rename", "mv() { echo Read-only >&2; false; }; ", "Read-only"),
    ],
)
def test_a_copy_is_whole_or_absent(before, result, tmp_path):
    write(tmp_path, FILES)
    text = f"{script('keep/copy')}sync() {{ :; }}; {before}keep_copy copy dump.rdb absent appendonlydir"
    done = subprocess.run(["sh", "-c", text], cwd=tmp_path, capture_output=True, text=True)
    if result in ("linked", "copied"):
        assert (done.returncode, contents(tmp_path / "copy")) == (0, FILES)
        assert (tmp_path / "copy" / INCR).samefile(tmp_path / INCR) == (result == "linked")
        assert (tmp_path / "copy" / INCR).stat().st_mtime == (tmp_path / INCR).stat().st_mtime
    else:
        assert (done.returncode, list(tmp_path.glob("copy*"))) == (1, [])
        assert result in done.stderr


def test_a_copy_never_replaces_another(tmp_path):
    assert keep(tmp_path, "keep_copy copy dump.rdb", FILES | {"copy/dump.rdb": "first"})[0] == 1
    assert contents(tmp_path / "copy") == {"dump.rdb": "first"}


@table(
    ("files", "status", "kept"),
    [
        ("the first run", FILES, 0, FILES),
        ("a second run", FILES | {"before/dump.rdb": "first"}, 0, {"dump.rdb": "first"}),
        ("no data files", {"other": ""}, 0, None),
        ("the folder cannot be made", FILES | {"before": ""}, 1, None),
    ],
)
def test_the_files_of_an_old_server_are_kept_once(files, status, kept, tmp_path):
    write(tmp_path, files)
    with subprocess.Popen(["cat"], cwd=tmp_path, stdin=subprocess.PIPE) as server:
        text = invocation("takeover/keepdata", server.pid, "before", "dump.rdb", "appendonlydir")
        done = subprocess.run(["sh", "-c", text], capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (status, "before\n" if kept else "")
    assert contents(tmp_path / "before") == kept if kept else not (tmp_path / "before").is_dir()


STARTED = "1:M * Background append only file rewriting started by pid 7\n"
FINISHED = "1:M * Background AOF rewrite finished successfully\n"
SAVED = "7:C * DB saved on disk\n"
PARTS, SINGLE = OLD | {f"{LINKS}/{MANIFEST}": ""}, {f"{LINKS}/appendonly.aof": "old"}
SNAPSHOT = {f"{LINKS}/dump.rdb": "old"}


@table(
    ("links", "log", "state", "incomplete"),
    [
        ("no rewrite", PARTS, SYNC, {}, False),
        ("a rewrite has opened a new file", PARTS, STARTED + SYNC, {}, True),
        ("it had begun before the last look", PARTS, FINISHED + SYNC, {}, False),
        ("the rewrite of the sync itself", PARTS, SYNC + STARTED + FINISHED, {}, False),
        ("Redis 6 still appends to its file", SINGLE, STARTED + SYNC, {}, False),
        ("Redis 6 has replaced its file", SINGLE, FINISHED + SYNC, {}, True),
        ("a newer snapshot", SNAPSHOT, SAVED + SYNC, {}, True),
        ("a snapshot beside the append-only file", PARTS, SAVED + SYNC, {}, False),
        ("an earlier look has read of it", PARTS, SYNC, {"K_OUTDATED": "yes"}, True),
        ("the links are the damaged files", PARTS, STARTED + SYNC, {"K_ERROR": "Bad"}, False),
        (
            "its first keys came after it",
            PARTS,
            STARTED + SYNC,
            {"K_KEYS": "no", "K_SIZES": f"{INCR}=3"},
            True,
        ),
    ],
)
def test_a_copy_says_that_the_server_had_newer_files(links, log, state, incomplete, tmp_path):
    keep(tmp_path, f"{AT}0; read_history", links | {"server.log": log}, **(PRIMARY | state))
    (record,) = records(tmp_path)
    assert ("incomplete" in record) == incomplete


@table(("number", "incomplete"), [("the sync's own rewrite", 2, False), ("one more", 3, True)])
def test_without_a_log_the_manifest_tells_of_a_rewrite(number, incomplete, tmp_path):
    line = "file appendonly.aof.{0}.incr.aof seq {0} type i\n"
    files = OLD | {f"{LINKS}/{MANIFEST}": line.format(1), MANIFEST: line.format(number)}
    keep(tmp_path, f"data_replaced {OTHER_ID}", files, **PRIMARY)
    assert ["incomplete" in record for record in records(tmp_path)] == [incomplete]


@table(
    ("before", "files", "status", "outdated"),
    [
        ("new links", "", FILES, 0, False),
        ("no new links", "cp() { false; }; ", FILES, 1, True),
        ("a copy of a file that grows", NO_LINKS, FILES, 0, True),
        ("a sync removes the files after the log was read", SYNC_AFTER_THE_LOG, FILES, 0, False),
        ("a copy of a snapshot", NO_LINKS, {"dump.rdb": ("new", 5)}, 0, False),
    ],
)
def test_a_look_knows_whether_its_links_are_current(before, files, status, outdated, tmp_path):
    files = PARTS | SNAPSHOT | files | {"server.log": STARTED}
    assert keep(tmp_path, before + "look", files, OWN=own("master", ID), K_LOG="0,0", **PRIMARY)[0] == status
    assert ("OUTDATED yes" in (tmp_path / "kept/current/state").read_text()) == outdated


def test_a_look_that_cannot_record_says_so_until_it_can(tmp_path):
    files, mark = OLD | {"server.log": SYNC}, tmp_path / "kept/current/failed"
    assert keep(tmp_path, NO_RECORD + "look", files, OWN=own(), K_LOG="0,0", **PRIMARY)[0] == 1
    assert (mark.exists(), contents(tmp_path / LINKS)) == (True, {INCR: "old"})
    assert keep(tmp_path, "look", OWN=own(), K_LOG="0,0", **PRIMARY)[0] == 0
    assert (mark.exists(), len(list(tmp_path.glob(f"kept/[0-9]*/{INCR}")))) == (False, 1)


@table(("position", "synced"), [("new lines", "0,0", "server.log"), ("the first look", "", "server.log")])
def test_the_log_is_on_the_disk_as_far_as_it_was_read(position, synced, tmp_path):
    """After a power cut, a shorter log would count as rotated, and its old events as new."""
    code = 'sync() { echo "$*"; }; read_history; read_history'
    assert keep(tmp_path, code, {"server.log": "a line\n"}, K_LOG=position, **PRIMARY) == (0, synced)
