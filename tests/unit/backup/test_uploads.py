"""Which server stores what, which seconds a chain claims, and what an upload may overwrite or delete."""

import gzip
import json
import os
import shutil
import tempfile
from pathlib import Path

import pytest
from tests.bash import info
from tests.unit.backup.host import DAY, HOUR, NAME, NOON, OWNER, Host, id_of, write
from tests.unit.backup.test_proofs import base

ID, RUN, HISTORY = id_of(NOON), "1" * 40, "a" * 40
NOW = NOON + 60
BASE, COMMANDS = "appendonly.aof.1.base.rdb", "appendonly.aof.1.incr.aof"
MANIFEST = f"file {BASE} seq 1 type b\nfile {COMMANDS} seq 1 type i\n"
PRIMARY = {"role": "master", "run_id": RUN, "master_replid": HISTORY, "master_repl_offset": 9}
PRIMARY |= {"second_repl_offset": -1, "aof_last_write_status": "ok", "aof_enabled": 1}
PRIMARY |= {"aof_rewrite_in_progress": 0, "aof_rewrite_scheduled": 0}
NODE = 'query_node() { echo "$*" >>asked; echo "$INFO"; }\n'


def rows(code, host, cases):
    """Runs ``code`` in one shell for each case, which is shell text. Returns the last line of each, or its status."""
    runs = (
        f'( {case or ":"}\n{code} ) >out; s=$?; [ $s = 0 ] && echo "=$(tail -n 1 out)" || echo "=!$s"'
        for case in cases
    )
    lines = host.run("\n".join(runs))[1].splitlines()
    return dict(zip(cases, (line[1:] for line in lines if line.startswith("=")), strict=True))


def with_info(name="INFO", **fields):
    return f"{name}='{info(**PRIMARY | fields)}'"


# The whole upload ---------------------------------------------------------------------------------------------


def upload(host, now=NOW, code="", **fields):
    code = f'{NODE}{code}\nupload_writes "$BASE/6379" ""'
    return host.run(code, now=now, INFO=info(**PRIMARY | fields), REDKEEP_TEST_UPTIME=now - NOON)


def command(text):
    return f"*1\r\n$4\r\n{text}\r\n"


@pytest.fixture(scope="module")
def first_upload(tmp_path_factory):
    host = Host(tmp_path_factory.mktemp("first"))
    write(host.data / "appendonlydir/appendonly.aof.manifest", MANIFEST)
    write(host.data / "appendonlydir" / BASE, base(NOON))
    write(host.data / "appendonlydir" / COMMANDS, command("PING"))
    os.utime(write(host.chain / "slots", "all\n"), (NOON - 9, NOON - 9))
    assert upload(host) == (0, "")
    return host


@pytest.fixture
def chain(first_upload, host):
    """The folder in the store. The server has appended one more command."""
    host.run('cp -aT "$1" ..', str(first_upload.base.parent))
    with (host.data / "appendonlydir" / COMMANDS).open("a") as file:
        file.write(command("MORE"))
    return host.store / "chains" / NAME / id_of(NOW)


def pieces(folder):
    return sorted(file.name.removesuffix(".aof.gz") for file in folder.glob("*.aof.gz"))


FIRST, SECOND, BOTH = f"0-14-{NOW - 3}", f"14-28-{NOW + 57}", f"0-28-{NOW + 57}"
UPLOADS = {
    "continues": ("", {}, [FIRST, SECOND], False),
    "a leftover": ("echo x >$S/14-20-5.aof.gz", {}, [FIRST, SECOND], False),
    "a leftover with the new piece's name": (f"echo x >$S/{SECOND}.aof.gz", {}, [FIRST, SECOND], False),
    "the store cannot be listed": ("REFUSED='lsf *'", {}, [FIRST], False),
    "it is about to write a new base": ("touch 6379/data/gate.resumes", {}, [FIRST], False),
    "another base": ("cp $C/*.rdb new; mv new $C/*.rdb", {}, [FIRST], True),
    "a new base is not stored": ("rm $C/id; REFUSED='rcat *base*'", {}, [FIRST], False),
    "its receipt is not stored": ("rm $C/id; REFUSED='copyto *'", {}, [FIRST], False),
    "the store lacks a piece": ("rm $S/0-*", {}, [BOTH], False),
    "the store lacks the base": ("rm $S/base.*", {}, [FIRST], True),
    "another store": ("STORE=other", {}, [FIRST], True),
    "an empty list of uploads": ("true >$C/uploaded", {}, [FIRST], True),
    "a short list of uploads": ("sed -i '$d' $C/uploaded", {}, [FIRST], True),
    "an empty ID": ("true >$C/id", {}, [FIRST], True),
    "a restart": ("", {"run_id": "2" * 40}, [FIRST], True),
    "other slots": ("shard_slots() { echo 0-9; }", {}, [FIRST], True),
    "other modules": ("modules_in() { echo bf=1; }", {}, [FIRST], True),
    "the clock was set back": (f"echo {NOW + DAY} 1 >$C/clock", {}, [FIRST], True),
    "a base from a clock that was ahead": (f"rm $C/id; echo {NOW} {RUN} >$C/ahead", {}, [FIRST], False),
    "appendonly is off": (f"touch -d @{NOW + 9} $C/*.aof", {"aof_enabled": 0}, [FIRST, f"14-28-{NOW + 8}"], False),
    "a hole": ("printf '\\0\\0*1\\r\\n$1\\r\\nA\\r\\n' >>$C/*.aof", {}, [FIRST, "14-28-0"], False),
    "its last upload": ("duty() { echo finish; }", {"run_id": "2" * 40}, [FIRST], False),
    "it waits for another server": ("duty() { echo wait; }", {}, [FIRST], False),
    "a shorter file": ("true >$C/*.aof", {}, [FIRST], False),
    "a failed upload": ("REFUSED='rcat *'", {}, [FIRST], False),
    "a failed read": ("commands_between() { false; }", {}, [FIRST], False),
    "behind its primary": (f"note_position() {{ echo {NOW} {NOW}; }}", {}, [FIRST, f"14-28-{NOW}"], False),
    "no link to its primary": ("duty() { echo upload; }", {"role": "slave", "master_link_status": "down"}, [FIRST], False),
    "slots are moving": ("shard_slots() { :; }", {}, [FIRST], False),
    "undecided": ("duty() { false; }", {}, [FIRST], False),
    "another server's duty": ("duty() { echo nothing; }", {}, [FIRST], False),
}  # fmt: skip


@pytest.mark.parametrize("case", UPLOADS)
def test_what_the_next_upload_stores(case, chain, host):
    change, fields, stored, begins = UPLOADS[case]
    upload(host, NOW + 60, f"S={chain} C={host.chain}; {change}", **fields)
    assert pieces(chain) == stored
    assert pieces(chain.with_name(id_of(NOW + 60))) == [BOTH] * begins
    if len(stored) == 2:
        assert gzip.decompress((chain / f"{stored[1]}.aof.gz").read_bytes()).decode() == command("MORE")


@pytest.mark.parametrize(
    ("change", "is_cut_off"),
    [
        ("", False),
        ("duty() { false; }", True),
        ("shard_slots() { :; }", True),
        ("duty() { echo wait; }; info_of_primary() { :; }", True),
    ],
)
def test_an_upload_notes_that_the_server_is_cut_off(change, is_cut_off, chain, host):
    upload(host, NOW + 60, change)
    assert (host.chain / "cut-off").exists() == is_cut_off


@pytest.mark.parametrize(("age", "rewrites"), [(DAY - 1, False), (DAY, True)])
def test_a_chain_gets_a_new_base_after_a_day(age, rewrites, chain, host):
    assert upload(host, NOW + age) == (0, "")
    assert ("BGREWRITEAOF" in (host.base / "asked").read_text()) == rewrites


def test_a_chain_claims_no_second_before_its_slots_were_seen(chain, host):
    upload(host, NOW + 60, f"rm {host.chain}/id; touch -d @{NOW + 9} {host.chain}/slots")
    assert json.loads((chain.with_name(id_of(NOW + 60)) / "chain.json").read_text())["since"] == NOW + 9


def test_a_piece_that_is_not_in_the_list_of_uploads_is_not_sent(chain, host):
    code = f"cd {host.chain}; rm uploaded; mkdir uploaded; name={NAME} BEHIND=; upload_commands . 9"
    host.run(code)
    assert (len(pieces(chain)), (host.chain / "sent").read_text()) == (2, "14\n")


def test_the_list_of_a_chain_that_was_left_counts_for_five_minutes(host):
    cases = {f"T={NOW - 299}": "uploaded", f"T={NOW - 300}": ""}
    assert (
        rows("mkdir -p c; touch -d @$T c/{uploaded,id,unproved}; leave_chain c; ls c | xargs", host, cases)
        == cases
    )


def test_the_store_learns_of_a_flush(chain, host):
    with (host.data / "appendonlydir" / COMMANDS).open("a") as file:
        file.write(f"#TS:{NOW}\r\n*1\r\n$8\r\nFLUSHALL\r\n")
    upload(host, NOW + 60)
    assert json.loads((chain / "flushes.json").read_text())["flushes"] == f"{NOW} FLUSHALL"


def test_only_a_run_without_a_failure_is_recorded(host):
    write(host.chain / "unproved", "5\n"), write(host.records / "chain-6380/unproved", "7\n")
    cases = {"S=0": f"{NOW} 5", "S=1": "problem", "S=7 AGAIN=0": f"{NOW} 5", "S=7 AGAIN=1": "problem"}
    code = 'upload_writes() { if [ "$2" = again ]; then exit $AGAIN; fi; exit $S; }; WRITES=yes; rm -f backup/writes; '
    code += "echo problem >backup/problem-writes; writes; cat backup/*writes"
    assert rows(code, host, cases) == cases


def test_an_ended_chain_is_kept_only_if_it_is_whole_and_the_disk_has_room(host):
    write(host.data / "appendonlydir/next.rdb")
    cases = {"USED=89": "", "USED=90": "!1", "USED=89 FILE=hole": "!1"}
    code = f"""rm -rf backup/ended-6379; name=n BEHIND= C=$BASE/backup/chain-6379; df() {{ echo $USED%; }}
        touch $C/{{id,uploaded,{BASE},{COMMANDS},${{FILE-id}}}}; echo 0 >$C/sent; echo s >$C/source
        end_chain $BASE/6379/data $C $'file next.rdb seq 2 type b\\nfile {COMMANDS.replace("1", "2")} seq 2 type i' s
        [ -e backup/ended-6379/id ]"""
    assert rows(code, host, cases) == cases


def test_a_chain_with_an_empty_record_is_not_continued(host):
    cases = {f"F={name}": "!1" for name in ("id", "sent", "source", "name", "uploaded")} | {"F=other": ""}
    assert rows("rm -f id sent source name uploaded; true >$F; has_whole_records .", host, cases) == cases


@pytest.mark.parametrize("is_written", [True, False])
def test_the_first_run_after_the_restart_of_a_server_that_was_ahead_begins_a_chain(is_written, chain, host):
    (host.chain / "id").unlink()
    write(host.chain / "ahead", f"{NOW + DAY} former\n")
    write(host.base / "rewritten", base(NOW + 60) if is_written else base(NOON))
    code = f'query_node() {{ [ "$1" != BGREWRITEAOF ] || cp rewritten 6379/data/appendonlydir/{BASE}; echo "$INFO"; }}'
    variables = {"INFO": info(**PRIMARY), "WRITES": "yes", "REDKEEP_TEST_UPTIME": 999}
    status, output = host.run(f"{code}; writes", now=NOW + 60, **variables)
    assert (status == 0, chain.with_name(id_of(NOW + 60)).exists()) == (is_written, is_written), output


@pytest.mark.parametrize(
    ("number", "log", "kept"), [(2, True, "whole"), (2, False, "limited"), (3, True, None)]
)
def test_an_ended_chain_is_kept_for_its_proof_if_the_next_base_follows_it(number, log, kept, chain, host):
    files, new = host.data / "appendonlydir", COMMANDS.replace("1", str(number))
    os.utime(files / COMMANDS, (NOW + 20, NOW + 20))
    write(files / "next.rdb", base(NOW + 20)), write(files / new)
    write(files / "appendonly.aof.manifest", f"file next.rdb seq 2 type b\nfile {new} seq {number} type i\n")
    write(host.data / "server.log", f"Creating AOF incr file {new} on background rewrite\n" * log)
    assert upload(host, NOW + 60, "has_room() { :; }") == (0, "")
    assert pieces(chain) == [FIRST, f"14-28-{NOW + 19}"]
    ended = host.records / "ended-6379"
    assert ((ended / "id").exists(), (ended / "until").exists()) == (bool(kept), kept == "limited")
    assert json.loads((chain.with_name(id_of(NOW + 60)) / "chain.json").read_text())["since"] == NOW + 20


@pytest.mark.parametrize("planned", [True, False])
def test_the_end_of_a_chain_is_uploaded_only_after_a_planned_restart(planned, chain, host):
    write(host.data / "gate.saved", RUN if planned else "3" * 40)
    code = f'name={NAME} BEHIND=; touch -d @{NOW + 9} $1/*.aof; end_chain 6379/data $1 "" "{"2" * 40} all"'
    host.run(code, str(host.chain))
    assert pieces(chain) == [FIRST, *[f"14-28-{NOW + 8}"] * planned]


def test_the_comparison_with_the_store_is_skipped_only_for_a_short_time(host):
    write(host.base / "compared", "100 s\n")
    cases = {"T=100": "", "T=369": "", "T=370": "!1", "T=99": "!1", "T=100 STORE=other": "!1"}
    cases |= {"T=100; touch backup/problem-writes": "!1"}
    assert rows("STORE=${STORE-s}; was_compared . $T", host, cases) == cases


def test_the_list_of_uploads_must_reach_what_was_sent(host):
    head = "base.rdb.gz;9 chain.json;9"
    cases = {
        f"SENT=0 L='{head}'": "",
        f"SENT=9 L='{head} 0-5-1.aof.gz;9 5-9-2.aof.gz;9'": "",
        f"SENT=5 L='{head} 0-5-1.aof.gz;9 5-9-2.aof.gz;9'": "",
        f"SENT=9 L='{head} 0-8-1.aof.gz;9'": "!1",
        f"SENT=9 L='{head} 0-4-1.aof.gz;9 5-9-2.aof.gz;9'": "!1",
        "SENT=0 L='base.rdb.gz;9'": "!1",
        f"SENT= L='{head}'": "!1",
    }
    assert rows("echo $SENT >sent; printf '%s\\n' $L >uploaded; lists_all_sent .", host, cases) == cases


# Links --------------------------------------------------------------------------------------------------------


def test_a_symbolic_link_does_not_stay_in_the_chain(host):
    write(host.data / "appendonlydir/appendonly.aof.manifest", MANIFEST)
    (host.data / "appendonlydir" / BASE).symlink_to(write(host.base / "secret"))
    status, output = host.run('link_files "$BASE/6379/data" backup/chain-6379 "$1"', MANIFEST.strip())
    assert (status, output.partition(":")[0], [*host.chain.iterdir()]) == (1, "not a regular file", [])


def test_files_and_links_in_a_data_folder_are_opened_as_the_servers_user(host):
    """``env`` stands for the change of user, so that this needs no root."""
    write(host.data / "appendonlydir/appendonly.aof.manifest", MANIFEST)
    write(host.data / "appendonlydir" / BASE, base(NOON)), write(host.data / "appendonlydir" / COMMANDS)
    write(host.data / "server.log", "text")
    code = f"""as_service() {{ echo $WAY; }}; give_to_service() {{ :; }}; SERVICE_USER=$(id -un) D=$BASE/6379/data
        read_manifest $D; log_tail $D; live_base_time $D {BASE}; link_as_service $D/server.log $BASE/link && echo linked"""
    assert host.run(code, WAY="false")[1] == ""
    assert host.run(code, WAY="env")[1] == f"{MANIFEST}text{NOON}\nlinked"


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
@pytest.mark.parametrize("folder_of", ["nobody", "root"])
def test_root_links_no_file_that_the_servers_user_cannot_reach(folder_of):
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        host, other = Host(Path(name)), Path(name, "other")
        files = [write(other / each, MANIFEST) for each in ("appendonly.aof.manifest", BASE, COMMANDS)]
        for path in (other, *files):
            shutil.chown(path, folder_of)
        other.chmod(0o700), host.records.chmod(0o700)
        (host.data / "appendonlydir").symlink_to(other)
        code = 'link_files "$BASE/6379/data" "$BASE/backup/chain-6379" "$1"'
        status, _ = host.run(code, MANIFEST.strip(), SERVICE_USER="nobody")
        linked = sorted(file.name for file in host.chain.iterdir())
        assert (status, linked) == ((0, [BASE, COMMANDS]) if folder_of == "nobody" else (1, []))


# The seconds of a chain ---------------------------------------------------------------------------------------


def test_up_to_which_second_the_files_have_all_writes(host):
    os.utime(write(host.base / "1.aof", f"#TS:{NOON - 20}\r\n" + command("PING")), (NOON - 9, NOON - 9))
    write(host.base / "sent", "0\n")
    cases = {
        with_info(): str(NOON - 3),
        with_info(aof_enabled=0): str(NOON - 10),
        with_info(aof_rewrite_in_progress=1): str(NOON - 10),
        with_info(aof_rewrite_scheduled=1): str(NOON - 10),
        with_info(aof_last_write_status="err"): str(NOON - 21),
        with_info(aof_enabled=0) + f"; touch -d @{NOON} 1.aof": str(NOON - 3),
    }
    assert rows(f'written_until . "$INFO" {NOON}', host, cases) == cases


def test_which_seconds_before_a_start_are_unknown(host):
    write(host.data / "appendonlydir/appendonly.aof.manifest", MANIFEST)
    write(host.data / "appendonlydir" / BASE, base(NOON - 500))
    write(host.data / "appendonlydir" / COMMANDS, f"#TS:{NOON - 300}\r\n#TS:{NOON - 50}\r\n")
    started = with_info(uptime_in_seconds=100, server_time_usec=NOON * 10**6)
    cases = {
        "": f"{NOON - 300} {NOON - 101}",
        f"echo old {NOON - 200} >appending": f"{NOON - 199} {NOON - 101}",
        f"echo {RUN} 0 >appending": "",
        "printf '%s\\n' 'Calling fsync() on the AOF file' 'Redis is starting' >6379/data/server.log": "",
    }
    code = f'{started}; true >unwritten; note_restart 6379/data . "$INFO" {NOON}; rm appending; cat unwritten'
    assert rows(code, host, cases) == cases


def test_where_the_history_of_a_chain_has_forked(host):
    def fields(live=NOON - 100, lost="", unwritten=""):
        return f'"live": {live}, "lost": [{lost}], "unwritten": [{unwritten}]'

    def kept(reason, second):
        return f"mkdir -p kept/1; printf '%s\\n' reason={reason} from=5 kept={second} >kept/1/record"

    line = "1:M 10 Jun 2026 11:59:30 * Setting secondary replication ID"
    promoted, since = with_info(uptime_in_seconds=100, second_repl_offset=7), NOON - 500
    cases = {
        "": fields(),
        promoted: fields(NOON),
        f"{promoted}; export TZ=UTC; echo '{line}' >server.log": fields(NOON - 30),
        f"{promoted}; export TZ=UTC; echo '{line.replace('11:59', '11:50')}' >server.log": fields(),
        kept("rollback", since + 1): fields(lost=f"[5, {since}]"),
        kept("damaged", since + 1): fields(lost=f"[5, {since}]"),
        kept("damaged", since): fields(),
        kept("sync", since + 1): fields(),
        f"printf '%s\\n' '1 {since - 1}' '2 {since}' >unwritten": fields(unwritten=f"[2, {since}]"),
    }  # fmt: skip
    code = (
        f"INFO=${{INFO-{with_info(uptime_in_seconds=100)[5:]}}}; " + f'fork_fields . "$INFO" {NOON} {since} .'
    )
    assert rows(code, host, cases) == cases


def test_the_store_learns_that_a_server_was_cut_off(host):
    write(host.base / "id", f"{ID}\n"), write(host.base / "since", "100\n")
    cases = {
        "note_contact . 200 true": "",
        "note_contact . 90 false; note_contact . 100 true": "",
        "note_contact . 90 false; note_contact . 101 true": "101",
        "note_contact . 90 false; note_contact . 102 true; REFUSED='copyto *'": "!1",
        "note_contact . 103 true": "102",
    }
    code = (
        f"name=a-1; store_rejoined .; cat ../store/chains/a-1/{ID}/* 2>/dev/null | values_of rejoined; true"
    )
    assert rows(code, host, cases) == cases


@pytest.mark.parametrize(
    ("clocks", "limit", "ahead"),
    [
        ([0, 60], None, ""),
        ([0, 0], None, ""),
        ([DAY, 60], -1, DAY + 300),
        ([0, 60 - DAY], -DAY - 1, 300),
        ([0, 60 - DAY, 120], -1, 300),
        ([DAY, 60, 120], -1, DAY + 300),
    ],
    ids=["right", "the same second", "was ahead", "is behind", "was behind", "stays corrected"],
)
def test_a_clock_that_is_set_back_limits_the_chain(clocks, limit, ahead, host):
    write(host.chain / "id", f"{ID}\n")
    runs = (
        f"REDKEEP_TEST_UPTIME={60 * i}; clock_ahead $1 {NOON + t} {RUN} >out" for i, t in enumerate(clocks)
    )
    assert host.run("; ".join(["name=a-1", *runs, "cat out"]), str(host.chain))[1] == str(
        ahead and NOON + ahead
    )
    stored = [json.loads(file.read_text())["limit"] - NOON for file in host.store.rglob("limit.json")]
    assert (stored, (host.chain / "id").exists()) == ([limit] * bool(limit), not limit)


def test_wrong_timestamps_are_reported_until_they_end(host):
    cases = {"A=": "", "A=100": "", "A=101": "!1"}
    assert rows('check_clock "$A" 100', host, cases) == cases


def test_a_snapshot_waits_for_a_replica_that_is_behind(host):
    def replica(offset, history=HISTORY):
        return with_info(role="slave", master_repl_offset=offset, master_replid=history)

    cases = {replica(9): "", replica(8): "!1", replica(9, "b" * 40): "!1", "INFO=": "!1", with_info(): ""}
    cases |= {replica(8) + "; OF=": "!1", replica(8) + "; OF= KIND=now": ""}
    code = (
        NODE
        + f'info_of_primary() {{ echo "${{OF-{info(**PRIMARY)}}}"; }}; QUERY_SECONDS=2 REDKEEP_TEST_UPTIME=0; '
    )
    code += "sleep() { ((REDKEEP_TEST_UPTIME += 1)); }; require_caught_up ${KIND-timer}"
    assert rows(code, host, cases) == cases


# Which server -------------------------------------------------------------------------------------------------


def test_which_server_is_the_source(host):
    def of_primary(*replicas, own="slave"):
        lines = {
            f"slave{i}": f"ip={ip},port=6379,state={state},offset=1,lag={lag}"
            for i, (ip, state, lag) in enumerate(replicas)
        }
        return (
            with_info("OF", **lines) + "; " + (with_info(**lines) if own == "master" else with_info(role=own))
        )

    a, b, c = ((ip, "online", 0) for ip in "abc")
    cases = {
        of_primary(own="master"): "",
        of_primary(a, own="master"): "!1",
        of_primary(("a", "online", 19), own="master"): "!1",
        of_primary(("a", "online", 20), own="master"): "",
        of_primary(("a", "wait_bgsave", 0), own="master"): "",
        of_primary(c, b): "",
        of_primary(b, a): "!1",
        of_primary(("a", "online", 20), b): "",
        of_primary(): "!1",
        of_primary(b) + "; sentinels_agree() { false; }": "!2",
        of_primary(b) + "; is_replaced_primary() { :; }": "!2",
    }
    assert rows('ADDRESS=b ALIASES=; is_replication_source "$INFO" "$OF"', host, cases) == cases


def test_most_sentinels_must_name_the_primary(host):
    cases = {"IDS='x x y'": "", "IDS='x y y'": "!1", "IDS='x x y y'": "!1", "IDS='x - -'": "!1"}
    code = "MODE=sentinel SENTINELS=$IDS PRIMARY_NAME=n; query_all() { REPLIES=($IDS); }; "
    code += "read_sentinel_reply() { [ $1 != - ] && MONITORED_RUN_ID=$1; }; sentinels_agree x"
    assert rows(code, host, cases) == cases


def test_the_duty_of_a_server(host):
    cases = {
        "IS=0": "upload",
        "IS=2": "!1",
        "IS=1": "finish",
        "IS=1 AGAIN=": "nothing",
        "IS=0 AGAIN=": "wait",
        "IS=0  AGAIN=": "upload",
        "IS=1 OF=": "!1",
        "IS=1; " + with_info(sync_full=1): "upload",
        "IS=1 T=699; " + with_info(sync_full=1): "upload",
        "IS=1 T=700; " + with_info(sync_full=1): "finish",
        "IS=1; " + with_info(sync_full=2, role="slave"): "nothing",
    }
    code = f'is_replication_source() {{ return $IS; }}; P="{info(**PRIMARY)}"; '
    code += 'duty . "${INFO-$P}" "${OF-$P}" "" ${T-100}'
    assert rows(code, host, cases) == cases


def test_a_host_that_has_missed_a_restore(host):
    record = f"../store/{OWNER}.restored"
    start = "PEERS='b,1 c,1'; record_generation() { echo 5; }; "
    cases = {
        "": "",
        "note_restore 5 ended": "",
        "note_restore 6 ended": "ended",
        "note_restore 6 running": "running",
        "REFUSED='cat *'": "unknown",
        f"echo x ended >{record}": "",
    }
    assert rows(start + "missed_restore", host, cases) == cases
    cases = {"I=": "!1", "note_restore 6 ended; I=": "", "I=state=online": "!1", "I= MODE=sentinel": "!1"}
    cases |= {"I= REFUSED='cat *'": "!2"}
    assert rows(start + 'is_replaced_primary "$I"', host, cases) == cases


@pytest.mark.parametrize(("stored", "announced"), [(0, "here"), (5, "here"), (6, "there"), (None, "there")])
def test_an_older_record_of_the_owner_replaces_no_newer_one(stored, announced, host):
    write(host.records / "owner", {"source": "here", "restored": 5})
    record = write(host.store / f"{OWNER}.owner.json", {"source": "there", "claimed": stored or 0, "seen": 1})
    host.run("announce", REFUSED="cat *" if stored is None else "")
    assert json.loads(record.read_text())["source"] == announced


def test_hosts_are_announced_as_destroyed_only_on_request(host):
    write(host.records / "owner", {"source": "here"})
    cases = {"A=": "false}", "A=true": "true}", "A= REFUSED='copyto *'": "!1"}
    assert rows("announce $A; sed 's/.* //' ../store/*.owner.json", host, cases) == cases


def test_a_directory_that_is_gone_is_no_empty_store(host):
    write(host.records / "store-used", "s\n")
    cases = {"STORE=s D=gone": "!1", "STORE=s D=backup": "", "STORE=other D=gone": ""}
    code = "RCLONE_CONFIG_STORE_TYPE=local RCLONE_CONFIG_BACKUP_REMOTE=store:$D require_directory"
    assert rows(code, host, cases) == cases


# Snapshots ----------------------------------------------------------------------------------------------------

OTHER = "01234567.b-6379"
TAKES = {
    "stored": ("", 0),
    "a broken snapshot": ("snapshot() { echo x | tee $TEMP/snapshot.log; false; }", 1),
    "a broken snapshot in a file": ("snapshot() { echo x | tee $TEMP/snapshot.log; false; }; spool_folder() { echo .; }", 1),
    "not compressed": ("pack() { cat; false; }", 1),
    "not uploaded": ("REFUSED='rcat *'", 1),
    "stored through a file": ("spool_folder() { echo .; }", 0),
    "not compressed into a file": ("pack() { cat; false; }; spool_folder() { echo .; }", 1),
    "the receipt is not stored": ("REFUSED='copyto *'", 1),
    "no memory": ("has_room_to_begin() { false; }", 6),
    "no slots": ("shard_slots() { :; }", 1),
    "slots have moved": ("shard_slots() { ls ../store | wc -l; }", 1),
    "a restart": ('snapshot() { echo 2 >n; }; touch n; query_node() { echo "${INFO/run_id:/run_id:$(<n)}"; }', 1),
    "behind": ("require_caught_up() { exit 1; }", 1),
    "a command runs": ("exec 7>operator.lock; flock 7", 1),
    "a restore is unfinished": ("restore_is_unfinished() { :; }", 1),
    "a restore has begun meanwhile": ("snapshot() { touch new; }; restore_is_unfinished() { [ -e new ]; }", 1),
    "a restore runs elsewhere": ("missed_restore() { echo running; }", 1),
    "a restore might run elsewhere": ("missed_restore() { echo unknown; }", 1),
    "another server was first": ("PEERS=b,1; has_same_snapshot() { :; }", 4),
}  # fmt: skip


@pytest.mark.parametrize("case", TAKES)
def test_only_a_whole_snapshot_gets_a_receipt(case, host):
    change, status = TAKES[case]
    code = f"{NODE}snapshot() {{ echo keys; }}; spool_folder() {{ false; }}\n{change}\ntake {ID} 6379 timer"
    assert host.run(code, INFO=info(**PRIMARY))[0] == status
    assert (f"{ID}/{NAME}.json" in host.stored()) == (status == 0)
    if "broken" in case or "compressed" in case or status == 4:
        assert host.stored() == set()


def test_a_manual_snapshot_stays_although_another_server_has_the_same(host):
    code = f"{NODE}snapshot() {{ echo keys; }}; has_same_snapshot() {{ :; }}; take {ID} 6379 now"
    assert host.run(code, INFO=info(**PRIMARY), PEERS="b,1")[0] == 0


def test_whether_another_server_has_the_same_snapshot(host):
    host.add_backup(NOON, name=OTHER, history=f"{HISTORY} 9")
    promoted = {"master_replid": "b" * 40, "master_replid2": HISTORY}
    cases = {
        with_info(): "",
        with_info(master_replid="b" * 40): "!1",
        with_info(**promoted, second_repl_offset=10): "",
        with_info(**promoted, second_repl_offset=9): "!1",
        "INFO= MODE=sentinel": "",
        "INFO= MODE=sentinel SLOTS=0-9": "!1",
        "INFO= MODE=sentinel INSTALLATION=f": "!1",
        f"INFO= MODE=sentinel N={OTHER}": "!1",
    }
    assert rows(f'has_same_snapshot {ID} ${{N-{NAME}}} ${{SLOTS-all}} "$INFO"', host, cases) == cases


BEFORE = id_of(NOON - HOUR)
OWN, OF_OTHER = {"name": NAME}, {"name": OTHER}
SCHEDULES = {
    "due": ("", BEFORE, None, "take prove prune", ID),
    "done": ("", ID, None, "", ID),
    "another source": ("IS=1", BEFORE, None, "", f"left {ID}"),
    "undecided": ("IS=2", BEFORE, None, "", BEFORE),
    "the store does not answer": ("LIST=1", BEFORE, None, "", BEFORE),
    "not taken": ("TAKE=1", BEFORE, None, "take", BEFORE),
    "another server was first": ("TAKE=4", BEFORE, None, "take prune", ID),
    "not verified": ("PROVE=1", BEFORE, None, "take prove prune", "unverified"),
    "found damaged": ("PROVE=3", BEFORE, None, "take prove prune", f"damaged {ID}"),
    "a stored snapshot is not overwritten": ("", "unverified", OWN, "prove prune", ID),
    "unless it is damaged": ("", f"damaged {ID}", OWN, "take prove prune", ID),
    "or revoked": ("sed -i 's/\"keys\": 5/\"keys\": null/' ../store/*/*", BEFORE, OWN, "take prove prune", ID),
    "or from a clock that was ahead": (f"note_early 6379 {BEFORE} {ID}", BEFORE, OWN, "take prove prune", ID),
    "but not after a clock that was behind": (f"note_early 6379 {BEFORE} {ID}", id_of(NOON - DAY), OWN, "prove prune", ID),
    "a newer format": ("", BEFORE, OWN | {"version": 3}, "", BEFORE),
    "the shard has a snapshot": ("MODE=sentinel", BEFORE, OF_OTHER, "prune", ID),
    "its slots have a snapshot": ("MODE=cluster", BEFORE, OF_OTHER | {"slots": "0-9"}, "prune", ID),
    "other slots have a snapshot": ("MODE=cluster", BEFORE, OF_OTHER | {"slots": "10-16383"}, "take prove prune", ID),
    "two standalone primaries": ("", BEFORE, OF_OTHER, "take prove prune", ID),
    "a late source": ("", f"left {ID}", OF_OTHER, "prune", ID),
    "a late source waits": ("peer_is_sending() { :; }", f"left {ID}", None, "", f"left {ID}"),
    "a new server": ("rm backup/done-6379", BEFORE, OF_OTHER, "prune", ID),
}  # fmt: skip


@pytest.mark.parametrize("case", SCHEDULES)
def test_what_the_timer_does(case, host):
    change, last, stored, steps, result = SCHEDULES[case]
    if stored:
        host.add_backup(NOON, **stored)
    done = write(host.records / "done-6379", f"{last}\n")
    code = """SELF=self; look() { :; }; is_source() { return ${IS-0}; }; shard_slots() { echo 0-9; }
    shard_peers() { :; }
        prune() { echo prune >>steps; }
        self() {
            case $1 in
                list) cat ../store/*/*.json 2>/dev/null; return ${LIST-0} ;;
                take) echo take >>steps; return ${TAKE-0} ;;
                prove) echo prove >>steps; return ${PROVE-0} ;;
            esac
        }"""
    log = write(host.base / "steps")
    host.run(f"{code}\n{change}\ndue")
    assert (log.read_text().split(), done.read_text().strip()) == (steps.split(), result)


def test_the_timer_notes_a_backup_from_a_clock_that_was_ahead(host):
    write(host.records / "done-6379", f"{id_of(NOON + DAY)}\n")
    host.run("look() { :; }; is_source() { false; }; due")
    assert (host.records / "early-6379").read_text().split() == [id_of(NOON + DAY)]
