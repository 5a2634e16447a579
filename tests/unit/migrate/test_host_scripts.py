"""When a migration's scripts let the new server sync again, and when they let the old one accept writes again."""

from tests.bash import info
from tests.unit.gate.gateworld import table
from tests.unit.hostscripts.sandbox import run

#: The link is in the state LINK at each of LOOKS looks, which are STEP seconds apart.
_LINK = r"""
unset SECONDS; SECONDS=0 looks=0
own_server_listens() { $LISTENS; }
query() { echo "$OLD_INFO"; }
raw_query() {
    case $3 in
        ROLE) REPLY=$'slave\n'$state$'\n' ;;
        INFO) REPLY=$NEW_INFO ;;
        CONFIG) say "$6"; state=sync ;;
        *) say "${*:3}" ;;
    esac
}
flock() { if [ "$1" = 8 ]; then eval "$AT_LOCK"; fi; }
sleep() {
    if [ "$1" != 1 ]; then return; fi
    state=$LINK SECONDS=$((SECONDS + STEP))
    if ((++looks > LOOKS)); then rm -f settings; fi
    if ((looks > LOOKS + 1)); then say "still runs"; exit; fi
}
"""
LOGIN, DETACH = ["secret", "valid", "wrong", "invalid"], ["REPLICAOF 127.0.0.1 1"]


def old(**fields):
    return {"OLD_INFO": info(**{"role": "master", "loading": 0, "run_id": "first"} | fields)}


def restarted(history="h", offset=10):
    return old(run_id="second", master_replid2=history, second_repl_offset=offset)


@table(("changes", "expected"), [
    ("the same process", {}, LOGIN),
    ("restarted with all writes", restarted(), LOGIN),
    ("restarted without the last write", restarted(offset=9) | {"LOOKS": 2}, DETACH),
    ("restarted with another history", restarted("other"), DETACH),
    ("restarted empty", restarted(offset=-1), DETACH),
    ("the copy has no offset", restarted() | {"NEW_INFO": info(loading=0, master_replid="h")}, DETACH),
    ("the link works", {"LINK": "connected"}, []),
    ("the new server loads", {"NEW_INFO": info(loading=1)}, []),
    ("another user has its port", {"LISTENS": "false"}, []),
    ("the old server loads", old(loading=1), []),
    ("the old server is a replica", old(role="slave"), []),
    ("the first sync has not ended", {"AFTER": "synced"}, []),
    ("the migration has just ended", {"AT_LOCK": "rm settings"}, []),
    ("too many attempts", {"LOOKS": 4, "STEP": 599}, LOGIN * 3 + DETACH),
    ("rare attempts", {"LOOKS": 4, "STEP": 600}, LOGIN * 4),
])  # fmt: skip
def test_the_new_server_syncs_again_only_from_a_server_with_all_its_writes(changes, expected, tmp_path):
    usual = {
        "DATA": ".",
        "NEW": "new,1",
        "OLD": "old,1",
        "NEW_USER": "",
        "NEW_PASSWORD": "",
        "RUN_ID": "first",
    }
    usual |= {
        "OLD_USER": "valid",
        "OLD_PASSWORD": "secret",
        "INVALID_USER": "invalid",
        "INVALID_PASSWORD": "wrong",
    }
    usual |= {"LINK": "connect", "LOOKS": 1, "STEP": 1, "LISTENS": "true", "AT_LOCK": ""} | old()
    usual |= {"NEW_INFO": info(loading=0, master_replid="h", master_repl_offset=9)}
    result = run(
        tmp_path, "migrate/reconnect", files={"settings": ""}, code=_LINK, at="\nexec 8>>", **usual | changes
    )
    assert result[2] == "; ".join(expected)


#: The server DOWN answers only after a wait.
_FENCED = r"""
query() { say "$*"; if [ "$1" != "$DOWN" ]; then echo +OK; fi; }
flock() { if [ "$1" = 8 ]; then eval "$AT_LOCK"; fi; }
sleep() { DOWN=; say "has $(ls)"; }
"""


@table(("changes", "expected"), [
    ("Redkeep was killed", {}, "a open; b open"),
    ("the copy was completed", {"AT_LOCK": "rm -f settings"}, ""),
    ("one server is down", {"DOWN": "a"}, "a open; b open; has taken; a open"),
])  # fmt: skip
def test_the_old_servers_accept_writes_again_only_after_an_unfinished_cutover(changes, expected, tmp_path):
    files = {"job/settings": "STEPS='a open\nb open' TLS= GATE_USER="}
    variables = {"DOWN": "", "AT_LOCK": ""} | changes
    options = {"before": "cd job || exit", "code": _FENCED, "at": "\nexec 8>>"}
    assert run(tmp_path, "migrate/unfence", "../lock", files=files, **options, **variables)[2] == expected
    assert (tmp_path / "job").exists() == (not expected)


#: Two servers that accept each command, and a client that waits in BLPOP. The replica needs two looks to catch up.
_CUTOVER = r"""
declare -A ROLES=([FROM]=master [TO]=slave) OFFSETS=([FROM]=9 [TO]=6)
read_clock() { NOW=${NOW:+${ELAPSED-0}}; NOW=${NOW:-0}; }
send() {
    REPLY=+OK
    case ${*:2} in
        INFO*)
            if [ "$1" = TO ] && ((OFFSETS[TO] < 9 && ++OFFSETS[TO] == 9)); then say "caught up"; fi
            REPLY=$'#\nrole:'${ROLES[$1]}$'\nmaster_repl_offset:'${OFFSETS[$1]}
            ;;
        'CLIENT LIST') REPLY='id=5 flags=b cmd=blpop' ;;
        *) say "$*"; if [ "$2" = REPLICAOF ]; then ROLES[$1]=slave; fi ;;
    esac
}
"""
STEPS = "FROM CLIENT PAUSE 1000 WRITE; caught up; FROM CLIENT KILL ID 5; FROM REPLICAOF 127.0.0.1 1; FROM CLIENT UNPAUSE"
STEPS += "; FROM CONFIG REWRITE; TO REPLICAOF NO ONE; TO CONFIG REWRITE"
STEPS += "; FROM CLIENT KILL ID 5; FROM REPLICAOF new 1; FROM CONFIG REWRITE"
SET = "CONFIG SET min-replicas"
WITHOUT_PAUSE = STEPS.replace("CLIENT PAUSE 1000 WRITE", f"{SET}-max-lag 10; FROM {SET}-to-write 99")
WITHOUT_PAUSE = WITHOUT_PAUSE.replace("CLIENT UNPAUSE", f"{SET}-to-write 1")
BACK = STEPS.partition("TO REPL")[0] + "FROM REPLICAOF NO ONE; FROM CONFIG REWRITE"
LATE = STEPS.replace("caught up; ", "").replace("TO REPL", "caught up; TO REPL")


@table(("settings", "expected"), [
    ("the usual steps", "COMPLETE=yes", STEPS),
    ("a server that cannot pause", "MIN_REPLICAS=1 COMPLETE=yes", WITHOUT_PAUSE),
    ("a file that must not be rewritten", "UNSAVED=FROM COMPLETE=yes", STEPS.replace("; FROM CONFIG REWRITE", "")),
    ("the way back", "SKIPPED=0 COMPLETE=yes", BACK),
    ("just within a second", "ELAPSED=999999 COMPLETE=yes", LATE),
    ("too late", "ELAPSED=1000000 COMPLETE=yes", BACK.replace("caught up; ", "")),
    ("truncated settings", "COMPLETE=y", ""),
])  # fmt: skip
def test_a_cutover_saves_each_role_before_the_next_step(settings, expected, tmp_path):
    variables = dict.fromkeys(("CLUSTER", "MIN_REPLICAS", "MUST_SAVE", "SKIPPED"), "")
    variables |= {"LOCK": "lock", "NO_WRITES": 99, "FOLLOW_HOST": "new", "FOLLOW_PORT": 1}
    result = run(
        tmp_path, "migrate/cutover", code=_CUTOVER, at="\nlist_readers\n", stdin=settings, **variables
    )
    assert result[2] == expected


@table(("replies", "expected"), [
    ("a primary", "$12\r\n\nrole:master\r\n*2\r\n$1\r\nn\r\n$1\r\n0\r\n", "master"),
    ("a fenced one", "$12\r\n\nrole:master\r\n*2\r\n$1\r\nn\r\n$2\r\n99\r\n", "slave"),
    ("an error", "-LOADING\r\n", ""),
    ("a length that is no number", "$x\r\n\nrole:master\r\n", ""),
])  # fmt: skip
def test_a_cutover_reads_the_role_from_a_connection(replies, expected, tmp_path):
    """A pipe replaces the connection. The requests come after the replies in it."""
    code = 'mkfifo pipe; exec 5<>pipe; cat replies >&5; SOCKETS[TO]=5; read_role TO; echo "$ROLE"; exit'
    options = {"files": {"replies": replies}, "code": code, "at": "\nlist_readers\n", "stdin": "COMPLETE=yes"}
    assert run(tmp_path, "migrate/cutover", **options, LOCK="lock", CLUSTER="TO", NO_WRITES=99)[:2] == (
        0,
        expected,
    )
