"""When a restarted replica of a Cluster may be elected although it has not synced. A cache needs no proof of its age."""

from tests.unit.gate.gateworld import (
    ID,
    ME,
    NOW,
    ONE,
    OWN,
    TWO,
    description,
    peers,
    run,
    server,
    table,
)

FOUR, FIVE = "10.0.0.4,6379", "10.0.0.5,6379"
IDS = {ME: ID, ONE: "1" * 40, TWO: "2" * 40, FOUR: "4" * 40, FIVE: "5" * 40}
LINES = {
    ME: f"myself,slave {IDS[ONE]} 0 0 5 connected",
    ONE: "master,fail - 0 0 5 disconnected 0-99",
    TWO: "master - 0 0 2 connected 100-199",
    FOUR: "master - 0 0 3 connected 200-16383",
}
FACTOR = f"{OWN} CONFIG SET cluster-replica-validity-factor"


def view(changes=None):
    lines = LINES | (changes or {})
    text = "".join(f"{IDS[each]} {each.replace(',', ':')}@16379 {line}\n" for each, line in lines.items())
    return {f"{OWN}-CLUSTER": text}


def own(role="slave", **fields):
    return {f"{OWN}-INFO": server(role, ONE, **({"run_id": "own"} | fields))}


WAITING, FEW = own() | view(), view({TWO: "master,fail? - 0 0 2 connected 100-199"})


def sent_by_watch(folder, replies, later=None, files=None):
    times = "2 269 270 272 539 540 600 "
    files = {"gate.copy": ("-,-,-,-,1,-,-,\n", 5)} | (files or {})
    options = {"later": later, "mode": "cluster", "TIMES": times, "CACHE": "yes"}
    return run(folder, "watch_replica starting", files, replies, **options).sent


@table(
    ("replies", "later", "second"),
    [
        ("the primary stays away", WAITING, {}, 270),
        ("Redis 6.0", WAITING | own(master_link_down_since_seconds=NOW), {}, 270),
        ("it starts as a replaced primary", WAITING | own("master"), {"from-2": own()}, 270),
        ("it is a primary", WAITING | own("master"), {"from-270": own()}, None),
        ("it has synced", WAITING | own(master_link_status="up"), {}, None),
        ("it had synced", WAITING | own(master_link_down_since_seconds=3), {}, None),
        ("it is empty", WAITING | own(keys=False), {}, None),
        ("a failed sync has emptied it", WAITING, {"from-269": own(keys=False)}, None),
        ("it loads for long", WAITING | own(loading=1, keys=False), {"from-270": own()}, 539),
        ("a long full sync", WAITING | own(master_sync_in_progress=1), {}, None),
        ("it has restarted", WAITING, {"from-269": own(run_id="next")}, None),
        ("the primary is not failing", WAITING | view({ONE: "master - 0 0 5 connected 0-99"}), {}, None),
        ("the primary runs", WAITING | peers(server("master")), {}, None),
        ("the primary loads", WAITING | peers(server("master", loading=1)), {}, None),
        ("no majority", WAITING | FEW, {}, None),
        ("a voter is not linked", WAITING | view({TWO: "master - 0 0 2 disconnected 100-199"}), {}, None),
        ("half is no majority", WAITING | view({FIVE: "master,fail - 0 0 2 connected 7"}), {}, None),
        ("a majority comes late", WAITING | FEW, {"from-270": view()}, 539),
        ("no view", own(), {}, None),
        ("another replica has ended the wait", WAITING | {f"{OWN}-SCRIPT-EXISTS": "1"}, {}, 2),
    ],
)
def test_the_wait_ends(replies, later, second, tmp_path):
    assert sent_by_watch(tmp_path, replies, later) == ([] if second is None else [f"{second} {FACTOR} 0"])


@table(
    "then",
    [
        ("it was elected", own("master")),
        ("another replica was", own(master_link_status="up")),
        ("the primary returns", peers(server("master"))),
        ("the majority is gone", FEW),
    ],
)
def test_the_usual_limit_returns(then, tmp_path):
    assert sent_by_watch(tmp_path, WAITING, {"from-272": then}) == [f"270 {FACTOR} 0", f"272 {FACTOR} 10"]


def test_the_limit_of_the_deployment_file_returns_to_the_own_file_too(tmp_path):
    files = {
        "../conf/managed.conf": ("cluster-replica-validity-factor 20\n", 9),
        "node.conf": ("cluster-replica-validity-factor 0\n", 9),
    }
    sent = sent_by_watch(tmp_path, WAITING, {"from-272": own("master")}, files)
    assert sent[1:] == [f"272 {FACTOR} 20", f"272 {OWN} CONFIG REWRITE"]


SIBLING, LIFTED = f"slave {IDS[ONE]} 0 0 5 connected", f"{FACTOR} 0"
FILE = {f"{FIVE}-INFO": server(slave_repl_offset=1)}


def further(**fields):
    return {f"{FIVE}-INFO": server(slave_repl_offset=501, **fields)}


@table(("line", "replies", "first"), [
    ("an equal one", SIBLING, {f"{FIVE}-INFO": server()}, LIFTED),
    ("a file that has more", SIBLING, FILE | {f"{FIVE}-CLIENT": description("/400+9000")},
     f"{FIVE} SCRIPT LOAD -- redkeep: r may be elected"),
    ("a file that has less", SIBLING, FILE | {f"{FIVE}-CLIENT": description("/400+0")}, LIFTED),
    ("of another shard", SIBLING.replace(IDS[ONE], IDS[TWO]), further(), LIFTED),
    ("it must not be promoted", SIBLING.replace("slave", "slave,nofailover"), further(), LIFTED),
    ("it has outlived the primary", SIBLING, further(master_link_down_since_seconds=400), f"{FIVE} CLUSTER FAILOVER FORCE"),
])  # fmt: skip
def test_only_the_best_replica_of_a_shard_ends_its_wait(line, replies, first, tmp_path):
    sent = sent_by_watch(tmp_path, WAITING | view({FIVE: line}) | replies)
    assert sent[0] == f"270 {first}"
    assert any(LIFTED in line for line in sent) == (first == LIFTED)
