"""What the gate keeps and records before a start, and what it cuts out of an append-only file."""

from tests.unit.gate.gateworld import (
    BASE,
    CLEAN,
    INCR,
    MANIFEST,
    NOW,
    RUNNING,
    SET,
    aof_disk,
    rdb_disk,
    run,
    snapshot,
    table,
)
from tests.unit.kept.keepworld import LINKS, records
from tests.unit.kept.test_keep_history import NO_RECORD

#: What the gate has read: by default, a primary after a crash.
_READ = {"WAS_PRIMARY": "true", "LOAD_ERROR": "", "NEWEST": NOW - 100, "LAST_COMMANDS": INCR}
_READ |= dict.fromkeys(("EMPTY", "DISK_CUT", "DISK_COMPLETE", "LOST_NOTHING", "STOPPED_CLEANLY"), "false")
WHOLE = {"DISK_COMPLETE": "true", "LOST_NOTHING": "true"}
WAS_REPLICA, NONE = {"WAS_PRIMARY": "false"}, {"PERSISTENCE": "none"}
UNLOADABLE = {"LOAD_ERROR": "Bad file", "SET_ASIDE": "true"}
FORK_AT = "read_fork() {{ FORK_TIME={}; }}; "


def notices(data):
    """Such as "rollback none", with "seen" if the record is no notice."""
    seen = [(file.parent / "seen").exists() for file in sorted(data.glob("kept/[0-9]*/record"))]
    return [f"{r['reason']} {r['files']}{' seen' * s}" for r, s in zip(records(data), seen, strict=True)]


@table(
    ("code", "files", "read", "expected", "stays"),
    [
        ("a crash", "keep_files primary", aof_disk(), {}, ["rollback none"], True),
        ("a clean stop", "keep_files primary", aof_disk(), WHOLE, [], True),
        ("the first start", "keep_files primary", aof_disk() | {"gate.boot": None}, {}, [], True),
        ("it never had keys", "keep_files primary", aof_disk(ROLE="new"), WAS_REPLICA, [], True),
        ("a cache with keys", "keep_files primary", aof_disk(KEYS="yes"), NONE, ["rollback none"], True),
        ("a cache without keys", "keep_files primary", aof_disk(KEYS="no"), NONE, [], True),
        (
            "a stopped cache",
            "keep_files primary",
            aof_disk(KEYS="yes"),
            NONE | {"STOPPED_CLEANLY": "true"},
            [],
            True,
        ),
        ("a former primary", "keep_files replica", aof_disk(), {}, ["former-primary kept"], True),
        (
            "by its configuration",
            "keep_files replica",
            aof_disk(ROLE="slave"),
            {},
            ["former-primary kept"],
            True,
        ),
        ("it stopped as a replica", "keep_files replica", aof_disk(ROLE="slave", OFFSET=5), {}, [], True),
        ("with a whole file", "keep_files replica", aof_disk(), WHOLE, ["former-primary kept"], True),
        ("with a whole snapshot", "keep_files replica", aof_disk(), WHOLE | {"PERSISTENCE": "rdb"}, [], True),
        (
            "with an old snapshot",
            "keep_files replica",
            aof_disk(),
            {"PERSISTENCE": "rdb"},
            ["former-primary kept"],
            True,
        ),
        ("it resumes", "keep_files replica", aof_disk(), {"RESUMES": "true"}, [], True),
        ("it has given its slots away", "keep_files replica", aof_disk(KEYS="no"), WAS_REPLICA, [], True),
        ("a file was cut", "keep_files replica", aof_disk(), {"DISK_CUT": "true"}, ["damaged kept"], True),
        *(
            (name, FORK_AT.format(NOW - ago) + "keep_files replica", aof_disk(), read, [expected], True)
            for name, ago, read, expected in (
                ("a whole file ends before the fork", 99, WHOLE, "former-primary kept seen"),
                ("a whole file ends at the fork", 100, WHOLE, "former-primary kept"),
                ("another file ends before the fork", 99, {}, "former-primary kept"),
            )
        ),
        (
            "unloadable, as a former primary",
            "keep_files replica",
            aof_disk(),
            UNLOADABLE,
            ["damaged kept"],
            False,
        ),
        (
            "unloadable, as a replica",
            "keep_files replica",
            aof_disk(ROLE="slave"),
            UNLOADABLE | WAS_REPLICA,
            [],
            False,
        ),
        ("unloadable, as the primary", "keep_files primary", aof_disk(), UNLOADABLE, [], True),
        ("unloadable, without a primary", "keep_files replica", aof_disk(), {"LOAD_ERROR": "x"}, [], True),
        *(
            (name, fault + "! keep_files replica", aof_disk(), UNLOADABLE, expected, True)
            for name, fault, expected in (
                ("no links", "cp() { false; }; ", []),
                ("no record", NO_RECORD, []),
                ("no state", "save_state() { false; }; ", ["damaged kept"]),
            )
        ),
    ],
)
def test_files_are_kept_before_a_start(code, files, read, expected, stays, tmp_path):
    result = run(tmp_path, code, files, **(_READ | read))
    assert (result.status, notices(result.data), (result.data / INCR).exists()) == (0, expected, stays)
    assert stays or list(result.data.glob(f"kept/**/{INCR}"))


ANSWERED = "kept/current/answered"


def after_a_failed_start(log=CLEAN, boot="boot"):
    return rdb_disk(log) | {"gate.boot": (f"{boot} rdb {len(log)}\n", 50), ANSWERED: ("", 101)}


@table(
    ("files", "expected"),
    [
        ("nothing has run since a clean stop", after_a_failed_start(), []),
        ("a crash came before", after_a_failed_start(RUNNING), ["rollback none"]),
        ("a power cut can have cut the log", after_a_failed_start(boot="old"), ["rollback none"]),
        ("it has logged", after_a_failed_start() | {"server.log": (CLEAN + RUNNING, 100)}, ["rollback none"]),
        ("it ran without logging", after_a_failed_start() | {ANSWERED: ("", 49)}, ["rollback none"]),
        ("no look works", after_a_failed_start() | {ANSWERED: None}, ["rollback none"]),
        ("an older snapshot", after_a_failed_start() | {"dump.rdb": (snapshot(), 106)}, ["rollback none"]),
        ("an empty one", after_a_failed_start() | {"dump.rdb": ("", 100)}, ["rollback kept"]),
    ],
)
def test_a_program_that_did_not_start_has_lost_no_write(files, expected, tmp_path):
    code = "WAS_PRIMARY=true; load_state; read_disk; keep_files primary"
    assert notices(run(tmp_path, code, files, PERSISTENCE="rdb").data) == expected


SALVAGED = {"kept/1/record": ("reason=damaged\nfiles=kept\nfrom=\n", 50)}
FAILED_WRITE = {"server.log": ("Error writing to the AOF file\n", 100), "kept/current/checked": ("x\n", 200)}
STAMPED = {INCR: (f"#TS:{NOW - 200}\r\n{SET}", 100)}


@table(
    ("files", "read", "ago", "expected", "kept"),
    [
        ("a crash", aof_disk(), {}, 102, ["rollback none"], []),
        ("it ran after its last write", aof_disk(AT=NOW - 30), {}, 32, ["rollback none"], []),
        (
            "writes were held back",
            aof_disk(AT=NOW - 30) | FAILED_WRITE | STAMPED,
            {},
            200,
            ["rollback none"],
            [],
        ),
        ("a file was cut", aof_disk(AT=NOW - 30), {"DISK_CUT": "true"}, 100, ["rollback none"], []),
        ("snapshots", aof_disk(AT=NOW - 30), {"PERSISTENCE": "rdb"}, 100, ["rollback none"], []),
        (
            "the files were deleted",
            aof_disk() | dict.fromkeys((INCR, BASE, MANIFEST)) | {f"{LINKS}/dump.rdb": ("x", 100)},
            {"EMPTY": "true"},
            100,
            ["rollback kept"],
            ["dump.rdb"],
        ),
        (
            "a newer snapshot",
            aof_disk() | {"dump.rdb": (snapshot(), 100)},
            {},
            102,
            ["rollback kept"],
            ["dump.rdb"],
        ),
        ("an older snapshot", aof_disk() | {"dump.rdb": (snapshot(), 101)}, {}, 102, ["rollback none"], []),
        ("after a salvage", aof_disk() | SALVAGED, {}, 102, ["damaged kept", "rollback none seen"], []),
        (
            "a salvage before the last start",
            aof_disk() | {name: (text, 2000) for name, (text, _) in SALVAGED.items()},
            {},
            102,
            ["damaged kept", "rollback none"],
            [],
        ),
    ],
)
def test_a_rollback_has_its_period_and_its_files(files, read, ago, expected, kept, tmp_path):
    data = run(tmp_path, "keep_files primary", files, **(_READ | read)).data
    assert (notices(data), int(records(data)[-1]["from"])) == (expected, NOW - ago)
    assert [f.name for f in data.glob("kept/2*/*") if f.name not in ("record", "seen")] == kept


MULTI, STAMP = "*1\r\n$5\r\nMULTI\r\n", f"#TS:{NOW - 100}\r\n"
GOOD, HOLE = STAMP + SET, "\0" * 9
NO_COPY = "cp() { false; }; mkdir() { false; }; "


@table(
    ("before", "text", "read", "left", "kept", "expected"),
    [
        ("intact", "", GOOD, {}, GOOD, None, []),
        ("a torn command", "", GOOD + SET[:9], {}, GOOD + SET[:9], None, []),
        ("an open transaction", "", GOOD + MULTI + SET, {}, GOOD, MULTI + SET, []),
        ("a torn transaction", "", GOOD + MULTI + SET[:9], {}, GOOD, MULTI + SET[:9], []),
        ("writes after a transaction", "", GOOD + MULTI + SET + GOOD, {}, GOOD * 2, "all", ["damaged kept"]),
        ("a hole", "", GOOD + HOLE + SET, {}, GOOD + SET, "all", ["damaged kept"]),
        ("a hole of a replica", "", GOOD + HOLE + SET, WAS_REPLICA, GOOD + SET, "all", ["damaged kept seen"]),
        ("other damage", "", GOOD + HOLE + SET + "??" + SET, {}, "all", None, []),
        ("the file is not loaded", "", GOOD + HOLE + SET, {"PERSISTENCE": "rdb"}, "all", None, []),
        ("the cut bytes cannot be kept", NO_COPY, GOOD + MULTI + SET, {}, "refused", None, []),
        ("the files cannot be kept", NO_COPY, GOOD + HOLE + SET, {}, "refused", None, []),
        (
            "the new file is cut short",
            "without_gaps() { false; }; ",
            GOOD + HOLE + SET,
            {},
            "refused",
            None,
            [],
        ),
    ],
)
def test_a_repair_keeps_what_it_takes_out(before, text, read, left, kept, expected, tmp_path):
    code = before + "checker() { false; }; delay_start() { :; }; mend_aof"
    result = run(tmp_path, code, aof_disk() | {INCR: (text, 100)}, **(_READ | read))
    assert result.status == (left == "refused")
    assert (result.data / INCR).read_bytes().decode() == (text if left in ("all", "refused") else left)
    found = [file.read_bytes().decode() for file in result.data.glob("kept/**/*.aof") if file.is_file()]
    assert (found, notices(result.data)) == ([text if kept == "all" else kept] if kept else [], expected)


@table(
    ("files", "clean", "intact"),
    [
        ("a clean stop", {}, "true", True),
        ("a crash", {}, "false", False),
        ("changed after the stop", {INCR: (GOOD, 99)}, "true", False),
        ("never checked", {"kept/current/checked": None}, "true", False),
        ("a write has failed", FAILED_WRITE, "true", False),
    ],
)
def test_only_a_file_that_was_closed_well_is_not_read(files, clean, intact, tmp_path):
    files = aof_disk() | {"kept/current/checked": ("x\n", 200)} | files
    assert (run(tmp_path, "read_parts; is_known_intact", files, STOPPED_CLEANLY=clean).status == 0) == intact
