"""Runs one round of the real gate in bash, against replies that a model gives.

A round ends when the gate starts the server, waits, or sends a command that changes something. The gate's limits on
waiting for peers count as expired. Rounds are cached by the replies that they asked for.
"""

import atexit
import subprocess
import tempfile
from functools import cache
from pathlib import Path

from redkeep.hostscripts import script

#: Replaces the gate's access to servers, files and the clock. Everything that decides is the gate's own code.
DRIVER = r"""
. ./gate ""
exec 5>&1 6<&0
end_round() { echo "end $*" >&5; kill -KILL $ROUND $BASHPID; }
ask() { echo "ask $*" >&5; IFS= read -r -d '' -u 6 REPLY; }
query() {
    case $2,${3-} in
        INFO,* | SENTINEL,MASTER | SENTINEL,CKQUORUM) ask "$1 $2"; printf '%s' "$REPLY" ;;
        CLIENT,LIST) ;; # the model's servers have no descriptions, so nothing is proved about their files
        *) end_round send "$@" ;;
    esac
}
query_all() { REPLIES=(); for target in "${TARGETS[@]}"; do ask "$target $1"; REPLIES+=("$REPLY"); done; }
delay_start() { end_round wait; }
sleep_for() { end_round wait; }
allow_start() { end_round start "$ROLE" "$([ -s gate.returns ] && echo returns)"; }
write_role() { ROLE=${1:+$1,$2}; }
is_replica() { FOLLOWED=$ROLE; [ -n "$ROLE" ]; }
load_state() { K_REPLICAS='' K_REACHED='' K_ROLE=master; }
read_disk() { DISK_CUT=false LOAD_ERROR='' STOPPED_AT='' DISK_REPLID=''; printf -v NEWEST '%(%s)T' -1; ((NEWEST -= AGE)); }
log() { :; }
sync() { :; }
KILLED=false WAIT_PEERS=0 PERSISTENCE=none ALIASES='' PRIMARY_NAME=main ANYWAY=''
echo 'boot aof 0' >gate.boot
: >node.conf
while IFS= read -r -u 6 request; do
    (
        ROUND=$BASHPID SECONDS=0
        [ ! -e gate.returns ] || rm gate.returns
        eval "$request"
        end_round return
    )
done 2>errors
"""

_ROUNDS = {}


@cache
def _bash():
    folder = tempfile.TemporaryDirectory()
    Path(folder.name, "gate").write_text(script("gate"))
    process = subprocess.Popen(
        ["bash", "-c", DRIVER], cwd=folder.name, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    atexit.register(folder.cleanup)
    atexit.register(process.communicate)
    return process


def one_round(request, answer):
    """Runs the shell line ``request``. ``answer(address, command)`` returns a reply. Returns the words of the outcome."""
    replies = ()
    while (step := _ROUNDS.get((request, replies))) and step[0] == "ask":
        replies += (answer(*step[1:]),)
    if step:
        return step[1:]
    bash, replies = _bash(), ()
    # The last line reports a round that ended with an error of bash.
    bash.stdin.write(f"trap 'end_round failed' EXIT; {request}\n")
    while True:
        bash.stdin.flush()
        step = _ROUNDS[request, replies] = tuple(bash.stdout.readline().rstrip("\n").split(" "))
        if step[0] != "ask":
            assert step[:2] != ("end", "failed"), request
            return step[1:]
        replies += (answer(*step[1:]),)
        bash.stdin.write(f"{replies[-1]}\0")
