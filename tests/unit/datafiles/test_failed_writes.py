"""Which signs make an append-only file suspect, and where a backup's chain ends."""

from tests.unit.gate.gateworld import INCR, SET
from tests.unit.hostscripts.rows import check

FAILED, SHORT = "Error writing to the AOF file\n", "Short write while writing\n"
STARTED, FINISHED, HOLE = "rewriting started\n", "rewrite finished successfully\n", SET + "\0\0" + SET
LOOKED = "echo $(aof_sizes) >kept/current/checked"


def test_signs_of_a_failed_write(tmp_path):
    check(tmp_path, "keep", "aof_is_suspect", {"server.log": "", INCR: SET, "kept/current/checked": "x"}, [
        ("none", {"server.log": STARTED}, False),
        ("an error", {"server.log": FAILED}, True),
        ("a short write", {"server.log": SHORT}, True),
        ("a failed fsync", {"server.log": "Fail to fsync the AOF file\n"}, True),
        ("rewritten since", {"server.log": FAILED + SHORT + STARTED + FINISHED}, False),
        ("the rewrite has not finished", {"server.log": FAILED + STARTED}, True),
        ("it began before the error", {"server.log": STARTED + FAILED + FINISHED}, True),
        ("a short write after the rewrite", {"server.log": FAILED + STARTED + FINISHED + SHORT}, True),
        ("an earlier release has cut the file", {"server.log": "Truncating the AOF\n", "kept/current/checked": ""}, True),
        ("a cut after a look", {"server.log": "Truncating the AOF\n"}, False),
        ("a hole", {INCR: HOLE}, True),
        ("both were seen before", {"server.log": FAILED, INCR: HOLE, "DO": f"{LOOKED}; echo x >>server.log"}, False),
        ("the log was rotated", {"server.log": "x" * 99, "DO": f"{LOOKED}; echo '{FAILED}' >server.log"}, True),
        ("the file is marked", {"DO": f"ln {INCR} kept/current/suspect"}, True),
        ("an earlier file is marked", {"kept/current/suspect": SET}, False),
    ])  # fmt: skip


def test_the_offset_of_a_hole(tmp_path):
    code = "commands_between() { head -c $3 aof | tail -c +$(($2 + 1)); }; offset_of_hole . $FROM 999"
    check(tmp_path, "backup", code, {"FROM": 0}, [
        ("no hole", {"aof": SET * 2}, ""),
        ("in the first piece", {"aof": HOLE}, str(len(SET))),
        ("in a later piece", {"aof": SET + HOLE, "FROM": len(SET)}, str(2 * len(SET))),
    ])  # fmt: skip


def test_the_second_of_the_failure_is_not_claimed(tmp_path):
    code = 'flushes_between() { echo "$FOUND"; }; last_whole_second . 9'
    rows = [("a timestamp", {"FOUND": "stamp 50"}, "49"), ("none", {"FOUND": ""}, "0")]
    check(tmp_path, "backup", code, {"sent": "0"}, rows)


def test_a_chain_with_a_hole_is_a_failure(tmp_path):
    code = "record_failure() { say failure; }; check_intact node ."
    usual = {"bin/keep": '#!/bin/sh\necho "$1"\n', "DO": "chmod +x bin/keep", "HOST": "a"}
    check(
        tmp_path, "backup", code, usual, [("intact", {}, ""), ("a hole", {"hole": ""}, "--damaged; failure")]
    )


def test_a_run_that_began_with_other_keys_or_another_proxy_records_no_failure(tmp_path):
    code = (
        'FIRST_WAY=$(way_to_store); eval "$THEN"; (record_failure 403) 2>/dev/null; [ -e backup/problem-due ]'
    )
    check(tmp_path, "backup", code, {"SCHEDULED": "due", "backup/credentials": "old", "new": ""}, [
        ("nothing has changed", {"THEN": ""}, True),
        ("new keys", {"THEN": "mv new backup/credentials"}, False),
        ("a proxy", {"THEN": "mv new http-proxy"}, False),
    ])  # fmt: skip
