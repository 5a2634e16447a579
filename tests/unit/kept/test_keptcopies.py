"""Reading the folders kept/ with the real script, and the notices that users get."""

from __future__ import annotations

import os
import subprocess
import time
from dataclasses import replace
from pathlib import Path

import pytest

from redkeep.hosts.facts.host import FactsQuery, parse
from redkeep.hosts.facts.keptcopies import kept_query, parse_kept
from redkeep.model.advice import about
from redkeep.model.copies.descent import Position
from redkeep.model.copies.kept import KeptCopy, with_valid_forks
from redkeep.model.copies.lossnotices import loss_notices

RECORD = (
    "format=1\nreason=former-primary\nfrom=1772331300\nuntil=1772331345\nexpires=1772936145\nfiles=kept\n"
)


def keep(base, name, record, port=6379):
    folder = base / f"{port}/data/kept/{name}"
    folder.mkdir(parents=True)
    if record is not None:
        (folder / "record").write_text(record)
    return folder


def facts(base):
    output = subprocess.run(["sh", "-c", FactsQuery(str(base)).script()], capture_output=True).stdout
    return parse(output.decode(), "a", ran_between=(0, 0))


@pytest.fixture
def in_shanghai(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "CST-8")
        time.tzset()
        yield
    time.tzset()


def test_host_facts_have_records_files_and_times(tmp_path):
    base = tmp_path / "我的 folder"
    first = keep(base, "20260301-021545", RECORD + "future=key\nerror=Bad file: a=b\n")
    (first / "appendonlydir").mkdir()
    (first / "appendonlydir/appendonly.aof.1.incr.aof").write_bytes(b"12345")
    (first / "dump.rdb").write_bytes(b"123")
    second = keep(base, "20260301-021545", "format=1\nreason=replica\nfrom=", 6380)
    (second / "seen").touch()
    keep(base, "current", RECORD)
    one, two = facts(base).kept
    assert (one.id, two.id) == ("a:6379/20260301-021545", "a:6380/20260301-021545")
    assert (one.path, one.since, one.until, one.size) == (str(first), 1772331300, 1772331345, 8)
    assert (one.error, one.dismissed, one.problem) == ("Bad file: a=b", False, "")
    assert (two.since, two.dismissed) == (None, True)


def test_host_without_kept_folders_has_no_copies(tmp_path):
    (tmp_path / "6379/data").mkdir(parents=True)
    assert facts(tmp_path).kept == ()


@pytest.mark.parametrize(
    ("record", "problem"),
    [(None, "missing"), ("", "empty"), ("\0\0\0", "damaged"), ("format=2\nreason=x", "upgrade Redkeep")],
)
def test_record_that_cannot_be_read_is_reported_with_its_files(tmp_path, record, problem):
    (keep(tmp_path, "20260301-021545", record) / "dump.rdb").write_bytes(b"123")
    (notice,) = loss_notices(facts(tmp_path).kept)
    assert problem in notice.what
    assert notice.command == "redkeep kept show a:6379/20260301-021545"


def test_text_of_a_record_changes_no_other_fact_and_a_pipe_does_not_block(tmp_path):
    keep(tmp_path, "1", RECORD + "until=99999999999999999\nerror=x\u2028@operator\u2028y\n@operator\ny\n")
    os.mkfifo(keep(tmp_path, "2", None) / "record")
    found = facts(tmp_path)
    assert found.lock_holder == ""
    assert [(c.until, bool(c.problem)) for c in found.kept] == [(None, False), (None, True)]


def test_folder_that_cannot_be_listed_is_reported(tmp_path):
    keep(tmp_path, "1", RECORD)
    done = subprocess.run(["sh", "-c", kept_query(str(tmp_path), "no-such-user")], capture_output=True)
    (copy,) = parse_kept(done.stdout.decode(), "a")
    assert copy.problem == "the folder cannot be read"


def test_records_of_one_night_share_a_notice(in_shanghai):
    one = KeptCopy("a", 1, "/kept/1", "replica", 1772331300, 1772331345, 0, 1772936145, {"dump.rdb": 1})
    night = [replace(one, port=n, until=one.until + 60 * n) for n in range(5)]
    later = replace(one, since=None, until=one.until + 86400, files={}, reason="rollback")
    with about(Path("x.yaml")):
        first, second = loss_notices([*night, later])
    assert first.what.startswith(
        "writes between 2026-03-01 10:15:00 and 10:19:45 UTC+08:00 may be missing: 5 "
    )
    assert "until 2026-03-08 10:15:45 UTC+08:00" in first.files
    assert (first.places[-1], first.command) == ("and 2 more", "redkeep kept show --all -f x.yaml")
    assert second.what.startswith("writes before 2026-03-02 10:15:45 UTC+08:00 may be missing")
    assert (second.files, second.command) == (
        "This server has no file with these writes.",
        "redkeep kept dismiss a:1/1 -f x.yaml",
    )


def test_the_record_of_a_replica_does_not_put_all_earlier_writes_in_doubt():
    replica = KeptCopy("a", 1, "/kept/1", "replica", None, 1772331345)
    primary = KeptCopy("b", 1, "/kept/1", "former-primary", 1772331300, 1772331350)
    assert "may be missing" not in loss_notices([replica])[0].what
    (both,) = loss_notices([replica, primary])
    assert both.what.startswith("writes between")
    assert "a:1 had more writes" in both.what


def test_a_copy_holds_no_lost_write_only_if_that_is_known():
    fork = Position("a", 100)
    copy = KeptCopy(
        "h",
        1,
        "/1",
        "former-primary",
        50,
        60,
        70,
        files={"dump.rdb": 1},
        fork=fork,
        snapshot=fork,
        written=40,
    )
    assert copy.after_fork == "no"
    assert replace(copy, snapshot=Position("a", 101), fork_time=50).after_fork == "yes"
    for change in (
        {"fork": None},
        {"snapshot": Position("b", 1)},
        {"files": {"dump.rdb": 1, "appendonly.aof": 1}},
    ):
        assert replace(copy, **change).after_fork == "unknown"
    for since, answer in ((None, "unknown"), (30, "unknown"), (80, "no")):
        rollback = KeptCopy("new", 1, "/2", "rollback", since, 90, 90)
        assert next(with_valid_forks([copy, rollback])).after_fork == answer
