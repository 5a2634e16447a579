#!/usr/bin/env bash
# cutover: moves the primary role from a server (FROM) to its replica (TO). Even if a process dies, no acknowledged
# write is lost, and at most one server accepts writes. swap.py runs this script on a host of the deployment. The
# script finishes even if Redkeep disconnects.
#
# 1. FROM becomes a replica of an unused address. It refuses writes, even after a restart, but its own replicas
#    still get its last writes.
# 2. When TO has caught up, TO becomes the primary. If TO needs more than a second, FROM is the primary again.
# 3. FROM replicates from TO, at the address FOLLOW_HOST:FOLLOW_PORT.
#
# The variable CLUSTER is FROM or TO if that server is in cluster mode. Such a server refuses REPLICAOF. So step 1
# instead sets min-replicas-to-write to a value that cannot be met (NO_WRITES), in step 2 TO claims all hash slots, and
# step 3 needs a restart, which swap.py does.
#
# The variable MIN_REPLICAS is set if FROM is older than Redis 6.2 and cannot pause writes. FROM then refuses writes
# instead, and afterwards its min-replicas-to-write is set back to MIN_REPLICAS.
#
# The variable SKIPPED is the number of FROM's commands that TO had failed to run when their keys were compared. If that
# number has grown, TO lacks a write, and FROM stays the primary.
#
# The variable MUST_SAVE is empty if FROM is the old server, whose configuration file can be missing or read-only.
#
# The variable UNSAVED is FROM or TO if CONFIG REWRITE could keep that server from starting (model/doctor/configrewrite.py).
#
# The variable TLS_SETTINGS is the path of a gate.env if both servers need TLS (run/steps/growth/tocluster.py).
#
# The input is KEY='value' lines from swap.py. The last line of the output is one of these:
#   moved MILLISECONDS    TO is the primary; writes were stopped for this time
#   back WHY              FROM is still the primary
#   unsure WHY            it is not known which server is the primary
# shellcheck disable=SC2034,SC2153 # lib/ has variables that this script does not use
set -u
export LC_ALL=C

#include lib/client.sh
#include lib/readers.sh

IFS= read -r -d '' settings
eval "$settings"
[ "${COMPLETE-}" = yes ] || exit 1 # the input was truncated
trap '' HUP INT PIPE TERM
exec 9>>"$LOCK" 2>/dev/null # hide bash's connection errors
flock 9
[ -z "${TLS_SETTINGS-}" ] || eval "$(grep -E '^(CLI|TLS_CA)=' "$TLS_SETTINGS")"

# send FROM|TO COMMAND...: sets REPLY (empty without an answer). Connections are reused, to keep the pause short.
declare -A SOCKETS # FROM or TO -> file descriptor
send() {
    local server=$1 fd=${SOCKETS[$1]-} REQUESTS='' length
    local host=$1_HOST port=$1_PORT user=$1_USER password=$1_PASSWORD
    shift
    REPLY=
    if [ "${TLS_SETTINGS-}" ]; then # the client program prints replies without their types
        CLI_OPTIONS=(--user "${!user}" --tls --cacert "$TLS_CA")
        REPLY=$(GATE_PASSWORD=${!password} query "${!host},${!port}" "$@")
        case $REPLY in OK*) REPLY=+$REPLY ;; ERR*) REPLY=-$REPLY ;; esac
        return
    fi
    if [ -z "$fd" ]; then
        exec {fd}<>"/dev/tcp/${!host}/${!port}" || return
        SOCKETS[$server]=$fd
        [ -z "${!password}" ] || send "$server" AUTH ${!user:+"${!user}"} "${!password}"
    fi
    append_request "$@"
    { printf '%s' "$REQUESTS" >&"$fd" && IFS= read -r -t 5 -u "$fd" REPLY; } || disconnect "$server"
    if [[ $REPLY == \$* ]]; then
        length=${REPLY:1}
        length=${length%$'\r'}
        { is_number "$length" && IFS= read -r -t 5 -u "$fd" -N $((length + 2)) REPLY; } || disconnect "$server"
    fi
    if [[ $REPLY == \** ]]; then # CONFIG GET: the value follows its name
        for _ in {1..4}; do IFS= read -r -t 5 -u "$fd" REPLY || { disconnect "$server" && break; }; done
    fi
    REPLY=${REPLY//$'\r'/}
}
disconnect() {
    local fd=${SOCKETS[$1]}
    exec {fd}<&-
    unset "SOCKETS[$1]"
    REPLY=
}

reply_ok() { [[ $REPLY == +OK* ]]; }

# read_role FROM|TO: sets ROLE (empty without an answer) and OFFSET, the replication offset. A Cluster primary that
# refuses writes counts as a replica.
read_role() {
    ROLE='' OFFSET=''
    send "$1" INFO replication
    read_field role "$REPLY" && ROLE=$VALUE
    read_number master_repl_offset "$REPLY" && OFFSET=$VALUE
    if [ "$CLUSTER,$ROLE" = "$1,master" ]; then
        send "$1" CONFIG GET min-replicas-to-write
        [ "$REPLY" != "$NO_WRITES" ] || ROLE=slave
    fi
}

refuse_writes() {
    send FROM CONFIG SET min-replicas-max-lag 10 # with 0, the other setting has no effect
    send FROM CONFIG SET min-replicas-to-write "$NO_WRITES"
}

pause_writes() {
    if [ "$MIN_REPLICAS" ]; then refuse_writes; else send FROM CLIENT PAUSE 1000 WRITE; fi
}
resume_writes() {
    if [ "$MIN_REPLICAS" ]; then
        send FROM CONFIG SET min-replicas-to-write "$MIN_REPLICAS"
    else
        send FROM CLIENT UNPAUSE
    fi
}

# list_readers: sets READERS and LIST_BYTES. With thousands of clients that is slow, so it runs before the clock starts.
list_readers() {
    send FROM CLIENT LIST
    LIST_BYTES=${#REPLY}
    find_readers "$REPLY"
}

# close_readers MILLISECONDS: gives up that long after the start, because writes may be waiting.
close_readers() {
    local id
    [ "$LIST_BYTES" -gt 32768 ] || list_readers # only a short list is worth its time, for those that blocked since
    for id in "${READERS[@]}"; do
        send FROM CLIENT KILL ID "$id"
        within_ms "$1" || break
    done
}

# fence: makes FROM refuse writes (step 1).
fence() {
    if [ "$CLUSTER" = FROM ]; then
        refuse_writes
    else
        close_readers 700
        send FROM REPLICAOF 127.0.0.1 1
    fi
}

# promote FROM|TO
promote() {
    case $CLUSTER,$1 in
        FROM,FROM) send FROM CONFIG SET min-replicas-to-write 0 ;;
        TO,TO) send TO CLUSTER FAILOVER TAKEOVER ;;
        *) send "$1" REPLICAOF NO ONE ;;
    esac
}

# save FROM|TO: writes the server's role into its file, and sets REPLY.
save() { if [ "${UNSAVED-}" = "$1" ]; then REPLY=+OK; else send "$1" CONFIG REWRITE; fi; }

# go_back WHY: makes FROM the primary again, and exits. Safe only if TO was not promoted.
go_back() {
    promote FROM
    reply_ok || { echo "unsure $1" && exit; }
    save FROM
    echo "back $1"
    exit
}

# read_clock: sets NOW, in microseconds.
read_clock() {
    NOW=$(now exact)
    NOW=${NOW/./}
}
# within_ms N: whether less than N milliseconds have passed since the start.
within_ms() { read_clock && [ $((NOW - started_at)) -lt $(($1 * 1000)) ]; }

list_readers
read_clock
started_at=$NOW
read_role FROM
from_role=$ROLE
read_role TO
[ "$from_role$ROLE" != mastermaster ] || { echo "unsure both servers accept writes" && exit; }
if [ "$ROLE" != master ]; then # otherwise an earlier run already promoted TO
    [ "$ROLE" = slave ] || { echo "unsure the new primary does not answer" && exit; }
    # Redis 6.2 disconnects its replicas when it becomes one itself. So TO must get the last writes first.
    pause_writes
    while within_ms 500; do
        read_role FROM
        from_offset=$OFFSET
        read_role TO
        [ "$OFFSET" != "$from_offset" ] || break
    done
    fence
    answer=$REPLY
    [[ $answer != -* ]] || { resume_writes && echo "back the old primary refuses to become a replica: $answer" && exit; }
    reply_ok || { echo "unsure the old primary does not answer" && exit; }
    resume_writes
    save FROM
    reply_ok || [[ -z $MUST_SAVE && $REPLY == -* ]] || go_back "the old primary cannot save its role: $REPLY"
    while :; do
        read_role FROM
        [ "$ROLE" = slave ] || { echo "unsure the old primary was restarted, or does not answer" && exit; }
        from_offset=$OFFSET
        read_role TO
        [ "$ROLE" = slave ] && [ "$OFFSET" ] && [ "$OFFSET" = "$from_offset" ] && break
        within_ms 1000 || go_back "the new primary did not get the last writes within a second"
    done
    if [ "$SKIPPED" ]; then
        send TO INFO stats
        field_is unexpected_error_replies "$SKIPPED" "$REPLY" || go_back "the replica could not run some of the last writes"
    fi
    # If TO does not answer, it might still have been promoted. So ask for its role before going back.
    promote TO
    until reply_ok; do
        read_role TO
        [ "$ROLE" != master ] || break
        [ "$ROLE" != slave ] || go_back "the new primary was restarted"
        within_ms 30000 || { echo "unsure the new primary does not answer" && exit; }
        sleep 0.2
        REPLY=
    done
fi
read_clock
paused=$((NOW - started_at))
save TO
if [ "$CLUSTER" != FROM ]; then
    close_readers 2000
    send FROM REPLICAOF "$FOLLOW_HOST" "$FOLLOW_PORT"
fi
save FROM
echo "moved $((paused / 1000))"
