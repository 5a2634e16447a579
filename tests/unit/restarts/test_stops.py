"""Which replica the hooks of a stop and of a crash promote, and when they promote none."""

from tests.bash import call
from tests.unit.gate.gateworld import (
    ID,
    ME,
    NOW,
    ONE,
    OWN,
    SENTINELS,
    SILENT,
    TWO,
    peers,
    sentinel,
    sentinels,
    server,
    table,
)

#: Each sleep lasts three seconds of the script's clock.
WORLD = r"""
unset SECONDS; SECONDS=0
sleep() { SECONDS=$((SECONDS + 3)); }
query() {
    local text=+OK
    case $2-${3-} in
        INFO-* | CLUSTER-NODES | SENTINEL-MASTER) text='Connection refused'; [ ! -e "$1-$2" ] || text=$(<"$1-$2") ;;
        SENTINEL-CKQUORUM) text=${QUORUM-+OK} ;;
        CLIENT-LIST) ;;
        *) echo "$*" >>sent; [ ! -d "after-$2" ] || cp "after-$2"/* . ;;
    esac
    printf '%s\n' "$text"
}
set_own() { echo "own $2" >>sent; }
fast_query_all() { query_all "$@"; }
send() { REPLY=$(query "$@"); }
"""


def sent_by(program, code, folder, replies, **variables):
    for name, text in (replies | {"sent": ""}).items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)
    usual = {
        "ADDRESS": "10.0.0.1",
        "PORT": 6379,
        "ALIASES": "",
        "PEERS": f"{ONE} {TWO}",
        "PRIMARY_NAME": "main",
    }
    usual |= {"SENTINELS": " ".join(SENTINELS), "LOCAL_SERVER": OWN, "MODE": "sentinel", "NODE": folder}
    usual |= {"GATE_USER": "gate", "PERSISTENCE": "aof", "REDKEEP_TEST_NOW": NOW, "TZ": "UTC"}
    output = call(program, f"export TZ\n{WORLD}{code}", folder=folder, **(usual | variables))[1]
    return (folder / "sent").read_text().splitlines(), output.strip()


def linked(offset=500, **fields):
    return server(master_link_status="up", slave_repl_offset=offset, master_sync_in_progress=0, **fields)


def primary(*offsets, lag=0):
    lines = {
        f"slave{i}": f"ip=10.0.0.{i + 2},port=6379,state=online,offset={n},lag={lag}"
        for i, n in enumerate(offsets)
    }
    return {f"{OWN}-INFO": server("master", master_repl_offset=500, blocked_clients=0, **lines)}


US, THEM = sentinel(), sentinel(ONE, config_epoch=2)
HEALTHY = primary(500, 500) | sentinels(US, US, US) | {f"after-SENTINEL/{ONE}-INFO": server("master")}


@table(
    ("replies", "settings", "candidate"),
    [
        ("all have every write", HEALTHY | peers(linked(), linked()), {}, "10.0.0.2"),
        ("one is a byte behind", HEALTHY | peers(linked(), linked(499)), {}, None),
        ("one is silent", HEALTHY | peers(linked(), SILENT), {}, None),
        (
            "one has no link",
            HEALTHY | peers(server(), linked()) | {f"after-SENTINEL/{TWO}-INFO": server("master")},
            {},
            "10.0.0.3",
        ),
        ("none has a link", HEALTHY | peers(server(), server()), {}, None),
        (
            "none may be promoted",
            HEALTHY | peers(linked(slave_priority=0), linked(slave_priority=0)),
            {},
            None,
        ),
        ("they follow another", HEALTHY | peers(linked(of=TWO), linked(of=ONE)), {}, None),
        ("no quorum", HEALTHY | peers(linked(), linked()), {"QUORUM": "-NOQUORUM"}, None),
        ("already replaced", HEALTHY | peers(linked(), linked()) | sentinels(US, THEM, US), {}, None),
        (
            "a failover runs",
            HEALTHY | peers(linked(), linked()) | sentinels(sentinel(flags="failover_in_progress"), US),
            {},
            None,
        ),
        ("seen as down", HEALTHY | peers(linked(), linked()) | sentinels(sentinel(flags="s_down")), {}, None),
    ],
)
def test_switchover_with_sentinels(replies, settings, candidate, tmp_path):
    sent, _ = sent_by("switchover", "is_primary; switchover_sentinel", tmp_path, replies, **settings)
    changes = [line for line in sent if "REPLICAOF" in line or "FAILOVER" in line or "REWRITE" in line]
    steps = [f"{OWN} REPLICAOF 127.0.0.1 1", f"{OWN} CONFIG REWRITE", f"{OWN} REPLICAOF {candidate} 6379"]
    steps += [f"{OWN} CONFIG REWRITE", f"{SENTINELS[2]} SENTINEL FAILOVER main"]
    assert changes[:5] == (steps if candidate else [])
    assert not candidate or "CLIENT PAUSE" in sent[0]


@table(
    ("replies", "complete", "seconds"),
    [
        ("all have every write", primary(500, 500), f"{ONE} {TWO}", 0),
        ("one is behind", primary(500, 499), ONE, 15),
        ("one is behind, and silent", primary(500, 499, lag=5), ONE, 0),
        ("none makes progress", primary(499), "", 18),
    ],
)
def test_a_primary_refuses_writes_and_waits_for_its_replicas(replies, complete, seconds, tmp_path):
    sent, output = sent_by("switchover", "drain; echo $SECONDS $COMPLETE", tmp_path, replies)
    assert (sent[0], output) == ("own min-replicas-to-write", f"{seconds} {complete}".strip())


@table(
    ("replies", "file", "before", "output"),
    [
        ("it confirms more", primary(490), f"{OWN}-INFO", ",offset=", f"30 {ONE}"),
        (
            "it only receives more, and then nothing",
            primary(1) | peers(linked(slave_read_repl_offset=490)),
            f"{ONE}-INFO",
            "read_repl_offset:",
            "48",
        ),
    ],
)
def test_the_wait_goes_on_while_a_replica_makes_progress(replies, file, before, output, tmp_path):
    """Each sleep adds one byte to the offset that stands after ``before``."""
    advance = f'sed -i "s/{before}[0-9]*/{before}$((490 + SECONDS / 3))/" {file}'
    code = f"sleep() {{ SECONDS=$((SECONDS + 3)); {advance}; }}; drain; echo $SECONDS $COMPLETE"
    assert sent_by("switchover", code, tmp_path, replies)[1] == output


def nodes(replica="slave", other="master"):
    return (
        f"{ID} 10.0.0.1:6379@1 myself,master - 0 0 1 connected 0-99\n"
        f"{'1' * 40} 10.0.0.2:6379@1 {replica} {ID} 0 0 1 connected\n"
        f"{'2' * 40} 10.0.0.3:6379@1 slave {ID} 0 0 1 connected\n"
        f"{'3' * 40} 10.0.0.4:6379@1 {other} - 0 0 2 connected 100-16383\n"
    )


@table(
    ("view", "replies", "candidate"),
    [
        ("the furthest", nodes(), peers(linked(499), linked()), TWO),
        ("it must not be promoted", nodes("slave,nofailover"), peers(linked(), linked(499)), TWO),
        ("it is failing", nodes("slave,fail"), peers(linked(), server()), None),
        ("no majority", nodes(other="master,fail"), peers(linked(), linked()), None),
    ],
)
def test_switchover_in_a_cluster(view, replies, candidate, tmp_path):
    replies = replies | primary() | {f"{OWN}-CLUSTER": view}
    sent, _ = sent_by("switchover", "switchover_cluster", tmp_path, replies, MODE="cluster")
    expected = [f"{candidate} CLUSTER FAILOVER", f"{OWN} CLIENT PAUSE 360000 WRITE"]
    assert sent == (expected if candidate else [])


def lost_link(ago, offset=500, **fields):
    return server(
        master_link_down_since_seconds=ago,
        slave_repl_offset=offset,
        **({"master_sync_in_progress": 0} | fields),
    )


def promoted(at):
    return {"data/server.log": f"1:M 15 Jan 2027 {at}.000 * Forced failover user request accepted\n"}


@table(
    ("replies", "candidate"),
    [
        ("the furthest", peers(lost_link(0, 499), lost_link(3)), TWO),
        ("its link was down before", peers(lost_link(0, 499), lost_link(4)), ONE),
        ("it has just restarted", peers(lost_link(-1)), None),
        ("it is in a full sync", peers(lost_link(0, master_sync_in_progress=1)), None),
        ("it follows another", peers(lost_link(0, of=TWO)), None),
        (
            "it must not be promoted",
            peers(lost_link(0)) | {"data/nodes.conf": nodes("slave,nofailover")},
            None,
        ),
        ("promoted 599 s ago", peers(lost_link(0)) | promoted("07:50:01"), None),
        ("promoted 600 s ago", peers(lost_link(0)) | promoted("07:50:00"), ONE),
    ],
)
def test_failover_after_a_crash_in_a_cluster(replies, candidate, tmp_path):
    sent, _ = sent_by("crashed", "crashed_cluster", tmp_path, {"data/nodes.conf": nodes()} | replies)
    assert sent == ([f"{candidate} CLUSTER FAILOVER FORCE"] if candidate else [])


@table(
    ("names", "settings", "asks"),
    [
        ("the primary", ME, {}, True),
        ("a replica", ONE, {}, False),
        ("no quorum", ME, {"QUORUM": "-NOQUORUM"}, False),
    ],
)
def test_failover_after_a_crash_with_sentinels(names, settings, asks, tmp_path):
    replies = sentinels(*[sentinel(names)] * 3)
    sent, _ = sent_by(
        "crashed", "crashed_sentinel", tmp_path, replies, **({"QUORUM": "+OK 3 usable"} | settings)
    )
    assert sent == [f"{SENTINELS[2]} SENTINEL FAILOVER main"] * asks


@table(
    ("own", "other", "record", "is_current"),
    [
        ("it has caught up", linked(master_repl_offset=500), linked(master_repl_offset=500), "{}", True),
        ("a byte behind", linked(master_repl_offset=499), linked(master_repl_offset=500), "{}", False),
        (
            "the restore runs",
            linked(master_repl_offset=500),
            linked(master_repl_offset=500),
            '"restore": {}',
            False,
        ),
        (
            "another history",
            linked(master_repl_offset=500, master_replid="b"),
            linked(master_repl_offset=1),
            "{}",
            False,
        ),
        ("the other has no link", linked(master_repl_offset=500), server(master_repl_offset=1), "{}", False),
        ("it loads", linked(master_repl_offset=500, loading=1), linked(master_repl_offset=500), "{}", False),
    ],
)
def test_a_server_that_missed_a_restore_may_be_elected_again(own, other, record, is_current, tmp_path):
    replies = peers(own, other) | {"unfinished.json": record, f"servers/{ONE}": ""}
    code = f'GOAL_ID= GOAL_OFFSET=0; is_current "$(query {ONE} INFO)"; echo $?'
    assert (sent_by("outdated", code, tmp_path, replies, BASE=tmp_path)[1] == "0") == is_current


def test_a_stop_that_the_server_has_refused_is_repeated(tmp_path):
    code = """
        (trap 'touch stopped; exit' TERM; while :; do sleep 0.05; done) >/dev/null 2>&1 &
        echo "$!:S # Writing initial AOF, can't exit." >server.log
        INFO=$'\\naof_enabled:1\\nprocess_id:'$!
        repeat_refused_stop
        wait
    """
    call("keep", code, folder=tmp_path)
    assert (tmp_path / "stopped").exists()
