"""What a look of ``keep`` remembers. A later full sync or start counts as harmless only by these values."""

from tests.bash import info
from tests.unit.gate.gateworld import ID, INCR, NOW, ONE, OTHER_ID, OWN, table
from tests.unit.hostscripts.rows import check
from tests.unit.hostscripts.sandbox import run
from tests.unit.kept.keepworld import LINKS, contents
from tests.unit.kept.test_keep_history import own

STATE = "kept/current/state"
HOST, PORT = ONE.split(",")


def remembered(role, **more):
    return {STATE: "".join(f"{name} {value}\n" for name, value in ({"ROLE": role, "ID": ID} | more).items())}


def primary(**fields):
    return {"INFO": own("master", ID, server_time_usec=NOW * 10**6, **fields)} | remembered("master")


def replica(**fields):
    return {"INFO": own("slave", ID, master_host=HOST, master_port=PORT, **fields)} | remembered("slave")


def with_replica(state="online", offset=9, lag=1):
    return primary(slave0=f"ip={HOST},port={PORT},state={state},offset={offset},lag={lag}")


def test_what_is_remembered_of_a_reply(tmp_path):
    code = 'load_state; remember_info "${OPTION-}"; hear_primary; remember_current; name=K_$NAME; echo "${!name}"'
    idle = {"aof_buffer_length": 0, "aof_pending_bio_fsync": 0}
    heard = {f"{ONE}-INFO": info(role="master", master_replid=ID, master_repl_offset=9)}
    rows = {
        "KEYS": [
            ("keys", primary(), "yes"),
            ("no keys", primary(db0=""), "no"),
            ("files that it could not load", primary(db0="") | remembered("master", ERROR="Bad"), "yes"),
        ],
        "ROLE": [
            ("a new server without keys", primary(db0="") | remembered("new"), "new"),
            ("its first key", primary() | remembered("new"), "master"),
        ],
        "OFFSET": [
            ("a replica stops", replica() | {"OPTION": "--stopping"}, "9"),
            ("it goes on", replica(), ""),
            ("a primary stops", primary() | {"OPTION": "--stopping"}, ""),
        ],
        "SYNCED": [
            ("all is on the disk", primary(**idle), str(NOW)),
            ("a write waits", primary(**idle | {"aof_buffer_length": 1}), ""),
            ("an fsync runs", primary(**idle | {"aof_pending_bio_fsync": 1}), ""),
        ],
        "AOF": [
            ("it appends", primary(aof_enabled=1, aof_rewrite_in_progress=0, aof_rewrite_scheduled=0), "aof"),
            ("its first file is unfinished", primary(aof_enabled=1, aof_rewrite_in_progress=1, aof_rewrite_scheduled=0), ""),
            ("it does not", primary(aof_enabled=0), "none"),
        ],
        "OWN_IDS": [
            ("a primary has a new ID", primary() | remembered("master", ID=OTHER_ID), OTHER_ID),
            ("it has the same ID", primary(), ""),
            ("a replica was promoted", primary(master_replid2=OTHER_ID) | remembered("slave", ID=OTHER_ID), ""),
            ("a primary became a replica", replica() | remembered("master", OWN_IDS=OTHER_ID), ""),
        ],
        "CONFIRMED": [
            ("the replica has all writes", with_replica(), f"{ONE}={NOW - 1}"),
            ("it lacks a byte", with_replica(offset=8), ""),
            ("it still syncs", with_replica("send_bulk") | {"DO": "INFO+=state=online"}, ""),
        ],
        "REPLICAS": [("it answers", with_replica(), f"{ONE}={NOW - 2}"), ("it is silent", with_replica(lag=2), "")],
        "CURRENT": [
            ("it has its primary's offset", replica() | heard, str(NOW - 1)),
            ("it is behind", replica(master_repl_offset=8) | heard, ""),
            ("its primary is foreign", replica() | heard | {"PEERS": ""}, ""),
            ("that is a replica", replica() | {k: v.replace("role:master", "role:slave") for k, v in heard.items()}, ""),
            ("that has another history", replica() | {k: v.replace(ID, OTHER_ID) for k, v in heard.items()}, ""),
        ],
    }  # fmt: skip
    named = [
        (f"{name}: {case}", given | {"NAME": name}, value)
        for name in rows
        for case, given, value in rows[name]
    ]
    check(tmp_path, "keep", code, {}, named)


def test_only_a_running_server_lowers_the_size_of_a_file(tmp_path):
    code = 'load_state; remember_sizes; echo "${K_SIZES#*=} $K_KEYS"'
    check(tmp_path, "keep", code, remembered("master", KEYS="no", SIZES=f"{INCR}=3") | {"INFO": ""}, [
        ("unchanged", {INCR: "abc"}, "3 no"),
        ("cut after the stop", {INCR: "ab"}, "3 no"),
        ("written before the stop", {INCR: "abcd"}, "4"),
        ("rewritten", {INCR: "ab", "INFO": "x"}, "2 no"),
    ])  # fmt: skip


def test_a_primary_vouches_only_for_histories_that_it_has_whole(tmp_path):
    code = (
        'lock_kept() { :; }; voucher() { echo "$1"; }; look "${OPTION-}"; grep -sh reason kept/[0-9]*/record'
    )
    earlier, itself = remembered("master", OWN_IDS="earlier"), "own SCRIPT LOAD itself"

    def after(seconds):
        return {f"{OWN}-INFO": own("master", ID, uptime_in_seconds=seconds)}

    check(tmp_path, "keep", code, remembered("master") | after(30), [
        ("it has an earlier history", earlier, f"own SCRIPT LOAD earlier; {itself}"),
        ("it stops", earlier | {"OPTION": "--stopping"}, ""),
        ("it has started without its last writes", earlier | {"kept/current/unrecorded": ""}, "reason=rollback"),
        ("another user has its port", earlier | {"DO": "own_server_listens() { false; }"}, ""),
        ("it has just started", after(29), itself),
        ("it has run for a while", {}, ""),
    ])  # fmt: skip


def test_where_a_new_primary_has_left_our_history(tmp_path):
    def mark(offset, second, history=ID):
        return {"K_MARKS": f"{history},{offset},{second}"}

    usual = {f"{ONE}-INFO": info(master_replid2=ID, second_repl_offset=10)}
    check(tmp_path, "keep", f'read_fork {ONE}; echo "$FORK_TIME"', usual, [
        ("it has the writes of that look", mark(9, NOW + 1), str(NOW)),
        ("the clock was set back", mark(9, NOW + 2), ""),
        ("it lacks a byte", mark(10, NOW), ""),
        ("a look at another history", mark(9, NOW, OTHER_ID), ""),
    ])  # fmt: skip


def test_a_copy_of_a_snapshot_replaces_a_link_only_with_the_same_time(tmp_path):
    check(tmp_path, "keep", f"list_files; has_all_links {LINKS}", {f"{LINKS}/dump.rdb": ("x", 50)}, [
        ("the same", {"dump.rdb": ("x", 50)}, True),
        ("a newer snapshot", {"dump.rdb": ("x", 49)}, False),
        ("an older one", {"dump.rdb": ("x", 51)}, False),
    ])  # fmt: skip


def test_a_record_counts_only_if_it_is_on_the_disk(tmp_path):
    check(tmp_path, "keep", "write_record . replica 5 9 none; echo $? rec*", {}, [
        ("it is written", {}, "0 record"),
        ("it stays empty", {"DO": "printf() { :; }"}, "1 rec*"),
        ("it is not synced", {"DO": "sync() { false; }"}, "1 rec*"),
    ])  # fmt: skip


_STEPS = r"""
for step in expire rewrite_if_suspect save_at_stop skip_last_snapshot repeat_refused_stop; do
    eval "$step() { say $step; }"
done
finish_resume() { :; }
lock_kept() { $LOCKS; }
look() { say look; INFO=$ANSWER; return 3; }
"""
TIMER = "look; rewrite_if_suspect"
STOP = "expire; look; rewrite_if_suspect; save_at_stop; skip_last_snapshot; repeat_refused_stop"


@table(("options", "locks", "reply", "steps", "differs"), [
    ("the timer", [], "true", own(unexpected_error_replies=1), f"expire; {TIMER}", False),
    ("another script has the lock", [], "false", own(), TIMER, False),
    ("a stop", ["--stopping"], "true", own(unexpected_error_replies=0), STOP, False),
    ("a replica has skipped a write", ["--stopping"], "true", own(unexpected_error_replies=1), STOP, True),
    ("that one is the primary", ["--stopping"], "true", own("master", unexpected_error_replies=1), STOP, False),
])  # fmt: skip
def test_the_steps_of_a_run(options, locks, reply, steps, differs, tmp_path):
    files = {"6379/data/dump.rdb": "", "6379/conf/gate.env": "GATE_USER="}
    variables = {"code": _STEPS, "at": "\nload_settings ", "LOCKS": locks, "ANSWER": reply}
    assert run(tmp_path, "keep", *options, "6379", files=files, **variables)[::2] == (3, steps)
    assert ("gate.differs" in contents(tmp_path / "6379/data")) == differs


def test_the_timer_skips_a_server_whose_data_is_moving(tmp_path):
    files = {f"{port}/{name}": "" for port in (1, 2, 3) for name in ("conf/gate.env", "data/x")}
    files |= {"1/moving": "", "2/moving": ""}
    code = 'exec 5<1/moving; flock 5; look() { say "${2##*/}"; [ "${2##*/}" = 3 ]; }; SELF=$ROOT/bin/keep BASH=look'
    assert run(tmp_path, "keep", files=files, code=code, at="\n    if [ $# = 0 ]; then")[::2] == (1, "2; 3")


def test_the_list_has_each_copy_and_each_failure(tmp_path):
    files = {"a/1/record": "reason=replica\n", "a/1/seen": "", "a/1/dump.rdb": "abc", f"a/2/{INCR}": "a"}
    files |= {"a/current/state": "", "b/current/failed": "", "c/current/unrecorded": ""}
    assert run(tmp_path, "kept/list", "a", "b", "c", "d", files=files)[1].splitlines() == [
        *("copy a/1", "seen a/1", "copy a/2", "failed b", "failed c", "unreadable d"),
        *("a/1/record:reason=replica", "size 3 a/1/dump.rdb", f"size 1 a/2/{INCR}", "end"),
    ]
