#!/usr/bin/env bash
# crashed N: runs when the server in the node folder N has died (crash, kill -9, out of memory) and its host is still up.
# To skip the failure detection delay, it asks the replica with the highest offset for a failover at once. The
# majority of primaries must vote for it (CLUSTER FAILOVER FORCE; never TAKEOVER). A failed vote does no harm: the
# server is restarted in any case, as soon as its start script (gate.sh) finds that safe.
#
# SENTINEL FAILOVER has no vote: one Sentinel decides. So it is used only if the deployment file sets
# `crash_failover: true`, and only on a Sentinel that has a quorum now (SENTINEL CKQUORUM).
#
# The script does nothing for a primary that was promoted by force less than ten minutes ago. Otherwise a command
# that crashes servers could crash one server after another. For `redkeep drill`, this limit is off until the Unix
# time in the file drill-until, in the deployment's folder.
#
# Needs bash >= 4.2 and coreutils. Settings are in N/conf/gate.env.
# SC2015: `A && B || C` runs C unless both succeed, as intended. SC2153: the settings files assign these variables.
# shellcheck disable=SC2015,SC2153
set -u
export LC_ALL=C # lengths in bytes; messages in English

#include lib/client.sh
#include lib/copies.sh

log() { echo "crashed: $*" >&2; }
skip_failover() {
    # With invalid certificates a failover would do harm: every replication link would fail when it reconnects.
    [[ ${REPLIES[*]-} != *"certificate verify failed"* ]] || set -- "certificates are not accepted; redkeep apply renews them"
    log "restarting without a failover: $*"
    exit 0
}

# Writes are blocked until this script ends, and starting a process is slow on a busy host. So the script prefers
# shell builtins, sends requests in parallel, and reads the log meanwhile. Every wait has a time limit.

# fast_query_all COMMAND...: like query_all, but without TLS it does not start the command-line client.
fast_query_all() {
    local target fd i fds=() pids=() text
    REPLIES=()
    if [ ${#TARGETS[@]} = 1 ] && [ -z "$TLS_CA" ]; then
        # No other server can take over, so it is fine if this call blocks until the watchdog (below) ends the script.
        REPLY=
        raw_query "${TARGETS[0]%,*}" "${TARGETS[0]##*,}" "$@" 2>/dev/null
        REPLIES=("$REPLY")
        return
    fi
    for target in "${TARGETS[@]}"; do
        if [ -n "$TLS_CA" ]; then
            exec {fd}< <(query "$target" "$@")
        else
            exec {fd}< <(
                raw_query "${target%,*}" "${target##*,}" "$@" 2>/dev/null
                printf '%s' "$REPLY"
            )
        fi
        fds+=("$fd") pids+=("$!")
    done
    for i in "${!fds[@]}"; do
        text='' fd=${fds[i]}
        IFS= read -r -d '' -t $((QUERY_SECONDS + 1)) -u "$fd" text
        [ $? -le 128 ] || kill "${pids[i]}" 2>/dev/null # the read timed out
        exec {fd}<&-
        REPLIES+=("$text")
    done
}

# send HOST,PORT COMMAND...: sends a command to a server that has just answered. Sets REPLY.
send() {
    local target=$1
    shift
    if [ -n "$TLS_CA" ]; then
        REPLY=$(query "$target" "$@")
    else
        raw_query "${target%,*}" "${target##*,}" "$@" 2>/dev/null
    fi
}

# search_log TEXT: starts to search the server's log for the message of a promotion. promoted_recently reads the result.
# The end of a hold (gate/hold.sh) is logged like a promotion, with the name of the gate's user.
search_log() { exec {LOG}< <(grep -aF -- "$1" data/server.log 2>/dev/null | grep -avF " user=$GATE_USER "); }

# promoted_recently: true if the last promotion was less than ten minutes ago, or if its time cannot be read.
promoted_recently() {
    local line='' drill_until='' when now
    IFS= read -r -d '' -t $((QUERY_SECONDS + 1)) -u "$LOG" line
    [ $? -le 128 ] || return 0
    line=${line%$'\n'} line=${line##*$'\n'}
    [ -n "$line" ] || return 1
    now=$(now)
    [ ! -r "${NODE%/*}/drill-until" ] || drill_until=$(<"${NODE%/*}/drill-until")
    ! is_number "$drill_until" || [ "$now" -ge "$drill_until" ] || return 1
    # 1234:M 24 Nov 2026 21:02:19.123 * ...
    read -r _ day month year clock _ <<<"$line"
    when=$(date -d "$day $month $year ${clock%.*}" +%s 2>/dev/null) || return 0
    [ "$when" -le $((now + 60)) ] || return 1 # a time in the future: an application might have forged this log line
    [ $((now - when)) -lt 600 ]
}

# best_replica: sets BEST to the replica in TARGETS with the newest data. Skips replicas whose link was down before
# the crash, since they lack the writes made after that.
best_replica() {
    local i
    forget_copies
    fast_query_all INFO replication
    for i in "${!TARGETS[@]}"; do
        field_is role slave "${REPLIES[i]}" && replicates_from_self "${REPLIES[i]}" || continue
        field_is master_sync_in_progress 0 "${REPLIES[i]}" || continue
        if ! field_is master_link_status up "${REPLIES[i]}"; then
            read_number master_link_down_since_seconds "${REPLIES[i]}" && [ "$VALUE" -le 3 ] || continue
        fi
        consider_replica "${TARGETS[i]}" "${REPLIES[i]}"
    done
}

# wait_for_promotion: waits until one of TARGETS is the primary.
wait_for_promotion() {
    local i
    while [ "$SECONDS" -lt 3 ]; do
        fast_query_all INFO replication
        for i in "${!TARGETS[@]}"; do
            if field_is role master "${REPLIES[i]}"; then
                log "${TARGETS[i]/,/:} is the primary now"
                return
            fi
        done
        sleep 0.05
    done
    log "no replica was promoted in time; restarting the server"
}

crashed_cluster() {
    local line id nodes=''
    [ -r data/nodes.conf ] || exit 0
    search_log "Forced failover user request accepted"
    IFS= read -r -d '' nodes <data/nodes.conf
    read_myself "$nodes" && node_owns_slots || exit 0
    id=$NODE_ID TARGETS=()
    while read -r line; do
        read_node "$line" && node_may_be_replica_of "$id" && node_may_be_promoted && TARGETS+=("$NODE_ADDRESS")
    done <data/nodes.conf
    [ ${#TARGETS[@]} -gt 0 ] || skip_failover "it has no replica that may be promoted"
    best_replica
    ! promoted_recently || skip_failover "this node was promoted by force less than ten minutes ago"
    [ -n "$BEST" ] || skip_failover "no replica was connected at the time of the crash"
    send "$BEST" CLUSTER FAILOVER FORCE
    TARGETS=("$BEST")
    log "asked ${BEST/,/:} to start an election"
    wait_for_promotion
}

# Tries the Sentinels in reverse order, because clients ask the first one. The Sentinel that runs the failover keeps
# reporting the old primary until all replicas are reconfigured (in SENTINEL MASTERS, which redis-py uses). The others
# report the new primary as soon as they learn of it.
crashed_sentinel() {
    local sentinel sentinels i
    set_targets "$SENTINELS"
    sentinels=("${TARGETS[@]}")
    search_log "MASTER MODE enabled"
    ! promoted_recently || skip_failover "this node was promoted less than ten minutes ago"
    for ((i = ${#sentinels[@]} - 1; i >= 0; i--)); do
        sentinel=${sentinels[i]}
        TARGETS=("$sentinel")
        fast_query_all SENTINEL CKQUORUM "$PRIMARY_NAME"
        [[ ${REPLIES[0]} == *"OK "* ]] && succeeded "${REPLIES[0]}" || continue
        fast_query_all SENTINEL MASTER "$PRIMARY_NAME"
        read_sentinel_reply "${REPLIES[0]}" && is_self "$MONITORED_HOST" "$MONITORED_PORT" || exit 0
        log "asking the Sentinel ${sentinel/,/:} to fail over"
        send "$sentinel" SENTINEL FAILOVER "$PRIMARY_NAME"
        if [[ $REPLY == *NOGOODSLAVE* ]]; then continue; fi # another might have newer news of a restarted replica
        set_targets "$PEERS"
        wait_for_promotion
        return
    done
    skip_failover "no Sentinel has a quorum and a replica to promote"
}

# ---------------------------------------------------------------- main

[ "${BASH_SOURCE[0]}" = "$0" ] || return 0 # tests load only the functions
NODE=${1:?usage: crashed NODE_FOLDER}
HERE=$PWD
[[ ${NODE##*/} != sentinel-* ]] || exit 0
cd "$NODE" || exit 0
NODE=$PWD
# The file taken-down exists while the whole deployment is being stopped. A leftover one expires after ten minutes.
if changed_within 600 "${NODE%/*}/taken-down"; then exit 0; fi
# systemd reports how the server ended. Without systemd, the supervisor calls this script only after a crash.
if [ -n "${CRASHED_UNIT-}" ]; then
    # systemd before 232 sets no variables. Its codes and statuses are the numbers of waitid(2).
    while IFS='=' read -r key value; do
        case $key=$value in
            Result=*) SERVICE_RESULT=$value ;;
            ExecMainCode=1) EXIT_CODE=exited ;;
            ExecMainCode=[23]) EXIT_CODE=killed ;;
            ExecMainStatus=*) EXIT_STATUS=$value ;;
        esac
    done < <(timeout 3 systemctl show -p Result,ExecMainCode,ExecMainStatus "$CRASHED_UNIT")
    [ -n "${SERVICE_RESULT-}" ] || exit 0
    [ "${EXIT_CODE-},${EXIT_STATUS-}" != killed,15 ] || exit 0
    unset CRASHED_UNIT
fi
if [ -n "${SERVICE_RESULT-}" ]; then
    case ${EXIT_CODE-} in
        killed | dumped) [ "${EXIT_STATUS-}" != TERM ] || exit 0 ;;
        exited) [ "${EXIT_STATUS-0}" != 0 ] || exit 0 ;;
        *) exit 0 ;;
    esac
    [ "$SERVICE_RESULT" != success ] || exit 0
fi
[ -r "$NODE/conf/gate.env" ] || [ -n "${GATE_SETTINGS_OPEN-}" ] || exit 0
[[ $SELF == /* ]] || SELF=$HERE/$SELF
load_settings
[ "$CRASH_FAILOVER" = yes ] || exit 0
trap "" PIPE # a closed connection must not kill this script
# Watchdog: kills this script if anything hangs, so that the restart can continue.
{
    sleep 6
    kill -KILL $$
} </dev/null >/dev/null 2>&1 &
WATCHDOG=$!
trap 'kill $WATCHDOG 2>/dev/null' EXIT
QUERY_SECONDS=1
case $MODE in
    cluster) crashed_cluster ;;
    sentinel) crashed_sentinel ;;
esac
exit 0
