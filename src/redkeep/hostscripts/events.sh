#!/usr/bin/env bash
# events: lets the gate apply the rule of bar/rule.sh to each server of this host for which something has happened.
# systemd starts it when a server's log grows, when this host's Sentinel has an event (notify.sh), and by a timer. It ends
# when no gate runs any more, so in a healthy deployment it ends at once.
#
# events always: for a host without a Sentinel, whose timer is the only source of events.
# events notes: only notes offsets. In standalone mode, nothing elects a replica.
# events --level N: true if that replica has all that its primary has. It costs a fraction of a gate's look.
# events --reached N: notes the offset of that primary (gate/reached.sh).
#
# N/judged has the second of this boot at which the last gate began, and a digest of the last event in the log.
# N/compared has the second at which the last gate or comparison ended, and N/noted the one at which the last note began.
# shellcheck disable=SC2034,SC2153,SC2329 # lib/ has variables and functions that this script does not use
#include lib/client.sh
#include gate/reached.sh

# is_level: a replica can fall behind with a working link. That is no event, and shows in none of its files.
is_level() {
    local primary theirs own history offset pause
    if ! read -r primary <gate.followed || ! is_peer "$primary" || ! own_server_listens; then return 1; fi
    theirs=$(QUERY_SECONDS=1 query "$primary" INFO replication)
    if ! field_is role master "$theirs" || ! read_field master_replid "$theirs"; then return 1; fi
    history=$VALUE
    read_number master_repl_offset "$theirs" || return
    offset=$VALUE
    for pause in 0.2 ''; do # the reply can overtake the last writes
        own=$(QUERY_SECONDS=1 query "127.0.0.1,$PORT" INFO replication)
        if ! field_is master_link_status up "$own" || ! field_is master_replid "$history" "$own"; then return 1; fi
        if read_number slave_repl_offset "$own" && [ "$VALUE" -ge "$offset" ]; then
            echo "$primary" >gate.followed # for its time
            return
        fi
        if [ -n "$pause" ]; then sleep $pause; fi
    done
    return 1
}

if [[ ${1-} == --* ]]; then
    NODE=$2
    load_settings "$1"
    cd "$NODE/data" || exit 1
    umask 077
    if [ "$1" = --level ]; then is_level; else note_reached; fi 2>/dev/null
    exit
fi

BASE=${BASH_SOURCE[0]%/*/*}
# A server whose last look is older gets one, whatever has started this script.
DUE_SECONDS=60
LOG_EVENTS='Connection with .* lost|sync: Finished with success|Successful partial resynchronization|'
LOG_EVENTS+='FAIL message received|as failing|Clear FAIL state'
# PENDING is "judge", or "compare" for a node that needs a gate only if it is no replica level with its primary.
declare -A GATES=() PENDING=() NOTES=()

# read_log_event NODE: sets EVENT to a digest of the last event in the server's log. Its user could put anything there.
read_log_event() {
    local log=$1/data/server.log
    EVENT=''
    if [ -L "$log" ] || [ ! -f "$log" ]; then return; fi
    EVENT=$(timeout 2 tail -c 16K "$log" | grep -aE "$LOG_EVENTS" | tail -n 1 | cksum)
}

# read_uptime: sets UP to the second of this boot, without starting a process.
read_uptime() {
    read -r UP _ </proc/uptime
    UP=${UP%.*}
}

# is_due FILE: true once a tick of the timer has come since the second in that file. A server may log each connection, and
# so start this script again.
is_due() {
    local last=0
    if [ -s "$1" ]; then read -r last <"$1"; fi
    ((UP < last || UP - last >= 2))
}

note_replica() {
    if [[ -e $1/data/gate.followed && -z ${GATES[$1]-}${PENDING[$1]-} ]] && is_due "$1/compared"; then PENDING[$1]=compare; fi
}

# start_notes: true while a note is being written. They do not wait for the gate, which can look at a primary for long.
start_notes() {
    local node is_running=false
    for node in "${NODES[@]}"; do
        if [ -n "${NOTES[$node]-}" ] && kill -0 "${NOTES[$node]}" 2>/dev/null; then
            is_running=true
        elif [ ! -e "$node/data/gate.followed" ] && read_commands_file "$node/data" && [ ! "$node/noted" -nt "$VALUE" ] &&
            is_due "$node/noted" && { echo "$UP" >"$node/noted"; } 2>/dev/null; then
            "$BASH" "$SELF" --reached "$node" &
            NOTES[$node]=$! is_running=true
        fi
    done
    $is_running
}

# note_events NODE: adds the node to PENDING if its log has a new event, or if its look is due.
note_events() {
    local last=0 seen=''
    if [ -s "$1/judged" ]; then read -r last seen <"$1/judged"; fi
    if [ -z "${GATES[$1]-}" ] && ((UP < last || UP - last >= DUE_SECONDS)); then PENDING[$1]=judge; fi
    if [ "${PENDING[$1]-}" != judge ] && [ "$1/judged" -nt "$1/data/server.log" ]; then return; fi
    read_log_event "$1"
    # A former primary that returns ends a notice (keep/lostprimary.sh).
    if [ "$EVENT" != "$seen" ] || compgen -G "$1/data/kept/*/awaits" >/dev/null; then PENDING[$1]=judge; fi
    if [ "${PENDING[$1]-}" = judge ]; then last=$UP; fi
    { echo "$last $EVENT" >"$1/judged"; } 2>/dev/null
}

# run_gate NODE KIND: KIND is a value of PENDING.
run_gate() {
    if [[ $2 == compare && -e $1/data/gate.followed ]] && "$BASH" "$SELF" --level "$1"; then return; fi
    exec "$BASH" "$BASE/bin/gate" --judge "$1"
}

# start_gates: true while a gate runs. An event that comes meanwhile gets a gate of its own afterwards.
start_gates() {
    local node is_running=false
    for node in "${NODES[@]}"; do
        if [ -n "${GATES[$node]-}" ] && ! kill -0 "${GATES[$node]}" 2>/dev/null; then
            wait "${GATES[$node]}"
            if [ $? = 75 ]; then PENDING[$node]=judge; fi # READ_SETTINGS_AGAIN in bar/replica.sh
            { echo "$UP" >"$node/compared"; } 2>/dev/null
            GATES[$node]=''
        fi
        if [[ -z ${GATES[$node]-} && -n ${PENDING[$node]-} ]]; then
            run_gate "$node" "${PENDING[$node]}" &
            GATES[$node]=$! PENDING[$node]=''
        fi
        if [ -n "${GATES[$node]-}" ]; then is_running=true; fi
    done
    $is_running
}

NODES=()
for node in "$BASE"/[0-9]*; do
    if [[ -e $node/conf/gate.env && -e $node/data/start.conf && ! -e $node/moving ]]; then NODES+=("$node"); fi
done
if [ "${1-}" = notes ]; then
    read_uptime
    start_notes
    wait
    exit 0
fi
for_all=${1:+compare}
exec 3<> <(:) # nothing is ever written to it, so `read` sleeps without a process
while :; do
    for file in "$BASE"/sentinel-*/data/event; do
        if [ ! -e "$file" ]; then continue; fi
        rm -rf "$file"
        for_all=judge
    done
    read_uptime
    for node in "${NODES[@]}"; do
        if [ -n "$for_all" ]; then PENDING[$node]=$for_all; fi
        note_events "$node"
        note_replica "$node"
    done
    for_all=''
    is_busy=false
    if start_gates; then is_busy=true; fi
    if start_notes; then is_busy=true; fi
    if ! $is_busy; then exit 0; fi
    read -r -t 0.1 -u 3
done
