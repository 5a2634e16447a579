#!/usr/bin/env bash
# The start gate delays a server's start while that start would lose writes. "Peers" are the other servers of the
# deployment. A replica is "ahead" if it has writes that the disk of this node lacks. To "fence" a server means to
# make it a replica of 127.0.0.1:1, so that it accepts no writes.
#
# gate N: runs before the server whose folder is N starts, and exits with 0 when the start is safe.
# gate --after N: runs in the background after a start, except in Cluster mode; see watch_elections and take_back.
# gate --failover N: runs during a switchover without Sentinels; see abort_stuck_failover.
# gate --fence N: runs after the operator promoted this server without Sentinels; see fence_others.
#
# A crashed primary might come back with old data: a snapshot, an append-only file truncated by a power cut, or nothing.
# Its replicas would copy that data and lose acknowledged writes. So a former primary checks its peers first.
# Replicas, Sentinels and nodes that have never run start at once.
#
# The gate never elects a primary. In a Cluster it asks the best replica for a failover that the majority votes on
# (CLUSTER FAILOVER FORCE; never TAKEOVER). With Sentinels it waits for their election and accepts the result. In
# standalone mode the node copies the newer writes from its replica, and then becomes the primary again.
#
# Needs bash >= 4.4, coreutils, grep and sed. Settings are in N/conf/gate.env. Files in N/data:
#   gate.boot     boot ID, persistence mode and log size at the last start
#   gate.waits    exists while the gate waits for a majority of hosts
#   gate.returns  the replica whose newer writes this node copies before it is the primary again (take_back)
#   gate.fences   the servers that must not accept writes when they come back (fence_others)
#   start-anyway  created by the operator: lets a waiting node start once, even if that loses data
set -u
export LC_ALL=C # lengths in bytes; messages in English

#include client.sh

# ---------------------------------------------------------------- data on this node's disk

# rdb_field NAME: prints a header field of dump.rdb from RDB_HEAD (the file's first bytes, in hex). The name has a length
# prefix. The value is an integer of 1, 2 or 4 bytes (c0, c1, c2), or a string with a length prefix.
rdb_field() {
    local name size i out=
    name=$(printf '%02x' ${#1})$(printf '%s' "$1" | od -An -v -tx1 | tr -d ' \n')
    local rest=${RDB_HEAD#*"$name"}
    [ "$rest" != "$RDB_HEAD" ] || return
    case ${rest:0:2} in
        c0) printf '%d' "0x${rest:2:2}" ;;
        c1) printf '%d' "0x${rest:4:2}${rest:2:2}" ;;
        c2) printf '%d' "0x${rest:8:2}${rest:6:2}${rest:4:2}${rest:2:2}" ;;
        *)
            size=$((16#${rest:0:2}))
            for ((i = 1; i <= size && size < 64; i++)); do out+=\\x${rest:2*i:2}; done
            printf '%b' "$out"
            ;;
    esac
}

# read_disk sets:
#   EMPTY                     true if the server will start without data
#   DISK_COMPLETE             true if the disk has every write that the server accepted until it stopped
#   STOPPED_AT                after a reboot, the Unix time of that stop; is_ahead uses it to detect an old disk image
#   NEWEST                    the Unix time of the newest data on our disk
#   DISK_REPLID, DISK_OFFSET  a snapshot's position in the replication stream
read_disk() {
    local boot='' last_persistence='' log_size=0 file aof=()
    EMPTY=true DISK_COMPLETE=false STOPPED_AT='' NEWEST=0 DISK_REPLID='' DISK_OFFSET=0
    [ ! -e gate.boot ] || read -r boot last_persistence log_size <gate.boot
    if [[ $PERSISTENCE == *aof* ]]; then # the server reads only the append-only file, even if dump.rdb is newer
        for file in appendonlydir/*.aof appendonlydir/*.manifest appendonly.aof; do [ ! -e "$file" ] || aof+=("$file"); done
        [ ${#aof[@]} -gt 0 ] && ! aof_is_unfinished || return
        EMPTY=false
        for file in "${aof[@]}"; do NEWEST=$(larger "$NEWEST" "$(stat -c %Y "$file")"); done
        # A write is in the page cache before its reply is sent, so a killed process loses none. A host crash might lose
        # unsynced writes. `last_persistence` shows that the file was in use at the last start and is not a leftover.
        if [[ $last_persistence == *aof* ]] &&
            { [ "$boot" = "$BOOT" ] || [ "$APPENDFSYNC" = always ] || shut_down_cleanly "$log_size"; }; then
            DISK_COMPLETE=true
            [ "$boot" = "$BOOT" ] || STOPPED_AT=$(larger "$NEWEST" "$(stat -c %Y server.log 2>/dev/null || echo 0)")
        fi
    elif [ -s dump.rdb ]; then
        EMPTY=false
        RDB_HEAD=$(head -c 512 dump.rdb | od -An -v -tx1 | tr -d ' \n')
        NEWEST=$(rdb_field ctime)
        DISK_REPLID=$(rdb_field repl-id)
        DISK_OFFSET=$(rdb_field repl-offset)
        : "${NEWEST:=0}" "${DISK_OFFSET:=0}"
    fi
}

# aof_is_unfinished: true if the server died while it rewrote its append-only file.
# A replica rewrites its append-only file after each full sync (Redis, and Valkey before 9). If it dies before the
# rewrite ends, the next start loads the previous file: old data, or none. In that case the incremental file still has
# its temporary name. Redis 6 has a single file, which is then older than dump.rdb.
aof_is_unfinished() {
    local file
    for file in appendonlydir/temp-*.incr; do [ ! "$file" -nt gate.boot ] || return 0; done
    [ appendonly.aof -ot dump.rdb ] && [ -e appendonly.aof ] || return 1
    for file in temp-rewriteaof-*.aof; do [ ! "$file" -nt gate.boot ] || return 0; done
    return 1
}

# keep_snapshot: renames dump.rdb to appendonly.aof if the server would otherwise ignore it.
# With `appendonly yes`, a server that has only a dump.rdb starts empty. This happens if `persistence` was changed and
# the server died before its first append-only file was complete. All versions load a snapshot named appendonly.aof.
keep_snapshot() {
    [[ $PERSISTENCE == *aof* ]] && [ -s dump.rdb ] && [ ! -e appendonly.aof ] || return
    ! compgen -G 'appendonlydir/*.manifest' >/dev/null || return
    rm -f appendonlydir/temp-* temp-rewriteaof-*
    mv dump.rdb appendonly.aof
}

larger() { [ "$1" -gt "$2" ] && echo "$1" || echo "$2"; }

# shut_down_cleanly SIZE: true if the log has grown beyond SIZE bytes and ends with the message of a clean shutdown. All
# versions of Redis and Valkey log that message after syncing the append-only file.
shut_down_cleanly() {
    [ -e server.log ] && [ "$(stat -c %s server.log)" -gt "$1" ] && [[ $(tail -n 1 server.log) == *"ready to exit, bye bye"* ]]
}

# ---------------------------------------------------------------- data on peers

has_keys() { [[ $1 == *$'\n'db[0-9]*:keys=[1-9]* ]]; }

# MAYBE_AHEAD lists replicas that were ahead, or that answered without reporting their state. If such a replica then stops
# answering or restarts, the gate waits for it six times as long as for other peers.
MAYBE_AHEAD='' MAYBE_AHEAD_AT=0
mark_maybe_ahead() {
    MAYBE_AHEAD_AT=$SECONDS
    is_maybe_ahead "$1" || MAYBE_AHEAD+=" $1 "
}
is_maybe_ahead() { [[ $MAYBE_AHEAD == *" $1 "* ]]; }
awaits_maybe_ahead() { [ -n "$MAYBE_AHEAD" ] && [ $((SECONDS - MAYBE_AHEAD_AT)) -lt $((6 * WAIT_PEERS)) ]; }

# is_ahead ADDRESS INFO: true if this replica has, or might have, writes that our disk lacks.
is_ahead() {
    local replica=$1 down now
    shift
    [ "$(field role "$1")" = slave ] || return 1
    if $EMPTY; then
        has_keys "$1" || [ "$(field loading "$1")" = 1 ]
        return
    fi
    down=$(field master_link_down_since_seconds "$1")
    [ "$(field master_link_status "$1")" != up ] || down=0
    [[ $down =~ ^[0-9]{1,10}$ ]] || down=-1 # bash arithmetic would run commands embedded in the value
    printf -v now '%(%s)T' -1
    if $DISK_COMPLETE; then
        # If the replica was connected long after our disk last changed, this host was restored from an older disk
        # image. (After a power cut, a replica notices the lost link after repl-timeout, 60 s.)
        [ -n "$STOPPED_AT" ] && [ "$down" -ge 0 ] && [ "$down" -lt 1000000000 ] && [ $((now - down)) -gt $((STOPPED_AT + 120)) ]
        return
    fi
    if [ "$(field loading "$1")" = 1 ]; then
        is_maybe_ahead "$replica"
        return
    fi
    if [ -n "$DISK_REPLID" ] && [ "$(field master_replid "$1")" = "$DISK_REPLID" ]; then
        [ "$(field slave_repl_offset "$1")" -gt "$DISK_OFFSET" ] # same replication ID, so offsets are comparable
        return
    fi
    # If `down` is -1, or the time since 1970 (Redis 6.0), the replica has had no link since its start. So it started
    # together with this node, and its data also comes only from a snapshot.
    if [ "$down" -lt 0 ] || [ "$down" -ge 1000000000 ]; then
        is_maybe_ahead "$replica" || return 1
        down=0
    fi
    # Otherwise compare times. A replica that lost its link before our newest write is behind, and promoting it would
    # lose data. If the clock is earlier than our newest write, it is wrong: assume that the replica is ahead.
    [ "$now" -lt "$NEWEST" ] || [ "$NEWEST" -le $((now - down + 2)) ]
}

# is_silent ANSWER: true if the peer's state is unknown, because it did not reply or denied access. False for a refused
# connection: that process is down, and when it starts again it has only the data on its disk.
is_silent() { [[ $1 != *"Connection refused"* && $1 != *$'\n'role:* && $1 != *[\ ,]myself,* && $1 != *LOADING* ]]; }

# note_bad_certificate ADDRESS ANSWER: adds the peer to BAD_CERTIFICATES if we rejected its certificate. Such a peer is
# up and might have newer writes. The option --insecure would get a reply, but could send our password to an attacker. So
# we wait. Clients reject such a certificate too, so a start would not help them.
note_bad_certificate() { [[ $2 != *"certificate verify failed"* ]] || BAD_CERTIFICATES+="${BAD_CERTIFICATES:+, }${1/,/:}"; }
wait_for_certificates() {
    delay_start 1 "the certificate of $BAD_CERTIFICATES is not accepted, and that server might hold newer writes; the certificate" \
        "has expired, or this host's clock is wrong. redkeep apply renews certificates, $ANYWAY"
}

# password_is_refused: true if more servers in REPLIES reject our password than accept it. Then the password changed
# while this host was down, and the primary might have changed too.
password_is_refused() {
    local answer count=0
    for answer in "${REPLIES[@]}"; do
        case $answer in
            *"WRONGPASS "*) ((count++)) ;;
            *$'\n'role:* | *[\ ,]myself,*) ((count--)) ;;
        esac
    done
    [ "$count" -gt 0 ]
}
wait_for_password() {
    LAST_LOGGED=-10 # always log this message
    delay_start 10 "the other servers refuse this node's password, which was changed while this host was down: clients would write" \
        "to a former primary. redkeep apply repairs the node, or removes it if its host was replaced, $ANYWAY"
    exit 1 # the gate is started again, and reads the password that redkeep apply might have written meanwhile
}

# ---------------------------------------------------------------- deciding

log() { echo "gate: $*" >&2; }

# allow_start WHY: lets the server start, and exits.
allow_start() {
    log "$*; starting"
    rm -f gate.waits
    stop_voter
    keep_snapshot
    record_start
    exit 0
}

record_start() {
    local size=0 state
    [ ! -e server.log ] || size=$(stat -c %s server.log)
    state="$BOOT $PERSISTENCE $size"
    # The file's modification time records the last start.
    [ -e gate.boot ] && [ "$(<gate.boot)" = "$state" ] && touch gate.boot && return
    echo "$state" >gate.boot
    # Sync it: without this file, the next start could pass the gate as a first start.
    sync gate.boot 2>/dev/null
}

# follow HOST PORT WHY: starts the server as a replica of HOST:PORT.
follow() {
    write_role "$1" "$2"
    allow_start "$1:$2 $3: following it"
}

# write_role [HOST PORT]: sets or clears replicaof in node.conf. While a primary recovers newer writes (gate.returns),
# applications must not read its old data. The file is replaced atomically: if a full disk left it empty, this node
# would start as a primary with old data.
write_role() {
    local line text=
    while IFS= read -r line || [ -n "$line" ]; do
        [[ ${line,,} =~ ^[[:space:]]*(replicaof|slaveof|replica-serve-stale-data)[[:space:]] ]] || text+=$line$'\n'
    done <node.conf
    [ $# = 0 ] || text+="replicaof $1 $2"$'\n'
    [ ! -e gate.returns ] || text+="replica-serve-stale-data no"$'\n'
    if ! { printf '%s' "$text" >node.conf.gate && chmod --reference=node.conf node.conf.gate; } 2>/dev/null; then
        rm -f node.conf.gate
        delay_start 10 "node.conf cannot be written; is the disk full?"
        exit 1 # the gate is started again
    fi
    sync node.conf.gate 2>/dev/null
    mv -f node.conf.gate node.conf
}

sleep_for() {
    sleep "$1" &
    wait $! # unlike a foreground command, a signal interrupts `wait` at once
}

LAST_LOGGED=-10
# delay_start SECONDS WHY...: waits, and logs the reason at most once in 10 s. Calls allow_start if start-anyway exists.
delay_start() {
    local seconds=$1
    shift
    if [ $((SECONDS - LAST_LOGGED)) -ge 10 ]; then
        LAST_LOGGED=$SECONDS
        log "waiting: $*"
    fi
    sleep_for "$seconds"
    if [ -e start-anyway ]; then
        rm -f start-anyway
        allow_start "the operator asked for it (start-anyway), although: $*"
    fi
}

may_wait_longer() { [ "$SECONDS" -lt "$WAIT_PEERS" ]; }

# read_peers: reads INFO from all TARGETS, and fences those in gate.fences that are primaries. Adds to INFORMED_HOSTS. Sets:
#   AHEAD, AHEAD_OFFSET  the replica that is furthest ahead (empty if none is), and its replication offset
#   NEW_PRIMARY          a peer that is a primary with keys or replicas
#   FOLLOWED_BY_PEER     another primary that a peer replicates from, which this host might be unable to reach
#   SILENT               the peers that did not answer, with the reason
read_peers() {
    local i info offset
    AHEAD='' AHEAD_OFFSET=-1 NEW_PRIMARY='' FOLLOWED_BY_PEER='' SILENT=''
    [ ${#TARGETS[@]} -gt 0 ] || return
    query_all INFO
    for i in "${!TARGETS[@]}"; do
        info=${REPLIES[i]}
        if replicates_from_self "$info"; then
            INFORMED_HOSTS+=" ${TARGETS[i]%,*} "
        elif is_fenced "${TARGETS[i]}"; then
            [ "$(field role "$info")" = master ] || continue
            # If this node was down for a long time, the operator might have made the fenced server the primary.
            while [ -e gate.fences ] && [ "$(field connected_slaves "$info")" != 0 ] &&
                [ $(($(date +%s) - $(stat -c %Y gate.fences))) -gt 600 ]; do
                delay_start 0.2 "${TARGETS[i]/,/:} accepts writes and has replicas, and this node has writes of its own." \
                    "To keep that server as the primary: rm $PWD/gate.fences, $ANYWAY"
            done
            [ ! -e gate.fences ] || set_primary "${TARGETS[i]}" 127.0.0.1 1
            continue
        fi
        if is_silent "$info"; then
            note_bad_certificate "${TARGETS[i]}" "$info"
            SILENT+="${SILENT:+, }${TARGETS[i]/,/:} (${info%%$'\n'*})"
        elif [ "$(field role "$info")" = master ]; then
            # A node that was just added is a primary too, but it is empty and has no replica.
            if has_keys "$info" || [ "$(field connected_slaves "$info")" != 0 ]; then NEW_PRIMARY=${TARGETS[i]}; fi
        elif [ "$MODE,$(field master_link_status "$info")" = standalone,up ] &&
            ! replicates_from_self "$info"; then
            FOLLOWED_BY_PEER=$(field master_host "$info"),$(field master_port "$info")
        elif is_ahead "${TARGETS[i]}" "$info"; then
            mark_maybe_ahead "${TARGETS[i]}"
            offset=$(field slave_repl_offset "$info")
            if [ "${offset:-0}" -gt "$AHEAD_OFFSET" ]; then AHEAD=${TARGETS[i]} AHEAD_OFFSET=$offset; fi
        fi
    done
    [ -n "$FOLLOWED_BY_PEER" ] || return
    case $(field role "$(query "$FOLLOWED_BY_PEER" INFO replication)") in
        master) NEW_PRIMARY=$FOLLOWED_BY_PEER ;;
        slave) FOLLOWED_BY_PEER='' ;;
    esac
}

# ---------------------------------------------------------------- replication, plain or with Sentinels

# is_replica: true if node.conf has a replicaof line. Sets FOLLOWED to the address of that primary.
is_replica() {
    local line
    while IFS= read -r line || [ -n "$line" ]; do
        line=${line,,}
        [[ $line =~ ^[[:space:]]*(replicaof|slaveof)[[:space:]]+([^[:space:]]+)[[:space:]]+([0-9]+) ]] || continue
        FOLLOWED=${BASH_REMATCH[2]},${BASH_REMATCH[3]}
        return
    done <node.conf
    return 1
}

# was_promoted: true if the primary given in node.conf is now our replica. This means that a switchover (FAILOVER TO)
# promoted this node and was interrupted before the role was saved.
#
# If FAILOVER TO is still in progress, this node died before its promotion. The servers check only the replication ID.
# So this node would be promoted with an old snapshot, which the other server would copy. This function aborts it first.
was_promoted() {
    local info
    while :; do
        info=$(query "$FOLLOWED" INFO replication)
        [ "$(field role "$info")" = slave ] && replicates_from_self "$info" || return
        case $(field master_failover_state "$info") in
            no-failover) return ;;
            failover-in-progress) query "$FOLLOWED" FAILOVER ABORT >/dev/null ;;
            *) return 1 ;;
        esac
        delay_start 0.1 "${FOLLOWED/,/:} was about to make this node the primary; FAILOVER ABORT on that server cancels the switchover"
    done
}

# wait_for_switchover: in a switchover with Sentinels, the primary first becomes a replica of 127.0.0.1:1, then of the
# candidate (switchover.sh and run/steps/sentinelswitchover.py). If this node died meanwhile, its disk might be old, and
# promoting it would lose the newer writes. So wait until the Sentinels report the new primary, and replicate from it.
# If no other replica is left, the former primary, which has every write, gets its role back.
# tests/unit/planning/test_role_change_model.py checks this.
wait_for_switchover() {
    local info i others restored_at=''
    while :; do
        info=$(query "$FOLLOWED" INFO replication)
        case $(field role "$info") in
            slave) ;;
            master)
                # Sentinels that still list that server as a replica would promote us. They refresh every ten seconds.
                [ -n "$restored_at" ] && [ $((SECONDS - restored_at)) -lt 30 ] && read_sentinels && [[ $FLAGS == *slave* ]] || return
                delay_start 0.2 "the Sentinels do not report yet that ${FOLLOWED/,/:} is the primary again"
                continue
                ;;
            *)
                # That server is down, and the Sentinels might have chosen this node just before it died.
                read_sentinels
                [[ $FLAGS == *failover_in_progress* ]] || return
                delay_start 0.2 "the Sentinels are promoting a replica"
                continue
                ;;
        esac
        read_sentinels
        if [ "$ANSWERING" -gt 0 ] && [ "${ELECTED_HOST,,},$ELECTED_PORT" != "$FOLLOWED" ] &&
            ! is_self "$ELECTED_HOST" "$ELECTED_PORT"; then
            FOLLOWED=$ELECTED_HOST,$ELECTED_PORT
            continue
        fi
        TARGETS=($PEERS) others=0
        query_all INFO replication
        for i in "${!TARGETS[@]}"; do
            case $(field role "${REPLIES[i]}") in
                ?*) ((others++)) ;;
                *) ! is_silent "${REPLIES[i]}" || [ "$SECONDS" -ge $((12 * WAIT_PEERS)) ] || ((others++)) ;;
            esac
        done
        if [ "$others" = 1 ] && [[ $FLAGS != *failover_in_progress* ]]; then
            log "a switchover was interrupted: ${FOLLOWED/,/:} is the primary again"
            set_primary "$FOLLOWED" NO ONE
            restored_at=$SECONDS
        fi
        delay_start 0.2 "a switchover was interrupted, and the Sentinels are about to promote another replica"
    done
}

# read_sentinels sets:
#   ANSWERING                   the number of Sentinels that answer and monitor this deployment
#   ELECTED_HOST, ELECTED_PORT  the primary with the highest config epoch
#   FLAGS                       that primary's flags and last reported role, from all Sentinels
#   INFORMED_HOSTS              this host, and the hosts whose Sentinel answers; see lacks_majority
#   LOCALLY_MONITORED           true if the Sentinel on this host has seen our server run
read_sentinels() {
    local sentinel line lines i epoch=-1 protocol='^([$*][0-9]+$|[-+][A-Z]|AUTH failed)'
    local -A entry
    ANSWERING=0 ELECTED_HOST='' ELECTED_PORT='' FLAGS='' INFORMED_HOSTS=" $ADDRESS " LOCALLY_MONITORED=false
    TARGETS=($SENTINELS)
    [ ${#TARGETS[@]} -gt 0 ] || return
    query_all SENTINEL MASTER "$PRIMARY_NAME"
    for sentinel in "${!TARGETS[@]}"; do
        lines=() entry=()
        while IFS= read -r line; do # alternating names and values; skip the RESP framing
            [[ $line =~ $protocol ]] || lines+=("$line")
        done <<<"${REPLIES[sentinel]}"
        for ((i = 0; i + 1 < ${#lines[@]}; i += 2)); do entry[${lines[i]:-none}]=${lines[i + 1]}; done
        [[ -n ${entry[ip]-} && ${entry[port]-} =~ ^[0-9]+$ && ${entry[config-epoch]-} =~ ^[0-9]+$ ]] || continue
        ((ANSWERING++))
        INFORMED_HOSTS+=" ${TARGETS[sentinel]%,*} "
        [ "${TARGETS[sentinel]%,*}" != "$ADDRESS" ] || [ -z "${entry[runid]-}" ] || LOCALLY_MONITORED=true
        FLAGS+=,${entry[flags]-},${entry[role-reported]-}
        if [ "${entry[config-epoch]}" -gt "$epoch" ]; then
            epoch=${entry[config-epoch]} ELECTED_HOST=${entry[ip]} ELECTED_PORT=${entry[port]}
        fi
    done
}

# lacks_majority: true if most Sentinel hosts are unreachable, so they might have elected another primary. A host is in
# INFORMED_HOSTS if its Sentinel answers or its server replicates from this node.
lacks_majority() {
    local sentinel count=0
    for sentinel in $SENTINELS; do
        if [[ $INFORMED_HOSTS == *" ${sentinel%,*} "* ]]; then ((count--)); else ((count++)); fi
    done
    [ "$count" -gt 0 ]
}

# wait_for_hosts WHY: delays the start because hosts are missing. Exits with 1 once the gate has run for 60 s.
wait_for_hosts() {
    echo majority >gate.waits # for hosts/facts.py
    delay_start 0.2 "$1; start the other hosts, or say which are lost for good (redkeep apply --lost HOST), $ANYWAY"
    [ "$SECONDS" -lt 60 ] || exit 1 # the gate is started again, and reads the settings that redkeep apply might have written
}

# gate_replication: waits until this former primary may start, as the primary or as a replica.
gate_replication() {
    local sentinels=($SENTINELS) answering_text
    while :; do
        read_sentinels
        answering_text="$ANSWERING of ${#sentinels[@]} Sentinels answer"
        if [ ${#sentinels[@]} -gt 0 ] && [ $((ANSWERING * 2)) -le ${#sentinels[@]} ] && may_wait_longer; then
            delay_start 0.2 "$answering_text (limit: $WAIT_PEERS s)"
            continue
        fi
        if [ "$ANSWERING" -gt 0 ] && ! is_self "$ELECTED_HOST" "$ELECTED_PORT"; then
            FOLLOWED=$ELECTED_HOST,$ELECTED_PORT
            wait_for_switchover
            # If we started as a replica that cannot reach this primary, we could be elected with our old data.
            if [ "$(field role "$(query "$FOLLOWED" INFO replication)")" != master ]; then
                wait_for_hosts "${FOLLOWED/,/:} is the primary according to the Sentinels, and does not answer; it has newer writes"
                continue
            fi
            follow "${FOLLOWED%,*}" "${FOLLOWED##*,}" "is the primary according to the Sentinels ($answering_text)"
        fi
        TARGETS=($PEERS) BAD_CERTIFICATES=''
        read_peers
        if [ ${#sentinels[@]} = 0 ] || lacks_majority; then ! password_is_refused || wait_for_password; fi
        if [ "$ANSWERING" = 0 ] && [ -n "$NEW_PRIMARY" ]; then
            follow "${NEW_PRIMARY%,*}" "${NEW_PRIMARY##*,}" "is the primary now"
        elif [ -n "$FOLLOWED_BY_PEER" ]; then
            delay_start 0.2 "${FOLLOWED_BY_PEER/,/:} has a replica, so it is the primary now, but this host cannot reach it"
        elif [[ $FLAGS == *failover_in_progress* ]]; then
            delay_start 0.1 "the Sentinels are electing a primary"
        elif [ -n "$AHEAD" ] && [ ${#sentinels[@]} -gt 0 ]; then
            delay_start 0.2 "the replica ${AHEAD/,/:} holds writes that are lost if this node starts as its primary; the Sentinels" \
                "will promote it ($answering_text); if they do not, promote it (REPLICAOF NO ONE and CONFIG REWRITE there), $ANYWAY"
        elif [ -n "$AHEAD" ]; then
            if [ -n "$SILENT" ] && may_wait_longer; then
                delay_start 0.2 "no answer from $SILENT (limit: $WAIT_PEERS s)"
                continue
            fi
            if ! echo "$AHEAD" 2>/dev/null >gate.returns; then
                rm -f gate.returns
                delay_start 10 "gate.returns cannot be written; is the disk full?"
                continue
            fi
            sync gate.returns 2>/dev/null
            follow "${AHEAD%,*}" "${AHEAD##*,}" "has writes that this node lacks. This node copies them, then is the primary again"
        elif [ -n "$NEW_PRIMARY" ]; then
            # The operator promoted that server. If this node starts as primary, Sentinels make that server
            # our replica, and its data is lost.
            delay_start 0.2 "${NEW_PRIMARY/,/:} accepts writes, which are lost if this node starts as the primary;" \
                "the Sentinels will switch to it ($answering_text); if not, check their quorum and its replica-priority, $ANYWAY"
        elif [[ $FLAGS == *_down* ]] && may_wait_longer; then
            # Sentinels finish an election even if the primary comes back. That primary then accepts writes for about 10 s.
            delay_start 0.1 "the Sentinels might be about to elect a primary (limit: $WAIT_PEERS s)"
        elif [ -n "$BAD_CERTIFICATES" ]; then
            wait_for_certificates
        elif lacks_majority && ! { $DISK_COMPLETE && $LOCALLY_MONITORED; }; then
            # The exception: only our process died, no write is missing, and the local Sentinel was running all the
            # time. A restart is then no worse than if the process had kept running.
            wait_for_hosts "most hosts do not answer, and may have elected another primary, which has newer writes"
        elif awaits_maybe_ahead; then
            delay_start 0.2 "no answer from replicas that were ahead:${MAYBE_AHEAD//,/:}"
        elif [ -n "$SILENT" ] && may_wait_longer; then
            delay_start 0.2 "no answer from $SILENT (limit: $WAIT_PEERS s)"
        else
            allow_start "no replica is ahead of this primary${SILENT:+ (no answer from $SILENT)}"
        fi
    done
}

# watch_elections: watches the Sentinels for a while, and demotes this node as soon as they report another primary.
# The gate cannot see an election that begins just as the server starts. Sentinels leave such a primary writable for
# about ten seconds (measured), and those writes are lost.
watch_elections() {
    local own_id
    while [ "$SECONDS" -lt $((WAIT_PEERS * 3)) ]; do
        read_sentinels
        if [ "$ANSWERING" -gt 0 ] && ! is_self "$ELECTED_HOST" "$ELECTED_PORT"; then
            # `redkeep apply` might just have given this server a new address. It must not become its own replica.
            own_id=$(field run_id "$(query "127.0.0.1,$PORT" INFO server)")
            [[ -z $own_id || $(query "$ELECTED_HOST,$ELECTED_PORT" INFO server) != *"run_id:$own_id"* ]] || return
            log "$ELECTED_HOST:$ELECTED_PORT was elected during our start: following it"
            set_primary "127.0.0.1,$PORT" "$ELECTED_HOST" "$ELECTED_PORT"
            return
        fi
        sleep_for 0.1
    done
}

# take_back: a primary copies the newer writes of its replica (gate.returns) and then takes its role back, since
# applications use its address. At most one server accepts writes, even if either one restarts at any point:
# 1. This node has started as a replica. The other server is fenced, and stays fenced if it restarts.
# 2. The other server becomes the primary, and this node copies its data.
# 3. The other server is fenced again.
# 4. When this node has every byte, it becomes the primary, and the other server its replica.
# tests/unit/planning/test_role_change_model.py checks this.
take_back() {
    local me=127.0.0.1,$PORT other own_info other_info fenced=''
    exec 4<gate.returns
    flock 4 # a take_back from before the last restart might still run
    while [ -e gate.returns ]; do
        read_replicas
        own_info=$(query "$me" INFO)
        case $(field role "$own_info") in
            master) become_primary && return ;; # become_primary was interrupted, or redkeep apply was faster
            slave) ;;
            *) is_silent "$own_info" || [ "$SECONDS" -lt 10 ] || return ;; # the server stopped; resume after its next start
        esac
        case $(field role "$own_info"),$(field role "$other_info"),$(field master_host "$other_info"),$(field master_port "$other_info") in
            slave,master,*)
                if [ "$(field master_link_status "$own_info")" = up ]; then
                    fenced=$SECONDS
                    query "$other" REPLICAOF 127.0.0.1 1 >/dev/null
                    continue
                fi
                ;;
            slave,slave,127.0.0.1,1)
                if has_all_writes "$own_info" "$other_info"; then
                    become_primary
                elif [ "$other" != "$FURTHEST" ]; then # the other server has restarted with an older copy
                    echo "$FURTHEST" >gate.returns
                    set_primary "$me" "${FURTHEST%,*}" "${FURTHEST##*,}"
                elif [ -z "$fenced" ] || [ $((SECONDS - fenced)) -gt 3 ]; then
                    fenced=
                    query "$other" REPLICAOF NO ONE >/dev/null
                fi
                ;;
            slave,slave,*) [ "$(field master_link_status "$other_info")" = up ] || set_primary "$other" 127.0.0.1 1 ;;
        esac
        sleep_for 0.1
    done
}

# read_replicas: sets `other` and `other_info` (the server that we copy from, and its INFO), and FURTHEST (the peer with
# the highest offset). If a third server is already the primary, makes this node its replica permanently and exits.
read_replicas() {
    local i offset best
    other=$(<gate.returns) other_info='' FURTHEST=$other
    TARGETS=($PEERS)
    query_all INFO
    for i in "${!TARGETS[@]}"; do [ "${TARGETS[i]}" != "$other" ] || other_info=${REPLIES[i]}; done
    best=$(field slave_repl_offset "$other_info")
    # An append-only file has every write, but not the offset, which is 1 after a restart.
    if [ "${best:-0}" -le 1 ] && { has_keys "$other_info" || [ "$(field loading "$other_info")" = 1 ]; }; then best=$((2 ** 62)); fi
    for i in "${!TARGETS[@]}"; do
        [ "${TARGETS[i]}" != "$other" ] || continue
        if [ "$(field role "${REPLIES[i]}")" = master ]; then
            set_primary "$me" "${TARGETS[i]%,*}" "${TARGETS[i]##*,}"
            rm -f gate.returns
            exit
        fi
        offset=$(field slave_repl_offset "${REPLIES[i]}")
        if [ "${offset:-0}" -gt "${best:-0}" ]; then best=$offset FURTHEST=${TARGETS[i]}; fi
    done
}

# become_primary: makes this node the primary again. If this is interrupted, the next start completes it.
become_primary() {
    local i
    query "$me" CLIENT PAUSE 1000 WRITE >/dev/null # until the new roles are in the files
    set_primary "$me" NO ONE
    for i in "${!TARGETS[@]}"; do
        [ "$(field role "${REPLIES[i]}")" != slave ] || set_primary "${TARGETS[i]}" "$ADDRESS" "$PORT"
    done
    rm -f gate.returns
    query "$me" CLIENT UNPAUSE >/dev/null
    log "this node has the newer writes, and is the primary again"
}

# set_primary HOST,PORT PRIMARY_HOST PRIMARY_PORT: runs REPLICAOF on that server, and saves its role.
set_primary() {
    query "$1" REPLICAOF "$2" "$3" >/dev/null
    query "$1" CONFIG REWRITE >/dev/null
}

# has_all_writes OWN_INFO OTHER_INFO: true if the two INFO replies show that we have every write of the other server.
# If the replication IDs are equal, our offset must be at least as high. (It is higher if the other server restarted
# with an older snapshot.) If they differ, the other server has restarted and sends nothing more. Then it is enough
# that we have synced once since our start.
has_all_writes() {
    local down
    if [ "$(field master_replid "$1")" = "$(field master_replid "$2")" ]; then
        [ "$(field loading "$1")" = 0 ] && [ "$(field master_repl_offset "$1")" -ge "$(field master_repl_offset "$2")" ]
        return
    fi
    down=$(field master_link_down_since_seconds "$1")
    # A link that was never up shows as -1, or as the time since 1970 (Redis 6.0).
    [ "$(field master_link_status "$1")" = up ] || [[ $down =~ ^[0-9]{1,9}$ ]]
}

# abort_stuck_failover: aborts a switchover (FAILOVER TO) whose candidate has died.
# The timeout of FAILOVER TO stops applying once the old primary has become a replica. If the candidate dies at that
# moment, no server accepts writes until the failover is aborted. Redkeep (run/steps/switchover.py) might have
# exited by then, so this host aborts it: at once if the candidate refuses connections, otherwise after 30 s.
abort_stuck_failover() {
    local info since=0
    sleep_for 5
    while [ "$SECONDS" -lt 600 ]; do
        info=$(query "127.0.0.1,$PORT" INFO replication)
        if is_silent "$info"; then
            since=$SECONDS # this server is slow itself
        else
            [ "$(field master_failover_state "$info")" = failover-in-progress ] || return
            info=$(query "$(field master_host "$info"),$(field master_port "$info")" PING)
            if [ $((SECONDS - since)) -ge 30 ] || [[ $info == *"Connection refused"* ]]; then
                query "127.0.0.1,$PORT" FAILOVER ABORT >/dev/null
            fi
        fi
        sleep_for 1
    done
}

# fence_others: the operator promoted this server because the former primary was unreachable. That server might still
# run, and would accept writes again when the network recovers. So fence it as soon as it answers.
# It keeps its data until redkeep apply attaches it to this node, which ends the fence. gate.fences
# lists the unreachable servers, so that later starts of this node also treat their data as older.
fence_others() {
    local i left=1 unreachable='' own_info
    if [ ! -e gate.fences ]; then
        TARGETS=($PEERS)
        query_all INFO replication
        for i in "${!TARGETS[@]}"; do [ "$(field role "${REPLIES[i]}")" = slave ] || unreachable+=" ${TARGETS[i]}"; done
        [ -n "$unreachable" ] || return
        echo "$unreachable" >gate.fences
    fi
    while [ "$left" -gt 0 ]; do
        TARGETS=($(<gate.fences)) left=0
        query_all INFO replication
        # Check our own role last: in a switchover, this node becomes a replica before another becomes the primary.
        own_info=$(query "127.0.0.1,$PORT" INFO replication)
        case $(field role "$own_info") in
            master) touch -c gate.fences ;; # for read_peers: when this node was last the primary
            slave) rm -f gate.fences && return ;;
            *) is_silent "$own_info" || [ "$SECONDS" -lt 10 ] || return ;; # the server stopped; resume after its next start
        esac
        for i in "${!TARGETS[@]}"; do
            replicates_from_self "${REPLIES[i]}" && continue
            ((left++))
            [ "$(field role "${REPLIES[i]}"),$(field role "$own_info")" != master,master ] || set_primary "${TARGETS[i]}" 127.0.0.1 1
        done
        sleep_for 1
    done
    rm -f gate.fences # from now on, any of those servers may become the primary
}
is_fenced() { [ -e gate.fences ] && [[ " $(<gate.fences) " == *" $1 "* ]]; }

# ---------------------------------------------------------------- Cluster

# read_own_node: sets MY_ID, MY_EPOCH, MY_SLOT (one of our slots) and REPLICA_IDS (our replicas) from nodes.conf. Fails
# unless this node is a primary with slots. For up to a second after a promotion (measured), the file lists the old
# primary as a primary without slots. Such a node counts as our replica, too.
read_own_node() {
    local line
    MY_ID='' REPLICA_IDS=''
    while read -r -a line; do
        if [[ ${line[2]-} == *myself,master* ]] && has_slots "${line[@]}"; then
            MY_ID=${line[0]} MY_EPOCH=${line[6]} MY_SLOT=${line[8]%-*}
        fi
    done <nodes.conf
    [ -n "$MY_ID" ] || return 1
    while read -r -a line; do ! may_be_replica_of "$MY_ID" "${line[@]}" || REPLICA_IDS+=" ${line[0]}"; done <nodes.conf
}

# read_view ADDRESS TEXT: parses one peer's reply to CLUSTER NODES, and updates the variables that read_cluster lists.
read_view() {
    local -a line
    local flags owner_epoch=-1 my_slots=0 size=0 slot myself=''
    while read -r -a line; do
        [ ${#line[@]} -ge 8 ] && [ ${#line[0]} -eq 40 ] || continue
        flags=,${line[2]},
        if [[ $flags == *,master,* ]] && has_slots "${line[@]}"; then
            ((size++))
            [ "${line[0]}" != "$MY_ID" ] || my_slots=1
            for slot in "${line[@]:8}"; do
                [[ $slot == \[* ]] && continue
                [ "${slot%-*}" -le "$MY_SLOT" ] && [ "$MY_SLOT" -le "${slot#*-}" ] && owner_epoch=${line[6]}
            done
        fi
        [[ $flags != *,myself,* ]] || myself=${line[*]}
    done <<<"$2"
    [ -n "$myself" ] || return
    read -r -a line <<<"$myself"
    ANSWERING_IDS+=" ${line[0]}"
    ((size <= PRIMARIES)) || PRIMARIES=$size
    if [[ ${line[2]} == *master* ]]; then
        ! has_slots "${line[@]}" || ((VOTERS++))
    elif [ "${line[3]}" = "$MY_ID" ]; then
        if [[ ${line[2]} == *nofailover* ]]; then NO_FAILOVER+=("$1"); else REPLICAS+=("$1"); fi
    fi
    # Only a higher epoch can take our slots. A view that gives them to a lower epoch is outdated.
    if [ $my_slots = 0 ] && [ "$owner_epoch" -gt "$MY_EPOCH" ]; then REPLACED=true; fi
}

# read_cluster sets:
#   REPLACED               true if another primary has our slots
#   ANSWERING_IDS          the IDs of the peers that answer
#   PRIMARIES, VOTERS      the number of primaries with slots, and of those that answer
#   REPLICAS, NO_FAILOVER  our replicas that may be promoted, and those that must not
#   MISSING                true if one of our replicas might be running but does not answer, or no peer answers
read_cluster() {
    local i id any_silent=false
    REPLACED=false MISSING=false BAD_CERTIFICATES='' ANSWERING_IDS='' PRIMARIES=0 VOTERS=0 REPLICAS=() NO_FAILOVER=()
    TARGETS=($PEERS)
    query_all CLUSTER NODES
    ! password_is_refused || wait_for_password
    for i in "${!TARGETS[@]}"; do
        ! is_silent "${REPLIES[i]}" || any_silent=true
        note_bad_certificate "${TARGETS[i]}" "${REPLIES[i]}"
        read_view "${TARGETS[i]}" "${REPLIES[i]}"
    done
    for id in $REPLICA_IDS; do [[ " $ANSWERING_IDS " == *" $id "* ]] || MISSING=$any_silent; done
    [ -n "$ANSWERING_IDS" ] || MISSING=true
}

# The voter is a temporary server with this node's ID, without data and closed to clients. It is needed if the running
# primaries are not a majority: the stopped primaries would otherwise wait for each other's votes forever. No replica
# can copy the voter's empty data set, since only the gates can log in to it.
VOTER_PID=0
start_voter() {
    [ "$VOTER_PID" != 0 ] && kill -0 "$VOTER_PID" 2>/dev/null && return
    local hash=nopass
    [ -z "$GATE_PASSWORD" ] || { hash=$(printf '%s' "$GATE_PASSWORD" | sha256sum) && hash="#${hash%% *}"; }
    {
        [ -z "$GATE_USER" ] || echo "user default off"
        echo "user ${GATE_USER:-default} on $hash resetkeys -@all +ping +info +cluster|nodes"
    } >voter.acl
    cat >voter.conf <<CONF
include "${PWD%/data}/conf/managed.conf"
dir "$PWD"
logfile "$PWD/voter.log"
aclfile "$PWD/voter.acl"
dbfilename voter.rdb
save ""
appendonly no
daemonize no
supervised no
CONF
    env -u NOTIFY_SOCKET "$SERVER" "$PWD/voter.conf" </dev/null >>voter.log 2>&1 &
    VOTER_PID=$!
    echo "$VOTER_PID" >voter.pid
    ROUNDS_TO_WAIT=8
}

stop_voter() {
    [ "$VOTER_PID" != 0 ] || return
    kill -KILL "$VOTER_PID" 2>/dev/null
    wait "$VOTER_PID" 2>/dev/null # the voter holds a lock on nodes.conf until it has exited
    VOTER_PID=0
    rm -f voter.pid voter.acl voter.conf voter.rdb
}

# A gate that was killed might have left its voter running, which would hold our port.
stop_old_voter() {
    [ -e voter.pid ] || return
    local pid
    pid=$(<voter.pid)
    if [ "/proc/$pid/cwd" -ef . ]; then
        kill -KILL "$pid" 2>/dev/null
        while kill -0 "$pid" 2>/dev/null; do sleep 0.05; done
    fi
    rm -f voter.pid voter.acl voter.conf voter.rdb
}

LAST_FORCE=-10
ROUNDS_TO_WAIT=0
# request_election: asks the replica AHEAD to start an election, as soon as enough primaries can vote.
request_election() {
    local needed=$((PRIMARIES / 2 + 1)) votes=$VOTERS pause=0.05 ms
    local why="the replica ${AHEAD/,/:} holds writes that this node lacks; its election needs $needed of $PRIMARIES primaries"
    if [ "$votes" -lt $needed ]; then
        start_voter
        ((votes++))
    fi
    if [ "$votes" -lt $needed ]; then
        ROUNDS_TO_WAIT=8 pause=0.5
    elif [ $ROUNDS_TO_WAIT != 0 ]; then
        # A replica that asks too early gets too few votes, and retries only after four node timeouts. So give new
        # voters time to connect.
        ((ROUNDS_TO_WAIT--))
        pause=0.2
    elif [ $((SECONDS - LAST_FORCE)) -ge 5 ]; then # the server abandons a failover after 5 s (CLUSTER_MF_TIMEOUT)
        # Simultaneous elections compete for the votes of one epoch, so each shard uses a different delay.
        if [ $((VOTERS + 1)) -lt "$PRIMARIES" ] || [ "$VOTER_PID" != 0 ]; then
            ms=$((MY_SLOT * 1500 / 16384))
            sleep_for "$((ms / 1000)).$(printf %03d $((ms % 1000)))"
        fi
        LAST_FORCE=$SECONDS
        query "$AHEAD" CLUSTER FAILOVER FORCE >/dev/null
    fi
    delay_start $pause "$why, $votes answer, $ANYWAY"
}

# clear_slot_marks: removes the migrating and importing marks from nodes.conf. A former primary that completes a slot
# move takes a new config epoch (on SETSLOT NODE; in Valkey also when the source releases the slot). That epoch
# is higher than the promoted replica's, so this node would take the shard back with its old data.
SLOT_MARKS=' \[[0-9]+-[<>]-[0-9a-f]+\]'
has_slot_marks() { grep -Eq "$SLOT_MARKS" nodes.conf; }
clear_slot_marks() {
    has_slot_marks || return 0
    cp -p nodes.conf nodes.conf.new && sed -E "s/$SLOT_MARKS//g" nodes.conf >nodes.conf.new && sync nodes.conf.new &&
        mv -f nodes.conf.new nodes.conf && log "removed the marks of unfinished slot moves from nodes.conf"
}

# gate_cluster: waits until this node may start. If a replica is ahead, that replica must be promoted first.
gate_cluster() {
    read_own_node || allow_start "not a primary with slots"
    [ -n "$REPLICA_IDS" ] || allow_start "this primary has no replica"
    if $DISK_COMPLETE; then
        if has_slot_marks; then
            read_cluster
            ! $REPLACED || clear_slot_marks
        fi
        allow_start "the append-only file holds every write"
    fi
    while :; do
        read_cluster
        if $REPLACED; then
            stop_voter
            clear_slot_marks
            allow_start "another primary has these slots now"
        fi
        TARGETS=("${REPLICAS[@]}")
        read_peers
        if [ -n "$AHEAD" ]; then
            request_election
            continue
        fi
        # The replica answered a moment ago. Either it was promoted since, or its host is overloaded.
        [ -z "$NEW_PRIMARY" ] || { sleep_for 0.05 && continue; }
        [ -z "$SILENT" ] || mark_maybe_ahead "$SILENT"
        TARGETS=("${NO_FAILOVER[@]}")
        read_peers
        if [ -n "$AHEAD" ]; then
            delay_start 1 "the replica ${AHEAD/,/:} holds writes that this node lacks, and its" \
                "cluster-replica-no-failover prevents its promotion; set that to no, $ANYWAY"
        elif $MISSING && [ -n "$BAD_CERTIFICATES" ]; then
            wait_for_certificates
        elif awaits_maybe_ahead; then
            delay_start 0.2 "no answer from replicas that might be ahead:${MAYBE_AHEAD//,/:}"
        elif $MISSING && may_wait_longer; then
            delay_start 0.2 "peers do not answer (limit: $WAIT_PEERS s)"
        else
            allow_start "no replica is ahead of this primary"
        fi
    done
}

# ---------------------------------------------------------------- main

OPTION=
[[ ${1-} != --* ]] || { OPTION=$1 && shift; }
NODE=${1:?usage: gate [--after | --failover | --fence] NODE_FOLDER}
[[ ${NODE##*/} != sentinel-* ]] || exit 0
NODE=$(cd "$NODE" && pwd) || exit 1

load_settings $OPTION

cd "$NODE/data" || exit 1
umask 077
trap 'stop_voter' EXIT
trap 'log "asked to stop"; exit 143' TERM INT HUP
BOOT=$(</proc/sys/kernel/random/boot_id)

case $OPTION in
    --after)
        [ "$MODE" != sentinel ] || is_replica || watch_elections
        [ ! -e gate.returns ] || take_back
        [ ! -e gate.fences ] || fence_others
        ;;
    --failover) abort_stuck_failover ;;
    --fence) rm -f gate.fences && fence_others ;;
esac
[ -z "$OPTION" ] || exit 0

ANYWAY="or, to give up those writes: touch $PWD/start-anyway"
stop_old_voter

if [ "$MODE" = cluster ]; then
    [ -s nodes.conf ] || allow_start "the first start"
else
    [ -e gate.boot ] || [ -e dump.rdb ] || [ -e appendonlydir ] || [ -e appendonly.aof ] || allow_start "the first start"
    if is_replica; then
        PRIMARY=$FOLLOWED
        # Remove replica-serve-stale-data from node.conf if take_back left it there.
        [ -e gate.returns ] || ! grep -q ^replica-serve-stale-data node.conf || write_role "${FOLLOWED%,*}" "${FOLLOWED##*,}"
        [ "$MODE" != sentinel ] || wait_for_switchover
        [ "$PRIMARY" = "$FOLLOWED" ] || follow "${FOLLOWED%,*}" "${FOLLOWED##*,}" "is the primary according to the Sentinels"
        [ "$MODE" = standalone ] && was_promoted && [ ! -e gate.returns ] || allow_start "a replica"
        log "${FOLLOWED/,/:} replicates from this node, so this node is the primary"
        write_role
    fi
fi
[ -n "$PEERS" ] || allow_start "no peers"
read_disk
if [ "$MODE" = cluster ]; then gate_cluster; else gate_replication; fi
