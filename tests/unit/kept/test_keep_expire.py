"""When a host deletes a kept copy: after its time, beyond the record limit, and to make room."""

import os

from tests.unit.gate.gateworld import NOW, table
from tests.unit.kept.keepworld import WEEK, keep, records, write

DISK = 'df() { echo "Size Avail"; echo "$DISK"; }; '
ROOMY = "100000000 90000000"


def record(expires=NOW + 9, reason="rollback", since=5, until=9):
    return f"format=1\nreason={reason}\nfrom={since}\nuntil={until}\nexpires={expires}\nfiles=kept\n"


def expire(folder, files=None, before="", disk=ROOMY, **variables):
    keep(folder, f"{DISK}{before}expire", files, DISK=disk, **variables)
    return sorted(path.name for path in folder.glob("kept/[0-9]*"))


# The uptime is 1,000 s. An age has the sum of seconds, and the uptime of the last look.
@table(
    ("expires", "age", "stays"),
    [
        ("both clocks agree", NOW, f"{WEEK - 60} 940\n", False),
        ("the wall clock lacks a second", NOW + 1, f"{WEEK} 940\n", True),
        ("the count lacks a second", NOW, f"{WEEK - 61} 940\n", True),
        ("the wall clock is ten days ahead", NOW - 3 * 86400, "600 940\n", True),
        ("a record of an earlier release", 1, None, True),
        ("a damaged count", 1, f"{WEEK}x 940\n", True),
        ("half a count", 1, f"{WEEK}\n", True),
        ("a reboot adds the new uptime", NOW, f"{WEEK - 1000} 5000\n", False),
        ("and no more", NOW, f"{WEEK - 1001} 5000\n", True),
        ("two looks in one second", NOW, f"{WEEK - 1} 1000\n", True),
    ],
)
def test_a_copy_expires_only_by_two_clocks(expires, age, stays, tmp_path):
    files = {"kept/1/record": record(expires), "kept/1/dump.rdb": "x"} | ({"kept/1/age": age} if age else {})
    assert expire(tmp_path, files) == ["1"] * stays


def test_the_count_begins_at_the_first_look_and_takes_no_leap(tmp_path):
    write(tmp_path, {"kept/1/record": record(1)})
    for uptime, seconds in ((WEEK, 0), (WEEK + 60, 60), (20, 80), (9 * WEEK, 3680)):
        assert expire(tmp_path, REDKEEP_TEST_UPTIME=uptime) == ["1"]
        assert (tmp_path / "kept/1/age").read_text().split() == [str(seconds), str(uptime)]


def test_a_count_that_cannot_be_written_deletes_nothing(tmp_path):
    files = {"kept/1/record": record(1), "kept/1/age": f"{WEEK} 940\n"}
    assert expire(tmp_path, files, 'printf() { [[ $1 != %1* ]] && builtin printf "$@"; }; ') == ["1"]


@table(
    ("name", "ago", "seconds", "stays"),
    [
        (f"{name}: {case}", name, *row)
        for name in ("kept/cut/1", "kept/1")
        for case, *row in (
            ("both clocks agree", WEEK, WEEK, False),
            ("changed later", WEEK - 1, WEEK, True),
            ("the wall clock alone", 2 * WEEK, 60, True),
        )
    ],
)
def test_without_a_record_the_time_of_the_folder_counts(name, ago, seconds, stays, tmp_path):
    age = f"{name}.age" if "cut" in name else f"{name}/age"
    write(tmp_path, {f"{name}/x.aof": "x", age: f"{seconds} 1000\n"})
    os.utime(tmp_path / name, (NOW - ago, NOW - ago))
    expire(tmp_path)
    assert (tmp_path / name).exists() == (tmp_path / age).exists() == stays


SEEN, DATA = {"seen": ""}, {"dump.rdb": "x"}


@table(
    ("folders", "before", "left"),
    [
        ("at the limit", [SEEN, SEEN], "", {"1": (11, 21), "2": (12, 22)}),
        ("the oldest dismissed one goes", [SEEN, SEEN, SEEN], "", {"2": (12, 22), "3": (13, 23)}),
        ("a notice stays", [{}, {}, SEEN], "", {"1": (11, 21), "2": (12, 22)}),
        ("files stay", [DATA | SEEN, DATA, DATA], "", {"1": (11, 21), "2": (12, 22), "3": (13, 23)}),
        ("notices are joined", [{}, {}, {}], "", {"1": (11, 22), "3": (13, 23)}),
        ("but not with files", [DATA, {}, {}], "", {"1": (11, 21), "2": (12, 23)}),
        (
            "nor with another reason",
            [{"record": record(reason="replica")}, {}, {}],
            "",
            {"1": (5, 9), "2": (12, 23)},
        ),
        ("an earlier period", [{}, {"record": record()}, DATA], "", {"1": (5, 21), "3": (13, 23)}),
        ("an unknown start", [{}, {"record": record(since="")}, DATA], "", {"1": (0, 21), "3": (13, 23)}),
        ("a full disk", [{}, {}, {}], "sed() { false; }; ", {"1": (11, 21), "2": (12, 22), "3": (13, 23)}),
    ],
)
def test_the_record_limit_drops_no_period(folders, before, left, tmp_path):
    for number, files in enumerate(folders, 1):
        write(tmp_path / f"kept/{number}", {"record": record(since=10 + number, until=20 + number)} | files)
    names = expire(tmp_path, before=before, MAX_RECORDS=2)
    periods = [(int(r["from"] or 0), int(r["until"])) for r in records(tmp_path)]
    assert dict(zip(names, periods, strict=True)) == left


def blocks(units):
    return os.urandom(units * 64 * 1024)


# A unit is 64 kB. The server's files have one, and the disk's reserve is 1,000 kB. A negative size has another link.
@table(
    ("sizes", "disk", "before", "deleted"),
    [
        ("just enough room", [1], "10000 1064", "", []),
        ("one kB is missing", [1, 1], "10000 1063", "", [1]),
        ("the oldest one just ends it", [1, 1], "10000 1000", "", [1]),
        ("two are needed", [1, 1, 1], "10000 999", "", [1, 2]),
        ("all together would not end it", [1, 1], "10000 935", "", []),
        ("a small one is not needed", [1, 3], "10000 872", "", [2]),
        ("it is needed after all", [1, 3], "10000 871", "", [1, 2]),
        ("a linked file frees nothing", [-3], "10000 1063", "", []),
        ("so the next one goes", [-3, 1], "10000 1063", "", [2]),
        ("the reserve of a large disk", [1], f"100000000 {256 * 1024 + 64}", "", []),
        ("below that reserve", [1], f"100000000 {256 * 1024 + 63}", "", [1]),
        ("the free space is unknown", [1], "10000 -", "", []),
        ("the record is not synced", [1], "10000 1063", "sync() { false; }; ", []),
        ("it cannot be recorded", [1], "10000 1063", "rm kept/1/record; mkdir kept/1/record; ", []),
    ],
)
def test_files_are_deleted_only_if_that_makes_room(sizes, disk, before, deleted, tmp_path):
    for number, size in enumerate(sizes, 1):
        write(tmp_path / f"kept/{number}", {"record": record(), "dump.rdb": blocks(abs(size))})
        if size < 0:
            os.link(tmp_path / f"kept/{number}/dump.rdb", tmp_path / "in-a-backup")
    # sed needs room for a second record.
    names = expire(tmp_path, {"dump.rdb": blocks(1)}, "sed() { false; }; " + before, disk)
    assert len(names) == len(sizes)
    assert [int(name) for name in names if not (tmp_path / "kept" / name / "dump.rdb").exists()] == deleted
    if not before:
        assert [n for n, r in enumerate(records(tmp_path), 1) if r["files"] == "removed"] == deleted
