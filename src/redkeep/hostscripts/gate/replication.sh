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
# candidate (switchover/main.sh and run/steps/failover/sentinelswitchover.py). If this node died meanwhile, its disk might be old, and
# promoting it would lose the newer writes. So wait until the Sentinels report the new primary, and replicate from it.
# If no other replica is left, the former primary, which has every write, gets its role back.
# tests/unit/failover/test_role_change_model.py checks this.
wait_for_switchover() {
    local info i others restored_at='' saw_failover=false alone_since=$SECONDS
    while :; do
        info=$(query "$FOLLOWED" INFO replication)
        case $(field role "$info") in
            slave) if is_held "$info" || is_restarted "$info"; then return; fi ;; # its own gate decides
            master)
                # Sentinels that still consider that server down, or a replica, would promote us. They ask for its
                # role every ten seconds.
                [ $((SECONDS - ${restored_at:-0})) -lt 30 ] || return
                read_sentinels
                [[ $FLAGS == *o_down* || $FLAGS == *failover_in_progress* || (-n $restored_at && $FLAGS == *slave*) ]] || return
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
        set_targets "$PEERS"
        others=0
        query_all INFO replication
        for i in "${!TARGETS[@]}"; do
            case $(field role "${REPLIES[i]}") in
                ?*) if [ "${TARGETS[i]}" = "$FOLLOWED" ] || ! is_restarted "${REPLIES[i]}"; then ((others++)); fi ;;
                *) ! is_silent "${REPLIES[i]}" || [ "$SECONDS" -ge $((12 * WAIT_PEERS)) ] || ((others++)) ;;
            esac
        done
        # A third server that has just passed its gate does not answer yet, and could be elected. So wait for it.
        [ "$others" = 1 ] || alone_since=$SECONDS
        [ ${#TARGETS[@]} = 1 ] || [ $((SECONDS - alone_since)) -ge "$WAIT_PEERS" ] || others=2
        # If the Sentinels name this node, they promote a replica by themselves, and perhaps not that one.
        if [ "$others" = 1 ] && [[ $FLAGS != *failover_in_progress* ]] && ! is_self "$ELECTED_HOST" "$ELECTED_PORT"; then
            log "a switchover was interrupted: ${FOLLOWED/,/:} is the primary again"
            set_primary "$FOLLOWED" NO ONE
            restored_at=$SECONDS
        elif [[ $FLAGS == *failover_in_progress* ]]; then
            saw_failover=true
        elif $saw_failover; then
            saw_failover=false
            repeat_failover
        fi
        delay_start 0.2 "a switchover was interrupted, and the Sentinels are about to promote another replica"
    done
}

# read_sentinels sets:
#   ANSWERING                   the number of Sentinels that answer and monitor this deployment
#   ELECTED_HOST, ELECTED_PORT  the primary with the highest config epoch
#   FLAGS                       that primary's flags and last reported role, from all Sentinels
#   INFORMED_HOSTS              this host, and the hosts whose Sentinel answers; see lacks_majority
#   SEE_IT_UP                   the number of Sentinels that are connected to that primary, and have a recent reply
#   MARGIN_MS                   the time until the first Sentinel can consider a silent primary down; 0 if unknown
#   REPLICA_FOR_MS              how much longer than down-after-milliseconds it has told a Sentinel that it is a replica
#   SAW_IT_RUN                  the number of Sentinels that have seen their primary run
#   LOCALLY_MONITORED           true if the Sentinel on this host has seen our server run
read_sentinels() {
    local sentinel margin epoch=-1
    ANSWERING=0 ELECTED_HOST='' ELECTED_PORT='' FLAGS='' INFORMED_HOSTS=" $ADDRESS " LOCALLY_MONITORED=false
    SAW_IT_RUN=0 SEE_IT_UP=0 MARGIN_MS=$((2 ** 31)) REPLICA_FOR_MS=0
    set_targets "$SENTINELS"
    [ ${#TARGETS[@]} -gt 0 ] || return
    query_all SENTINEL MASTER "$PRIMARY_NAME"
    for sentinel in "${!TARGETS[@]}"; do
        read_sentinel_reply "${REPLIES[sentinel]}" || continue
        ((ANSWERING++))
        INFORMED_HOSTS+=" ${TARGETS[sentinel]%,*} "
        [ "${TARGETS[sentinel]%,*}" != "$ADDRESS" ] || [ -z "$MONITORED_RUN_ID" ] || LOCALLY_MONITORED=true
        if [ -n "$MONITORED_RUN_ID" ]; then SAW_IT_RUN=$((SAW_IT_RUN + 1)); fi
        FLAGS+=$MONITORED_FLAGS margin=0
        if [ -n "$MONITORED_LIMIT" ] && [ -n "$MONITORED_SILENCE" ] && [[ $MONITORED_FLAGS != *_down* ]]; then
            margin=$((MONITORED_LIMIT - MONITORED_SILENCE))
        fi
        ((margin >= MARGIN_MS)) || MARGIN_MS=$margin
        [ "$margin" -le 0 ] || [[ $MONITORED_FLAGS == *disconnected* ]] || ((++SEE_IT_UP))
        if [[ $MONITORED_FLAGS == *,slave,* ]] && [ -n "$MONITORED_LIMIT" ] && [ -n "$MONITORED_ROLE_AGE" ]; then
            margin=$((MONITORED_ROLE_AGE - MONITORED_LIMIT))
            ((margin <= REPLICA_FOR_MS)) || REPLICA_FOR_MS=$margin
        fi
        if [ "$MONITORED_EPOCH" -gt "$epoch" ]; then
            epoch=$MONITORED_EPOCH ELECTED_HOST=$MONITORED_HOST ELECTED_PORT=$MONITORED_PORT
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

# has_witness: true if something rules out that an absent server was promoted while this one was down. redkeep promote
# makes the running replicas follow the new primary, and needs more time than the restart of a process.
has_witness() {
    local age
    if [ -n "$SENTINELS" ]; then
        ! has_rebooted || sentinels_are_witnesses
    else
        age=$(($(now) - $(larger "${K_STOPPED:-0}" "$NEWEST"))) # negative if the clock was set back
        $STILL_FOLLOWED || { ! has_rebooted && ((0 <= age && age <= SECONDS + 30)); }
    fi
}

# wait_for_hosts WHY [promotable]: delays the start because hosts are missing. Exits with 1 once the gate has run for 60 s.
wait_for_hosts() {
    local kind=majority
    if [ -n "${2-}" ] && [ -z "$AHEAD" ] && ! $EMPTY; then kind="successor $NEWEST"; fi # no running server has more than our files
    echo "$kind" >gate.waits # for hosts/facts/host.py
    delay_start 0.2 "$1; start the other hosts, or do what redkeep status advises, $ANYWAY"
    [ "$SECONDS" -lt 60 ] || exit 1 # the gate is started again, and reads the settings that redkeep apply might have written
}

# might_be_outdone: true while an absent server might have much more than the replica AHEAD. That replica is nearly
# current if it is ahead of an intact append-only file.
might_be_outdone() {
    [ -n "$ABSENT" ] && { [[ $PERSISTENCE != *aof* ]] || $EMPTY || $DISK_CUT || $DISK_COMPLETE || awaits_other_disks "$ABSENT"; }
}

# gate_replication: waits until this former primary may start, as the primary or as a replica.
gate_replication() {
    local sentinels answering_text
    set_targets "$SENTINELS"
    sentinels=("${TARGETS[@]}")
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
        set_targets "$PEERS"
        BAD_CERTIFICATES=''
        read_peers
        if [ ${#sentinels[@]} = 0 ] || lacks_majority; then ! password_is_refused || wait_for_password; fi
        if [ "$ANSWERING" = 0 ] && [ -n "$NEW_PRIMARY" ]; then
            follow "${NEW_PRIMARY%,*}" "${NEW_PRIMARY##*,}" "is the primary now"
        elif [ -n "$FOLLOWED_BY_PEER" ]; then
            delay_start 0.2 "${FOLLOWED_BY_PEER/,/:} has a replica, so it is the primary now, but this host cannot reach it"
        elif [[ $FLAGS == *failover_in_progress* ]]; then
            delay_start 0.1 "the Sentinels are electing a primary"
        elif [ -z "$NEW_PRIMARY$BAD_CERTIFICATES" ] && ! may_resume "$(truth is_cache)" "$(truth [ -n "$ABSENT" ])" "$(truth has_witness)"; then
            wait_for_hosts "a server that does not answer may have replaced this primary, and have newer writes" promotable
        elif [ -n "$AHEAD" ] && [ ${#sentinels[@]} -gt 0 ]; then
            if ! might_be_outdone; then release_ahead; fi
            delay_start 0.2 "the replica ${AHEAD/,/:} holds writes that are lost if this node starts as its primary; the Sentinels" \
                "will promote it ($answering_text); if they do not, promote it (REPLICAOF NO ONE and CONFIG REWRITE there), $ANYWAY"
            if [ $((ANSWERING * 2)) -le ${#sentinels[@]} ] || [[ $FLAGS == *_down* ]]; then limit_election; fi
        elif [ -n "$AHEAD" ]; then
            if awaits_other_disks "$ABSENT"; then
                wait_for_other_disks
                continue
            elif [ -n "$SILENT" ] && may_wait_longer; then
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
        elif [ -n "$BAD_CERTIFICATES" ]; then
            wait_for_certificates
        elif lacks_majority && ! { { $DISK_COMPLETE || $KILLED; } && $LOCALLY_MONITORED; }; then
            # The exception: only our process died, its file is intact, and the local Sentinel was running all the
            # time. A restart is then no worse than if the process had kept running.
            wait_for_hosts "most hosts do not answer, and may have elected another primary, which has newer writes" promotable
        elif awaits_replicas; then
            wait_for_replicas
        elif awaits_other_disks "$ABSENT"; then
            wait_for_other_disks
        elif awaits_maybe_ahead; then
            delay_start 0.2 "no answer from replicas that were ahead:${MAYBE_AHEAD//,/:}"
        elif [ -n "$SILENT" ] && may_wait_longer; then
            delay_start 0.2 "no answer from $SILENT (limit: $WAIT_PEERS s)"
        else
            hold_if_needed
            allow_start "no replica is ahead of this primary${SILENT:+ (no answer from $SILENT)}"
        fi
    done
}

