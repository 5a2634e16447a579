"""A server that has missed a restore stays out of elections until it has the restored keys."""

import json

from tests.unit.gate.gateworld import NOW, ONE, OTHER_ID, peers, server
from tests.unit.hostscripts.rows import check


def record(**requests):
    return {"unfinished.json": json.dumps({"generation": 12, "requests": requests}, indent=2)}


BEHIND = {"b": {"restore": True}}
MARK = {f"servers/{ONE}": "b\n"}


def test_what_the_record_says(tmp_path):
    code = "record_generation; if restore_is_unfinished; then echo restore; fi; if is_behind b; then echo behind; fi"
    check(tmp_path, "outdated", code, {}, [
        ("no record", {}, "0"),
        ("a restore", record(restore={"b": {"id": 1}}), "12; restore"),
        ("a host has missed one", record(behind=BEHIND), "12; behind"),
        ("both", record(behind=BEHIND, restore={"id": 1}), "12; restore; behind"),
        ("another host", record(behind={"ab": {"restore": True}}), "12"),
    ])  # fmt: skip


def test_only_a_current_server_of_the_same_history_is_the_measure(tmp_path):
    code = f'GOAL_ID= GOAL_OFFSET=0; is_current "$(query {ONE} INFO)"'
    own = server(master_link_status="up", master_repl_offset=5)
    check(tmp_path, "outdated", code, MARK, [
        ("the primary", peers(own, server("master", master_repl_offset=5)), True),
        ("only itself", peers(own), False),
        ("another history", peers(own, server("master", master_repl_offset=5, master_replid=OTHER_ID)), False),
    ])  # fmt: skip


def test_the_guard_bars_each_process_and_ends_with_the_restored_keys(tmp_path):
    code = f"is_current() {{ $CURRENT; }}; guard {ONE} >log; ls servers"
    usual = MARK | record(behind=BEHIND) | peers(server()) | {"LIMIT": 1, "CURRENT": "true"}
    usual |= {"SETTING": "hold", "BARRED": "on", "USUAL": "off"}
    barred, freed = "one CONFIG SET hold on", "one CONFIG SET hold off"
    check(tmp_path, "outdated", code, usual, [
        ("it catches up", {}, f"{barred}; {freed}"),
        ("it stays behind", {"CURRENT": "false"}, f"{barred}; waits"),
        ("its snapshot is old", {"PERSISTENCE": "rdb"}, f"{barred}; one BGSAVE SCHEDULE; {freed}"),
        ("the bar is refused", {f"{ONE}-CONFIG-SET": "-ERR"}, f"{barred}; {barred}; waits"),
        ("it restarts", {f"after-CONFIG/{ONE}-INFO": server(run_id="new")}, f"{barred}; {barred}; waits"),
        ("the gate must not end the bar", {"SETTING": "replica-priority", "LIMIT": 0},
         "one CONFIG SET cluster-replica-no-failover no; one CONFIG SET replica-priority on; waits"),
        ("nor in a Cluster", {"SETTING": "cluster-replica-no-failover", "LIMIT": 0},
         "one CONFIG SET replica-priority 100; one CONFIG SET cluster-replica-no-failover on; waits"),
        ("it is still away", peers(), "waits"),
        ("its host was removed", peers() | record(), ""),
    ])  # fmt: skip


def test_the_marks_are_on_the_disk_before_their_watch_begins(tmp_path):
    code = """cp() { :; }; sync() { say sync; }; systemctl() { say $1; [ $1 != "$FAILS" ]; }
        (begin b=10.0.0.2,6379); grep -r '' servers generation replaced-*"""
    marks = f"servers/{ONE}:b; generation:12"
    begun = f"daemon-reload; enable; sync; restart; {marks}"
    check(tmp_path, "outdated", code, record() | {"UNIT": "u", "FAILS": "", "DO": "mkdir servers"}, [
        ("a restore runs", record(restore={"id": 1}), f"{begun}; replaced-b:{NOW}"),
        ("it has ended", {}, begun),
        ("the unit would not survive a reboot", {"FAILS": "enable"}, f"daemon-reload; enable; {marks}"),
    ])  # fmt: skip


def test_the_watch_removes_itself_only_after_the_last_mark(tmp_path):
    code = """guard() { if $ENDS; then command rm "servers/$1"; fi; }; rm() { :; }; systemctl() { say $1; }
        (watch); echo $?"""
    check(tmp_path, "outdated", code, MARK | {"UNIT": "u"}, [
        ("it has the restored keys", {"ENDS": "true"}, "disable; daemon-reload; 0"),
        ("its guard was killed", {"ENDS": "false"}, "1"),
    ])  # fmt: skip


def test_the_backup_store_learns_when_the_restore_has_ended(tmp_path):
    usual = MARK | {"backup/settings": "", "generation": "12", "bin/backup": 'echo "$2 $3"', "LIMIT": 1}
    failing = {"bin/backup": 'echo "$3"; false'}
    check(tmp_path, "outdated", "tell_store", usual, [
        ("it runs", record(restore={"id": 1}), "12 running; waits"),
        ("it has ended", {}, "12 ended"),
        ("the store does not answer", failing, "ended; ended; waits"),
        ("and no server is outdated", failing | dict.fromkeys(MARK), "ended"),
        ("no store", {"backup/settings": None}, ""),
    ])  # fmt: skip
