"""What the gate does after a start: when a server becomes the primary, and when a replica may be elected."""

from tests.unit.gate.gateworld import (
    CLEAN,
    ME,
    NOW,
    ONE,
    OTHER_ID,
    OWN,
    REFUSED,
    SENTINELS,
    SILENT,
    TWO,
    aof_disk,
    description,
    following,
    peers,
    run,
    sentinel,
    sentinels,
    server,
    table,
)

US, THEM = sentinel(), sentinel(ONE, config_epoch=2)
DOWN, ITS_DOWN = sentinel(flags="master,s_down,o_down"), sentinel(ONE, "master,s_down,o_down,disconnected")
ELECTING = sentinel(flags="master,failover_in_progress")
LONG_A_REPLICA = sentinel(role_reported="slave", role_reported_time=14001)
ALL_US, PRIMARY, CANDIDATE, BARRED = (
    sentinels(US, US, US),
    server("master"),
    server(),
    server(slave_priority=0),
)
PROMOTE, LIFT = f"{OWN} REPLICAOF NO ONE", f"{OWN} CONFIG SET replica-priority 100"
PROMOTED = {"after-REPLICAOF": {f"{OWN}-INFO": PRIMARY}}
MARKED = {f"{OWN}-CONFIG-GET": "cluster-replica-no-failover\nyes\n"}


def own(of=ONE, **fields):
    return {f"{OWN}-INFO": server(of=of, **({"slave_priority": 0, "run_id": "own"} | fields))} | MARKED


HELD = own("127.0.0.1,2")


@table(
    ("replies", "stop", "first"),
    [
        ("all see it as up", HELD | ALL_US, "", f"0 {PROMOTE}"),
        ("most do", HELD | sentinels(US, US, DOWN), "", f"3 {PROMOTE}"),
        ("few do", HELD | sentinels(US, DOWN, DOWN), "", None),
        ("half do", HELD | sentinels(US, DOWN), "", None),
        ("an election runs", HELD | sentinels(US, US, ELECTING), "", None),
        ("it loads", own("127.0.0.1,2", loading=1) | ALL_US, "", None),
        ("it is no longer held", own() | ALL_US, "", None),
        (
            "another was elected",
            HELD | sentinels(US, THEM) | peers(PRIMARY),
            "",
            f"0 {OWN} REPLICAOF 10.0.0.2 6379",
        ),
        (
            "that is its own new address",
            HELD | sentinels(THEM, THEM) | peers(server(run_id="own")),
            "",
            f"0 {PROMOTE}",
        ),
        ("held too long", HELD | sentinels(LONG_A_REPLICA, US, US) | peers(CANDIDATE), "", f"60 {PROMOTE}"),
        (
            "nearly too long",
            HELD
            | sentinels(sentinel(role_reported="slave", role_reported_time=14000), US, US)
            | peers(CANDIDATE),
            "",
            f"0 {PROMOTE}",
        ),
        (
            "too long, but no candidate",
            HELD | sentinels(LONG_A_REPLICA, US, US) | peers(BARRED),
            "",
            f"0 {PROMOTE}",
        ),
    ],
)
def test_a_held_primary_is_released(replies, stop, first, tmp_path):
    files, times = {"gate.stop": (stop, 5)}, "2 3 59 60 239 240 "
    result = run(tmp_path, "release_hold", files, replies, later=PROMOTED, mode="sentinel", TIMES=times)
    assert result.sent[:1] == ([first] if first else [])


@table(
    ("files", "noted"),
    [
        ("a primary", aof_disk(CLEAN), "clean"),
        ("a replica", aof_disk(CLEAN, "old") | following(ONE), "clean"),
        ("a replica that had not synced", aof_disk(CLEAN, STALE=NOW - 500) | following(ONE), ""),
        ("a crash", aof_disk() | following(ONE), ""),
    ],
)
def test_the_last_stop_is_noted(files, noted, tmp_path):
    result = run(tmp_path, "gate", files | {"gate.stop": ("clean old", 5)}, ALL_US, mode="sentinel")
    assert (result.data / "gate.stop").read_text() == f"{noted}\n"


def watch(folder, files, replies, **options):
    """A cache waits for its primary like any deployment, and then needs no proof: see test_rule_for_replicas.py."""
    code, settings = "offer_for_election() { :; }; watch_replica starting", {"CACHE": "yes"} | options
    return run(folder, code, files, replies, mode="sentinel", **settings)


LINKED, WAITING = own(master_link_status="up"), own() | sentinels(ITS_DOWN, ITS_DOWN)
SYNCING = own(master_sync_in_progress=1) | sentinels(ITS_DOWN, ITS_DOWN)


@table(
    ("replies", "later", "second"),
    [
        ("it has synced", LINKED | sentinels(THEM), {}, 0),
        ("it had synced", own(master_link_down_since_seconds=0) | sentinels(ITS_DOWN), {}, 0),
        ("Redis 6.0 was never linked", WAITING | own(master_link_down_since_seconds=NOW), {}, 270),
        ("it was promoted", own(role="master"), {}, 0),
        (
            "the Sentinels still see its primary as down",
            LINKED | sentinels(ITS_DOWN),
            {"from-269": sentinels(THEM)},
            269,
        ),
        ("they are about to", LINKED | sentinels(LONG_A_REPLICA), {"from-2": sentinels(US)}, 2),
        ("the primary stays away", WAITING, {}, 270),
        ("no election is possible", own() | sentinels(ITS_DOWN), {}, None),
        ("a majority comes late", own() | sentinels(ITS_DOWN), {"from-270": WAITING}, 539),
        ("the primary runs", WAITING | peers(PRIMARY), {}, None),
        ("the primary loads", WAITING | peers(server("master", loading=1)), {}, None),
        ("the primary returns, and waits", WAITING, {"from-269": peers(BARRED)}, 539),
        (
            "it fails at each start",
            WAITING | peers(server(loading=1)),
            {"from-269": peers(server(loading=1, run_id="x")), "from-272": peers()},
            272,
        ),
        ("a long full sync", SYNCING, {}, None),
        ("another server has ended the wait", WAITING | {f"{OWN}-SCRIPT-EXISTS": "1"}, {}, 2),
        ("the bar was taken over", LINKED | {f"{OWN}-CONFIG-GET": "x\nno\n"}, {}, None),
    ],
)
def test_a_restarted_replica_may_be_elected(replies, later, second, tmp_path):
    times = "2 269 270 272 539 600 "
    sent = watch(tmp_path, {}, replies, later=later, TIMES=times).sent
    assert [line for line in sent if "CONFIG SET" in line] == (
        []
        if second is None
        else [f"{second} {LIFT}", f"{second} {OWN} CONFIG SET cluster-replica-no-failover no"]
    )


def loaded(address, marks, **fields):
    """A restarted replica that has loaded an append-only file."""
    reply = server(of=ONE, slave_priority=0, slave_repl_offset=1, master_replid=OTHER_ID, **fields)
    return {f"{address}-INFO": reply, f"{address}-CLIENT": description(marks)}


RELEASE = f"{TWO} SCRIPT LOAD -- redkeep: r may be elected"
OUTLIVED = server(master_link_down_since_seconds=400, slave_repl_offset=501)
LONG_DOWN = sentinel(ONE, "master,s_down,o_down,disconnected", o_down_time=3001, failover_timeout=10000)


@table(
    ("replies", "first"),
    [
        ("equal copies", peers(two=BARRED), LIFT),
        ("a higher offset", peers(two=server(slave_priority=0, slave_repl_offset=501)), RELEASE),
        ("a file that has more", loaded(TWO, "/400+9000"), RELEASE),
        ("a file that has less", loaded(TWO, "/400+0"), LIFT),
        ("our file has more", peers(two=BARRED) | loaded(OWN, "/400+9000"), LIFT),
        ("our file has less", peers(two=BARRED) | loaded(OWN, "/400+0"), RELEASE),
        ("we are empty", peers(two=BARRED) | own(keys=False, slave_repl_offset=1), RELEASE),
        ("the other one still loads", loaded(TWO, "/400+0", loading=1), None),
        (
            "the owner has barred it",
            peers(two=server(slave_priority=0, master_link_status="up", slave_repl_offset=501)),
            LIFT,
        ),
        (
            "one has outlived the primary",
            peers(two=OUTLIVED) | sentinels(*[LONG_DOWN] * 3) | {f"{SENTINELS[2]}-SENTINEL-CKQUORUM": "+OK"},
            f"{SENTINELS[2]} SENTINEL FAILOVER main",
        ),
    ],
)
def test_only_the_best_copy_becomes_electable(replies, first, tmp_path):
    sent = watch(tmp_path, {}, WAITING | replies, TIMES="270 272 ").sent
    assert sent[:1] == ([f"270 {first}"] if first else [])
    assert any(LIFT in line for line in sent) == (first == LIFT)


@table(
    ("other", "noted"),
    [
        ("it is newer", loaded(TWO, "/400+9000"), f"{NOW + 268} {TWO} {NOW - 100}"),
        ("it might be", loaded(TWO, "/400+9"), f"{NOW + 268} {ME} 0 {TWO} {NOW - 100}"),
        (
            "its wait ends first",
            loaded(TWO, "") | {f"{TWO}-CLIENT": description("/400+0", NOW + 50)},
            f"{NOW + 50} {ME} 0",
        ),
    ],
)
def test_the_end_of_the_wait_is_noted_for_the_alerts(other, noted, tmp_path):
    result = watch(tmp_path, {}, WAITING | other, TIMES="2 ")
    assert (result.data / "gate.until").read_text() == f"{NOW + 268} {noted}\n"


NAMED, MOST = own() | ALL_US, own() | sentinels(US, US)
RDB, FURTHER = {"PERSISTENCE": "rdb"}, server(slave_priority=0, slave_repl_offset=501)


@table(
    ("replies", "stop", "settings", "first"),
    [
        ("no Sentinel knows a successor", NAMED, "clean", {}, f"2 {PROMOTE}"),
        ("behind the fence", NAMED | own("127.0.0.1,1"), "clean", {}, f"2 {PROMOTE}"),
        ("an absent one might", MOST | peers(BARRED), "clean", {}, f"240 {PROMOTE}"),
        ("only a cache gives up waiting", MOST | peers(BARRED), "clean", {"CACHE": ""}, None),
        ("but all servers are replicas", MOST | peers(BARRED, BARRED), "clean", {}, f"2 {PROMOTE}"),
        ("no majority", own() | sentinels(US) | peers(BARRED, BARRED), "clean", {}, None),
        ("another is named", own() | sentinels(US, US, THEM), "clean", {}, None),
        ("an election runs", own() | sentinels(US, US, ELECTING), "clean", {}, None),
        ("a replica can be elected", NAMED | peers(CANDIDATE), "clean", {}, None),
        ("a primary runs", NAMED | peers(two=PRIMARY), "clean", {}, None),
        ("it loads", NAMED | own(loading=1), "clean", {}, None),
        ("it is the target of a migration", NAMED | own("10.0.0.2,6380"), "clean", {}, None),
        ("crashed", NAMED | peers(BARRED), "", {}, f"240 {PROMOTE}"),
        (
            "crashed, and all are back",
            NAMED | own(slave_repl_offset=1) | peers(BARRED, FURTHER),
            "",
            {},
            f"2 {PROMOTE}",
        ),
        (
            "a replica is proved to have more",
            NAMED | loaded(OWN, "/400+0") | peers(BARRED) | loaded(TWO, "/400+9000"),
            "",
            {},
            f"2 {RELEASE}",
        ),
        (
            "with an older snapshot",
            NAMED | peers(BARRED, FURTHER),
            "",
            RDB,
            f"2 {RELEASE}",
        ),
        (
            "a replica's snapshot cannot be compared",
            NAMED | peers(BARRED, server(slave_priority=0, slave_repl_offset="")),
            "",
            RDB,
            f"240 {PROMOTE}",
        ),
        ("with an equal snapshot", NAMED | peers(BARRED, BARRED), "", RDB, f"2 {PROMOTE}"),
        (
            "without keys",
            NAMED | own(keys=False) | peers(BARRED, BARRED),
            "",
            {},
            f"2 {ONE} SCRIPT LOAD -- redkeep: r may be elected",
        ),
    ],
)
def test_the_last_primary_takes_its_role_back(replies, stop, settings, first, tmp_path):
    files = aof_disk(STALE=NOW - 100) | {"gate.stop": (stop, 5)}
    result = watch(tmp_path, files, replies, later=PROMOTED, TIMES="2 239 240 ", **settings)
    assert result.sent[:1] == ([first] if first else [])
    reports_no_loss = f"STALE {NOW - 100}" not in (result.data / "kept/current/state").read_text()
    assert reports_no_loss == bool(stop and first)


def test_a_replica_that_is_promoted_while_it_waits_stays_the_primary(tmp_path):
    """The Sentinel that promotes it names the old primary for some seconds, with the new epoch."""
    code = "lift_bar() { : >node.conf; }; after_start_with_sentinels"
    replies = own(role="master") | sentinels(THEM, sentinel(config_epoch=2))
    assert run(tmp_path, code, following(ONE), replies, mode="sentinel", TIMES="1 ").sent == []


def down_for(ms, flags="master,s_down,o_down,disconnected"):
    return sentinel(ONE, flags, o_down_time=ms, failover_timeout=10000)


QUORUM = {f"{SENTINELS[0]}-SENTINEL-CKQUORUM": "+OK 3 usable"}
DUE = own() | QUORUM | sentinels(down_for(3001), down_for(3001))


@table(
    ("replies", "asks"),
    [
        ("between two attempts", DUE, True),
        ("just after one", DUE | sentinels(down_for(23000), down_for(3001)), False),
        ("just before one", DUE | sentinels(down_for(16000), down_for(3001)), False),
        ("the primary is connected", DUE | sentinels(down_for(3001, "master,o_down"), down_for(3001)), False),
        ("few see it as down", DUE | sentinels(down_for(3001), THEM, THEM), False),
        ("no quorum", DUE | {f"{SENTINELS[0]}-SENTINEL-CKQUORUM": "-NOQUORUM"}, False),
        ("the primary answers", DUE | peers(PRIMARY), False),
        ("an empty replica", DUE | own(keys=False), False),
        ("it follows an earlier primary", DUE | own(TWO) | peers(two=BARRED), True),
    ],
)
def test_a_replica_hurries_the_sentinels(replies, asks, tmp_path):
    sent = run(tmp_path, "offer_for_election", {}, replies, mode="sentinel", TIMES="1 ").sent
    assert sent == [f"1 {SENTINELS[0]} SENTINEL FAILOVER main"] * asks


def fenced(**fields):
    return server(of="127.0.0.1,1", master_repl_offset=500, **fields)


@table(
    ("replies", "first"),
    [
        ("first the replica is fenced", own() | peers(CANDIDATE), f"{ONE} REPLICAOF 127.0.0.1 1"),
        ("then it is the source", own() | peers(fenced()), f"{ONE} REPLICAOF NO ONE"),
        ("this node copies", own() | peers(PRIMARY), None),
        ("it is fenced again", own(master_link_status="up") | peers(PRIMARY), f"{ONE} REPLICAOF 127.0.0.1 1"),
        ("one byte is missing", own(master_repl_offset=499) | peers(fenced()), f"{ONE} REPLICAOF NO ONE"),
        ("all is here", own(master_repl_offset=500) | peers(fenced()), PROMOTE),
        (
            "all is still loading",
            own(master_repl_offset=500, loading=1) | peers(fenced()),
            f"{ONE} REPLICAOF NO ONE",
        ),
        (
            "never synced with it",
            own(master_repl_offset=900) | peers(fenced(master_replid=OTHER_ID)),
            f"{ONE} REPLICAOF NO ONE",
        ),
        (
            "it restarted after the sync",
            own(master_link_down_since_seconds=3) | peers(fenced(master_replid=OTHER_ID)),
            PROMOTE,
        ),
        ("a third has more", own() | peers(fenced(), FURTHER), f"{OWN} REPLICAOF 10.0.0.3 6379"),
        (
            "its file has no offset",
            own() | peers(fenced(slave_repl_offset=1), FURTHER),
            f"{ONE} REPLICAOF NO ONE",
        ),
        ("a third is the primary", own() | peers(fenced(), PRIMARY), f"{OWN} REPLICAOF 10.0.0.3 6379"),
        (
            "the operator promoted it",
            own(master_link_status="up") | peers(PRIMARY) | {f"{ONE}-SCRIPT-EXISTS": "1"},
            None,
        ),
        ("it is down", own() | peers(), None),
    ],
)
def test_a_primary_copies_newer_writes_before_it_takes_its_role_back(replies, first, tmp_path):
    later = PROMOTED if first == PROMOTE else {"after-REPLICAOF": peers()}
    sent = run(tmp_path, "take_back", {"gate.returns": (ONE, 5)}, replies, later=later, TIMES="").sent
    assert [line for line in sent if "REPLICAOF" in line][:1] == ([f"0 {first}"] if first else [])


@table(
    ("role", "other", "is_fenced", "is_over"),
    [
        ("the old primary returns", "master", PRIMARY, True, False),
        ("it is still away", "master", SILENT, False, False),
        ("it follows this node", "master", server(of=ME), False, True),
        ("this node has switched over", "slave", PRIMARY, False, True),
    ],
)
def test_a_promoted_server_fences_the_old_primary(role, other, is_fenced, is_over, tmp_path):
    result = run(
        tmp_path,
        "fence_others",
        {"gate.fences": (ONE, 5)},
        own(role=role) | peers(other),
        TIMES="1 " * is_over,
    )
    assert (f"0 {ONE} REPLICAOF 127.0.0.1 1" in result.sent) == is_fenced
    assert (result.data / "gate.fences").exists() != is_over


@table(
    ("state", "candidate", "second"),
    [
        ("the candidate has died", "failover-in-progress", REFUSED, 5),
        ("it is silent", "failover-in-progress", SILENT, 30),
        ("the failover has ended", "no-failover", REFUSED, None),
    ],
)
def test_a_stuck_failover_is_aborted(state, candidate, second, tmp_path):
    replies = own(master_failover_state=state) | {f"{ONE}-PING": candidate}
    sent = run(tmp_path, "abort_stuck_failover", {}, replies, TIMES="5 29 30 ").sent
    assert sent[:1] == ([f"{second} {OWN} FAILOVER ABORT"] if second else [])
