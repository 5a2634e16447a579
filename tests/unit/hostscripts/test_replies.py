"""The parsers in ``hostscripts/lib/replies.sh``, from tables of replies."""

import pytest
from tests.bash import call, info

COMMAND = "a[$(touch HERE)]"
A, B = "a" * 40, "b" * 40


@pytest.mark.parametrize(
    ("reply", "number"),
    [
        (info(used_memory=1024, used_memory_rss=5), "1024"),
        (info(used_memory_rss=5, used_memory=0), "0"),
        (info(used_memory_rss=5), None),
        (info(used_memory=""), None),
        (info(used_memory=-1), None),
        (info(used_memory="010"), None),  # bash would read it as octal
        (info(used_memory="9" * 19), None),
        (info(used_memory=COMMAND), None),
        ("NOAUTH Authentication required.", None),
        ("", None),
    ],
)
def test_number_field(reply, number, tmp_path):
    code = 'n=$(number_field used_memory "$1") && echo -n $((n))'
    assert call("gate", code, reply, folder=tmp_path) == ((0, number) if number else (1, ""))
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("line", "parsed"),
    [
        (
            f"{A} 10.0.0.1:6379@16379 myself,master - 0 0 3 connected 0-99 200",
            "10.0.0.1,6379 ,myself,master, - 3 connected [0-99 200] false",
        ),
        (
            f"{A} 10.0.0.1:6379@16379,name,tls-port=0,shard-id={B} slave,fail? {B} 0 0 0 disconnected",
            f"10.0.0.1,6379 ,slave,fail?, {B} 0 disconnected [] false",
        ),
        (
            f"{A} 2001:db8::1:7001@17001 master - 0 0 9 connected 0 [1->-{B}]",
            "2001:db8::1,7001 ,master, - 9 connected [0] true",
        ),
        (
            f"{A} 10.0.0.1:6379@16379 master - 0 0 1 connected a[$(touch${{IFS}}HERE)] *",
            "10.0.0.1,6379 ,master, - 1 connected [] true",
        ),
        (f"{A} 10.0.0.1:6379@16379 master - 0 0 x[0] connected 0-99", None),
        ("vars currentEpoch 6 lastVoteEpoch 0", None),
        ("ERR This instance has cluster support disabled", None),
        ("", None),
    ],
)
def test_line_of_cluster_nodes(line, parsed, tmp_path):
    code = """read_node "$1" && echo -n \\
        "$NODE_ADDRESS $NODE_FLAGS $NODE_PRIMARY $NODE_EPOCH $NODE_LINK [${NODE_SLOTS[*]}] $NODE_MOVING" """
    assert call("gate", code, line, folder=tmp_path) == ((0, parsed) if parsed else (1, ""))


ENTRY = {
    "name": "ip",
    "ip": "10.0.0.2",
    "port": "6379",
    "runid": "",
    "flags": "s_down,master",
    "last-ok-ping-reply": "7000",
    "down-after-milliseconds": "5000",
    "role-reported": "master",
    "config-epoch": "4",
}


def words(entry):
    return [word for pair in entry.items() for word in pair]


@pytest.mark.parametrize(
    ("reply", "understood"),
    [
        ("\n".join(words(ENTRY)), True),  # from redis-cli
        ("+OK\n*18\n" + "".join(f"${len(w)}\n{w}\n" for w in words(ENTRY)), True),  # from a socket
        ("\n".join(words(ENTRY | {"config-epoch": COMMAND})), False),
        ("+OK\n-ERR No such master with that name\n", False),
        ("Could not connect to Redis at 10.0.0.2:26379: Connection refused", False),
        ("", False),
    ],
)
def test_reply_of_a_sentinel(reply, understood, tmp_path):
    code = """read_sentinel_reply "$1" && echo -n "$MONITORED_HOST $MONITORED_PORT $MONITORED_EPOCH" \\
        "[$MONITORED_RUN_ID] $MONITORED_FLAGS $MONITORED_SILENCE $MONITORED_LIMIT" """
    parsed = "10.0.0.2 6379 4 [] ,s_down,master,master, 7000 5000"
    assert call("gate", code, reply, folder=tmp_path) == ((0, parsed) if understood else (1, ""))


@pytest.mark.parametrize(
    ("offsets", "best"), [((5, 9, 7), "1"), ((5, 5), "0"), ((COMMAND, 1), "1"), ((COMMAND,), "0"), ((), "")]
)
def test_replica_with_the_highest_offset_is_the_best(offsets, best, tmp_path):
    code = 'forget_copies; i=0; for r; do consider_replica $((i++)) "$r"; done; echo -n "$BEST"'
    replies = [info(role="slave", slave_repl_offset=offset) for offset in offsets]
    assert call("crashed", code, *replies, folder=tmp_path) == (0, best)
    assert not list(tmp_path.iterdir())
