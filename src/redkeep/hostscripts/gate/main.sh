#!/usr/bin/env bash
# The start gate delays a server's start while that start would lose writes. "Peers" are the other servers of the
# deployment. A replica is "ahead" if it has writes that the disk of this node lacks. To "fence" a server means to
# make it a replica of 127.0.0.1:1, so that it accepts no writes.
#
# gate N: runs before the server whose folder is N starts, and exits with 0 when the start is safe.
# gate --after N: runs in the background after a start; see show_copy, release_hold, watch_replica and take_back.
# gate --judge N: runs after an event, for a running server; see bar/judge.sh.
# gate --failover N: runs during a switchover without Sentinels; see abort_stuck_failover.
# gate --fence N: runs after the operator promoted this server without Sentinels; see fence_others.
# gate --replaces=FROM:ADDRESS N: runs when a command promotes this replica; see record_lost_primary.
#
# A crashed primary might come back with old data: a snapshot, an append-only file without its last writes, or nothing.
# Its replicas would copy that data and lose acknowledged writes. So a former primary checks its peers first.
# Replicas, Sentinels and nodes that have never run start at once, if their address leads to this machine. A
# replica then stays out of elections until it has synced, or until the rule of bar/rule.sh allows its election.
#
# The gate never elects a primary. In a Cluster it asks the best replica for a failover that the majority votes on
# (CLUSTER FAILOVER FORCE; never TAKEOVER). With Sentinels it waits for their election and accepts the result. In
# standalone mode the node copies the newer writes from its replica, and then becomes the primary again.
#
# Needs bash >= 4.2, coreutils, awk, find, grep, sed and flock. Settings are in N/conf/gate.env. Files in N/data:
#   gate.boot     boot ID, persistence mode and log size at the last start
#   gate.fsync    the appendfsync of the running server; redkeep apply updates it after CONFIG SET
#   gate.address  the last evidence that this machine is the member (address.sh)
#   gate.waits    exists while the gate waits for other hosts, or for its address
#   gate.mended   its time is that of the last repair of the append-only file
#   gate.changed  when the server last wrote to that file, before such a repair
#   gate.followed  the primary with which this replica was last seen in sync (note_succession)
#   gate.reached  offsets that this primary had shortly before it stopped (reached.sh)
#   gate.full     exists while such a repair waits for room; it is empty, because the disk is full
#   gate.differs  lets a replica that has other keys than its primary copy all keys again (forget_position)
#   gate.returns  the replica whose newer writes this node copies before it is the primary again (take_back)
#   gate.fences   the servers that must not accept writes when they come back (fence_others)
#   gate.copy     how new the data was at the last start (position.sh)
#   gate.until    when the wait of this restarted server ends, and with which copy (bar/choice.sh)
#   gate.stale    the writes that this replica may lack, while it may not be elected (bar/replica.sh)
#   gate.stored   redkeep promote has brought newer files from the backup store (take_stored)
#   gate.stop     what the last stop means for the next primary (bar/gate.sh)
#   gate.saves, gate.resumes, start.conf   a start from the snapshot of a planned stop; see resume/common.sh
#   kept/         the files that a start or a full sync replaced; see keep/main.sh
#   restore.rdb   the file that redkeep restore wants this primary to load (start_restored)
#   start-anyway  created by the operator: lets a waiting node start once, even if that loses data
# SC2015: `A && B || C` runs C unless both succeed, as intended. SC2153: the settings files assign these variables.
# shellcheck disable=SC2015,SC2153
set -u
export LC_ALL=C # lengths in bytes; messages in English

#include lib/client.sh
#include lib/copies.sh
#include lib/datadisk.sh

#include lib/rdb.sh

#include keep/state.sh

#include keep/fork.sh

#include lib/marks.sh
#include keep/history.sh

#include gate/disk.sh
#include gate/repair.sh
#include gate/mend.sh

#include gate/keeping.sh
#include gate/position.sh
#include gate/reached.sh
#include gate/restored.sh
#include resume/gate.sh

#include gate/address.sh
#include gate/peers.sh
#include gate/decide.sh
#include gate/replication.sh
#include gate/hold.sh
#include keep/lostprimary.sh
#include bar/judge.sh

#include gate/retry.sh

#include gate/after.sh
#include gate/cluster.sh
#include gate/growth.sh
#include gate/modules.sh
# ---------------------------------------------------------------- main

# gate: exits with 0 once the server may start.
gate() {
    local before
    WAS_PRIMARY=false
    if [ "$MODE" = cluster ]; then
        [ ! -s nodes.conf ] || ! read_own_node || WAS_PRIMARY=true
    elif ! is_replica; then
        WAS_PRIMARY=true
    elif [ "$FOLLOWED" = "$HOLD" ]; then # the last start did not get as far as release_hold
        WAS_PRIMARY=true
        write_role
    fi
    take_stored
    load_state
    read_disk
    drop_module_data
    start_refilled
    start_restored
    if [ "$MODE" = cluster ]; then
        [ -s nodes.conf ] || allow_start "the first start"
        gate_cluster
    fi
    if [ ! -e gate.boot ] && ! has_data_files; then
        allow_start "the first start"
    fi
    if ! $WAS_PRIMARY; then
        STARTS_AS=replica before=$FOLLOWED
        # Remove replica-serve-stale-data from node.conf if take_back left it there.
        [ -e gate.returns ] || ! grep -q ^replica-serve-stale-data node.conf || write_role "${FOLLOWED%,*}" "${FOLLOWED##*,}"
        if [ "$MODE" = sentinel ]; then
            # The Sentinels cannot tell a server that fails at each start about a new primary.
            [ -z "$LOAD_ERROR" ] || read_sentinels
            [ -z "${ELECTED_HOST-}" ] || is_self "$ELECTED_HOST" "$ELECTED_PORT" || FOLLOWED=$ELECTED_HOST,$ELECTED_PORT
            wait_for_switchover
        fi
        SUCCESSOR=$FOLLOWED
        [ "$before" = "$FOLLOWED" ] || write_role "${FOLLOWED%,*}" "${FOLLOWED##*,}"
        [ "$before" = "$FOLLOWED" ] || start_as_replica "${FOLLOWED/,/:} is the primary according to the Sentinels: following it"
        [ "$MODE" = standalone ] && was_promoted && [ ! -e gate.returns ] || start_as_replica "a replica"
        log "${FOLLOWED/,/:} replicates from this node, so this node is the primary"
        write_role
        STARTS_AS=primary WAS_PRIMARY=true
    fi
    [ -n "$PEERS" ] || allow_start "no peers"
    gate_replication
}

# after_start_with_sentinels: a replica that is promoted meanwhile must not watch the elections. For some seconds, the
# Sentinel that promoted it still names the old primary.
after_start_with_sentinels() {
    if is_replica && [ "$FOLLOWED" = "$HOLD" ]; then release_hold; fi
    forget_wait
    if is_replica; then
        watch_replica starting
    else
        watch_replica starting
        watch_elections
    fi
}

[ "${BASH_SOURCE[0]}" = "$0" ] || return 0 # tests load only the functions
OPTION=
[[ ${1-} != --* ]] || { OPTION=$1 && shift; }
NODE=${1:?usage: gate [--after | --judge | --failover | --fence] NODE_FOLDER}
[[ ${NODE##*/} != sentinel-* || -e $NODE/conf/gate.env || -n ${GATE_SETTINGS_OPEN-} ]] || exit 0
NODE=$(cd "$NODE" && pwd) || exit 1
# Waits while nodes/movedata.sh copies the data. Only root can open that file.
[ ! -r "$NODE/moving" ] || flock 4 4<"$NODE/moving"
if [ -z "$OPTION" ] && disk_is_missing "$NODE"; then
    log "waiting: the data disk is not mounted at $disk"
    exit 1
fi

load_settings ${OPTION:+"$OPTION"}
: "${LOSS_LIMIT:=8}" # during an upgrade of Redkeep, gate.env can be older than this script

cd "$NODE/data" || exit 1
umask 077
trap 'stop_voter' EXIT
trap 'log "asked to stop"; exit 143' TERM INT HUP
BOOT=$(</proc/sys/kernel/random/boot_id)

case $OPTION in
    --after)
        show_copy &
        if [ "$MODE" = cluster ]; then
            watch_replica starting
            exit 0
        fi
        if [ "$MODE" = sentinel ]; then after_start_with_sentinels; fi
        [ ! -e gate.returns ] || take_back
        [ ! -e gate.fences ] || fence_others
        ;;
    --judge) judge ;;
    --replaces=*)
        OPTION=${OPTION#*=}
        record_lost_primary "${OPTION#*:}" "${OPTION%%:*}"
        ;;
    --failover) abort_stuck_failover ;;
    --fence)
        query "127.0.0.1,$PORT" SCRIPT LOAD "$(promotion_mark "$(query "127.0.0.1,$PORT" INFO replication)")" >/dev/null
        fence_others anew
        ;;
esac
[ -z "$OPTION" ] || exit 0

ANYWAY="or, to give up those writes: touch $PWD/start-anyway"
stop_old_voter
wait_for_address
[[ ${NODE##*/} != sentinel-* ]] || exit 0
remove_leftovers # first, because they can fill the disk
read_form
write_modules

gate
