#!/usr/bin/env bash
# gate N: may the server of node folder N start as it stands? Runs before it, and ends with 0 when it may.
# gate --after N: beside a server that was just started, without Cluster; see watch_elections and take_back.
# gate --failover N: beside a planned change of the primary without Sentinels; see end_failover.
# gate --fence N: beside a server that the operator made the primary without Sentinels; see fence_others.
#
# A primary that crashed and comes back with an older copy (a snapshot, an append-only file that lost its end in a
# power cut, nothing at all) makes its replicas copy that, and erases writes that they had confirmed. So a former
# primary asks its peers first. Replicas, Sentinels and first starts pass at once.
#
# The gate never elects. In Cluster it asks the best replica for the engine's own voted failover (FAILOVER FORCE, which
# the majority votes on; never TAKEOVER). With Sentinel it waits for their election and follows it. In plain replication
# the node first gets the newer writes back from its replica, and then is the primary again.
#
# Needs bash >= 4.4, coreutils, grep and sed. Settings are in N/conf/gate.env; the gate's own state in N/data/gate.boot.
# `touch N/data/start-anyway` lets a held node start, once, whatever is lost by that.
set -u
export LC_ALL=C # lengths in bytes; messages in English

#include talk.sh

# ---------------------------------------------------------------- what our own disk holds

# aux NAME LENGTH: a field at the head of dump.rdb, whose first bytes are in RDB_HEAD as hexadecimal digits. The name
# is stored behind its length; the value is an integer of 1, 2 or 4 bytes (c0, c1, c2) or a string behind its length.
aux() {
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

# Sets EMPTY (the server will start without data), CERTAIN (not one write can be missing, unless the host was restored from
# a copy of later than ENDED), NEWEST (when our newest data were written) and, from a snapshot, DISK_REPLID and DISK_OFFSET
# (where in the history of writes it stands).
read_disk() {
    local boot='' had='' log_size=0 file aof=()
    EMPTY=true CERTAIN=false ENDED='' NEWEST=0 DISK_REPLID='' DISK_OFFSET=0
    [ ! -e gate.boot ] || read -r boot had log_size <gate.boot
    if [[ $PERSISTENCE == *aof* ]]; then # then the server reads nothing else, not even a newer dump.rdb
        for file in appendonlydir/*.aof appendonlydir/*.manifest appendonly.aof; do [ ! -e "$file" ] || aof+=("$file"); done
        [ ${#aof[@]} -gt 0 ] && ! is_unfinished || return
        EMPTY=false
        for file in "${aof[@]}"; do NEWEST=$(larger "$NEWEST" "$(stat -c %Y "$file")"); done
        # A write is in the page cache before its reply is sent, so a killed process loses none; a host that went down
        # may lose what was not synced. `had`: the file was in use at the last start, and is no leftover from earlier.
        if [[ $had == *aof* ]] && { [ "$boot" = "$BOOT" ] || [ "$APPENDFSYNC" = always ] || ended_well "$log_size"; }; then
            CERTAIN=true
            [ "$boot" = "$BOOT" ] || ENDED=$(larger "$NEWEST" "$(stat -c %Y server.log 2>/dev/null || echo 0)")
        fi
    elif [ -s dump.rdb ]; then
        EMPTY=false
        RDB_HEAD=$(head -c 512 dump.rdb | od -An -v -tx1 | tr -d ' \n')
        NEWEST=$(aux ctime)
        DISK_REPLID=$(aux repl-id)
        DISK_OFFSET=$(aux repl-offset)
        : "${NEWEST:=0}" "${DISK_OFFSET:=0}"
    fi
}

# A replica begins its append-only file anew after each full copy (Redis, and Valkey before 9). If it dies before that file
# is whole, the next start reads the one from before the copy: old data, or none. The file for new writes then still has
# its temporary name. Redis 6 has one file for all; there the copy is newer than it.
is_unfinished() {
    local file
    for file in appendonlydir/temp-*.incr; do [ ! "$file" -nt gate.boot ] || return 0; done
    [ appendonly.aof -ot dump.rdb ] && [ -e appendonly.aof ] || return 1
    for file in temp-rewriteaof-*.aof; do [ ! "$file" -nt gate.boot ] || return 0; done
    return 1
}

# With `appendonly yes`, a server that has only a dump.rdb starts empty: `persistence` was changed, and the server went down
# before its first append-only file was whole. All versions read a file of that name, also if it is a snapshot.
keep_snapshot() {
    [[ $PERSISTENCE == *aof* ]] && [ -s dump.rdb ] && [ ! -e appendonly.aof ] || return
    ! compgen -G 'appendonlydir/*.manifest' >/dev/null || return
    rm -f appendonlydir/temp-* temp-rewriteaof-*
    mv dump.rdb appendonly.aof
}

larger() { [ "$1" -gt "$2" ] && echo "$1" || echo "$2"; }

# ended_well SIZE: the server's log has grown since it had SIZE bytes, and ends with the words of an orderly shutdown,
# which come after the append-only file was synced (all versions of Redis and Valkey).
ended_well() {
    [ -e server.log ] && [ "$(stat -c %s server.log)" -gt "$1" ] && [[ $(tail -n 1 server.log) == *"ready to exit, bye bye"* ]]
}

# ---------------------------------------------------------------- what a peer holds

has_keys() { [[ $1 == *$'\n'db[0-9]*:keys=[1-9]* ]]; }

# Replicas that were found ahead, or that answer but do not tell. One that then falls silent or is itself restarted is
# not forgotten: it is waited for, six times as long as for a peer of which we know nothing.
DOUBTED='' LAST_DOUBT=0
doubt() {
    LAST_DOUBT=$SECONDS
    doubted "$1" || DOUBTED+=" $1 "
}
doubted() { [[ $DOUBTED == *" $1 "* ]]; }
in_doubt() { [ -n "$DOUBTED" ] && [ $((SECONDS - LAST_DOUBT)) -lt $((6 * WAIT_PEERS)) ]; }

# is_ahead ADDRESS INFO: this replica holds, or may hold, writes that our disk lacks.
is_ahead() {
    local who=$1 down now
    shift
    [ "$(field role "$1")" = slave ] || return 1
    if $EMPTY; then
        has_keys "$1" || [ "$(field loading "$1")" = 1 ]
        return
    fi
    down=$(field master_link_down_since_seconds "$1")
    [ "$(field master_link_status "$1")" != up ] || down=0
    [[ $down =~ ^[0-9]{1,10}$ ]] || down=-1 # bash would run commands that stand in a number
    printf -v now '%(%s)T' -1
    if $CERTAIN; then
        # It had a link to us long after our disk's last change: the host was restored from an older copy of its disk. (After a
        # power cut a replica notices after repl-timeout, 60 s.)
        [ -n "$ENDED" ] && [ "$down" -ge 0 ] && [ "$down" -lt 1000000000 ] && [ $((now - down)) -gt $((ENDED + 120)) ]
        return
    fi
    if [ "$(field loading "$1")" = 1 ]; then
        doubted "$who"
        return
    fi
    if [ -n "$DISK_REPLID" ] && [ "$(field master_replid "$1")" = "$DISK_REPLID" ]; then
        [ "$(field slave_repl_offset "$1")" -gt "$DISK_OFFSET" ] # the same history: the offset tells exactly
        return
    fi
    # Without a link since its own start it came up together with us, and its copy is no newer than a snapshot either:
    # -1, or since 1970 (Redis 6.0).
    if [ "$down" -lt 0 ] || [ "$down" -ge 1000000000 ]; then
        doubted "$who" || return 1
        down=0
    fi
    # Otherwise by time: a replica that lost its link before our newest data were written is behind us, and promoting
    # it would be the loss. A clock that stands before our newest data tells nothing.
    [ "$now" -lt "$NEWEST" ] || [ "$NEWEST" -le $((now - down + 2)) ]
}

# silent ANSWER: it told us nothing, be it for want of an answer or of our rights. A refused connection is not silence:
# that process is down, and will have had no link since its start.
silent() { [[ $1 != *"Connection refused"* && $1 != *$'\n'role:* && $1 != *[\ ,]myself,* && $1 != *LOADING* ]]; }

# distrust ADDRESS ANSWER: adds a peer whose certificate is not accepted to DISTRUSTED. It is alive, and may hold newer
# writes. --insecure would get its answer, but also send our password to whoever stands in between. So we wait: clients
# refuse such a certificate as well, and little is lost by being down.
distrust() { [[ $2 != *"certificate verify failed"* ]] || DISTRUSTED+="${DISTRUSTED:+, }${1/,/:}"; }
hold_for_certificates() {
    hold 1 "the certificate of $DISTRUSTED is not accepted, and it may hold newer writes; has the certificate ended, or is" \
        "this host's clock wrong? redkeep apply renews certificates, $ANYWAY"
}

# is_refused: by ANSWERS, more servers refuse our password than accept it. It was changed while this host was away, and so
# was perhaps the primary.
is_refused() {
    local answer count=0
    for answer in "${ANSWERS[@]}"; do
        case $answer in
            *"WRONGPASS "*) ((count++)) ;;
            *$'\n'role:* | *[\ ,]myself,*) ((count--)) ;;
        esac
    done
    [ "$count" -gt 0 ]
}
hold_for_password() {
    LAST_LINE=-10 # said at each start, whatever was waited for before
    hold 10 "the other servers refuse this node's password, which was changed while this host was away: clients would write" \
        "to a former primary. redkeep apply repairs the node, or removes it if the deployment has another host now, $ANYWAY"
    exit 1 # the gate is started again, and reads the password that redkeep apply may have written meanwhile
}

# ---------------------------------------------------------------- deciding

say() { echo "gate: $*" >&2; }

# The server may start. Remembers under which boot, with which persistence and how long its log was.
go() {
    say "$*; starting"
    rm -f gate.waits
    stop_voter
    keep_snapshot
    remember
    exit 0
}

remember() {
    local size=0 state
    [ ! -e server.log ] || size=$(stat -c %s server.log)
    state="$BOOT $PERSISTENCE $size"
    # its time is that of the last start
    [ -e gate.boot ] && [ "$(<gate.boot)" = "$state" ] && touch gate.boot && return
    echo "$state" >gate.boot
    # Synced, since a node that looks as if it never started passes.
    sync gate.boot 2>/dev/null
}

# follow HOST PORT WHY: starts as a replica of that one.
follow() {
    write_role "$1" "$2"
    go "$1:$2 $3: following it"
}

# write_role [HOST PORT]: the primary of this server from its start on. Until a primary has its newer writes back
# (gate.returns), applications must not read the old ones. node.conf is replaced whole or not at all: with an empty one, on a
# full disk, this node would start as a primary with its old data.
write_role() {
    local line text=
    while IFS= read -r line || [ -n "$line" ]; do
        [[ ${line,,} =~ ^[[:space:]]*(replicaof|slaveof|replica-serve-stale-data)[[:space:]] ]] || text+=$line$'\n'
    done <node.conf
    [ $# = 0 ] || text+="replicaof $1 $2"$'\n'
    [ ! -e gate.returns ] || text+="replica-serve-stale-data no"$'\n'
    if ! { printf '%s' "$text" >node.conf.gate && chmod --reference=node.conf node.conf.gate; } 2>/dev/null; then
        rm -f node.conf.gate
        hold 10 "node.conf cannot be written; is the disk full?"
        exit 1 # the gate is started again
    fi
    sync node.conf.gate 2>/dev/null
    mv -f node.conf.gate node.conf
}

nap() {
    sleep "$1" &
    wait $! # unlike a foreground command, this ends at once for a signal
}

LAST_LINE=-10
# hold SECONDS WHY...: waits, and says why, at most once in 10 s.
hold() {
    local seconds=$1
    shift
    if [ $((SECONDS - LAST_LINE)) -ge 10 ]; then
        LAST_LINE=$SECONDS
        say "waiting: $*"
    fi
    nap "$seconds"
    if [ -e start-anyway ]; then
        rm -f start-anyway
        go "the operator asked for it (start-anyway), although: $*"
    fi
}

in_time() { [ "$SECONDS" -lt "$WAIT_PEERS" ]; }

# look_at_peers: INFO of all of TARGETS. Sets AHEAD (the replica that is furthest ahead, or empty), AHEAD_OFFSET,
# NEW_PRIMARY (a peer that is a primary in use), FOLLOWED_BY_PEER (one that only a replica of it can reach) and SILENT (peers
# that gave no answer, with the reason). Adds to CURRENT.
look_at_peers() {
    local i info offset
    AHEAD='' AHEAD_OFFSET=-1 NEW_PRIMARY='' FOLLOWED_BY_PEER='' SILENT=''
    [ ${#TARGETS[@]} -gt 0 ] || return
    ask_all INFO
    for i in "${!TARGETS[@]}"; do
        info=${ANSWERS[i]}
        if is_self "$(field master_host "$info")" "$(field master_port "$info")"; then
            CURRENT+=" ${TARGETS[i]%,*} "
        elif is_fenced "${TARGETS[i]}"; then
            [ "$(field role "$info")" = master ] || continue
            # While this node was away for long, the operator may have gone on with that one.
            while [ -e gate.fences ] && [ "$(field connected_slaves "$info")" != 0 ] &&
                [ $(($(date +%s) - $(stat -c %Y gate.fences))) -gt 600 ]; do
                hold 0.2 "${TARGETS[i]/,/:} accepts writes and has replicas, and this node has writes of its own. To go on with that" \
                    "one: rm $PWD/gate.fences, $ANYWAY"
            done
            [ ! -e gate.fences ] || become "${TARGETS[i]}" 127.0.0.1 1
            continue
        fi
        if silent "$info"; then
            distrust "${TARGETS[i]}" "$info"
            SILENT+="${SILENT:+, }${TARGETS[i]/,/:} (${info%%$'\n'*})"
        elif [ "$(field role "$info")" = master ]; then
            # A node that was just added is a primary too, but it is empty and has no replica.
            if has_keys "$info" || [ "$(field connected_slaves "$info")" != 0 ]; then NEW_PRIMARY=${TARGETS[i]}; fi
        elif [ "$MODE,$(field master_link_status "$info")" = standalone,up ] &&
            ! is_self "$(field master_host "$info")" "$(field master_port "$info")"; then
            FOLLOWED_BY_PEER=$(field master_host "$info"),$(field master_port "$info")
        elif is_ahead "${TARGETS[i]}" "$info"; then
            doubt "${TARGETS[i]}"
            offset=$(field slave_repl_offset "$info")
            if [ "${offset:-0}" -gt "$AHEAD_OFFSET" ]; then AHEAD=${TARGETS[i]} AHEAD_OFFSET=$offset; fi
        fi
    done
    [ -n "$FOLLOWED_BY_PEER" ] || return
    case $(field role "$(ask "$FOLLOWED_BY_PEER" INFO replication)") in
        master) NEW_PRIMARY=$FOLLOWED_BY_PEER ;;
        slave) FOLLOWED_BY_PEER='' ;;
    esac
}

# ---------------------------------------------------------------- replication, plain or with Sentinels

# is_replica: by node.conf; sets FOLLOWED to the address of its primary.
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

# was_promoted: the server that we follow by node.conf is a replica of ours. A planned change of the primary (FAILOVER TO)
# was interrupted after our promotion, before that was written down.
#
# If the engine is still at it, we died before we were promoted. It would promote us now, by the replication ID alone, which
# an old snapshot has as well, and the other server would copy that. So we end the failover before we start.
was_promoted() {
    local info
    while :; do
        info=$(ask "$FOLLOWED" INFO replication)
        [ "$(field role "$info")" = slave ] && is_self "$(field master_host "$info")" "$(field master_port "$info")" || return
        case $(field master_failover_state "$info") in
            no-failover) return ;;
            failover-in-progress) ask "$FOLLOWED" FAILOVER ABORT >/dev/null ;;
            *) return 1 ;;
        esac
        hold 0.1 "${FOLLOWED/,/:} was about to make this node the primary; FAILOVER ABORT there ends that"
    done
}

# wait_for_switchover: in a switchover with Sentinels the primary first becomes a replica, of 127.0.0.1:1 and then of the
# candidate (leave.sh and run/steps/sentinelswitchover.py). If we died in between, what our disk holds may be old, and with our
# promotion all newer writes would be lost. So we wait until the Sentinels name the new primary, and follow that. If no other
# replica is left, the former primary has every write, and goes on. tests/unit/planning/test_role_change_model.py checks this.
wait_for_switchover() {
    local info i others again=''
    while :; do
        info=$(ask "$FOLLOWED" INFO replication)
        case $(field role "$info") in
            slave) ;;
            master)
                # Sentinels that still see it as a replica would promote us beside it. They look every ten seconds.
                [ -n "$again" ] && [ $((SECONDS - again)) -lt 30 ] && look_at_sentinels && [[ $FLAGS == *slave* ]] || return
                hold 0.2 "the Sentinels do not know yet that ${FOLLOWED/,/:} is the primary again"
                continue
                ;;
            *)
                # It is down, and the Sentinels may have chosen us just before we died.
                look_at_sentinels
                [[ $FLAGS == *failover_in_progress* ]] || return
                hold 0.2 "the Sentinels are promoting a replica"
                continue
                ;;
        esac
        look_at_sentinels
        if [ "$HEARD" -gt 0 ] && [ "${SAID_HOST,,},$SAID_PORT" != "$FOLLOWED" ] && ! is_self "$SAID_HOST" "$SAID_PORT"; then
            FOLLOWED=$SAID_HOST,$SAID_PORT
            continue
        fi
        TARGETS=($PEERS) others=0
        ask_all INFO replication
        for i in "${!TARGETS[@]}"; do
            case $(field role "${ANSWERS[i]}") in
                ?*) ((others++)) ;;
                *) ! silent "${ANSWERS[i]}" || [ "$SECONDS" -ge $((12 * WAIT_PEERS)) ] || ((others++)) ;;
            esac
        done
        if [ "$others" = 1 ] && [[ $FLAGS != *failover_in_progress* ]]; then
            say "a switchover was interrupted: ${FOLLOWED/,/:} is the primary again"
            ask "$FOLLOWED" REPLICAOF NO ONE >/dev/null
            ask "$FOLLOWED" CONFIG REWRITE >/dev/null
            again=$SECONDS
        fi
        hold 0.2 "a switchover was interrupted, and the Sentinels are about to promote another replica"
    done
}

# look_at_sentinels: sets HEARD (how many know our primary), SAID_HOST and SAID_PORT (the primary by the highest
# configuration epoch), and FLAGS of all of them, with the role that it last reported to them. For is_alone: CURRENT (hosts
# that would know of another primary) and WATCHED (the Sentinel of this host has seen our server run).
look_at_sentinels() {
    local sentinel line lines i epoch=-1 protocol='^([$*][0-9]+$|[-+][A-Z]|AUTH failed)'
    local -A entry
    HEARD=0 SAID_HOST='' SAID_PORT='' FLAGS='' CURRENT=" $ADDRESS " WATCHED=false
    TARGETS=($SENTINELS)
    [ ${#TARGETS[@]} -gt 0 ] || return
    ask_all SENTINEL MASTER "$PRIMARY_NAME"
    for sentinel in "${!TARGETS[@]}"; do
        lines=() entry=()
        while IFS= read -r line; do # names and values in turn, between the protocol's own lines
            [[ $line =~ $protocol ]] || lines+=("$line")
        done <<<"${ANSWERS[sentinel]}"
        for ((i = 0; i + 1 < ${#lines[@]}; i += 2)); do entry[${lines[i]:-none}]=${lines[i + 1]}; done
        [[ -n ${entry[ip]-} && ${entry[port]-} =~ ^[0-9]+$ && ${entry[config-epoch]-} =~ ^[0-9]+$ ]] || continue
        ((HEARD++))
        CURRENT+=" ${TARGETS[sentinel]%,*} "
        [ "${TARGETS[sentinel]%,*}" != "$ADDRESS" ] || [ -z "${entry[runid]-}" ] || WATCHED=true
        FLAGS+=,${entry[flags]-},${entry[role-reported]-}
        if [ "${entry[config-epoch]}" -gt "$epoch" ]; then
            epoch=${entry[config-epoch]} SAID_HOST=${entry[ip]} SAID_PORT=${entry[port]}
        fi
    done
}

# is_alone: so many hosts with Sentinels say nothing that these may have elected another primary meanwhile. A host counts
# as CURRENT by its Sentinel, or by a server that follows this node.
is_alone() {
    local sentinel count=0
    for sentinel in $SENTINELS; do
        if [[ $CURRENT == *" ${sentinel%,*} "* ]]; then ((count--)); else ((count++)); fi
    done
    [ "$count" -gt 0 ]
}
hold_for_hosts() { # WHY
    echo majority >gate.waits # for hosts/facts.py
    hold 0.2 "$1; start the other hosts, or say which are lost for good (redkeep apply --lost HOST), $ANYWAY"
    [ "$SECONDS" -lt 60 ] || exit 1 # the gate is started again, and reads the settings that redkeep apply may have written
}

gate_replication() {
    local sentinels=($SENTINELS) word
    while :; do
        look_at_sentinels
        word="$HEARD of ${#sentinels[@]} Sentinels answer"
        if [ ${#sentinels[@]} -gt 0 ] && [ $((HEARD * 2)) -le ${#sentinels[@]} ] && in_time; then
            hold 0.2 "$word, until $WAIT_PEERS s have passed"
            continue
        fi
        if [ "$HEARD" -gt 0 ] && ! is_self "$SAID_HOST" "$SAID_PORT"; then
            FOLLOWED=$SAID_HOST,$SAID_PORT
            wait_for_switchover
            # As a replica that has never reached it, we could be elected in its place, with what our disk holds.
            if [ "$(field role "$(ask "$FOLLOWED" INFO replication)")" != master ]; then
                hold_for_hosts "${FOLLOWED/,/:} is the primary for the Sentinels, and does not answer; it has newer writes"
                continue
            fi
            follow "${FOLLOWED%,*}" "${FOLLOWED##*,}" "is the primary for the Sentinels ($word)"
        fi
        TARGETS=($PEERS) DISTRUSTED=''
        look_at_peers
        if [ ${#sentinels[@]} = 0 ] || is_alone; then ! is_refused || hold_for_password; fi
        if [ "$HEARD" = 0 ] && [ -n "$NEW_PRIMARY" ]; then
            follow "${NEW_PRIMARY%,*}" "${NEW_PRIMARY##*,}" "is the primary now"
        elif [ -n "$FOLLOWED_BY_PEER" ]; then
            hold 0.2 "${FOLLOWED_BY_PEER/,/:} has a replica, so it is the primary now, and does not answer this host"
        elif [[ $FLAGS == *failover_in_progress* ]]; then
            hold 0.1 "the Sentinels are electing a primary"
        elif [ -n "$AHEAD" ] && [ ${#sentinels[@]} -gt 0 ]; then
            hold 0.2 "the replica ${AHEAD/,/:} holds writes that are lost if this node starts as its primary; the Sentinels" \
                "will promote it ($word); if they do not, promote it (REPLICAOF NO ONE and CONFIG REWRITE there), $ANYWAY"
        elif [ -n "$AHEAD" ]; then
            if [ -n "$SILENT" ] && in_time; then
                hold 0.2 "no answer from $SILENT, until $WAIT_PEERS s have passed"
                continue
            fi
            if ! echo "$AHEAD" 2>/dev/null >gate.returns; then
                rm -f gate.returns
                hold 10 "gate.returns cannot be written; is the disk full?"
                continue
            fi
            sync gate.returns 2>/dev/null
            follow "${AHEAD%,*}" "${AHEAD##*,}" "has writes that this node lacks. This node copies them, then is the primary again"
        elif [ -n "$NEW_PRIMARY" ]; then
            # The operator promoted it. As soon as this node is a primary, the Sentinels make that one copy this node's data.
            hold 0.2 "${NEW_PRIMARY/,/:} accepts writes, which are lost if this node starts as the primary; the Sentinels will" \
                "name that one ($word); if they do not, have they a quorum, and was its replica-priority 0? $ANYWAY"
        elif [[ $FLAGS == *_down* ]] && in_time; then
            # Sentinels that have begun go on even if we are back, and a primary that comes back during an election stays
            # writable for about 10 s afterwards.
            hold 0.1 "the Sentinels may be about to elect a primary, until $WAIT_PEERS s have passed"
        elif [ -n "$DISTRUSTED" ]; then
            hold_for_certificates
        elif is_alone && ! { $CERTAIN && $WATCHED; }; then
            # If only our process died, no write is missing, and our host's Sentinel has watched all the time, then a restart is
            # no worse than if the process had gone on.
            hold_for_hosts "most hosts do not answer, and may have elected another primary, which has newer writes"
        elif in_doubt; then
            hold 0.2 "no word from replicas that were ahead:${DOUBTED//,/:}"
        elif [ -n "$SILENT" ] && in_time; then
            hold 0.2 "no answer from $SILENT, until $WAIT_PEERS s have passed"
        else
            go "no replica is ahead of this primary${SILENT:+ (no answer from $SILENT)}"
        fi
    done
}

# An election that began in the instant of our start is not seen before it. Sentinels let a primary that came back in
# spite of one stay writable for some ten seconds (measured), and what it takes meanwhile is lost: so for a while it is
# made a replica as soon as they name another primary.
watch_elections() {
    while [ "$SECONDS" -lt $((WAIT_PEERS * 3)) ]; do
        look_at_sentinels
        if [ "$HEARD" -gt 0 ] && ! is_self "$SAID_HOST" "$SAID_PORT"; then
            say "$SAID_HOST:$SAID_PORT was elected during our start: following it"
            ask "127.0.0.1,$PORT" REPLICAOF "$SAID_HOST" "$SAID_PORT" >/dev/null
            ask "127.0.0.1,$PORT" CONFIG REWRITE >/dev/null
            return
        fi
        nap 0.1
    done
}

# take_back: a primary whose replica had newer writes (gate.returns) copies them, and then is the primary again, since
# applications know its address. At most one server accepts writes, also if one of them dies and restarts at any point:
# 1. This node has started as a replica. The other one follows an address where nothing listens, and does so after a restart.
# 2. The other one becomes the primary, and this node copies its data.
# 3. The other one accepts no writes any more, as in 1.
# 4. When this node has every byte, it becomes the primary, and the other one follows it.
# tests/unit/planning/test_role_change_model.py checks this.
take_back() {
    local me=127.0.0.1,$PORT other mine theirs fenced=''
    exec 4<gate.returns
    flock 4 # one that was started before the last restart may still run
    while [ -e gate.returns ]; do
        look_at_replicas
        mine=$(ask "$me" INFO)
        case $(field role "$mine") in
            master) lead_again && return ;; # we died in that, or redkeep apply was faster
            slave) ;;
            *) silent "$mine" || [ "$SECONDS" -lt 10 ] || return ;; # the server has ended: it goes on beside the next start
        esac
        case $(field role "$mine"),$(field role "$theirs"),$(field master_host "$theirs"),$(field master_port "$theirs") in
            slave,master,*)
                if [ "$(field master_link_status "$mine")" = up ]; then
                    fenced=$SECONDS
                    ask "$other" REPLICAOF 127.0.0.1 1 >/dev/null
                    continue
                fi
                ;;
            slave,slave,127.0.0.1,1)
                if has_all "$mine" "$theirs"; then
                    lead_again
                elif [ "$other" != "$FURTHEST" ]; then # the other one has restarted with an older copy
                    echo "$FURTHEST" >gate.returns
                    become "$me" "${FURTHEST%,*}" "${FURTHEST##*,}"
                elif [ -z "$fenced" ] || [ $((SECONDS - fenced)) -gt 3 ]; then
                    fenced=
                    ask "$other" REPLICAOF NO ONE >/dev/null
                fi
                ;;
            slave,slave,*) [ "$(field master_link_status "$theirs")" = up ] || become "$other" 127.0.0.1 1 ;;
        esac
        nap 0.1
    done
}

# look_at_replicas: sets OTHER and THEIRS (the server whose data we copy, and its INFO), and FURTHEST. If there is another
# primary already, we follow that for good.
look_at_replicas() {
    local i offset best
    other=$(<gate.returns) theirs='' FURTHEST=$other
    TARGETS=($PEERS)
    ask_all INFO
    for i in "${!TARGETS[@]}"; do [ "${TARGETS[i]}" != "$other" ] || theirs=${ANSWERS[i]}; done
    best=$(field slave_repl_offset "$theirs")
    # An append-only file has every write, but not the offset, which is 1 after a restart.
    if [ "${best:-0}" -le 1 ] && { has_keys "$theirs" || [ "$(field loading "$theirs")" = 1 ]; }; then best=$((2 ** 62)); fi
    for i in "${!TARGETS[@]}"; do
        [ "${TARGETS[i]}" != "$other" ] || continue
        if [ "$(field role "${ANSWERS[i]}")" = master ]; then
            become "$me" "${TARGETS[i]%,*}" "${TARGETS[i]##*,}"
            rm -f gate.returns
            exit
        fi
        offset=$(field slave_repl_offset "${ANSWERS[i]}")
        if [ "${offset:-0}" -gt "${best:-0}" ]; then best=$offset FURTHEST=${TARGETS[i]}; fi
    done
}

# lead_again: if we die in between, the next start goes on.
lead_again() {
    local i
    ask "$me" CLIENT PAUSE 1000 WRITE >/dev/null # until the new roles are in the files
    become "$me" NO ONE
    for i in "${!TARGETS[@]}"; do
        [ "$(field role "${ANSWERS[i]}")" != slave ] || become "${TARGETS[i]}" "$ADDRESS" "$PORT"
    done
    rm -f gate.returns
    ask "$me" CLIENT UNPAUSE >/dev/null
    say "this node has the newer writes, and is the primary again"
}

become() { # HOST,PORT and the HOST PORT of its primary, also after a restart
    ask "$1" REPLICAOF "$2" "$3" >/dev/null
    ask "$1" CONFIG REWRITE >/dev/null
}

# has_all MINE THEIRS: by INFO of both, we have every write of the other server. With the same replication ID the offsets
# tell: it may have restarted with an older snapshot than ours. Otherwise we must have copied its data since our start; it has
# restarted, and nothing comes any more.
has_all() {
    local down
    if [ "$(field master_replid "$1")" = "$(field master_replid "$2")" ]; then
        [ "$(field loading "$1")" = 0 ] && [ "$(field master_repl_offset "$1")" -ge "$(field master_repl_offset "$2")" ]
        return
    fi
    down=$(field master_link_down_since_seconds "$1")
    # never: -1, or since 1970 (Redis 6.0)
    [ "$(field master_link_status "$1")" = up ] || [[ $down =~ ^[0-9]{1,9}$ ]]
}

# FAILOVER TO has no time limit any more once the old primary follows the other server. If that one dies just then, no server
# accepts writes until the failover is ended. The command that began it may be gone (run/steps/switchover.py), so this
# host does. A server that is only silent gets more time: it may just be slow to take over.
end_failover() {
    local info since=0
    nap 5
    while [ "$SECONDS" -lt 600 ]; do
        info=$(ask "127.0.0.1,$PORT" INFO replication)
        if silent "$info"; then
            since=$SECONDS # this server is slow itself
        else
            [ "$(field master_failover_state "$info")" = failover-in-progress ] || return
            info=$(ask "$(field master_host "$info"),$(field master_port "$info")" PING)
            if [ $((SECONDS - since)) -ge 30 ] || [[ $info == *"Connection refused"* ]]; then
                ask "127.0.0.1,$PORT" FAILOVER ABORT >/dev/null
            fi
        fi
        nap 1
    done
}

# fence_others: the operator made this server the primary because the former one did not answer. That one may only be cut off,
# and would accept writes again when the network is repaired. As soon as it answers, it becomes a replica of an address where
# nothing listens; its data stays until redkeep apply makes it follow this node, which ends the fence. gate.fences has the servers that did not answer, also for later starts
# of this one: what they hold is older.
fence_others() {
    local i left=1 away='' mine
    if [ ! -e gate.fences ]; then
        TARGETS=($PEERS)
        ask_all INFO replication
        for i in "${!TARGETS[@]}"; do [ "$(field role "${ANSWERS[i]}")" = slave ] || away+=" ${TARGETS[i]}"; done
        [ -n "$away" ] || return
        echo "$away" >gate.fences
    fi
    while [ "$left" -gt 0 ]; do
        TARGETS=($(<gate.fences)) left=0
        ask_all INFO replication
        # asked afterwards: in a switchover this node is a replica before another server is the primary
        mine=$(ask "127.0.0.1,$PORT" INFO replication)
        case $(field role "$mine") in
            master) touch -c gate.fences ;; # for look_at_peers: when this node was last the primary
            slave) rm -f gate.fences && return ;;
            *) silent "$mine" || [ "$SECONDS" -lt 10 ] || return ;; # the server has ended: it goes on beside the next start
        esac
        for i in "${!TARGETS[@]}"; do
            is_self "$(field master_host "${ANSWERS[i]}")" "$(field master_port "${ANSWERS[i]}")" && continue
            ((left++))
            [ "$(field role "${ANSWERS[i]}"),$(field role "$mine")" != master,master ] || become "${TARGETS[i]}" 127.0.0.1 1
        done
        nap 1
    done
    rm -f gate.fences # from now on one of them may be made the primary in place of this node
}
is_fenced() { [ -e gate.fences ] && [[ " $(<gate.fences) " == *" $1 "* ]]; }

# ---------------------------------------------------------------- Cluster

# read_own: sets ME, MY_EPOCH and MY_SLOT (one of ours), and KNOWN (our replicas), from the server's own nodes.conf. Fails
# when this node is no primary with slots. A replica that was just promoted still has its old primary there as a primary,
# now without slots, for up to a second (measured): such a node counts as our replica, too.
read_own() {
    local line
    ME='' KNOWN=''
    while read -r -a line; do
        if [[ ${line[2]-} == *myself,master* ]] && has_slots "${line[@]}"; then
            ME=${line[0]} MY_EPOCH=${line[6]} MY_SLOT=${line[8]%-*}
        fi
    done <nodes.conf
    [ -n "$ME" ] || return 1
    while read -r -a line; do ! may_follow "$ME" "${line[@]}" || KNOWN+=" ${line[0]}"; done <nodes.conf
}

# read_view ADDRESS TEXT: one peer's CLUSTER NODES. Adds it to SEEN, VOTERS and REPLICAS, as it shows itself.
read_view() {
    local -a line
    local flags owner_epoch=-1 my_slots=0 size=0 slot myself=''
    while read -r -a line; do
        [ ${#line[@]} -ge 8 ] && [ ${#line[0]} -eq 40 ] || continue
        flags=,${line[2]},
        if [[ $flags == *,master,* ]] && has_slots "${line[@]}"; then
            ((size++))
            [ "${line[0]}" != "$ME" ] || my_slots=1
            for slot in "${line[@]:8}"; do
                [[ $slot == \[* ]] && continue
                [ "${slot%-*}" -le "$MY_SLOT" ] && [ "$MY_SLOT" -le "${slot#*-}" ] && owner_epoch=${line[6]}
            done
        fi
        [[ $flags != *,myself,* ]] || myself=${line[*]}
    done <<<"$2"
    [ -n "$myself" ] || return
    read -r -a line <<<"$myself"
    SEEN+=" ${line[0]}"
    ((size <= SIZE)) || SIZE=$size
    if [[ ${line[2]} == *master* ]]; then
        ! has_slots "${line[@]}" || ((VOTERS++))
    elif [ "${line[3]}" = "$ME" ]; then
        if [[ ${line[2]} == *nofailover* ]]; then BARRED+=("$1"); else REPLICAS+=("$1"); fi
    fi
    # Slots are lost to a higher epoch only, so a view in which we lost ours to a lower one is older than our own.
    if [ $my_slots = 0 ] && [ "$owner_epoch" -gt "$MY_EPOCH" ]; then SUCCEEDED=true; fi
}

# look_at_cluster: sets SUCCEEDED (another primary has our slots), SEEN, SIZE (primaries with slots), VOTERS (those of them
# that answer), REPLICAS (ours) and BARRED (ours that must not be promoted), and whether a node that matters is MISSING.
look_at_cluster() {
    local i id quiet=false
    SUCCEEDED=false MISSING=false DISTRUSTED='' SEEN='' SIZE=0 VOTERS=0 REPLICAS=() BARRED=()
    TARGETS=($PEERS)
    ask_all CLUSTER NODES
    ! is_refused || hold_for_password
    for i in "${!TARGETS[@]}"; do
        ! silent "${ANSWERS[i]}" || quiet=true
        distrust "${TARGETS[i]}" "${ANSWERS[i]}"
        read_view "${TARGETS[i]}" "${ANSWERS[i]}"
    done
    for id in $KNOWN; do [[ " $SEEN " == *" $id "* ]] || MISSING=$quiet; done
    [ -n "$SEEN" ] || MISSING=true
}

# The voter: our own server, with our own node ID, but without data and closed to clients. When so many primaries went down
# at once that the rest is no majority, each of their gates would wait for the votes of the others for ever. A voter
# votes, and no replica can copy its emptiness, since only the gates can log in.
VOTER=0
start_voter() {
    [ "$VOTER" != 0 ] && kill -0 "$VOTER" 2>/dev/null && return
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
    VOTER=$!
    echo "$VOTER" >voter.pid
    UNSETTLED=8
}

stop_voter() {
    [ "$VOTER" != 0 ] || return
    kill -KILL "$VOTER" 2>/dev/null
    wait "$VOTER" 2>/dev/null # its lock on nodes.conf ends with it
    VOTER=0
    rm -f voter.pid voter.acl voter.conf voter.rdb
}

# A gate that was killed may have left its voter behind; it would hold our port.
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
UNSETTLED=0
ask_for_the_vote() {
    local needed=$((SIZE / 2 + 1)) votes=$VOTERS pause=0.05 ms
    local why="the replica ${AHEAD/,/:} holds writes that this node lacks; its election needs $needed of $SIZE primaries"
    if [ "$votes" -lt $needed ]; then
        start_voter
        ((votes++))
    fi
    if [ "$votes" -lt $needed ]; then
        UNSETTLED=8 pause=0.5
    elif [ $UNSETTLED != 0 ]; then
        # A replica that asks too early gets too few votes and asks again only after four node timeouts, so voters that
        # have just come get the time to link up.
        ((UNSETTLED--))
        pause=0.2
    elif [ $((SECONDS - LAST_FORCE)) -ge 5 ]; then # the engine gives it up after that (CLUSTER_MF_TIMEOUT)
        # Shards that elect at the same moment compete for the votes of one epoch: each has its own moment.
        if [ $((VOTERS + 1)) -lt "$SIZE" ] || [ "$VOTER" != 0 ]; then
            ms=$((MY_SLOT * 1500 / 16384))
            nap "$((ms / 1000)).$(printf %03d $((ms % 1000)))"
        fi
        LAST_FORCE=$SECONDS
        ask "$AHEAD" CLUSTER FAILOVER FORCE >/dev/null
    fi
    hold $pause "$why, $votes answer, $ANYWAY"
}

# end_moves: takes the marks of slots in the middle of a move out of our nodes.conf. A former primary that goes on with one
# does so under a new config epoch (SETSLOT NODE; Valkey even by itself, as soon as the giver has let go), and that is
# higher than the one of the replica that was promoted: it would take the shard back, with what its disk holds.
MARKS=' \[[0-9]+-[<>]-[0-9a-f]+\]'
moving() { grep -Eq "$MARKS" nodes.conf; }
end_moves() {
    moving || return 0
    cp -p nodes.conf nodes.conf.new && sed -E "s/$MARKS//g" nodes.conf >nodes.conf.new && sync nodes.conf.new &&
        mv -f nodes.conf.new nodes.conf && say "the moves of hash slots that it took part in are others' now"
}

gate_cluster() {
    read_own || go "not a primary with slots"
    [ -n "$KNOWN" ] || go "this primary has no replica"
    if $CERTAIN; then
        if moving; then
            look_at_cluster
            ! $SUCCEEDED || end_moves
        fi
        go "the append-only file holds every write"
    fi
    while :; do
        look_at_cluster
        if $SUCCEEDED; then
            stop_voter
            end_moves
            go "another primary has these slots now"
        fi
        TARGETS=("${REPLICAS[@]}")
        look_at_peers
        if [ -n "$AHEAD" ]; then
            ask_for_the_vote
            continue
        fi
        # It answered a moment ago: it was promoted in between, or the machine is overloaded.
        [ -z "$NEW_PRIMARY" ] || { nap 0.05 && continue; }
        [ -z "$SILENT" ] || doubt "$SILENT"
        TARGETS=("${BARRED[@]}")
        look_at_peers
        if [ -n "$AHEAD" ]; then
            hold 1 "the replica ${AHEAD/,/:} holds writes that this node lacks, and its cluster-replica-no-failover forbids to" \
                "promote it; set that to no, $ANYWAY"
        elif $MISSING && [ -n "$DISTRUSTED" ]; then
            hold_for_certificates
        elif in_doubt; then
            hold 0.2 "no word from replicas that may be ahead:${DOUBTED//,/:}"
        elif $MISSING && in_time; then
            hold 0.2 "peers do not answer, until $WAIT_PEERS s have passed"
        else
            go "no replica is ahead of this primary"
        fi
    done
}

# ---------------------------------------------------------------- here it begins

BESIDE=
[[ ${1-} != --* ]] || { BESIDE=$1 && shift; }
NODE=${1:?usage: gate [--after | --failover | --fence] NODE_FOLDER}
[[ ${NODE##*/} != sentinel-* ]] || exit 0
NODE=$(cd "$NODE" && pwd) || exit 1

open_settings $BESIDE

cd "$NODE/data" || exit 1
umask 077
trap 'stop_voter' EXIT
trap 'say "asked to stop"; exit 143' TERM INT HUP
BOOT=$(</proc/sys/kernel/random/boot_id)

case $BESIDE in
    --after)
        [ "$MODE" != sentinel ] || is_replica || watch_elections
        [ ! -e gate.returns ] || take_back
        [ ! -e gate.fences ] || fence_others
        ;;
    --failover) end_failover ;;
    --fence) rm -f gate.fences && fence_others ;;
esac
[ -z "$BESIDE" ] || exit 0

ANYWAY="or, to give up those writes: touch $PWD/start-anyway"
stop_old_voter

if [ "$MODE" = cluster ]; then
    [ -s nodes.conf ] || go "the first start"
else
    [ -e gate.boot ] || [ -e dump.rdb ] || [ -e appendonlydir ] || [ -e appendonly.aof ] || go "the first start"
    if is_replica; then
        PRIMARY=$FOLLOWED
        # left from the time when it got its writes back
        [ -e gate.returns ] || ! grep -q ^replica-serve-stale-data node.conf || write_role "${FOLLOWED%,*}" "${FOLLOWED##*,}"
        [ "$MODE" != sentinel ] || wait_for_switchover
        [ "$PRIMARY" = "$FOLLOWED" ] || follow "${FOLLOWED%,*}" "${FOLLOWED##*,}" "is the primary for the Sentinels"
        [ "$MODE" = standalone ] && was_promoted && [ ! -e gate.returns ] || go "a replica"
        say "${FOLLOWED/,/:} follows this node, which is the primary"
        write_role
    fi
fi
[ -n "$PEERS" ] || go "no peers"
read_disk
if [ "$MODE" = cluster ]; then gate_cluster; else gate_replication; fi
