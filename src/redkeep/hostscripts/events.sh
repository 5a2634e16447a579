#!/usr/bin/env bash
# events: lets the gate apply the rule of bar/rule.sh to each server of this host for which something has happened.
# systemd starts it when a server's log grows, when this host's Sentinel has an event (notify.sh), and by a timer. It ends
# when no gate runs any more, so in a healthy deployment it ends at once.
#
# events always: for a host without a Sentinel, whose timer is the only source of events.
#
# N/judged has the second of this boot at which the last gate began, and a digest of the last event in the log.
# N/grown has such a second, and the size that the append-only file had then.
BASE=${BASH_SOURCE[0]%/*/*}
# A server whose last look is older gets one, whatever has started this script.
DUE_SECONDS=60
# A replica can fall behind with a working link, which is no event. It then gets all that the link can carry. So a server
# that gets more than a quarter of 1 Mbit/s is looked at with each tick of the timer.
BUSY_BYTES_A_SECOND=30000
LOG_EVENTS='Connection with .* lost|sync: Finished with success|Successful partial resynchronization|'
LOG_EVENTS+='FAIL message received|as failing|Clear FAIL state'
declare -A GATES=() PENDING=()

# read_log_event NODE: sets EVENT to a digest of the last event in the server's log. Its user could put anything there.
read_log_event() {
    local log=$1/data/server.log
    EVENT=''
    if [ -L "$log" ] || [ ! -f "$log" ]; then return; fi
    EVENT=$(timeout 2 tail -c 16K "$log" | grep -aE "$LOG_EVENTS" | tail -n 1 | cksum)
}

# is_busy NODE SECOND: true if the append-only file has grown fast since the last call, or was replaced.
is_busy() {
    local last=0 before=0 size
    if [ -s "$1/grown" ]; then read -r last before <"$1/grown"; fi
    if (($2 >= last && $2 - last < 2)); then return 1; fi
    size=$(exec du -cb "$1"/data/appendonly* 2>/dev/null)
    size=${size##*$'\n'} size=${size%%[!0-9]*}
    { echo "$2 ${size:=0}" >"$1/grown"; } 2>/dev/null
    ((size < before || size - before > ($2 - last) * BUSY_BYTES_A_SECOND))
}

# note_events NODE: adds the node to PENDING if its log has a new event, or if its look is due.
note_events() {
    local up last=0 seen=''
    if [ -s "$1/judged" ]; then read -r last seen <"$1/judged"; fi
    read -r up _ </proc/uptime
    up=${up%.*}
    if [ -z "${GATES[$1]-}" ]; then
        if is_busy "$1" "$up" || ((up < last || up - last >= DUE_SECONDS)); then PENDING[$1]=yes; fi
    fi
    if [ -z "${PENDING[$1]-}" ] && [ "$1/judged" -nt "$1/data/server.log" ]; then return; fi
    read_log_event "$1"
    # A former primary that returns ends a notice (keep/lostprimary.sh).
    if [ "$EVENT" != "$seen" ] || compgen -G "$1/data/kept/*/awaits" >/dev/null; then PENDING[$1]=yes; fi
    if [ -n "${PENDING[$1]-}" ]; then last=$up; fi
    { echo "$last $EVENT" >"$1/judged"; } 2>/dev/null
}

# start_gates: true while a gate runs. An event that comes meanwhile gets a gate of its own afterwards.
start_gates() {
    local node is_running=false
    for node in "${NODES[@]}"; do
        if [ -n "${GATES[$node]-}" ] && ! kill -0 "${GATES[$node]}" 2>/dev/null; then
            wait "${GATES[$node]}"
            if [ $? = 75 ]; then PENDING[$node]=yes; fi # READ_SETTINGS_AGAIN in bar/replica.sh
            GATES[$node]=''
        fi
        if [[ -z ${GATES[$node]-} && -n ${PENDING[$node]-} ]]; then
            PENDING[$node]=''
            "$BASH" "$BASE/bin/gate" --judge "$node" &
            GATES[$node]=$!
        fi
        if [ -n "${GATES[$node]-}" ]; then is_running=true; fi
    done
    $is_running
}

NODES=()
for node in "$BASE"/[0-9]*; do
    if [[ -e $node/conf/gate.env && -e $node/data/start.conf && ! -e $node/moving ]]; then NODES+=("$node"); fi
done
for_all=${1-}
exec 3<> <(:) # nothing is ever written to it, so `read` sleeps without a process
while :; do
    for file in "$BASE"/sentinel-*/data/event; do
        if [ ! -e "$file" ]; then continue; fi
        rm -rf "$file"
        for_all=yes
    done
    for node in "${NODES[@]}"; do
        if [ -n "$for_all" ]; then PENDING[$node]=yes; fi
        note_events "$node"
    done
    for_all=''
    if ! start_gates; then exit 0; fi
    read -r -t 0.1 -u 3
done
