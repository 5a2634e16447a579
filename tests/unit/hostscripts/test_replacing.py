"""When a takeover copies or deletes a server's files, and when a migration's cut-over promotes the replica."""

import re
import shlex
import subprocess

from tests.unit.hostscripts.gateworld import table
from tests.unit.hostscripts.keepworld import contents, write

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
    variables |= {"TARGET": "dump.rdb", "NEW": "new", "SUPERVISOR": "old", "SELF_UNIT": "x", "AT_STOP": SAVES}
    bash(tmp_path, functions + _HOST + main, **(variables | settings))
    assert " ".join((tmp_path / "done").read_text().split()) == done
    assert contents(tmp_path / "data") == data


#: Two servers. FAULT runs before each command, and can answer in its place. Each look at the clock takes 300 ms.
_SERVERS = r"""
declare -A ROLES=([FROM]=master [TO]=slave) OFFSETS=([FROM]=9 [TO]=9)
ERRORS=0 NOW=0
eval "$SETUP"
read_clock() { NOW=$((NOW + 300000)); }
sleep() { :; }
send() {
    REPLY=+OK
    eval "$FAULT"
    case ${*:2} in
        'INFO replication') REPLY=$'#\nrole:'${ROLES[$1]}$'\nmaster_repl_offset:'${OFFSETS[$1]} ;;
        'INFO stats') REPLY=$'#\nunexpected_error_replies:'$ERRORS ;;
        'REPLICAOF NO ONE') ROLES[$1]=master ;;
        REPLICAOF*) ROLES[$1]=slave ;;
    esac
    if [ "${ROLES[FROM]},${ROLES[TO]},$SETUP" = master,master, ]; then echo two primaries; fi
}
trap 'echo "${ROLES[FROM]} ${ROLES[TO]}"' EXIT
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
    variables |= {"LOCK": "lock", "SKIPPED": 0, "FOLLOW_HOST": "new", "FOLLOW_PORT": 1}
    text = functions + _SERVERS + separator + main
    verdict, roles = bash(tmp_path, text, "COMPLETE=yes", **(variables | settings)).stdout.splitlines()
    assert f"{verdict.split()[0]} {roles}" == expected
