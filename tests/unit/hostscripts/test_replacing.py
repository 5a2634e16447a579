"""When a takeover copies or deletes a server's files, and when a migration's cut-over promotes the replica."""

import re
import shlex
import subprocess

from tests.unit.gate.gateworld import table
from tests.unit.kept.keepworld import contents, write

from redkeep.hostscripts import script


def bash(folder, text, stdin="", **variables):
    settings = "".join(f"{name}={shlex.quote(str(value))}\n" for name, value in variables.items())
    (folder / "script").write_text(settings + text)
    done = subprocess.run(
        ["bash", "script"], cwd=folder, input=stdin, capture_output=True, text=True, timeout=120
    )
    assert not re.search("unbound variable|command not found", done.stderr)
    return done


#: All that reaches beyond the test's folder. The old server is a process that is never signalled.
_HOST = r"""
say() { echo "$*" >>"$FOLDER/done"; }
systemctl() { if [ "$1" = start ]; then say "start $3"; fi; }
block_old_start() { :; }
allow_old_start() { say allow; }
disable_old_start() { say disable; }
discard_snapshot() { :; }
read_old() { cat "$1"; }
rm() { if [[ $* != */etc/* ]]; then command rm "$@"; fi; }
drain() { $DRAIN; }
stop_old() { say stop; eval "$AT_STOP"; }
PID=$$
: "${BOOT:=$(</proc/sys/kernel/random/boot_id)}"
"""
SAVES = 'echo -n new >"$SOURCE"'
TAKEN, UNDONE = "stop start new disable", "allow start old"
COPIED = {"node.conf": "#", "dump.rdb": "new"}


@table(
    ("settings", "done", "data"),
    [
        ("it saves when it stops", {}, TAKEN, COPIED),
        ("it has not saved", {"AT_STOP": ":"}, f"stop {UNDONE}", {}),
        ("it does not stop", {"AT_STOP": f"{SAVES}; fail no"}, f"stop {UNDONE}", {}),
        ("the snapshot cannot be read", {"AT_STOP": 'rm "$SOURCE"'}, f"stop {UNDONE}", {}),
        (
            "a copy is left half done",
            {"AT_STOP": f"{SAVES}; CONFIG=$FOLDER/none/node.conf"},
            f"stop {UNDONE}",
            {},
        ),
        ("a replica starts without data", {"TARGET": "", "AT_STOP": ":"}, TAKEN, {"node.conf": "#"}),
        ("a Cluster node keeps its file", {"NODE_ID": "a"}, TAKEN, COPIED | {"nodes.conf": "new"}),
        ("that file is missing", {"NODE_ID": "a", "NODES_FILE": "none"}, UNDONE, {}),
        (
            "a Sentinel keeps its epochs",
            {"DIRECTIVES": "epoch", "AT_STOP": 'printf "sentinel %s 1\\n" myid epoch >"$SOURCE"'},
            TAKEN,
            {"node.conf": "#", "sentinel.conf": "sentinel epoch 1\n"},
        ),
        ("its replicas have caught up", {"DRAIN": "true"}, TAKEN, COPIED),
        ("its replicas are behind", {"DRAIN": "false"}, UNDONE, {}),
        ("the host has rebooted", {"BOOT": "earlier"}, "allow", {}),
    ],
)
def test_a_takeover_uses_only_the_snapshot_of_the_stop(settings, done, data, tmp_path):
    write(tmp_path, {"old.rdb": "old", "data/takeover/node.conf": "#"})
    functions, separator, main = script("takeover/replace").rpartition("\ncd /\n")
    assert separator
    variables = dict.fromkeys(("SERVER_USER", "DIRECTIVES", "PERSISTENCE", "NODE_ID", "DRAIN", "DISCARD"), "")
    variables |= {"FOLDER": tmp_path, "CONFIG": tmp_path / "data/node.conf", "SOURCE": tmp_path / "old.rdb"}
    variables |= {
        "NODES_FILE": tmp_path / "old.rdb",
        "TARGET": "dump.rdb",
        "NEW": "new",
        "SUPERVISOR": "old",
        "SELF_UNIT": "x",
        "AT_STOP": SAVES,
    }
    bash(tmp_path, functions + _HOST + main, **(variables | settings))
    assert " ".join((tmp_path / "done").read_text().split()) == done
    assert contents(tmp_path / "data") == data


#: The script ends after LOOKS looks at the new server, which has loaded its file after the first.
_NEW_SERVER = r"""
own_server_listens() { $LISTENS; }
raw_query() { REPLY=$'#\nloading:'$LOADING; }
id() { :; }
sleep() { eval "$AT_SLEEP"; LOADING=0; if ((++looks == LOOKS)); then exit; fi; }
looks=0
discard_snapshot 2>/dev/null || true
"""


@table(("settings", "stays"), [
    ("it is loaded", {"LOADING": 0}, False),
    ("it still loads", {}, True),
    ("another process has the port", {"LOADING": 0, "LISTENS": "false"}, True),
    ("loaded later", {"LOOKS": 2}, False),
    ("a later snapshot", {"LOOKS": 2, "AT_SLEEP": "touch data/dump.rdb"}, True),
])  # fmt: skip
def test_the_copy_for_a_cache_is_deleted_only_once_it_is_loaded(settings, stays, tmp_path):
    write(tmp_path, {"data/dump.rdb": "keys", "conf/gate.env": ""})
    usual = {
        "FOLDER": tmp_path,
        "SERVER_USER": "",
        "PORT": 1,
        "LISTENS": "true",
        "LOADING": 1,
        "LOOKS": 1,
        "AT_SLEEP": "",
    }
    bash(tmp_path, script("takeover/replace").rpartition("\ncd /\n")[0] + _NEW_SERVER, **usual | settings)
    assert (tmp_path / "data/dump.rdb").exists() == stays


#: Two servers. FAULT runs before each command, and can answer in its place. Each look at the clock takes 300 ms.
_SERVERS = r"""
declare -A ROLES=([FROM]=master [TO]=slave) OFFSETS=([FROM]=9 [TO]=9)
ERRORS=0 NOW=0 NEEDED=0
eval "$SETUP"
read_clock() { NOW=$((NOW + 300000)); }
sleep() { :; }
roles() { if [ "$NEEDED" = 99 ]; then echo "fenced ${ROLES[TO]}"; else echo "${ROLES[FROM]} ${ROLES[TO]}"; fi; }
send() {
    REPLY=+OK
    eval "$FAULT"
    case ${*:2} in
        'INFO replication') REPLY=$'#\nrole:'${ROLES[$1]}$'\nmaster_repl_offset:'${OFFSETS[$1]} ;;
        'INFO stats') REPLY=$'#\nunexpected_error_replies:'$ERRORS ;;
        'CONFIG SET min-replicas-to-write'*) NEEDED=$5 ;;
        'CONFIG GET min-replicas-to-write') REPLY=$NEEDED ;;
        'CLUSTER FAILOVER TAKEOVER') if [ "$CLUSTER" = "$1" ]; then ROLES[$1]=master; else REPLY=-ERR; fi ;;
        REPLICAOF*)
            if [ "$CLUSTER" = "$1" ]; then REPLY=-ERR; elif [ "$3" = NO ]; then ROLES[$1]=master; else ROLES[$1]=slave; fi
            ;;
    esac
    if [[ ${ROLES[FROM]},${ROLES[TO]},$SETUP == master,master, && $NEEDED != 99 ]]; then echo two primaries; fi
}
trap roles EXIT
"""
MOVED, BACK = "moved slave master", "back master slave"


def at(command, then):
    return {"FAULT": f'if [[ $* == "{command}"* ]]; then {then}; fi'}


@table(
    ("settings", "expected"),
    [
        ("all is well", {}, MOVED),
        ("the replica is behind", {"SETUP": "OFFSETS[TO]=8"}, BACK),
        ("a write just before the fence", at("FROM REPLICAOF 127", "OFFSETS[FROM]=10"), BACK),
        ("into a Cluster", {"CLUSTER": "TO"}, MOVED),
        ("into a Cluster, behind", {"CLUSTER": "TO", "SETUP": "OFFSETS[TO]=8"}, BACK),
        ("out of a Cluster", {"CLUSTER": "FROM"}, "moved fenced master"),
        ("out of a Cluster, behind", {"CLUSTER": "FROM", "SETUP": "OFFSETS[TO]=8"}, BACK),
        (
            "out of a Cluster, again",
            {"CLUSTER": "FROM", "SETUP": "ROLES[TO]=master NEEDED=99"},
            "moved fenced master",
        ),
        (
            "out of a Cluster, not fenced",
            {"CLUSTER": "FROM", "SETUP": "ROLES[TO]=master"},
            "unsure master master",
        ),
        ("a server that cannot pause", {"MIN_REPLICAS": 0}, MOVED),
        ("that one, behind", {"MIN_REPLICAS": 0, "SETUP": "OFFSETS[TO]=8"}, BACK),
        ("no offsets", {"SETUP": "OFFSETS[TO]= OFFSETS[FROM]="}, BACK),
        ("the replica has skipped a write", {"SETUP": "ERRORS=1"}, BACK),
        ("the fence is refused", at("FROM REPLICAOF 127", "REPLY=-ERR; return"), BACK),
        ("the fence gets no answer", at("FROM REPLICAOF 127", "REPLY=; return"), "unsure master slave"),
        ("the role cannot be saved", at("FROM CONFIG REWRITE", "REPLY=-ERR") | {"MUST_SAVE": "yes"}, BACK),
        ("it need not be saved", at("FROM CONFIG REWRITE", "REPLY=-ERR"), MOVED),
        ("saving gets no answer", at("FROM CONFIG REWRITE", "REPLY="), BACK),
        ("the old primary restarts", at("FROM CONFIG REWRITE", "ROLES[FROM]=master"), "unsure master slave"),
        ("the replica does not answer", {"SETUP": "ROLES[TO]=none"}, "unsure master none"),
        ("both are primaries", {"SETUP": "ROLES[TO]=master"}, "unsure master master"),
        ("an earlier run has promoted", {"SETUP": "ROLES[TO]=master ROLES[FROM]=slave"}, MOVED),
        ("the promotion is lost", at("TO REPLICAOF NO", "REPLY=; return"), BACK),
        ("only its answer is lost", at("TO REPLICAOF NO", "REPLY="), MOVED),
        ("then nothing answers", at("TO REPLICAOF NO", "REPLY= ROLES[TO]=none; return"), "unsure slave none"),
        (
            "the way back fails",
            {"SETUP": "ERRORS=1"} | at("FROM REPLICAOF NO", "REPLY=; return"),
            "unsure slave slave",
        ),
    ],
)
def test_a_cutover_promotes_only_a_replica_with_every_write(settings, expected, tmp_path):
    functions, separator, main = script("migrate/cutover").rpartition("\nlist_readers\n")
    variables = dict.fromkeys(("CLUSTER", "MIN_REPLICAS", "MUST_SAVE", "SETUP", "FAULT"), "")
    variables |= {"LOCK": "lock", "NO_WRITES": 99, "SKIPPED": 0, "FOLLOW_HOST": "new", "FOLLOW_PORT": 1}
    text = functions + _SERVERS + separator + main
    verdict, roles = bash(tmp_path, text, "COMPLETE=yes", **(variables | settings)).stdout.splitlines()
    assert f"{verdict.split()[0]} {roles}" == expected


_MEMORY = r"""
open_node() { CLI=yes; }
as_user() { "${@:2}"; }
snapshot() { : >"$TEMP/snapshot.log"; printf '%s' "$SENT"; return "$STATUS"; }
set -- "$PWD" dump.rdb
"""


@table(("sent", "status", "expected"), [
    ("with an end mark", "keys" + "a" * 40, 0, "keys"),
    ("without one", "keys" + "a" * 39, 0, "keys" + "a" * 39),
    ("the transfer breaks", "ke", 1, "old"),
])  # fmt: skip
def test_only_a_whole_snapshot_of_the_memory_replaces_the_file(sent, status, expected, tmp_path):
    write(tmp_path, {"data/dump.rdb": "old"})
    functions, separator, main = script("nodes/savememory").rpartition("\nTEMP=$(mktemp -d)")
    done = bash(tmp_path, functions + _MEMORY + separator + main, SENT=sent, STATUS=status, SERVER_USER="")
    assert (done.returncode, contents(tmp_path / "data")["dump.rdb"]) == (status, expected)


#: Units and processes are stand-ins. The script reads the test's folder in place of /proc and /etc.
_UNITS = r"""
ss() { echo "users:((\"$PROGRAM\",pid=7,fd=6))"; }
systemctl() {
    case $* in
        'show -p MainPID'*) echo "MainPID=$MAIN" ;;
        show*) echo "ExecStart=$PWD/old.conf" ;;
        stop* | disable*) echo "$*" >>done ;;
    esac
}
set -- 6379 "$PWD/node.conf"
"""
STOPPED = "disable -q old.service\nstop old.service\n"


@table(("settings", "files", "done"), [
    ("an old server", {}, {}, f"kept\n{STOPPED}"),
    ("its snapshots cannot be kept", {"KEEP_DATA": "false"}, {}, STOPPED),
    ("it was replaced", {}, {"node.conf": ""}, ""),
    ("another program", {"PROGRAM": "nginx"}, {}, ""),
    ("Redkeep's own service", {}, {"proc/7/cgroup": "0::/system.slice/redkeep-a.service"}, ""),
    ("the unit has another main process", {"MAIN": 8}, {}, ""),
    ("a server that no takeover has touched", {}, {"old.conf": "user other on"}, ""),
])  # fmt: skip
def test_only_the_server_of_an_interrupted_takeover_is_stopped(settings, files, done, tmp_path):
    usual = {"proc/7/cgroup": "0::/system.slice/old.service", "old.conf": "user redkeep on", "done": ""}
    write(tmp_path, usual | files)
    (tmp_path / "proc/7/cwd").symlink_to(tmp_path)
    text = script("takeover/stopold").replace("/proc/", "proc/").replace("/etc/", "etc/")
    variables = {"PROGRAM": "redis-server", "MAIN": 7, "KEEP_DATA": "echo kept >>done"} | settings
    assert bash(tmp_path, _UNITS + text, **variables).returncode == 0
    assert (tmp_path / "done").read_text() == done
