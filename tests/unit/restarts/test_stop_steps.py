"""The single steps of the hooks of a stop and of a crash, and when their main parts do nothing."""

from tests.unit.gate.gateworld import (
    ID,
    NOW,
    ONE,
    OWN,
    SENTINELS,
    TWO,
    peers,
    sentinel,
    sentinels,
    server,
)
from tests.unit.hostscripts.rows import check
from tests.unit.restarts.test_stops import THEM, US, linked, nodes, primary

from redkeep.hostscripts import script

PAUSE, REFUSE = "own CLIENT PAUSE 360000 WRITE", "own CONFIG SET min-replicas-to-write 999"
QUORUM = {f"{address}-SENTINEL-CKQUORUM": "+OK 3 usable" for address in SENTINELS}
ASKED = "s2 SENTINEL FAILOVER main"


def main_of(program):
    return script(program).rpartition("# tests load only the functions\n")[2]


def test_a_standalone_primary_stops_at_once_only_if_its_replicas_have_every_write(tmp_path):
    check(tmp_path, "switchover", "is_primary; switchover_standalone; say drain", primary(499, 499), [
        ("no replica", primary(), ""),
        ("both catch up", peers(linked(), linked()), PAUSE),
        ("the first is behind", peers(linked(499), linked()), f"{PAUSE}; drain"),
        ("the second does not answer", peers(linked()), f"{PAUSE}; drain"),
        ("the second is no member", peers(linked()) | {"PEERS": ONE}, PAUSE),
    ])  # fmt: skip


def test_only_an_online_replica_is_complete(tmp_path):
    code = 'OWN_INFO="slave0:ip=10.0.0.2,port=6379,$LINE"; read_own_replicas 500; echo $COMPLETE / $BEHIND / $ALIVE'
    check(tmp_path, "switchover", code, {}, [
        ("complete", {"LINE": "state=online,offset=500,lag=9"}, "one / /"),
        ("behind", {"LINE": "state=online,offset=499,lag=4"}, "/ one / one"),
        ("in a full sync", {"LINE": "state=send_bulk,offset=500,lag=0"}, "/ one /"),
    ])  # fmt: skip


def test_the_pause_ends_only_once_writes_are_refused(tmp_path):
    info, lag = f"{OWN}-INFO", "own CONFIG SET min-replicas-max-lag 10"
    redis_6 = {f"{info}-server": "redis_version:6.2.0"}
    check(tmp_path, "switchover", "drain", {info: server("master", master_repl_offset=1, min_slaves_good_slaves=0)}, [
        ("refused", {}, f"{REFUSE}; own CLIENT UNPAUSE"),
        ("the setting was off", primary(), f"{REFUSE}; {lag}; own CLIENT UNPAUSE"),
        ("the setting fails", {f"{OWN}-CONFIG-SET": "-ERR"}, f"{REFUSE}; {PAUSE}"),
        ("scripts of Redis 6", redis_6 | {"MODE": "cluster"}, f"{REFUSE}; {PAUSE}"),
        ("a pause would begin an election", redis_6, f"{REFUSE}; own CLIENT UNPAUSE"),
    ])  # fmt: skip


def test_a_primary_that_stays_one_accepts_no_more_writes(tmp_path):
    check(tmp_path, "switchover", "refuse_writes() { say refuse; }; skip_switchover why", {}, [
        ("a primary", primary(), f"refuse; {PAUSE}"),
        ("a replica", {f"{OWN}-INFO": server()}, "refuse"),
    ])  # fmt: skip


def test_the_order_of_the_candidates(tmp_path):
    code = 'set_targets "$PEERS"; find_candidates ${ONLY-}; echo ${CANDIDATES[*]}'
    check(tmp_path, "switchover", code, {}, [
        ("the first is further", peers(linked(501), linked()), "one two"),
        ("the second is further", peers(linked(), linked(501)), "two one"),
        ("only a complete one", peers(linked(), linked(501)) | {"ONLY": ONE}, "one"),
        ("a primary", peers(linked(role="master"), linked()), "two"),
        ("a Cluster has no priorities", peers(linked(slave_priority=0)) | {"MODE": "cluster"}, "one"),
    ])  # fmt: skip


def test_the_voters_of_a_cluster(tmp_path):
    code = "read_nodes; echo $VOTERS/$PRIMARIES ${TARGETS[*]}"
    view = f"{OWN}-CLUSTER"
    check(tmp_path, "switchover", code, {}, [
        ("healthy", {view: nodes()}, "2/2 one two"),
        ("a primary is suspected", {view: nodes(other="master,fail?")}, "1/2 one two"),
        ("no links", {view: nodes().replace(" connected", " disconnected")}, "1/2"),
        ("the replica of another", {view: nodes().replace(f"slave {ID}", f"slave {'3' * 40}", 1)}, "2/2 two"),
    ])  # fmt: skip


def test_no_failover_is_asked_for_behind_the_fence_before_the_last_write(tmp_path):
    code = f"""query_all() {{ ((++SECONDS)); REPLIES=("$(query {ONE} INFO)" "$(query {TWO} INFO)"); }}
        follow() {{ say follow $1; }}; skip_switchover() {{ say skip; exit; }}
        CANDIDATES=($PEERS) SENTINEL={SENTINELS[2]}; promote_candidate"""
    asked, answer = f"follow one; {ASKED}", f"{SENTINELS[2]}-SENTINEL-FAILOVER"
    check(tmp_path, "switchover", code, primary() | peers(linked(), linked()), [
        ("another is promoted", {f"after-SENTINEL/{TWO}-INFO": server("master")},
         f"{asked}; follow two; own CLIENT UNPAUSE"),
        ("none is promoted", {}, f"{asked}; skip"),
        ("a last write is missing", peers(linked(), linked(499)), "skip"),
        ("our server has restarted", {f"{OWN}-INFO": server("master", master_repl_offset=0)}, "skip"),
        ("another failover runs", {answer: "-INPROG", f"after-SENTINEL/{TWO}-INFO": server("master")}, f"{asked}; skip"),
        ("no good replica for long", {answer: "-NOGOODSLAVE"}, f"follow one; {f'{ASKED}; ' * 12}skip"),
        ("the candidate was promoted meanwhile", {answer: "-NOGOODSLAVE", f"after-SENTINEL/{ONE}-INFO": server("master")},
         f"{asked}; skip"),
    ])  # fmt: skip


def test_no_promotion_without_the_pause_and_the_fence(tmp_path):
    code = "promote_candidate() { say promote; }; is_primary; switchover_sentinel"
    usual = primary(500, 500) | peers(linked(), linked()) | sentinels(US, US, US) | QUORUM
    pause, fence = "own CLIENT PAUSE 1500 WRITE", "own CLIENT PAUSE 2500 WRITE; own REPLICAOF 127.0.0.1 1"
    check(tmp_path, "switchover", code, usual, [
        ("both", {}, f"{pause}; {fence}; own CONFIG REWRITE; promote"),
        ("no pause", {f"{OWN}-CLIENT-PAUSE": "-ERR"}, pause),
        ("no fence", {f"{OWN}-REPLICAOF": "-ERR"}, f"{pause}; {fence}"),
    ])  # fmt: skip


def test_which_sentinel_runs_the_switchover(tmp_path):
    code = "skip_switchover() { say replaced; exit; }; find_sentinel; echo $SENTINEL"
    newer = sentinel(config_epoch=3)
    check(tmp_path, "switchover", code, QUORUM, [
        ("the last", sentinels(US, US, US), "s2"),
        ("our own comes last", sentinels(US, US), "s1"),
        ("one lags behind", sentinels(newer, newer, THEM), "s1"),
        ("the first has the newest view", sentinels(THEM, US, US), "replaced"),
    ])  # fmt: skip


def test_when_the_hook_of_a_stop_acts(tmp_path):
    code = """load_settings() { :; }; finish() { say finish; exit; }; skip_switchover() { say skip; }
        switchover_sentinel() { say attempt $*; }; switchover_standalone() { say attempt $*; }
        drain() { COMPLETE=$DRAINED OWN_INFO=${AFTER-$OWN_INFO}; }; set -- "$FOLDER"\n""" + main_of(
        "switchover"
    )
    usual = primary() | {"FOLDER": "6379", "6379/conf/gate.env": "", "UNDER_TIMEOUT": "yes", "DRAINED": ""}
    check(tmp_path, "switchover", code, usual, [
        ("no replica has caught up", {}, "attempt; skip"),
        ("one has", {"DRAINED": ONE}, "attempt; attempt one; skip"),
        ("standalone", {"DRAINED": ONE, "MODE": "standalone"}, "attempt; skip"),
        ("replaced meanwhile", {"DRAINED": ONE, "AFTER": server()}, "attempt; finish"),
        ("a replica", {f"{OWN}-INFO": server()}, ""),
        ("no peers", {"PEERS": ""}, ""),
        ("a Sentinel", {"FOLDER": "sentinel-1", "sentinel-1/conf/gate.env": ""}, ""),
        ("all are taken down", {"taken-down": ("", 599)}, ""),
        ("that was long ago", {"taken-down": ("", 600)}, "attempt; skip"),
    ])  # fmt: skip


def test_when_the_hook_of_a_crash_acts(tmp_path):
    code = """load_settings() { :; }; crashed_sentinel() { say sentinel; }; crashed_cluster() { say cluster; }
        systemctl() { printf '%s\\n' $SHOWN; }; timeout() { "${@:2}"; }; kill() { :; }; sleep() { exec 7>&-; }
        set -- 6379\n""" + main_of("crashed")

    def ended(result, how, status):
        return {"SERVICE_RESULT": result, "EXIT_CODE": how, "EXIT_STATUS": status}

    def shown(how, status):
        return {"CRASHED_UNIT": "u", "SHOWN": f"Result=signal ExecMainCode={how} ExecMainStatus={status}"}

    check(tmp_path, "crashed", code, {"6379/conf/gate.env": "", "CRASH_FAILOVER": "yes"}, [
        ("without systemd", {}, "sentinel"),
        ("in a Cluster", {"MODE": "cluster"}, "cluster"),
        ("standalone", {"MODE": "standalone"}, ""),
        ("not wanted", {"CRASH_FAILOVER": "no"}, ""),
        ("all are taken down", {"taken-down": ("", 599)}, ""),
        ("killed", ended("signal", "killed", "KILL"), "sentinel"),
        ("a core dump", ended("core-dump", "dumped", "SEGV"), "sentinel"),
        ("stopped", ended("signal", "killed", "TERM"), ""),
        ("an error", ended("exit-code", "exited", 1), "sentinel"),
        ("a clean exit", ended("timeout", "exited", 0), ""),
        ("a success", ended("success", "exited", 1), ""),
        ("it never ran", ended("exit-code", "", ""), ""),
        ("killed, with an old systemd", shown(2, 9), "sentinel"),
        ("stopped, with an old systemd", shown(2, 15), ""),
        ("an old systemd says nothing", {"CRASHED_UNIT": "u", "SHOWN": ""}, ""),
    ])  # fmt: skip


def test_which_promotion_forbids_a_failover_after_a_crash(tmp_path):
    code = """export TZ=UTC; fast_query_all() { query_all "$@"; }; send() { REPLY=$(query "$@"); }
        wait_for_promotion() { :; }; QUERY_SECONDS=60 GATE_USER=gate; crashed_sentinel"""

    def log(*times, by=""):
        return {
            "data/server.log": "".join(
                f"1:M 15 Jan 2027 {at}.000 * MASTER MODE enabled{by}\n" for at in times
            )
        }

    check(tmp_path, "crashed", code, sentinels(US, US, US) | QUORUM, [
        ("the last is recent", log("07:00:00", "07:59:00"), ""),
        ("the end of a hold", log("07:59:00", by=" user=gate "), ASKED),
        ("an unreadable time", log("never"), ""),
        ("a time in the future", log("08:01:01"), ASKED),
        ("a drill", log("07:59:00") | {"NODE": "./6379", "drill-until": str(NOW + 1)}, ASKED),
        ("the drill is over", log("07:59:00") | {"NODE": "./6379", "drill-until": str(NOW)}, ""),
        ("one knows no good replica", {f"{SENTINELS[2]}-SENTINEL-FAILOVER": "-NOGOODSLAVE"},
         f"{ASKED}; s1 SENTINEL FAILOVER main"),
    ])  # fmt: skip


def test_a_fenced_primary_takes_its_role_back_only_if_no_other_can_have_it(tmp_path):
    usual = sentinels(US, US, US) | peers(linked()) | {"FENCED_AT": 1, "DO": "SECONDS=13"}
    resumes, back = "own CLIENT UNPAUSE; 1", "own REPLICAOF NO ONE"
    check(tmp_path, "switchover", "(skip_switchover why); echo $?", usual | {"STAYS": "yes"}, [
        ("in time", {}, f"{back}; own CONFIG REWRITE; {resumes}"),
        ("it refuses", {f"{OWN}-REPLICAOF": "-ERR"}, f"{back}; {resumes}"),
        ("a Sentinel can begin a failover", {"DO": "SECONDS=14"}, resumes),
        ("it was never fenced", {"FENCED_AT": "", "DO": ""}, resumes),
        ("a Sentinel is silent", sentinels(US, US), resumes),
        ("one names another", sentinels(US, US, THEM), resumes),
        ("one runs a failover", sentinels(US, sentinel(flags="failover_in_progress"), US), resumes),
        ("one sees it as down", sentinels(sentinel(flags="s_down"), US, US), resumes),
        ("a replica was promoted", peers(linked(), server("master")), resumes),
    ])  # fmt: skip


def test_a_server_that_keeps_running_makes_one_attempt(tmp_path):
    code = """load_settings() { :; }; drain() { say drain; exit; }; switchover_sentinel() { say attempt; }
        timeout() { say limit $3; return $STATUS; }; set -- $WORDS\n"""
    usual = primary() | {"6379/conf/gate.env": "", "WORDS": "--stay 6379", "STATUS": 1}
    check(tmp_path, "switchover", f"({code}{main_of('switchover')}); echo $?", usual, [
        ("it fails", {"UNDER_TIMEOUT": "yes"}, "attempt; own CLIENT UNPAUSE; 1"),
        ("its caller learns that", {}, "limit 350; 1"),
        ("it succeeds", {"STATUS": 0}, "limit 350; 0"),
        ("nothing blocks a shutdown", {"WORDS": "6379"}, "limit 350; 0"),
    ])  # fmt: skip


def test_writes_go_on_in_a_cluster_only_after_the_election(tmp_path):
    code = "close_readers() { say close; }; switchover_cluster ${ONLY-}; echo $SECONDS"
    usual = primary() | peers(linked(), linked(499)) | {f"{OWN}-CLUSTER": nodes(), "MODE": "cluster"}
    asked = "one CLUSTER FAILOVER"
    check(tmp_path, "switchover", code, usual, [
        ("elected", {f"after-CLUSTER/{OWN}-INFO": server()}, f"{asked}; {PAUSE}; own CLIENT UNPAUSE"),
        ("our server is silent", {f"after-CLUSTER/{OWN}-INFO": ""}, f"{asked}; {PAUSE}; 4"),
        ("the last attempt", {"ONLY": TWO}, f"two CLUSTER FAILOVER; {PAUSE}; 8"),
        ("it keeps running", {"STAYS": "yes"}, f"{asked}; own CLIENT PAUSE 16000 WRITE; 8"),
        ("blocked readers", {f"{OWN}-INFO": server("master", blocked_clients=1)}, f"{PAUSE}; close; {asked}; 4"),
        ("no replica has a link", peers(server(), server()), "0"),
    ])  # fmt: skip


def test_the_ends_of_the_wait_for_replicas(tmp_path):
    code = "refuse_writes() { :; }; end_pause() { :; }; SECONDS=$AT; drain; echo $SECONDS $COMPLETE"
    check(tmp_path, "switchover", code, primary(499) | {"AT": 0, "LIMIT": 999}, [
        ("one replica is enough in a Cluster", primary(500, 499) | {"MODE": "cluster"}, "0 one"),
        ("replaced", {f"{OWN}-INFO": server()}, "0"),
        ("stopped", {f"{OWN}-INFO": "Connection refused"}, "0"),
        ("silent", {f"{OWN}-INFO": "", "AT": 298}, "300"),
        ("too early for a snapshot", {"PERSISTENCE": "rdb", "AT": 4}, "20"),
        ("the power can be cut soon", {"PERSISTENCE": "rdb", "AT": 5}, "own BGSAVE SCHEDULE; 21"),
        ("one snapshot is enough", {"PERSISTENCE": "rdb", "AT": 298}, "own BGSAVE SCHEDULE; 300"),
    ])  # fmt: skip


def test_only_the_crash_of_a_primary_with_slots_begins_an_election(tmp_path):
    code = """fast_query_all() { query_all "$@"; }; send() { REPLY=$(query "$@"); }; wait_for_promotion() { :; }
        QUERY_SECONDS=60 GATE_USER=gate; crashed_cluster"""
    check(tmp_path, "crashed", code, peers(linked()) | {"data/nodes.conf": nodes()}, [
        ("a primary", {}, "one CLUSTER FAILOVER FORCE"),
        ("it has no slots", {"data/nodes.conf": nodes().replace(" 0-99", "")}, ""),
        ("the replica of another", {"data/nodes.conf": nodes().replace(f"slave {ID}", f"slave {'3' * 40}")}, ""),
    ])  # fmt: skip
