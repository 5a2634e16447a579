# ---------------------------------------------------------------- Sentinel

# is_replaced: true if the newest view among the Sentinels' REPLIES names another primary. This server can still have the
# role: Sentinels demote no server that they consider down, such as one that cannot save. A failover would then discard
# the writes of the real primary.
is_replaced() {
    local reply epoch=-1 replaced=''
    for reply in "${REPLIES[@]}"; do
        read_sentinel_reply "$reply" && [ "${MONITORED_EPOCH:-0}" -gt "$epoch" ] || continue
        epoch=${MONITORED_EPOCH:-0} replaced=yes
        ! is_self "$MONITORED_HOST" "$MONITORED_PORT" || replaced=''
    done
    [ -n "$replaced" ]
}

# find_sentinel: sets SENTINEL to a Sentinel that has a quorum now. Waits while any Sentinel runs a failover.
# Sentinels on this host come last, since they might be stopping too. The others are tried in reverse order to avoid
# the first Sentinel: clients ask that one, and the Sentinel that runs a failover reports the new primary last.
find_sentinel() {
    local sentinel own='' others='' deadline=$((SECONDS + STEP_SECONDS / 2))
    for sentinel in $SENTINELS; do
        if [ "${sentinel%,*}" = "$ADDRESS" ]; then own="$sentinel $own"; else others="$sentinel $others"; fi
    done
    SENTINEL=
    set_targets "$SENTINELS"
    query_all SENTINEL MASTER "$PRIMARY_NAME"
    while [[ ${REPLIES[*]} == *failover_in_progress* ]]; do
        [ "$SECONDS" -lt $deadline ] || return
        sleep 0.1
        query_all SENTINEL MASTER "$PRIMARY_NAME"
    done
    ! is_replaced || skip_switchover "the Sentinels have made another server the primary"
    for sentinel in $others $own; do
        succeeded "$(query "$sentinel" SENTINEL CKQUORUM "$PRIMARY_NAME")" || continue
        read_sentinel_reply "$(query "$sentinel" SENTINEL MASTER "$PRIMARY_NAME")" || continue
        [[ $MONITORED_FLAGS != *failover_in_progress* && $MONITORED_FLAGS != *_down* ]] || continue
        is_self "$MONITORED_HOST" "$MONITORED_PORT" || continue
        SENTINEL=$sentinel
        return
    done
}

# caught_up: true if every replica in CANDIDATES has all writes of this node. Overwrites TARGETS.
caught_up() {
    local i own_offset
    own_offset=$(number_field master_repl_offset "$(query "$LOCAL_SERVER" INFO replication)") || return
    TARGETS=("${CANDIDATES[@]}")
    query_all INFO replication
    for i in "${!TARGETS[@]}"; do
        read_number slave_repl_offset "${REPLIES[i]}" && [ "$VALUE" -ge "$own_offset" ] || return 1
    done
    [ "$own_offset" -gt 0 ]
}

# follow HOST,PORT: makes our own server a replica of that address, and saves the role.
follow() {
    close_readers
    succeeded "$(query "$LOCAL_SERVER" REPLICAOF "${1%,*}" "${1##*,}")" && query "$LOCAL_SERVER" CONFIG REWRITE >/dev/null
}

# all_have_answered: true if find_candidates has heard from each linked replica. A full link delays the answer of one that
# is behind, and the Sentinels could promote that one.
all_have_answered() {
    local i
    read_own_replicas $((2 ** 62))
    for i in "${!TARGETS[@]}"; do
        if [[ "$ALIVE " == *" ${TARGETS[i]} "* && ${REPLIES[i]} != *role:* ]]; then return 1; fi
    done
}

# switchover_sentinel [REPLICAS]: one attempt, by default with all replicas. It has the same steps as
# run/steps/failover/sentinelswitchover.py, which explains their order.
switchover_sentinel() {
    local tries=0 pause_ms deadline
    set_targets "$PEERS"
    find_candidates "$@" || return
    if [ $# = 0 ] && ! all_have_answered; then OBSTACLE="a replica does not answer"; return; fi
    find_sentinel
    if [ -z "$SENTINEL" ]; then OBSTACLE="no Sentinel has a quorum"; return; fi
    log "writes are paused until ${#CANDIDATES[@]} replicas have caught up"
    # Both pauses together end before the Sentinels take them for a failure; see PAUSE_SHARE in that file.
    pause_ms=$((${MONITORED_LIMIT:-1000} * 4 / 5))
    if ! succeeded "$(query "$LOCAL_SERVER" CLIENT PAUSE $((pause_ms < 500 ? 500 : pause_ms > 1500 ? 1500 : pause_ms)) WRITE)"; then
        OBSTACLE="writes cannot be paused"
        return
    fi
    deadline=$((SECONDS + 2 * QUERY_SECONDS))
    until caught_up; do
        if ((tries++ >= 12 || SECONDS >= deadline)); then OBSTACLE="the replicas did not catch up in time"; return; fi
        sleep 0.02
    done
    # A replica of an unused address accepts no writes. So even if this script dies, no other server is promoted while
    # this one still accepts writes. Only take_role_back undoes this step.
    FENCED_AT=$SECONDS
    [ "$pause_ms" -le 1500 ] || query "$LOCAL_SERVER" CLIENT PAUSE $((pause_ms > 4500 ? 3000 : pause_ms - 1500)) WRITE >/dev/null
    if ! follow 127.0.0.1,1 && is_primary; then OBSTACLE="it cannot be made a replica"; return; fi
    promote_candidate
}

# take_role_back: unless a failover runs, has succeeded, or can begin. run/steps/failover/abortedfailover.py has the same rule.
# A Sentinel begins one when its primary has been a replica for 20 s more than its limit, and it reads roles every 10 s.
take_role_back() {
    local i
    set_targets "$SENTINELS"
    query_all SENTINEL MASTER "$PRIMARY_NAME"
    for i in "${!TARGETS[@]}"; do
        if ! read_sentinel_reply "${REPLIES[i]}" || ! is_self "$MONITORED_HOST" "$MONITORED_PORT"; then return; fi
        if [[ $MONITORED_FLAGS == *failover_in_progress* || $MONITORED_FLAGS == *_down* ]]; then return; fi
    done
    set_targets "$PEERS"
    query_all INFO replication
    if [[ ${REPLIES[*]} == *role:master* ]] || [ $((SECONDS - FENCED_AT)) -ge $((8 + ${MONITORED_LIMIT:-0} / 1000)) ]; then
        return
    fi
    if succeeded "$(query "$LOCAL_SERVER" REPLICAOF NO ONE)"; then query "$LOCAL_SERVER" CONFIG REWRITE >/dev/null; fi
}

# request_failover: for up to 10 s, a Sentinel remembers the priority 0 of a replica that has just restarted.
request_failover() {
    local reply deadline=$((SECONDS + 11))
    if [ -n "${STAYS-}" ]; then deadline=$((SECONDS + 2)); fi # its caller has waited for that
    while :; do
        reply=$(query "$SENTINEL" SENTINEL FAILOVER "$PRIMARY_NAME")
        if [[ $reply != *NOGOODSLAVE* || $SECONDS -ge $deadline ]]; then break; fi
        if ! field_is role slave "$(query "${CANDIDATES[0]}" INFO replication)"; then break; fi
        sleep 0.3
    done
    succeeded "$reply"
}

# promote_candidate: the steps behind the fence. If they fail, a quick stop is the quickest way to the Sentinels' own election.
promote_candidate() {
    local i deadline=$((SECONDS + STEP_SECONDS)) asked reply=failover_in_progress
    if [ -n "${STAYS-}" ]; then deadline=$((SECONDS + 3)); fi # in time for take_role_back
    until caught_up; do
        if [ "$SECONDS" -ge $deadline ]; then
            skip_switchover "the replicas did not catch up; the Sentinels promote one of them by themselves"
        fi
    done
    follow "${CANDIDATES[0]}"
    request_failover || skip_switchover "the Sentinels refuse to promote a replica now"
    TARGETS=("${CANDIDATES[@]}") asked=$((SECONDS + 1)) deadline=$((SECONDS + STEP_SECONDS))
    while [ "$SECONDS" -lt $deadline ] && [[ $reply == *failover_in_progress* ]]; do
        if [ "$SECONDS" -gt $asked ]; then reply=$(query "$SENTINEL" SENTINEL MASTER "$PRIMARY_NAME") asked=$SECONDS; fi
        query_all INFO replication
        for i in "${!TARGETS[@]}"; do
            if field_is role master "${REPLIES[i]}"; then
                follow "${TARGETS[i]}"
                finish "switched over to ${TARGETS[i]/,/:}"
            fi
        done
    done
    skip_switchover "the Sentinels have not promoted a replica yet; they keep trying, and writes are refused until then"
}
