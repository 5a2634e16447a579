"""When the gate lets a server start, and in which role. Our last write is 100 s old."""

from tests.unit.gate.gateworld import (
    CLEAN,
    ID,
    INCR,
    ME,
    NOW,
    ONE,
    OTHER_ID,
    REFUSED,
    SILENT,
    TWO,
    aof_disk,
    following,
    peers,
    rdb_disk,
    run,
    sentinel,
    sentinels,
    server,
    table,
)

STOPPED, KILLED, POWER_CUT = aof_disk(CLEAN), aof_disk(), aof_disk(boot="old")
REBOOTED, CUT_OFF = aof_disk(CLEAN, "old"), aof_disk(boot="old") | {INCR: ("*3\r\n$3", 100)}
TORN = CUT_OFF | {INCR: (f"#TS:{NOW - 101}\r\n*3\r\n$3", 100)}
REPAIRED = CUT_OFF | {INCR: (f"#TS:{NOW - 101}\r\n", 5), "gate.changed": (f"{NOW - 100}\n", 6)}
NO_FILES = {"gate.boot": ("boot aof 0", 1000)} | {"kept/current/state": ("ROLE master\n", 100)}
OLD_IMAGE = REBOOTED | {"server.log": (CLEAN, 300), INCR: ("*1\r\n$1\r\nx\r\n", 300)}
RESTARTED, PRIMARY = server(), server("master")
AHEAD = server(master_link_down_since_seconds=100)
BARRED = server(slave_priority=0)
WRONG_PASSWORD, BAD_CERTIFICATE = "-WRONGPASS invalid", "certificate verify failed"
RELEASE = "SCRIPT LOAD -- redkeep: r may be elected"
RDB = {"PERSISTENCE": "rdb"}


def linked_until(ago, **fields):
    return server(master_link_down_since_seconds=ago, **fields)


@table(
    ("files", "replies", "settings", "outcome"),
    [
        ("first start", {}, peers(AHEAD), {}, "primary at 0"),
        (
            "files without a record of a start",
            KILLED | {"gate.boot": None},
            peers(AHEAD),
            {},
            "replica of 10.0.0.2 at 0",
        ),
        ("no peers", KILLED, {}, {"PEERS": ""}, "primary at 0"),
        ("a replica", KILLED | following(ONE), peers(SILENT), {}, "replica of 10.0.0.2 at 0"),
        (
            "promoted, but not saved",
            KILLED | following(ONE),
            peers(server(master_failover_state="no-failover")),
            {},
            "primary at 0",
        ),
        (
            "about to be promoted",
            KILLED | following(ONE),
            peers(server(master_failover_state="failover-in-progress")),
            {},
            "waits",
        ),
        (
            "its primary follows a third",
            KILLED | following(ONE),
            peers(server(of=TWO, master_failover_state="no-failover")),
            {},
            "replica of 10.0.0.2 at 0",
        ),
        (
            "it copies from its replica",
            KILLED | following(ONE) | {"gate.returns": (ONE, 5)},
            peers(server(master_failover_state="no-failover")),
            {},
            "replica of 10.0.0.2 at 0",
        ),
        ("clean stop", STOPPED, peers(AHEAD), {}, "primary at 0"),
        ("killed", KILLED, peers(AHEAD), {}, "replica of 10.0.0.2 at 0"),
        (
            "the furthest replica",
            KILLED,
            peers(AHEAD, linked_until(100, slave_repl_offset=501)),
            {},
            "replica of 10.0.0.3 at 0",
        ),
        (
            "the first is the furthest",
            KILLED,
            peers(linked_until(100, slave_repl_offset=501), AHEAD),
            {},
            "replica of 10.0.0.2 at 0",
        ),
        ("a silent one might be further", KILLED, peers(AHEAD, SILENT), {}, "replica of 10.0.0.2 at 5"),
        ("link lost 2 s before our write", KILLED, peers(linked_until(102)), {}, "replica of 10.0.0.2 at 0"),
        ("link lost earlier", KILLED, peers(linked_until(103)), {}, "primary at 0"),
        (
            "our clock is behind",
            KILLED,
            peers(linked_until(500)),
            {"REDKEEP_TEST_NOW": NOW - 101},
            "replica of 10.0.0.2 at 0",
        ),
        (
            "a replica that missed a restore",
            KILLED | {f"../../outdated/servers/{ONE}": ("", 5)},
            peers(AHEAD),
            {},
            "primary at 0",
        ),
        ("a replica has not started", POWER_CUT, peers(RESTARTED), {}, "primary at 29"),
        ("restarted together", POWER_CUT, peers(RESTARTED, RESTARTED), {}, "primary at 0"),
        ("a silent peer", KILLED, peers(SILENT), {}, "primary at 5"),
        ("a loading peer", KILLED, peers(linked_until(100, loading=1)), {}, "primary at 0"),
        ("cut off, and a restarted replica", CUT_OFF, peers(RESTARTED), {}, "replica of 10.0.0.2 at 29"),
        (
            "cut off, and a loading replica",
            CUT_OFF,
            peers(server(loading=1, keys=False), server(keys=False, slave_repl_offset=1)),
            {},
            "replica of 10.0.0.2 at 0",
        ),
        (
            "cut off, and empty replicas",
            CUT_OFF,
            peers(server(keys=False), server(keys=False)),
            {},
            "primary at 0",
        ),
        ("cut off, and stopped replicas", CUT_OFF, peers(), {}, "primary at 60"),
        ("files are gone", NO_FILES, peers(), {}, "primary at 60"),
        ("files are gone, a replica has keys", NO_FILES, peers(RESTARTED), {}, "replica of 10.0.0.2 at 0"),
        (
            "files are gone, a replica loads",
            NO_FILES,
            peers(server(loading=1, keys=False)),
            {},
            "replica of 10.0.0.2 at 0",
        ),
        (
            "an older image of the disk",
            OLD_IMAGE,
            peers(linked_until(179)),
            {},
            "replica of 10.0.0.2 at 0",
        ),
        (
            "a link that timed out late",
            OLD_IMAGE,
            peers(linked_until(180)),
            {},
            "primary at 0",
        ),
        ("snapshot at the same offset", rdb_disk(), peers(AHEAD), RDB, "primary at 0"),
        (
            "snapshot at a lower offset",
            rdb_disk(),
            peers(server(slave_repl_offset=501)),
            RDB,
            "replica of 10.0.0.2 at 0",
        ),
        (
            "snapshot of another history",
            rdb_disk(),
            peers(server(slave_repl_offset=501, master_replid=OTHER_ID)),
            RDB,
            "primary at 0",
        ),
        ("another primary with keys", STOPPED, peers(PRIMARY), {}, "replica of 10.0.0.2 at 0"),
        (
            "another primary with replicas",
            STOPPED,
            peers(server("master", keys=False, connected_slaves=1)),
            {},
            "replica of 10.0.0.2 at 0",
        ),
        ("a new, empty server", STOPPED, peers(server("master", keys=False)), {}, "primary at 0"),
        (
            "an empty server that was promoted",
            STOPPED,
            peers(server("master", keys=False)) | {f"{ONE}-SCRIPT-EXISTS": "1"},
            {},
            "replica of 10.0.0.2 at 0",
        ),
        (
            "two empty primaries",
            NO_FILES,
            peers(server("master", keys=False)),
            {},
            "replica of 10.0.0.2 at 0",
        ),
        (
            "a primary that we cannot reach",
            STOPPED,
            peers(server(of=TWO, master_link_status="up"), SILENT),
            {},
            "waits",
        ),
        ("a fenced primary", STOPPED | {"gate.fences": (ONE, 5)}, peers(PRIMARY), {}, "primary at 0"),
        (
            "it has got replicas just now",
            STOPPED | {"gate.fences": (ONE, 600)},
            peers(server("master", connected_slaves=1)),
            {},
            "primary at 0",
        ),
        (
            "it has had replicas for long",
            STOPPED | {"gate.fences": (ONE, 601)},
            peers(server("master", connected_slaves=1)),
            {},
            "waits",
        ),
        ("our password is old", STOPPED, peers(WRONG_PASSWORD), {}, "waits"),
        ("one peer's password is old", STOPPED, peers(WRONG_PASSWORD, RESTARTED), {}, "primary at 5"),
        ("a certificate is refused", STOPPED, peers(BAD_CERTIFICATE), {}, "waits"),
        ("start-anyway", STOPPED | {"start-anyway": ("", 0)}, peers(BAD_CERTIFICATE), {}, "primary at 4"),
    ],
)
def test_without_sentinels(files, replies, settings, outcome, tmp_path):
    (tmp_path / "6379").mkdir()
    # A cache does not wait for an absent successor; test_rule_for_primaries.py has that wait.
    result = run(tmp_path / "6379", "gate", files, replies, CACHE="yes", **settings)
    assert result.outcome == outcome, result.log
    if result.status == 0 and "gate.fences" in files:
        assert f"0 {ONE} REPLICAOF 127.0.0.1 1" in result.sent
    assert result.status != 0 or not (result.data / "start-anyway").exists()


def test_a_primary_that_copies_newer_writes_notes_it_and_serves_no_old_data(tmp_path):
    data = run(tmp_path, "gate", KILLED, peers(AHEAD)).data
    assert (data / "gate.returns").read_text() == f"{ONE}\n"
    assert "replica-serve-stale-data no" in (data / "node.conf").read_text()


US, THEM = sentinel(), sentinel(ONE, config_epoch=2)
DOWN = sentinel(flags="master,s_down,o_down,disconnected")
ELECTING = sentinel(flags="master,failover_in_progress")
ALL_US, SLOW = sentinels(US, US, US), sentinel(last_ok_ping_reply=2501)
FENCED, HELD = server(of="127.0.0.1,1"), server(of="127.0.0.1,2")
AS_REPLICA = STOPPED | following(ONE)
STILL_ONE = sentinels(THEM, THEM, THEM)


@table(
    ("files", "replies", "outcome"),
    [
        ("a quick restart", STOPPED, ALL_US | peers(AHEAD), "primary at 0"),
        ("an election could begin soon", STOPPED, sentinels(US, SLOW, US), "held at 0"),
        (
            "an election cannot begin yet",
            STOPPED,
            sentinels(US, sentinel(last_ok_ping_reply=2500), US),
            "primary at 0",
        ),
        ("seen as down", STOPPED, sentinels(US, DOWN, US), "held at 0"),
        ("after a reboot", REBOOTED, ALL_US, "held at 0"),
        ("held at the last start", STOPPED | following("127.0.0.1,2"), ALL_US | peers(), "primary at 0"),
        ("replaced", STOPPED, sentinels(US, THEM, US) | peers(PRIMARY), "replica of 10.0.0.2 at 0"),
        (
            "named by the highest epoch",
            STOPPED,
            sentinels(THEM, sentinel(config_epoch=3), US),
            "primary at 0",
        ),
        ("the successor is down", STOPPED, STILL_ONE | peers(SILENT), "waits"),
        ("an election runs", STOPPED, sentinels(US, ELECTING, US), "waits"),
        ("a replica is ahead", POWER_CUT, ALL_US | peers(AHEAD), "waits"),
        ("killed, and no election is due", KILLED, ALL_US | peers(AHEAD), "waits"),
        ("killed, and none succeeds", KILLED, sentinels(DOWN, DOWN, DOWN) | peers(AHEAD), "held at 99"),
        ("power cut, and none succeeds", POWER_CUT, sentinels(DOWN, DOWN, DOWN) | peers(AHEAD), "waits"),
        ("a replica followed another primary", STOPPED, ALL_US | peers(linked_until(97, of=TWO)), "waits"),
        (
            "it did so before our last write",
            STOPPED,
            ALL_US | peers(linked_until(98, of=TWO)),
            "primary at 0",
        ),
        ("promoted by hand", STOPPED, ALL_US | peers(PRIMARY), "waits"),
        ("no Sentinel, but a primary", STOPPED, sentinels() | peers(PRIMARY), "replica of 10.0.0.2 at 5"),
        ("two of three hosts", REBOOTED, sentinels(US, US), "held at 0"),
        ("alone after a reboot", REBOOTED, sentinels(sentinel(runid="")), "waits"),
        ("alone after a power cut", POWER_CUT, sentinels(US), "waits"),
        ("alone, only the process died", KILLED, sentinels(US), "primary at 5"),
        ("a replica makes the majority", POWER_CUT, sentinels(US) | peers(RESTARTED, RESTARTED), "held at 5"),
        ("our password is old", KILLED, sentinels(US) | peers(WRONG_PASSWORD, WRONG_PASSWORD), "waits"),
        ("a replica", AS_REPLICA, STILL_ONE | peers(PRIMARY), "replica of 10.0.0.2 at 0"),
        ("its primary is down", AS_REPLICA, STILL_ONE, "replica of 10.0.0.2 at 0"),
        ("its primary is held", AS_REPLICA, STILL_ONE | peers(HELD), "replica of 10.0.0.2 at 0"),
        (
            "its primary has restarted as a replica",
            AS_REPLICA,
            STILL_ONE | peers(BARRED),
            "replica of 10.0.0.2 at 0",
        ),
        (
            "it might be the one being promoted",
            AS_REPLICA,
            sentinels(THEM, sentinel(ONE, "master,failover_in_progress")),
            "waits",
        ),
        ("a switchover goes on without it", AS_REPLICA, STILL_ONE | peers(FENCED, AHEAD), "waits"),
        (
            "the switchover has ended",
            AS_REPLICA,
            sentinels(sentinel(TWO)) | peers(FENCED, PRIMARY),
            "replica of 10.0.0.3 at 0",
        ),
        (
            "its primary is not seen as up yet",
            AS_REPLICA,
            sentinels(sentinel(ONE, "master,o_down")) | peers(PRIMARY),
            "replica of 10.0.0.2 at 30",
        ),
    ],
)
def test_with_sentinels(files, replies, outcome, tmp_path):
    result = run(tmp_path, "gate", files, replies, mode="sentinel")
    assert result.outcome == outcome, result.log
    assert not [command for command in result.sent if "REPLICAOF" in command]
    if result.status == 0:
        is_barred = "replica-priority 0" in (result.data / "start.conf").read_text()
        assert is_barred == (not outcome.startswith("primary"))


@table(
    ("replies", "second"),
    [
        ("no other replica", STILL_ONE | peers(FENCED), 5),
        ("only a restarted one", STILL_ONE | peers(FENCED, BARRED), 5),
        ("a silent one", STILL_ONE | peers(FENCED, SILENT), 99),
        ("the Sentinels name this node", ALL_US | peers(FENCED), None),
        ("they are promoting", sentinels(sentinel(ONE, "master,failover_in_progress")) | peers(FENCED), None),
    ],
)
def test_the_primary_of_an_interrupted_switchover_gets_its_role_back(replies, second, tmp_path):
    sent = run(tmp_path, "gate", AS_REPLICA, replies, mode="sentinel").sent
    assert sent[:1] == ([f"{second} {ONE} REPLICAOF NO ONE"] if second else [])


@table(
    ("other", "is_released"),
    [("all are back", BARRED, True), ("one might have more", REFUSED, False)],
)
def test_a_restarted_replica_may_replace_a_primary_that_has_less(other, is_released, tmp_path):
    result = run(tmp_path, "gate", CUT_OFF, ALL_US | peers(BARRED, other), mode="sentinel", TIMES="")
    assert result.outcome == "waits"
    assert result.sent == [f"0 {ONE} SCRIPT LOAD -- redkeep: r may be elected"] * is_released


# ---------------------------------------------------------------- Cluster

IDS = {ME: ID, ONE: "1" * 40, TWO: "2" * 40, "10.0.0.4,6379": "4" * 40}
FOUR = "10.0.0.4,6379"
USUAL = {
    ME: "master - 0 0 5 connected 0-99",
    ONE: f"slave {ID} 0 0 5 connected",
    TWO: "master - 0 0 2 connected 100-199",
    FOUR: "master - 0 0 3 connected 200-16383",
}
PROMOTED = USUAL | {ME: "master,fail - 0 0 5 connected", ONE: "master - 0 0 6 connected 0-99"}
SUSPECTED = USUAL | {ME: "master,fail - 0 0 5 connected 0-99"}
NO_FAILOVER = USUAL | {ONE: f"slave,nofailover {ID} 0 0 5 connected"}
DEMOTED = USUAL | {ONE: "master - 0 0 4 connected"}
UNANNOUNCED = USUAL | {ME: f"slave {IDS[ONE]} 0 0 4 connected", ONE: "master - 0 0 4 connected 0-99"}


def nodes(myself, lines):
    return "".join(
        f"{IDS[address]} {address.replace(',', ':')}@16379 {'myself,' * (address == myself)}{line}\n"
        for address, line in lines.items()
    )


def views(lines, *answering):
    return {f"{each}-CLUSTER": nodes(each, lines) for each in answering or (ONE, TWO, FOUR)}


def own(lines):
    return {"nodes.conf": (nodes(ME, lines), 200)}


FORCE = f"{ONE} CLUSTER FAILOVER FORCE"


@table(
    ("files", "replies", "outcome", "asks"),
    [
        ("first start", KILLED | {"nodes.conf": None}, views(USUAL) | peers(AHEAD), "primary at 0", ""),
        ("a replica", KILLED | own(PROMOTED), {}, "replica at 0", ""),
        ("no replica", KILLED | own({ME: USUAL[ME], TWO: USUAL[TWO]}), {}, "primary at 0", ""),
        ("clean stop", STOPPED, views(USUAL) | peers(AHEAD), "primary at 0", ""),
        ("replaced during a reboot", REBOOTED, views(PROMOTED), "replica at 0", ""),
        ("replaced after a crash", KILLED, views(PROMOTED), "replica at 0", ""),
        (
            "an outdated view",
            KILLED,
            views(PROMOTED | {ONE: "master - 0 0 5 connected 0-99"}),
            "primary at 0",
            "",
        ),
        ("suspected after a reboot", REBOOTED, views(SUSPECTED), "primary at 59", "voter"),
        ("the promotion was not announced", STOPPED | own(DEMOTED), views(UNANNOUNCED), "waits", "voter"),
        ("a replica is ahead", POWER_CUT, views(USUAL) | peers(AHEAD), "waits", FORCE),
        ("killed, and no election succeeds", KILLED, views(USUAL) | peers(AHEAD), "primary at 99", FORCE),
        ("too few votes", KILLED, views(USUAL, ONE) | peers(AHEAD), "waits", "voter"),
        (
            "it must not be promoted",
            POWER_CUT,
            views(NO_FAILOVER) | peers(AHEAD),
            "waits",
            f"{ONE} {RELEASE}",
        ),
        ("it was just promoted", KILLED, views(USUAL) | peers(PRIMARY), "waits", ""),
        ("restarted together", POWER_CUT, views(USUAL) | peers(RESTARTED), "primary at 0", ""),
        ("a stopped replica", KILLED, views(USUAL, TWO, FOUR), "primary at 0", ""),
        (
            "a silent replica",
            KILLED,
            views(USUAL, TWO, FOUR) | {f"{ONE}-CLUSTER": SILENT},
            "primary at 5",
            "",
        ),
        ("no peer answers", KILLED, {}, "primary at 5", ""),
        ("it falls silent", POWER_CUT, views(USUAL) | peers(SILENT), "waits", ""),
        ("cut off, and a stopped replica", CUT_OFF, views(USUAL, TWO, FOUR), "waits", ""),
        ("only its last second is torn", TORN, views(USUAL, TWO, FOUR), "primary at 60", ""),
        ("that was repaired later", REPAIRED, views(USUAL, TWO, FOUR), "primary at 60", ""),
        ("a certificate is refused", KILLED, {f"{ONE}-CLUSTER": BAD_CERTIFICATE}, "waits", ""),
        ("our password is old", KILLED, {f"{ONE}-CLUSTER": WRONG_PASSWORD}, "waits", ""),
    ],
)
def test_in_a_cluster(files, replies, outcome, asks, tmp_path):
    result = run(tmp_path, "gate", own(USUAL) | files, replies, mode="cluster", PEERS=f"{ONE} {TWO} {FOUR}")
    assert result.outcome == outcome, result.log
    assert {command.partition(" ")[2] for command in result.sent} == ({asks} if asks else set())


def test_a_replaced_primary_forgets_its_slot_moves(tmp_path):
    files = STOPPED | own(USUAL | {ME: f"{USUAL[ME]} [7->-{IDS[TWO]}]"})
    result = run(tmp_path, "gate", files, views(PROMOTED), mode="cluster")
    assert (result.outcome, (result.data / "nodes.conf").read_text()) == ("replica at 0", nodes(ME, USUAL))


@table(
    ("origin", "outcome"),
    [
        ("it is ahead", linked_until(100, cluster_enabled=0), "replica at 0"),
        ("it is behind", linked_until(200, cluster_enabled=0), "primary at 5"),
        ("it is a member", linked_until(100, cluster_enabled=1), "primary at 5"),
    ],
)
def test_a_deputy_yields_to_the_original_primary(origin, outcome, tmp_path):
    result = run(
        tmp_path, "gate", KILLED | own({ME: USUAL[ME], ONE: USUAL[ONE]}), peers(origin), mode="cluster"
    )
    assert result.outcome == outcome
    assert (f"0 {ONE} REPLICAOF NO ONE" in result.sent) == outcome.startswith("replica")


ADDRESS = (
    'ip() { echo "2: eth0 inet 10.0.0.1/24 link/ether $MAC"; }; who_answers() { echo "$ANSWER"; }; is_member'
)


@table(
    ("settings", "last", "is_member"),
    [
        ("it has its address", {}, "", True),
        ("it lacks an address", {"OWN_ADDRESSES": "10.0.0.9"}, "", False),
        ("the NAT leads here", {"ADDRESS": "192.0.2.1", "ANSWER": "self"}, "old 192.0.2.1 0b proved", True),
        ("the NAT has never answered", {"ADDRESS": "192.0.2.1", "ANSWER": "other"}, "old 192.0.2.1 0a", True),
        (
            "it leads elsewhere now",
            {"ADDRESS": "192.0.2.1", "ANSWER": "other"},
            "old 192.0.2.1 0a proved",
            False,
        ),
        ("it leads nowhere", {"ADDRESS": "192.0.2.1"}, "old 192.0.2.1 0a proved", True),
        ("the same on another machine", {"ADDRESS": "192.0.2.1"}, "old 192.0.2.1 0b proved", False),
        (
            "tested in this boot",
            {"ADDRESS": "192.0.2.1", "ANSWER": "other"},
            "boot 192.0.2.1 0a proved",
            True,
        ),
    ],
)
def test_a_copy_of_a_host_is_no_member(settings, last, is_member, tmp_path):
    usual = {"OWN_ADDRESSES": "10.0.0.1", "MAC": "0a", "ANSWER": ""}
    assert (
        run(tmp_path, ADDRESS, {"gate.address": (last, 5)}, **(usual | settings)).status == 0
    ) == is_member
