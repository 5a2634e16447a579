#!/usr/bin/env bash
# switchover N: promotes a replica before the server whose folder is N stops (systemctl stop, reboot, package upgrade).
# Writes are paused until the replica has caught up, so no write is lost. If a pause is too short for that, the server
# refuses writes while a replica makes progress (drain.sh), and tries again. It accepts no write after this script.
#
# Always exits with 0, within DRAIN_SECONDS and a minute: nothing may block a shutdown. In standalone mode it only waits,
# because clients use the primary's address. Does nothing for a replica, or when the whole deployment is being stopped
# (the file taken-down exists in the deployment's folder).
#
# switchover --stay N: one attempt for a server that keeps running. If it fails, the server accepts writes again, and the
# exit status is 1.
#
# In a Cluster, Valkey 9 can do a switchover itself (`shutdown-on-sigterm failover`, which Redkeep also sets). That is
# slower, because it waits for acknowledgements that replicas send once per second.
#
# Needs bash >= 4.2 and coreutils. Settings are in N/conf/gate.env.
# SC2015: `A && B || C` runs C unless both succeed, as intended. SC2153: the settings files assign these variables.
# shellcheck disable=SC2015,SC2153
set -u
export LC_ALL=C # lengths in bytes; messages in English

#include lib/client.sh
#include lib/copies.sh
#include lib/admin.sh
#include lib/marks.sh
#include lib/readers.sh

# The time for an election.
STEP_SECONDS=8
# Why the last attempt has failed. An attempt that succeeds does not return.
OBSTACLE=
# The value of SECONDS just before this server became a replica for the Sentinels' failover.
FENCED_AT=
# This server's replication ID as the primary.
HISTORY=

log() { echo "switchover: $*" >&2; }

# finish MESSAGE: this server is a replica. Waiting writers now get an error, and look up the new primary.
finish() {
    end_pause
    if [ -n "$HISTORY" ]; then # or the successor would report a loss once this host is off
        set_targets "$PEERS"
        QUERY_SECONDS=1 query_all SCRIPT LOAD "$(handover_mark "$HISTORY")"
    fi
    log "$*"
    exit 0
}

# stay REASON: ends an attempt of --stay that has failed.
stay() {
    if [ -n "$FENCED_AT" ]; then take_role_back; fi
    end_pause
    log "the switchover has failed: $*"
    exit 1
}

skip_switchover() {
    if [ -n "${STAYS-}" ]; then stay "$@"; fi
    refuse_writes
    if is_primary; then pause_writes; fi
    log "stopping without a switchover: $*"
    exit 0
}

# is_primary: asks our own server for its role. Also sets OWN_INFO.
is_primary() {
    OWN_INFO=$(query "$LOCAL_SERVER" INFO replication)
    [ "$(field role "$OWN_INFO")" = master ]
}

# find_candidates [REPLICAS]: sets CANDIDATES to our connected replicas among TARGETS, and among REPLICAS if given. The
# first has the highest offset. Also sets REPLIES. Fails if there is none.
find_candidates() {
    local i allowed=''
    CANDIDATES=() OBSTACLE="none of its replicas has a link"
    forget_copies
    for i in "${TARGETS[@]}"; do
        if [[ " ${1-$i} " == *" $i "* ]]; then allowed+=" $i"; fi
    done
    set_targets "$allowed"
    query_all INFO replication
    for i in "${!TARGETS[@]}"; do
        [ "$(field role "${REPLIES[i]}")" = slave ] || continue
        [ "$(field master_link_status "${REPLIES[i]}")" = up ] || continue
        [ "$(field slave_priority "${REPLIES[i]}")" != 0 ] || [ "$MODE" = cluster ] || continue
        [ "$MODE" = cluster ] || replicates_from_self "${REPLIES[i]}" || continue
        if consider_replica "${TARGETS[i]}" "${REPLIES[i]}"; then
            CANDIDATES=("${TARGETS[i]}" "${CANDIDATES[@]}")
        else
            CANDIDATES+=("${TARGETS[i]}")
        fi
    done
    [ ${#CANDIDATES[@]} -gt 0 ]
}

# close_readers: each connection takes a process. So if there are many, it closes all clients, as the stop will anyway.
close_readers() {
    local id
    find_readers "$(query "$LOCAL_SERVER" CLIENT LIST)"
    if [ ${#READERS[@]} -gt 20 ]; then
        query "$LOCAL_SERVER" CLIENT KILL TYPE normal >/dev/null
    elif [ ${#READERS[@]} -gt 0 ]; then
        (
            for id in "${READERS[@]}"; do query "$LOCAL_SERVER" CLIENT KILL ID "$id" >/dev/null & done
            wait
        )
    fi
}

#include switchover/drain.sh

#include switchover/cluster.sh

#include switchover/sentinel.sh

# switchover_standalone: exits if the replicas get all writes within a moment. Clients then see nothing but the stop.
switchover_standalone() {
    local _
    OBSTACLE="applications use its address"
    read_own_replicas $((2 ** 62))
    if [ -z "$BEHIND" ]; then exit 0; fi
    pause_writes
    read -r -a CANDIDATES <<<"$BEHIND"
    for _ in 1 2 3; do
        if caught_up; then exit 0; fi
        sleep 0.05
    done
}

# ---------------------------------------------------------------- main

[ "${BASH_SOURCE[0]}" = "$0" ] || return 0 # tests load only the functions
if [ "${1-}" = --stay ]; then
    export STAYS=yes
    shift
fi
NODE=${1:?usage: switchover NODE_FOLDER}
[[ ${NODE##*/} != sentinel-* ]] || exit 0
NODE=$(cd "$NODE" && pwd) || exit 0
# This file exists while the whole deployment is being stopped. It is ignored after ten minutes, as a leftover.
if changed_within 600 "${NODE%/*}/taken-down"; then exit 0; fi
[ -r "$NODE/conf/gate.env" ] || [ -n "${GATE_SETTINGS_OPEN-}" ] || exit 0

# Run again under a timeout, in case anything hangs.
if [ -z "${UNDER_TIMEOUT-}" ]; then
    UNDER_TIMEOUT=yes timeout -k 1 $((DRAIN_SECONDS + 50)) "$BASH" "$SELF" "$NODE" || [ -z "${STAYS-}" ] || exit 1
    exit 0
fi
load_settings
[ -n "$PEERS" ] || exit 0
LOCAL_SERVER=127.0.0.1,$PORT
if ! QUERY_SECONDS=5 is_primary; then # a slow disk can hold a server for seconds
    # With invalid certificates a switchover would do harm: every replication link would fail when it reconnects.
    if [[ $OWN_INFO == *"certificate verify failed"* ]]; then
        log "stopping without a switchover: certificates are not accepted; redkeep apply renews them"
    fi
    exit 0
fi
HISTORY=$(field master_replid "$OWN_INFO")
QUERY_SECONDS=1
"switchover_$MODE"
if [ -n "${STAYS-}" ]; then stay "$OBSTACLE"; fi
QUERY_SECONDS=3
drain
if field_is role slave "$OWN_INFO"; then finish "switched over"; fi
if [ -n "$COMPLETE" ] && [ "$MODE" != standalone ]; then
    await_unbarred
    "switchover_$MODE" "$COMPLETE"
fi
skip_switchover "$OBSTACLE"
