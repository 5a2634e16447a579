"""What the gate concludes from the replies of Sentinels, peers and Cluster nodes, before it decides."""

from tests.unit.gate.gateworld import (
    BASE,
    ID,
    MANIFEST,
    ME,
    NOW,
    ONE,
    OTHER_ID,
    OWN,
    SENTINELS,
    SET,
    SILENT,
    TWO,
    peers,
    sentinel,
    sentinels,
    server,
    snapshot,
)
from tests.unit.gate.test_gate_disk import SAVED
from tests.unit.gate.test_gate_starts import (
    DEMOTED,
    FOUR,
    IDS,
    NO_FAILOVER,
    PROMOTED,
    SUSPECTED,
    UNANNOUNCED,
    USUAL,
    nodes,
    views,
)
from tests.unit.hostscripts.rows import check

US, THEM, NEW = sentinel(), sentinel(ONE, config_epoch=2), sentinel(runid="")
PRIMARY, BARRED = server("master"), server(slave_priority=0)


def as_replica(ms, role="slave"):
    return sentinel(role_reported=role, role_reported_time=ms)


def test_what_the_sentinels_report(tmp_path):
    code = "read_sentinels; echo $ANSWERING $SEE_IT_UP $MARGIN_MS $REPLICA_FOR_MS $LOCALLY_MONITORED $ELECTED_HOST"
    check(tmp_path, "gate", code, {}, [
        ("all", sentinels(US, US, US), "3 3 4000 0 true 10.0.0.1"),
        ("the local one is silent", sentinels(SILENT, US), "1 1 4000 0 false 10.0.0.1"),
        ("the local one has restarted", sentinels(NEW, US), "2 2 4000 0 false 10.0.0.1"),
        ("another has restarted", sentinels(US, NEW), "2 2 4000 0 true 10.0.0.1"),
        ("the smallest margin", sentinels(US, sentinel(last_ok_ping_reply=4999), US), "3 3 1 0 true 10.0.0.1"),
        ("no margin", sentinels(sentinel(last_ok_ping_reply=5000), US), "2 1 0 0 true 10.0.0.1"),
        ("an unknown margin", sentinels(US, sentinel(last_ok_ping_reply="x")), "2 1 0 0 true 10.0.0.1"),
        ("seen as down", sentinels(sentinel(flags="master,s_down")), "1 0 0 0 true 10.0.0.1"),
        ("disconnected", sentinels(sentinel(flags="master,disconnected")), "1 0 4000 0 true 10.0.0.1"),
        ("the longest time as a replica", sentinels(*map(as_replica, (6000, 9000, 7000))), "3 3 4000 4000 true 10.0.0.1"),
        ("long a primary", sentinels(as_replica(9000, "master")), "1 1 4000 0 true 10.0.0.1"),
        ("the highest epoch", sentinels(US, THEM, US), "3 3 4000 0 true 10.0.0.2"),
        ("epoch 0", sentinels(sentinel(ONE, config_epoch=0)), "1 1 4000 0 true 10.0.0.2"),
    ])  # fmt: skip


def test_which_hosts_count_for_the_majority(tmp_path):
    code = 'read_sentinels; set_targets "$PEERS"; is_ahead() { false; }; read_peers; lacks_majority'
    check(tmp_path, "gate", code, {"EMPTY": "false"}, [
        ("this host alone", sentinels(US), True),
        ("this host counts without its Sentinel", sentinels(SILENT, US), False),
        ("our replica", peers(server()), False),
        ("the replica of another", peers(server(of=TWO)), True),
        ("a replica of another port", peers(server(of="10.0.0.1,6380")), True),
        ("half of the hosts cannot elect", {"SENTINELS": " ".join(SENTINELS[:2])}, False),
    ])  # fmt: skip


def test_which_address_is_this_node(tmp_path):
    check(tmp_path, "gate", "is_self $AT", {"ALIASES": "old name", "PORT_PAIRS": "6379,7379 6380,7380"}, [
        ("its own", {"AT": "10.0.0.1 6379"}, True),
        ("an alias", {"AT": "name 6379"}, True),
        ("its TLS port", {"AT": "10.0.0.1 7379"}, True),
        ("its clear port", {"AT": "10.0.0.1 6379", "PORT": 7379}, True),
        ("a neighbour", {"AT": "10.0.0.1 7380"}, False),
        ("another host", {"AT": "10.0.0.11 6379"}, False),
    ])  # fmt: skip


DISK = dict.fromkeys(("EMPTY", "DISK_COMPLETE", "DISK_CUT"), "false") | {"NEWEST": NOW - 100, "K_ID": ID}
DISK |= {"CUT_UNTIL": NOW - 100, "LOSS_LIMIT": 8}
DISK |= dict.fromkeys(("DISK_REPLID", "STOPPED_AT", "K_REACHED", "K_REPLICAS", "LOAD_ERROR"), "")
CUT, WHOLE, MARKED = {"DISK_CUT": "true"}, {"DISK_COMPLETE": "true"}, {"DO": f"mark_maybe_ahead {ONE}"}


def lost(ago, **fields):
    return {"INFO": server(master_link_down_since_seconds=ago, **fields)}


def test_a_replica_that_might_be_ahead(tmp_path):
    check(tmp_path, "gate", f'is_ahead {ONE} "$INFO"', DISK, [
        ("a primary", lost(0, role="master"), False),
        ("both are empty", lost(0, keys=False) | {"EMPTY": "true"}, False),
        ("it was ahead, and has restarted", lost(-1) | MARKED, True),
        ("it was ahead, and loads", lost(-1, loading=1) | MARKED, True),
        ("another was ahead", lost(-1) | {"DO": f"mark_maybe_ahead {TWO}"}, False),
        ("Redis 6.0 has restarted", lost(NOW) | CUT, True),
        ("in sync 90 s before the cut", lost(-1) | CUT | {"K_REPLICAS": f"{ONE}={NOW - 190}"}, True),
        ("in sync earlier", lost(-1) | CUT | {"K_REPLICAS": f"{ONE}={NOW - 191}"}, False),
        ("behind at the last look, but we are cut", lost(0) | CUT | {"K_REACHED": 501}, True),
        ("that look was in another history", lost(0, master_replid=OTHER_ID) | {"K_REACHED": 501}, True),
        ("a snapshot is older than that look", lost(0) | {"K_REACHED": 501, "PERSISTENCE": "rdb"}, True),
        ("an unknown offset", lost(500, slave_repl_offset="x") | {"DISK_REPLID": ID, "DISK_OFFSET": 9}, True),
        ("a link of unknown age", lost(-1, master_link_status="up"), True),
        ("another's replica, without Sentinels", lost(0, of=TWO) | WHOLE | {"MODE": "cluster"}, False),
        ("another's replica, never linked", lost(-1, of=TWO) | WHOLE, False),
        ("restarted after our reboot", lost(-1) | WHOLE | {"STOPPED_AT": NOW - 500}, False),
    ])  # fmt: skip


def test_a_primary_waits_for_absent_replicas_only_with_damaged_files(tmp_path):
    usual = DISK | {"ABSENT": "yes", "K_ROLE": "master", "STOPPED_CLEANLY": "false"}
    empty, rdb = {"EMPTY": "true"}, {"EMPTY": "true", "PERSISTENCE": "rdb"}
    check(tmp_path, "gate", "awaits_replicas", usual, [
        ("intact", {}, False),
        ("cut off", CUT, True),
        ("all have answered", CUT | {"ABSENT": ""}, False),
        ("cannot be loaded", {"LOAD_ERROR": "bad"}, True),
        ("no file", empty, True),
        ("a new server", empty | {"K_ROLE": "new"}, False),
        ("no persistence", empty | {"PERSISTENCE": "none", "STOPPED_CLEANLY": "true"}, False),
        ("no snapshot yet", rdb, False),
        ("the snapshot of the stop is gone", rdb | {"STOPPED_CLEANLY": "true"}, True),
        ("an earlier snapshot is gone", rdb | {"kept/current/files/dump.rdb": ""}, True),
    ])  # fmt: skip


def test_that_wait_ends_only_for_files_that_lack_no_more_than_the_limit(tmp_path):
    usual = DISK | {"ABSENT": "yes", "K_ROLE": "master", "STOPPED_CLEANLY": "false"}
    cut = CUT | {"NEWEST": 1000}
    check(tmp_path, "gate", "DAMAGE_NOTICED_AT=0 SECONDS=60; awaits_replicas", usual, [
        ("a torn end", cut | {"CUT_UNTIL": 1008}, False),
        ("more is missing", cut | {"CUT_UNTIL": 1009}, True),
        ("no timestamp", cut | {"NEWEST": 0}, True),
        ("no file", {"EMPTY": "true"}, True),
        ("that of a cache", {"EMPTY": "true", "CACHE": "yes"}, False),
        ("it needs a repair first", {"LOAD_ERROR": "bad", "EMPTY": "true"}, False),
    ])  # fmt: skip


def test_how_long_a_replica_that_was_ahead_is_awaited(tmp_path):
    code = f"SECONDS=10; mark_maybe_ahead {ONE}; SECONDS=$AT; awaits_maybe_ahead"
    check(tmp_path, "gate", code, {}, [("29 s", {"AT": 39}, True), ("30 s", {"AT": 40}, False)])


def test_whether_a_silent_peer_might_run(tmp_path):
    check(tmp_path, "gate", 'is_silent "$TEXT"', {}, [
        ("no reply", {"TEXT": ""}, True),
        ("no access", {"TEXT": "-NOAUTH"}, True),
        ("stopped", {"TEXT": "Connection refused"}, False),
        ("loading", {"TEXT": "-LOADING"}, False),
        ("INFO", {"TEXT": PRIMARY}, False),
        ("CLUSTER NODES", {"TEXT": nodes(ME, USUAL)}, False),
    ])  # fmt: skip


def test_which_peer_is_the_new_primary(tmp_path):
    code = 'set_targets "$PEERS"; read_peers; echo primary $NEW_PRIMARY followed $FOLLOWED_BY_PEER $ABSENT'
    linked, empty = server(of=FOUR, master_link_status="up"), server("master", keys=False)
    usual = DISK | WHOLE | {"MODE": "standalone", "INFORMED_HOSTS": "", "BAD_CERTIFICATES": ""}
    with_sentinels = {"MODE": "sentinel", "EMPTY": "true", f"{ONE}-SCRIPT-EXISTS": "1"}
    check(tmp_path, "gate", code, usual, [
        ("our replicas", peers(server(master_link_status="up"), server()), "primary followed"),
        ("a peer's primary answers", peers(linked) | {f"{FOUR}-INFO": empty}, f"primary {FOUR} followed {FOUR} yes"),
        ("it is a replica itself", peers(linked, server()) | {f"{FOUR}-INFO": server()}, "primary followed"),
        ("that link is down", peers(server(of=FOUR), server()), "primary followed"),
        ("an empty primary is left to Sentinels", peers(empty, server()) | with_sentinels, "primary followed"),
        ("a fenced replica is left alone", peers(linked, server()) | {"gate.fences": ONE}, "primary followed"),
        ("another is fenced", peers(PRIMARY) | {"gate.fences": TWO}, "primary one followed"),
    ])  # fmt: skip


def test_what_the_other_cluster_nodes_report(tmp_path):
    code = "read_own_node; read_cluster; for f in REPLACED SUSPECTED MISSING; do if ${!f}; then echo $f; fi; done"
    code += "; echo $VOTERS/$PRIMARIES $PREDECESSOR ${REPLICAS[*]/#/+} ${NO_FAILOVER[*]/#/-} $REPLICA_ABSENT"
    healthy, demoted = f"2/3 +{ONE}", {"nodes.conf": nodes(ME, DEMOTED)}

    def seen(line, node=ME, base=USUAL):
        return views(base | {node: line})

    check(tmp_path, "gate", code, {"nodes.conf": nodes(ME, USUAL), "PEERS": f"{ONE} {TWO} {FOUR}"} | views(USUAL), [
        ("healthy", {}, healthy),
        ("one suspects us", views(SUSPECTED, TWO), f"SUSPECTED; {healthy}"),
        ("another is suspected", seen("master,fail? - 0 0 2 connected 100-199", TWO), healthy),
        ("an old ping", seen(f"master - {NOW - 3}000 0 5 connected 0-99"), f"SUSPECTED; {healthy}"),
        ("a recent ping", seen(f"master - {NOW - 2}000 0 5 connected 0-99"), healthy),
        ("replaced", views(PROMOTED), "REPLACED; 3/3"),
        ("one has heard of that", views(PROMOTED, TWO), f"REPLACED; {healthy}"),
        ("a higher epoch of other slots", seen("master - 0 0 9 connected 1-99", ONE, PROMOTED), "3/3"),
        ("only one slot has moved", seen("master - 0 0 5 connected 1-99", ME, PROMOTED), "3/4"),
        ("the largest view counts", views({FOUR: USUAL[FOUR]}, FOUR), healthy),
        ("no automatic failover", views(NO_FAILOVER), f"2/3 -{ONE}"),
        ("the replica of another", seen(f"slave {IDS[TWO]} 0 0 2 connected", ONE), "2/3"),
        ("our predecessor", demoted | views(UNANNOUNCED), "3/3 one"),
        ("we had heard of its new role", views(UNANNOUNCED), "3/3"),
        ("it was failing", {"nodes.conf": nodes(ME, USUAL | {ONE: "master,fail - 0 0 4 connected"})} | views(UNANNOUNCED),
         "3/3"),
        ("a silent replica", {f"{ONE}-CLUSTER": SILENT}, "MISSING; 2/3 yes"),
        ("a silent primary", {f"{TWO}-CLUSTER": SILENT}, f"1/3 +{ONE}"),
    ])  # fmt: skip


def test_a_cluster_election_needs_a_majority_and_time(tmp_path):
    code = "start_voter() { say voter; }; delay_start() { :; }; request_election"
    usual = {"AHEAD": ONE, "PRIMARIES": 4, "VOTERS": 3, "MY_SLOT": 0, "KILLED": "false", "ANYWAY": ""}
    check(tmp_path, "gate", code, usual, [
        ("a majority", {}, "one CLUSTER FAILOVER FORCE"),
        ("with our voter", {"VOTERS": 2}, "voter; one CLUSTER FAILOVER FORCE"),
        ("half, with our voter", {"VOTERS": 1}, "voter"),
        ("the voters still connect", {"ROUNDS_TO_WAIT": 1}, ""),
        ("the last request still runs", {"LAST_FORCE": -4}, ""),
    ])  # fmt: skip


def test_an_aborted_failover_is_repeated_only_before_the_sentinels_own_attempt(tmp_path):
    quorum = {f"{address}-SENTINEL-CKQUORUM": "+OK" for address in SENTINELS}
    usual = sentinels(THEM, THEM) | quorum | {"FOLLOWED": ONE, "FLAGS": "", "REPLICA_FOR_MS": 15999}
    check(tmp_path, "gate", "repeat_failover", usual, [
        ("in time", {}, "s0 SENTINEL FAILOVER main"),
        ("the first has no quorum", {f"{SENTINELS[0]}-SENTINEL-CKQUORUM": "-NOQUORUM"}, "s1 SENTINEL FAILOVER main"),
        ("too late", {"REPLICA_FOR_MS": 16000}, ""),
        ("seen as down", {"FLAGS": ",s_down,"}, ""),
        ("it names another", sentinels(sentinel(TWO), THEM), ""),
        ("it runs a failover", sentinels(sentinel(ONE, "failover_in_progress"), THEM), ""),
    ])  # fmt: skip


def test_which_replica_the_sentinels_could_elect(tmp_path):
    check(tmp_path, "gate", "NODE=$PWD/node; has_candidate", {"node/file": ""}, [
        ("the second", peers(BARRED, server()), True),
        ("barred or stopped", peers(BARRED), False),
        ("it has missed a restore", peers(server()) | {f"outdated/servers/{ONE}": ""}, False),
    ])  # fmt: skip


def test_which_start_is_barred(tmp_path):
    usual = {"gate.boot": "", "node.conf": "SLAVEOF 10.0.0.2 6379", "start.conf": "", "conf/managed.conf": ""}
    code = "admin_can_log_in() { ${LOGIN-true}; }; bar_replica; grep -q 'priority 0' start.conf"
    check(tmp_path, "gate", code, usual, [
        ("a replica", {}, True),
        ("a primary", {"node.conf": "# replicaof 10.0.0.2 6379\n"}, False),
        ("its first start", {"gate.boot": None}, False),
        ("no Sentinels", {"MODE": "standalone"}, False),
        ("no peers", {"PEERS": ""}, False),
        ("nothing could end the bar", {"LOGIN": "false"}, False),
        ("the operator's priority 0", {"conf/managed.conf": "replica-priority 0\n"}, False),
    ])  # fmt: skip


def test_a_bar_that_was_taken_over_stays(tmp_path):
    mark, lifted = f"{OWN}-CONFIG-GET", "own CONFIG SET replica-priority 7"
    ended = f"{lifted}; own CONFIG SET cluster-replica-no-failover no"
    check(tmp_path, "gate", "lift_bar", {mark: "x\nyes", "conf/managed.conf": "replica-priority 7\n"}, [
        ("the gate's own", {}, ended),
        ("it is in the file too", {"node.conf": "cluster-replica-no-failover yes"}, f"{ended}; own CONFIG REWRITE"),
        ("before", {mark: "x\nno"}, ""),
        ("in that moment", {f"after-CONFIG/{mark}": "x\nno"}, f"{lifted}; own CONFIG SET replica-priority 0"),
        ("the server refuses", {f"{OWN}-CONFIG-SET": "-ERR"}, lifted),
    ])  # fmt: skip


def test_the_last_primary_judges_the_other_copies(tmp_path):
    code = 'set_targets "$PEERS"; query_all INFO; step_of_last_primary "$INFO" 0'
    usual = {"INFO": server(of=ONE), "FLAGS": "", "ANSWERING": 2, "PERSISTENCE": "rdb"}
    further = server(slave_priority=0, slave_repl_offset=501)
    check(tmp_path, "gate", code, usual | peers(BARRED, further), [
        ("one is further", {}, "yield"),
        ("we stopped with every write", {"gate.stop": "clean"}, "resume"),
        ("that one is empty", peers(BARRED, server(slave_priority=0, slave_repl_offset=501, keys=False)), "resume"),
        ("one still loads", peers(server(slave_priority=0, loading=1), BARRED), "wait"),
        ("our file is not written yet", {"gate.resumes": ""}, "wait"),
    ])  # fmt: skip


def test_a_file_of_a_killed_restore_counts_only_just_after_its_restart(tmp_path):
    def ages(file, log):
        return {"restore.rdb": ("", file), "server.log": ("", log)}

    check(tmp_path, "gate", "was_stopped_for restore.rdb", {}, [
        ("at both limits", ages(60, 45), True),
        ("in the same second", ages(5, 5), True),
        ("stopped before", ages(5, 6), False),
        ("stopped much later", ages(60, 44), False),
        ("too long ago", ages(61, 60), False),
    ])  # fmt: skip


def test_a_server_does_not_start_without_its_data_disk(tmp_path):
    code = 'mountpoint() { [ "$2" = /mounted ]; }; disk_is_missing .'
    check(tmp_path, "gate", code, {"DO": "ln -s gone data", "disk": "/other\n"}, [
        ("not mounted", {}, True),
        ("mounted", {"disk": "/mounted\n"}, False),
        ("a link that was made by hand", {"disk": None}, False),
        ("the data has moved back", {"DO": "mkdir data"}, False),
    ])  # fmt: skip


def test_which_role_can_start_from_the_snapshot_of_its_stop(tmp_path):
    usual = {"MODE": "standalone", "STARTS_AS": "primary", "WAS_PRIMARY": "true", "appendonlydir/file": ""}
    usual |= {"conf/managed.conf": "bind 10.0.0.1\n"}
    check(tmp_path, "gate", "admin_can_log_in() { :; }; role_can_resume", usual, [
        ("a primary", {}, True),
        ("with Sentinels", {"MODE": "sentinel"}, False),
        ("Redis 6", {"appendonlydir/file": None}, False),
        ("it fences another", {"gate.fences": ONE}, False),
        ("no address to open later", {"conf/managed.conf": ""}, False),
        ("a Unix socket", {"node.conf": 'unixsocket "/s"\n'}, False),
        ("a former primary as a replica", {"STARTS_AS": "replica"}, False),
    ])  # fmt: skip


def test_only_a_replica_drops_the_data_of_a_module(tmp_path):
    code = "drop_module_data; echo $EMPTY $DISK_COMPLETE ${LOAD_ERROR:+unloadable} $(ls)"
    check(tmp_path, "gate", code, DISK | WHOLE | {"WAS_PRIMARY": "false", "gate.unloads": ""}, [
        ("a replica", {}, "true false unloadable"),
        ("promoted since", {"WAS_PRIMARY": "true"}, "false true"),
        ("no mark", {"gate.unloads": None}, "false true"),
    ])  # fmt: skip


def test_an_empty_primary_starts_only_if_its_replica_has_keys(tmp_path):
    code = "allow_start() { $SET_ASIDE; }; start_as_replica why"
    check(tmp_path, "gate", code, {"LOAD_ERROR": "bad", "SUCCESSOR": ONE, "gate.returns": ONE}, [
        ("keys", peers(server()), True),
        ("no keys", peers(server(keys=False)), False),
    ])  # fmt: skip


def test_the_source_of_newer_writes(tmp_path):
    code = f"set_primary() {{ say follows $2; }}; me={OWN}; read_replicas; echo $FURTHEST"
    outdated = {"NODE": "node", "node/file": "", f"outdated/servers/{TWO}": ""}
    further = server(slave_repl_offset=501)
    check(tmp_path, "gate", code, {"gate.returns": ONE}, [
        ("an equal one", peers(server(), server()), "one"),
        ("ours has restarted empty", peers(server(slave_repl_offset=1, keys=False), further), "two"),
        ("ours still loads", peers(server(slave_repl_offset=1, keys=False, loading=1), further), "one"),
        ("a further one has missed a restore", peers(server(), further) | outdated, "one"),
        ("a primary has missed one", peers(server(), PRIMARY) | outdated, "one"),
    ])  # fmt: skip


def test_the_copy_that_ends_the_wait(tmp_path):
    further = server(slave_repl_offset=501)
    usual = {"NODE": "node", "node/file": ""} | peers(server(), further)
    check(tmp_path, "gate", 'choose_copy "$PEERS" || echo -n "loading "; echo $BEST', usual, [
        ("the furthest", {}, "two"),
        ("it has missed a restore", {f"outdated/servers/{TWO}": ""}, "one"),
        ("a primary is no candidate", peers(server(), server("master", master_repl_offset=501)), "one"),
        ("one still loads", peers(server(loading=1), further), "loading two"),
    ])  # fmt: skip


def test_when_a_copy_of_another_history_is_complete(tmp_path):
    check(tmp_path, "gate", 'has_all_writes "$INFO" "$OTHER"', {"OTHER": server(master_replid=OTHER_ID)}, [
        ("a link", lost(-1, master_link_status="up"), True),
        ("Redis 6.0 was never linked", lost(NOW), False),
        ("the other does not answer", lost(3) | {"OTHER": ""}, False),
    ])  # fmt: skip


def test_which_peers_a_promotion_fences(tmp_path):
    code = "(fence_others anew); cat gate.fences"
    check(tmp_path, "gate", code, {f"{OWN}-INFO": PRIMARY, "LIMIT": 0}, [
        ("a stopped one", peers(server()), "waits; two"),
        ("a primary", peers(PRIMARY, server()), "one REPLICAOF 127.0.0.1 1; one CONFIG REWRITE; waits; one"),
        ("our own role is unknown", peers(PRIMARY, server()) | {f"{OWN}-INFO": SILENT}, "waits; one"),
        ("all are replicas", peers(server(), server()) | {"gate.fences": ONE}, ""),
    ])  # fmt: skip


def test_a_deputy_with_newer_writes_becomes_the_primary(tmp_path):
    code = f'yield_to_deputy {ONE} "$INFO"; ls gate.*'
    deputy, asked = {"INFO": server(cluster_enabled=1)}, "one CLUSTER FAILOVER TAKEOVER"
    check(tmp_path, "gate", code, {"gate.returns": ONE}, [
        ("a deputy", deputy, asked),
        ("it is the primary already", {"INFO": server("master", cluster_enabled=1)}, ""),
        ("it refuses", deputy | {f"{ONE}-CLUSTER-FAILOVER": "-ERR"}, f"{asked}; gate.returns"),
        ("a plain replica", {"INFO": server(cluster_enabled=0)}, "gate.returns"),
    ])  # fmt: skip


POWER_CUT = DISK | {"ABSENT": "yes", "LOST_NOTHING": "false", "gate.boot": "old aof 0", "BOOT": "new"}


def test_the_disks_of_absent_replicas_are_awaited_only_after_a_power_cut(tmp_path):
    check(tmp_path, "gate", 'awaits_other_disks "$ABSENT"', POWER_CUT, [
        ("14 s", {"DO": "SECONDS=14"}, True),
        ("15 s", {"DO": "SECONDS=15"}, False),
        ("all have answered", {"ABSENT": ""}, False),
        ("a cache", {"PERSISTENCE": "none"}, False),
        ("a clean stop", {"LOST_NOTHING": "true"}, False),
        ("a replica has outlived us", {"OUTLIVED": "true"}, False),
        ("no reboot", {"BOOT": "old"}, False),
    ])  # fmt: skip


def test_an_absent_server_might_have_more_than_the_replica_that_is_ahead(tmp_path):
    check(tmp_path, "gate", "might_be_outdone", POWER_CUT | {"BOOT": "old"}, [
        ("it is ahead of an intact file", {}, False),
        ("of a snapshot", {"PERSISTENCE": "rdb"}, True),
        ("of no file", {"EMPTY": "true"}, True),
        ("of a file that was cut", CUT, True),
        ("of an old image", WHOLE, True),
        ("after a power cut", {"BOOT": "new"}, True),
    ])  # fmt: skip


def test_which_primary_is_held(tmp_path):
    usual = {"ANSWERING": 1, "LOAD_ERROR": "", "MARGIN_MS": 0}
    check(tmp_path, "gate", "write_role() { echo $*; }; hold_if_needed", usual, [
        ("an election can begin", {}, "127.0.0.1 2"),
        ("no Sentinel answers", {"ANSWERING": 0}, ""),
        ("it will fail again", {"LOAD_ERROR": "bad"}, ""),
    ])  # fmt: skip


def test_a_suspected_primary_starts_only_after_the_suspicion(tmp_path):
    code = """start_voter() { :; }; start_replaced() { echo replaced; }; read_cluster() { eval "$THEN"; }
        outlast_suspicion; echo $SECONDS"""
    usual = POWER_CUT | {"SUSPECTED": "true", "REPLACED": "false", "THEN": "", "nodes.conf": "", "LIMIT": 99}
    check(tmp_path, "gate", code, usual, [
        ("it lasts", {}, "40"),
        ("it ends", {"THEN": "SUSPECTED=false"}, "1"),
        ("a replica is elected", {"THEN": "REPLACED=true"}, "replaced; 1"),
        ("a quick restart", {"BOOT": "old"}, "0"),
        ("a long wait", {"BOOT": "old", "NO_ELECTION": "true"}, "40"),
        ("it will fail again", {"LOAD_ERROR": "bad"}, "0"),
        ("its voter could finish a slot move", {"nodes.conf": f"x [7->-{ID}]"}, "0"),
    ])  # fmt: skip


def test_how_long_a_cluster_primary_waits_after_a_power_cut(tmp_path):
    code = """allow_start() { echo starts $SECONDS; exit; }; request_election() { echo election $SECONDS; exit; }
        is_ahead() { :; }; read_own_node; gate_cluster"""
    second = USUAL | {FOUR: f"slave {ID} 0 0 5 connected"}
    usual = POWER_CUT | {
        "WAS_PRIMARY": "true",
        "KILLED": "false",
        "WAIT_PEERS": 1,
        "ANYWAY": "",
        "K_ROLE": "",
    }
    usual |= {"nodes.conf": nodes(ME, second), "PEERS": f"{ONE} {TWO} {FOUR}", "INFORMED_HOSTS": ""}
    check(tmp_path, "gate", code, usual, [
        ("one of two replicas is ahead", views(second, ONE) | peers(server()), "election 3"),
        ("no replica has started", views(second, TWO), "starts 3"),
        ("no node has", {}, "starts 12"),
        ("one without failover is silent", views(NO_FAILOVER, ONE) | peers(SILENT) | {"LIMIT": 7}, "waits"),
    ])  # fmt: skip


def test_a_replica_that_cannot_load_its_files_asks_the_sentinels_for_its_primary(tmp_path):
    code = (
        """read_disk() { :; }; wait_for_switchover() { :; }; allow_start() { cat node.conf; exit; }; gate"""
    )
    usual = {"node.conf": "replicaof 10.0.0.2 6379\n", "gate.boot": "", "LOAD_ERROR": "bad"}
    unchanged, stale = (
        "replicaof 10.0.0.2 6379",
        {"node.conf": "replicaof 10.0.0.2 6379\nreplica-serve-stale-data no\n"},
    )
    check(tmp_path, "gate", code, usual | sentinels(sentinel(TWO)), [
        ("they name another", {}, "replicaof 10.0.0.3 6379"),
        ("they name this node", sentinels(US), unchanged),
        ("none answers", sentinels(), unchanged),
        ("it can load them", {"LOAD_ERROR": ""}, unchanged),
        ("it once copied newer writes", stale | {"LOAD_ERROR": ""}, unchanged),
    ])  # fmt: skip


def test_the_steps_of_a_primary_that_copies_newer_writes(tmp_path):
    code = "become_primary() { say primary; }; set_primary() { say $*; }; take_back"
    own = f"{OWN}-INFO"
    usual = {"gate.returns": ONE, own: server(of=ONE), "LIMIT": 0}
    fenced = {f"after-REPLICAOF/{ONE}-INFO": server(of="127.0.0.1,1", master_repl_offset=9)}
    linked = {own: server(of=ONE, master_link_status="up", master_repl_offset=1)}
    check(tmp_path, "gate", code, usual, [
        ("it was interrupted at the end", {own: PRIMARY}, "primary"),
        ("the two follow each other", peers(server(master_link_status="up")), "one 127.0.0.1 1; waits"),
        ("the source follows a third", peers(server(of=FOUR, master_link_status="up")), "waits"),
        ("the last writes get time", linked | peers(PRIMARY) | fenced | {"LIMIT": 3}, "one REPLICAOF 127.0.0.1 1; waits"),
        ("they do not arrive", linked | peers(PRIMARY) | fenced | {"LIMIT": 4},
         "one REPLICAOF 127.0.0.1 1; one REPLICAOF NO ONE; waits"),
        ("our server has stopped", {own: "Connection refused", "DO": "SECONDS=10"}, ""),
        ("it is silent", {own: SILENT, "DO": "SECONDS=10"}, "waits"),
    ])  # fmt: skip


def test_a_snapshot_equals_only_the_whole_file_of_a_clean_stop(tmp_path):
    code = "mkdir -p kept/current/files; ln *.aof kept/current/files; snapshot_equals_aof"
    usual = WHOLE | {
        "STOPPED_CLEANLY": "true",
        "dump.rdb": snapshot(),
        "appendonly.aof": "x",
        "gate.saves": "",
    }
    check(tmp_path, "gate", code, usual | {"server.log": SAVED}, [
        ("both", {}, True),
        ("a write has failed", {"DISK_COMPLETE": "false"}, False),
        ("a crash", {"STOPPED_CLEANLY": "false"}, False),
    ])  # fmt: skip


def test_only_a_new_file_in_the_manifest_ends_a_start_from_a_snapshot(tmp_path):
    check(tmp_path, "gate", "resume_is_unfinished", {"gate.resumes": "", MANIFEST: ("", 50)}, [
        ("a new base", {BASE: ("", 50)}, False),
        ("the manifest lacks it", {BASE: ("", 49)}, True),
        ("Redis 6 has a new file", {"appendonly.aof": ("", 50)}, False),
        ("it has the old one", {"appendonly.aof": ("", 150)}, True),
    ])  # fmt: skip


def test_whether_the_single_file_of_redis_6_was_cut(tmp_path):
    usual = {"LAST_COMMANDS": "", "STRIPPED": "false", "K_SIZES": "", "BOOT": "b", "gate.boot": ("", 200)}
    shorter = {"K_SIZES": "appendonly.aof=99", "kept/current/files/file": ""}
    check(tmp_path, "gate", "aof_is_cut b", usual | {"appendonly.aof": SET}, [
        ("it ends with a command", {}, False),
        ("within one", {"appendonly.aof": SET[:-1]}, True),
        ("with its snapshot", {"appendonly.aof": snapshot()}, False),
        ("it is shorter", shorter | {"DO": "ln appendonly.aof kept/current/files"}, True),
        ("it was rewritten", shorter, False),
    ])  # fmt: skip


def test_which_bytes_are_searched_for_gaps(tmp_path):
    code = 'checker() { echo "$REPORT"; [ -z "$REPORT" ]; }; find_gaps() { echo $*; }; PARTS=($FILES); gaps_of_part 0'
    check(tmp_path, "gate", code, {"FILES": "a", "a": SET, "REPORT": "ok_up_to=0"}, [
        ("intact", {"REPORT": ""}, ""),
        ("the last file", {}, "a 0 1"),
        ("an earlier file", {"FILES": "a b"}, "a 0 0"),
        ("a snapshot", {"FILES": "a.rdb", "a.rdb": SET}, ""),
        ("a file that begins with one", {"a": snapshot()}, ""),
        ("the commands after it", {"a": snapshot(), "REPORT": "ok_up_to=9"}, "a 9 1"),
    ])  # fmt: skip


def test_a_primary_that_has_never_accepted_a_write_reports_no_loss(tmp_path):
    check(tmp_path, "gate", "has_never_run", {"K_ROLE": "new", "K_AT": "", "EMPTY": "true", "gate.boot": ""}, [
        ("its first start has failed", {}, True),
        ("it had a role", {"K_ROLE": "slave"}, False),
        ("it has answered", {"K_AT": NOW}, False),
        ("it has files", {"EMPTY": "false"}, False),
        ("it has accepted clients", {"server.log": "Ready to accept"}, False),
    ])  # fmt: skip


def test_the_ok_of_a_login_is_no_success_of_the_command(tmp_path):
    errors = [
        "ERR",
        "NOPERM",
        "NOAUTH",
        "WRONGPASS",
        "NOQUORUM",
        "INPROG",
        "NOGOODSLAVE",
        "LOADING",
        "READONLY",
        "UNKNOWN",
    ]
    check(tmp_path, "gate", 'succeeded "$TEXT"', {}, [
        ("both succeed", {"TEXT": "+OK\n+OK"}, True),
        ("no reply", {"TEXT": ""}, False),
        ("the login fails", {"TEXT": "AUTH failed\nOK"}, False),
        *((error, {"TEXT": f"+OK\n-{error}"}, False) for error in errors),
    ])  # fmt: skip
