"""The gate's main part, and how it changes the files that give a server its role."""

from tests.unit.gate.gateworld import INCR, ME, NOW, ONE, OWN, SILENT, TWO, peers, sentinel, sentinels, server
from tests.unit.gate.test_gate_starts import IDS, USUAL, nodes
from tests.unit.hostscripts.rows import check
from tests.unit.restarts.test_stop_steps import main_of

#: Prints each sync and each rename, because their order decides what a power cut leaves.
DISK = """sync() { say sync "$@"; [ -z "${NO_SYNC-}" ]; }; mv() { say mv "${@: -1}"; command mv "$@"; }\n"""
REPLACED = "sync node.conf.gate; mv node.conf"


def saying(*functions):
    return "".join(f'{name}() {{ say {name} "$@"; }}\n' for name in functions)


def test_what_each_call_of_the_gate_does(tmp_path):
    code = saying(
        "gate", "wait_for_address", "stop_old_voter", "remove_leftovers", "read_form", "write_modules"
    )
    code += saying("take_back", "fence_others", "abort_stuck_failover", "flock")
    code += saying("watch_replica", "judge", "after_start_with_sentinels")
    code += (
        "load_settings() { :; }; show_copy() { :; }; kill() { :; }; mountpoint() { false; }; set -- $WORDS\n"
    )
    code = f"({code}{main_of('gate')}); echo $?"
    usual = {"WORDS": "6379", "6379/data/node.conf": "", "MODE": "standalone"}
    member = "stop_old_voter; wait_for_address"
    start = f"{member}; remove_leftovers; read_form; write_modules; gate; 0"
    after, returns = {"WORDS": "--after 6379"}, {"6379/data/gate.returns": ""}
    watcher = {"WORDS": "sentinel-1", "sentinel-1/data/sentinel.conf": ""}
    check(tmp_path, "gate", code, usual, [
        ("a start", {}, start),
        ("its data is being moved", {"6379/moving": ""}, f"flock 4; {start}"),
        ("its disk is not mounted", {"6379/disk": "/disk\n", "DO": "mv 6379/data d; ln -s ../d 6379/data"}, "1"),
        ("no data folder", {"6379/data/node.conf": None, "6379/file": ""}, "1"),
        ("no node folder", {"WORDS": "6380"}, "1"),
        ("a Sentinel", watcher | {"sentinel-1/conf/gate.env": ""}, f"{member}; 0"),
        ("a Sentinel whose settings root has opened", watcher | {"GATE_SETTINGS_OPEN": "yes"}, f"{member}; 0"),
        ("a Sentinel without settings", watcher, "0"),
        ("after a start", after, "0"),
        ("it copies newer writes", after | returns, "take_back; 0"),
        ("it fences", after | {"6379/data/gate.fences": ""}, "fence_others; 0"),
        ("with Sentinels", after | {"MODE": "sentinel"}, "after_start_with_sentinels; 0"),
        ("in a Cluster", after | returns | {"MODE": "cluster"}, "watch_replica starting; 0"),
        ("after an event", {"WORDS": "--judge 6379"}, "judge; 0"),
        ("a switchover", {"WORDS": "--failover 6379"}, "abort_stuck_failover; 0"),
        ("a promotion", {"WORDS": "--fence 6379", f"{OWN}-INFO": ""},
         "own SCRIPT LOAD -- redkeep: promoted by the operator to; fence_others anew; 0"),
    ])  # fmt: skip


def test_a_copy_of_a_host_waits_until_the_operator_says_that_it_is_the_member(tmp_path):
    code = 'is_member() { [ $SECONDS -ge $AT ]; }; (wait_for_address; echo starts $SECONDS); ls | grep -E "gate|start"'
    usual = {"OWN_ADDRESSES": "10.0.0.1", "NOT_MEMBER": "", "AT": 99, "LIMIT": 70, "gate.address": ""}
    check(tmp_path, "gate", code, usual, [
        ("the member", {"AT": 0}, "starts 0; gate.address"),
        ("its address comes late", {"AT": 59}, "starts 0; gate.address"),
        ("a copy", {"AT": 60}, "gate.address; gate.waits"),
        ("start-anyway", {"start-anyway": ""}, "starts 0"),
        ("no address to test", {"OWN_ADDRESSES": ""}, "starts 0; gate.address"),
    ])  # fmt: skip


def test_which_machine_answers_at_the_address(tmp_path):
    code = """grep() { $TAKEN; }; listen_with() { [ $1 != "$FAILS" ] && $LISTENS; }; previous_folder() { echo old; }
        timeout() { echo "$ANSWER"; }; who_answers"""
    usual = {"TAKEN": "false", "LISTENS": "true", "FAILS": "", "SERVER": "new", "ANSWER": "here"}
    check(tmp_path, "gate", code, usual, [
        ("this one", {}, "self"),
        ("another accepts", {"ANSWER": "elsewhere"}, "other"),
        ("another refuses", {"ANSWER": "connect: Connection refused"}, "other"),
        ("another resets", {"ANSWER": "write: Connection reset by peer"}, "other"),
        ("none", {"ANSWER": ""}, ""),
        ("an old server has the port", {"TAKEN": "true"}, ""),
        ("only the previous program starts", {"FAILS": "new"}, "self"),
        ("no program starts", {"LISTENS": "false", "ANSWER": "Connection refused"}, ""),
    ])  # fmt: skip


def test_the_proof_of_the_address_is_stored(tmp_path):
    code = (
        DISK + 'ip() { echo "2: eth0 inet 10.0.0.10/24 link/ether 0a"; }; who_answers() { echo $ANSWER; }\n'
    )
    code += "is_member && cat gate.address"
    usual = {"OWN_ADDRESSES": "10.0.0.10", "BOOT": "new", "ANSWER": "other"}
    stored, proved = "sync gate.address.new; mv gate.address; new 10.0.0.1 0a", "old 10.0.0.1 0a proved"
    check(tmp_path, "gate", code, usual, [
        ("proved", {"ANSWER": "self"}, f"{stored} proved"),
        ("never proved", {}, stored),
        ("a part of another address", {"OWN_ADDRESSES": "10.0.0.1"}, ""),
        ("a server alone", {"gate.address": proved, "PEERS": "", "SENTINELS": ""}, f"{stored} proved"),
        ("it has peers", {"gate.address": proved, "SENTINELS": ""}, ""),
        ("it has Sentinels", {"gate.address": proved, "PEERS": ""}, ""),
        ("another address in this boot", {"gate.address": "new 10.0.0.9 0a proved"}, ""),
    ])  # fmt: skip


def test_the_role_is_replaced_as_a_whole_or_the_server_stays_down(tmp_path):
    code = DISK + "(write_role $ROLE; echo starts); cat node.conf"
    usual = {"ROLE": "10.0.0.3 6379", "node.conf": " SLAVEOF a 1\nport 1"}
    check(tmp_path, "gate", code, usual, [
        ("a replica", {}, f"{REPLACED}; starts; port 1; replicaof 10.0.0.3 6379"),
        ("a primary", {"ROLE": ""}, f"{REPLACED}; starts; port 1"),
        ("earlier settings", {"ROLE": "", "node.conf": "replica-serve-stale-data no\ncluster-replica-no-failover yes\n"},
         f"{REPLACED}; starts"),
        ("a full disk", {"DO": "printf() { false; }"}, "SLAVEOF a 1; port 1"),
    ])  # fmt: skip


def test_the_role_fits_the_form_of_the_deployment(tmp_path):
    code = saying("write_role") + "read_form; echo $MODE"
    cluster, pairs = {"conf/managed.conf": 'cluster-enabled "yes"'}, {"PORT_PAIRS": "6379,7379"}
    check(tmp_path, "gate", code, {"node.conf": "replicaof a 6379\n", "conf/managed.conf": ""}, [
        ("a replica", {}, "sentinel"),
        ("it joins a Cluster", cluster, "write_role; cluster"),
        ("a primary does", cluster | {"node.conf": ""}, "cluster"),
        ("the links have TLS", pairs | {"conf/managed.conf": "tls-replication yes"}, "write_role a 7379; sentinel"),
        ("they have none yet", pairs, "sentinel"),
    ])  # fmt: skip


def test_a_server_starts_only_with_the_modules_of_the_deployment(tmp_path):
    code = DISK + "module_lines() { cat conf/modules.conf; }; (write_modules; echo starts); cat node.conf"
    both, full = "loadmodule a\nloadmodule b\n", {"DO": "chmod() { false; }"}
    check(tmp_path, "gate", code, {"conf/modules.conf": both, "node.conf": "port 1\nLOADMODULE c\n"}, [
        ("others", {}, f"{REPLACED}; starts; loadmodule a; loadmodule b; port 1"),
        ("the same", {"node.conf": both}, "starts; loadmodule a; loadmodule b"),
        ("no list", {"conf/modules.conf": None}, "starts; port 1; LOADMODULE c"),
        ("a full disk", full, "port 1; LOADMODULE c"),
        ("only another order", full | {"node.conf": "loadmodule b\nloadmodule a\n"}, "starts; loadmodule b; loadmodule a"),
    ])  # fmt: skip


def test_only_an_earlier_data_folder_is_forgotten(tmp_path):
    code = DISK + "forget_folder; grep -c . node.conf"
    check(tmp_path, "gate", code, {"node.conf": "replicaof a 1\ndir /old\n"}, [
        ("it has moved", {}, f"{REPLACED}; 1"),
        ("it has not", {"DO": 'echo "dir \\"$(pwd -P)\\"" >>node.conf'}, "3"),
        ("a full disk", {"DO": "sed() { false; }"}, "2"),
    ])  # fmt: skip


def test_a_start_is_on_the_disk_before_the_server_runs(tmp_path):
    code = DISK + "record_start; cat gate.boot gate.fsync; [ gate.boot -nt mark ] || echo old"
    usual = {"BOOT": "b", "APPENDFSYNC": "no", "server.log": "log", "mark": ("", NOW - 2)}
    usual |= {"gate.boot": ("b aof 3\n", NOW - 1), "gate.fsync": "no\n"}
    check(tmp_path, "gate", code, usual, [
        ("the first", {"gate.boot": None, "gate.fsync": None}, "sync gate.boot; b aof 3; no"),
        ("after a reboot", {"BOOT": "c"}, "sync gate.boot; c aof 3; no"),
        ("only its time is new", {}, "b aof 3; no"),
        ("each write will be synced", {"APPENDFSYNC": "always"}, "sync gate.fsync; b aof 3; always"),
    ])  # fmt: skip


def test_a_loss_that_cannot_be_recorded_at_the_start_is_recorded_later(tmp_path):
    code = (
        'for f in keep_snapshot note_copy bar_replica note_stop record_start; do eval "$f() { :; }"; done\n'
    )
    code += "keep_files() { $KEEPS; }; (allow_start); [ -e kept/current/unrecorded ]"
    usual = {"KEEPS": "false", "WAS_PRIMARY": "true", "LOST_NOTHING": "false", "LOAD_ERROR": ""}
    check(tmp_path, "gate", code, usual | {"gate.boot": "", "kept/current/state": ""}, [
        ("a full disk", {}, True),
        ("it was recorded", {"KEEPS": "true"}, False),
        ("a replica", {"STARTS_AS": "replica"}, False),
        ("a cache", {"PERSISTENCE": "none"}, False),
        ("the first start", {"gate.boot": None}, False),
        ("it will fail again", {"LOAD_ERROR": "bad"}, False),
        ("no loss", {"LOST_NOTHING": "true"}, False),
    ])  # fmt: skip


def test_only_the_files_of_killed_saves_are_deleted(tmp_path):
    code = "remove_leftovers $WHICH; echo $(find . -type f -printf '%f\\n' | sort)"
    files = ["dump.rdb", "temp-1.rdb", "temp-rewriteaof-1.aof", "appendonlydir/temp-x.incr", INCR]
    data = "appendonly.aof.1.incr.aof dump.rdb"
    check(tmp_path, "gate", code, dict.fromkeys(files, "") | {"WHICH": ""}, [
        ("before the disk is read", {}, f"{data} temp-x.incr"),
        ("Redis 6 has no other sign", {"appendonly.aof": ""}, f"appendonly.aof {data} temp-rewriteaof-1.aof temp-x.incr"),
        ("before the start", {"WHICH": "all"}, data),
    ])  # fmt: skip


def test_files_of_a_restore_are_in_place_before_the_start(tmp_path):
    code = "allow_start() { say starts; exit; }; mend_aof() { say mends; }; (start_refilled; start_restored; say goes on)"
    code += "; find . -type f -printf '%P\\n' | sort"
    refill, stuck = {".redkeep-refill": "", ".redkeep-staged/dump.rdb": ""}, "mv() { false; }"
    restored, locked = {"restore.rdb": "", "appendonly.aof": ""}, "exec 9<restore.rdb; flock 9"
    check(tmp_path, "gate", code, {"WAS_PRIMARY": "true", "STOPPED_CLEANLY": "true"}, [
        ("a lost shard", refill, "mends; starts; dump.rdb"),
        ("in a Cluster", refill | {"MODE": "cluster"}, "mends; starts; .redkeep-refill; dump.rdb"),
        ("they cannot be moved", refill | {"DO": stuck}, ".redkeep-refill; .redkeep-staged/dump.rdb"),
        ("a restore", restored | {"DO": locked}, "starts; dump.rdb"),
        ("its file cannot be moved", restored | {"DO": f"{locked}; {stuck}"}, "goes on; appendonly.aof; restore.rdb"),
        ("it has ended, and the server crashed", restored | {"STOPPED_CLEANLY": "false"}, "goes on; appendonly.aof"),
        ("a download runs", {"restore.staged": "", "DO": "exec 9<restore.staged; flock 9"}, "goes on; restore.staged"),
        ("it was killed", {"restore.staged": ""}, "goes on"),
    ])  # fmt: skip


def test_a_repaired_file_is_on_the_disk_before_it_replaces_the_old_one(tmp_path):
    code = DISK + "without_gaps() { echo new; }; time_before() { :; }; keep_damaged() { say keep; }\n"
    code += "mend_part aof 'hole 1 2'; cat aof"
    check(tmp_path, "gate", code, {"aof": "old", "WAS_PRIMARY": "true"}, [
        ("repaired", {}, "sync mended.new; keep; mv aof; sync aof .; new"),
        ("the sync fails", {"NO_SYNC": "yes"}, "sync mended.new; old"),
    ])  # fmt: skip


def test_the_mark_of_a_start_from_a_snapshot_is_on_the_disk_first(tmp_path):
    code = DISK + "role_can_resume() { :; }; snapshot_equals_aof() { :; }\n"
    code += "stat() { if [ $1 = -f ]; then echo $FREE; else echo 1000; fi; }\n"
    code += "choose_snapshot; echo $RESUMES gate.*; grep -v title start.conf"
    usual = {"gate.saves": "", "start.conf": "old\n", "STARTS_AS": "replica", "FREE": 1101 + (8 << 20)}
    resumes = "sync gate.resumes .; mv gate.saved; true gate.resumes gate.saved; appendonly no"
    check(tmp_path, "gate", code, usual, [
        ("a replica", {}, resumes),
        ("a primary accepts no client yet", {"STARTS_AS": "primary"}, f"{resumes}; bind 127.254.0.1"),
        ("no room for the new file", {"FREE": 1100 + (8 << 20)}, "false gate.*"),
        ("the sync fails", {"NO_SYNC": "yes"}, "sync gate.resumes .; false gate.*"),
        ("the start after it", {"gate.saves": None, "gate.resumes": "replica"}, "false gate.*"),
        ("a usual start", {"gate.saves": None}, "false gate.*"),
    ])  # fmt: skip


def test_a_primary_notes_the_source_of_newer_writes_before_it_follows(tmp_path):
    code = (
        DISK + f"read_peers() {{ AHEAD={ONE} NEW_PRIMARY= FOLLOWED_BY_PEER= SILENT= ABSENT= REPLIES=(); }}\n"
    )
    code += "has_witness() { :; }; follow() { say follow $1; exit; }; gate_replication"
    check(tmp_path, "gate", code, {"SENTINELS": "", "LIMIT": 1}, [
        ("noted", {}, "sync gate.returns; follow 10.0.0.2"),
        ("it cannot be noted", {"gate.returns/file": ""}, "waits"),
    ])  # fmt: skip


def test_a_primary_takes_its_role_back_during_a_pause(tmp_path):
    code = f'me={OWN}; set_targets "$PEERS"; query_all INFO; become_primary; ls gate.*'
    own = "own CLIENT PAUSE 1000 WRITE; own REPLICAOF NO ONE; own CONFIG REWRITE"
    check(tmp_path, "gate", code, {"gate.returns": ONE}, [
        ("one replica runs", peers(SILENT, server()),
         f"{own}; two REPLICAOF 10.0.0.1 6379; two CONFIG REWRITE; own CLIENT UNPAUSE"),
        ("a primary keeps its data", peers(server("master")), f"{own}; own CLIENT UNPAUSE"),
    ])  # fmt: skip


def test_a_primary_that_was_replaced_during_its_start_follows_the_elected_one(tmp_path):
    code = saying("release_hold", "watch_replica") + "after_start_with_sentinels; echo $SECONDS"
    usual = {"node.conf": "", f"{OWN}-INFO": server("master", run_id="own")} | peers(server("master"))
    replaced, follows = sentinels(sentinel(ONE)), "own REPLICAOF 10.0.0.2 6379"
    check(tmp_path, "gate", code, usual, [
        ("it is still the primary", sentinels(sentinel()), "watch_replica starting; 15"),
        ("no Sentinel answers", {}, "watch_replica starting; 15"),
        ("replaced", replaced, f"watch_replica starting; {follows}; own CONFIG REWRITE; 0"),
        ("it refuses", replaced | {f"{OWN}-REPLICAOF": "-LOADING", "LIMIT": 1},
         f"watch_replica starting; {follows}; {follows}; waits"),
        ("it does not answer", replaced | {f"{OWN}-INFO": SILENT, "LIMIT": 0}, "watch_replica starting; waits"),
        ("a replica", replaced | {"node.conf": "replicaof a 1"}, "watch_replica starting; 0"),
        ("held", {"node.conf": "replicaof 127.0.0.1 2"}, "release_hold; watch_replica starting; 0"),
    ])  # fmt: skip


def test_the_roles_of_a_cluster_are_on_the_disk_before_they_count(tmp_path):
    code = DISK + "is_ahead() { :; }; allow_start() { say starts $STARTS_AS; }; read_own_node\n"
    code += "($STEP); grep myself nodes.conf | cut -d ' ' -f 3,4,9-"
    pair = {ME: f"{USUAL[ME]} [7->-{IDS[TWO]}]", ONE: USUAL[ONE]}
    usual = {"nodes.conf": nodes(ME, pair), "STEP": "yield_to_origin"} | peers(server(cluster_enabled=0))
    unchanged, synced = f"myself,master - 0-99 [7->-{IDS[TWO]}]", "sync nodes.conf.new"
    marks = {"STEP": "clear_slot_marks"}
    check(tmp_path, "gate", code, usual, [
        ("a deputy yields", {},
         f"{synced}; mv nodes.conf; one REPLICAOF NO ONE; one CONFIG REWRITE; starts replica; myself,slave {IDS[ONE]}"),
        ("its file is not stored", {"NO_SYNC": "yes"}, f"{synced}; {unchanged}"),
        ("a Cluster of three", {"nodes.conf": nodes(ME, pair | {TWO: USUAL[TWO]})}, unchanged),
        ("slot marks", marks, f"{synced}; mv nodes.conf; myself,master - 0-99"),
        ("their removal is not stored", marks | {"NO_SYNC": "yes"}, f"{synced}; {unchanged}"),
    ])  # fmt: skip


def test_the_voter_has_no_data_and_no_clients(tmp_path):
    code = """module_lines() { :; }; env() { :; }; start_voter; wait
        cut -d ' ' -f 1-3,5- voter.acl; grep -E '^(dbfilename|save|appendonly) ' voter.conf; echo $ROUNDS_TO_WAIT"""
    rights = 'on resetkeys -@all +ping +info +cluster|nodes; dbfilename voter.rdb; save ""; appendonly no; 8'
    check(tmp_path, "gate", code, {"GATE_USER": "gate", "GATE_PASSWORD": "p", "SERVER": "none"}, [
        ("with users", {}, f"user default off; user gate {rights}"),
        ("without", {"GATE_USER": ""}, f"user default {rights}"),
    ])  # fmt: skip


def test_only_a_process_in_the_data_folder_is_killed(tmp_path):
    kill = "kill() { [ $1 != -0 ] && say kill $1; }\n"
    for name in ("voter", "hidden"):
        (tmp_path / name).mkdir()
    check(tmp_path / "voter", "gate", kill + "stop_old_voter", {}, [
        ("an old voter", {"DO": "echo $BASHPID >voter.pid"}, "kill -KILL"),
        ("its number was reused", {"DO": "echo $$ >voter.pid"}, ""),
    ])  # fmt: skip
    usual = {"127.254.0.1,6379-PING": "", "DO": 'echo "$BASHPID:M Ready" >server.log'}
    check(tmp_path / "hidden", "keep", kill + "kill_hidden_server", usual, [
        ("a hidden primary", {}, "127.254.0.1,6379 PING; kill -KILL"),
        ("it accepts writes by now", {"127.254.0.1,6379-PING": "Connection refused"}, "127.254.0.1,6379 PING"),
        ("its number was reused", {"DO": 'echo "$$:M Ready" >server.log'}, "127.254.0.1,6379 PING"),
    ])  # fmt: skip


def test_until_when_a_server_can_have_accepted_writes(tmp_path):
    code = "echo $((REDKEEP_TEST_NOW - $(last_write_time $ROLE)))"
    usual = {
        "ROLE": "replica",
        "DISK_COMPLETE": "false",
        "NEWEST": NOW - 410,
        "K_STOPPED": "",
        "K_AT": NOW - 500,
    }
    check(tmp_path, "gate", code, usual | {"kept/current/answered": ("", 500)}, [
        ("a whole file", {"DISK_COMPLETE": "true"}, "409"),
        ("a stop soon after a look", {"K_STOPPED": NOW - 410}, "409"),
        ("a later stop", {"K_STOPPED": NOW - 409, "ROLE": "primary"}, "0"),
        ("the last answer of a replica", {}, "410"),
        ("it wrote after that", {"NEWEST": NOW - 409}, "0"),
        ("it answered just now", {"kept/current/answered": ("", 5)}, "0"),
    ])  # fmt: skip
