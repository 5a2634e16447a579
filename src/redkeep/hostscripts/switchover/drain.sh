# ---------------------------------------------------------------- waiting for replicas that are behind

# Seconds of waiting in all, and without progress. docs/cheap-servers.md states both; STOP_SECONDS in units.py allows for them.
DRAIN_SECONDS=300 STALL_SECONDS=15
# Once one replica has all writes, the others get this long. A Sentinel reads the offsets only every 10 s.
GRACE_SECONDS=12
# A replica confirms its offset every second.
SILENT_SECONDS=5

# pause_writes: until the server has stopped. With --stay, only until an election is over.
pause_writes() {
    local seconds=$((DRAIN_SECONDS + 60))
    if [ -n "${STAYS-}" ]; then seconds=$((2 * STEP_SECONDS)); fi
    query "$LOCAL_SERVER" CLIENT PAUSE $((seconds * 1000)) WRITE >/dev/null
}
end_pause() { query "$LOCAL_SERVER" CLIENT UNPAUSE >/dev/null; }

# refuse_writes: until the next start, which reads both settings from managed.conf. After a long pause, or long after the
# fence, the Sentinels would consider this server down, and promote a replica that is still behind.
REFUSING=false
refuse_writes() {
    if $REFUSING; then return; fi
    set_own 127.0.0.1 min-replicas-to-write 999 || return
    if ! read_field min_slaves_good_slaves "$(query "$LOCAL_SERVER" INFO replication)"; then
        set_own 127.0.0.1 min-replicas-max-lag 10 || return # 0 turns the other setting off
    fi
    REFUSING=true
}

# read_own_replicas GOAL: sorts the members among the replicas in OWN_INFO. Sets COMPLETE (those that have confirmed that
# offset), BEHIND (the others), ALIVE (those of BEHIND that have a link and are not silent) and CONFIRMED (their offsets).
read_own_replicas() {
    local line
    COMPLETE='' BEHIND='' ALIVE='' CONFIRMED=''
    while IFS= read -r line; do
        if ! read_replica "$line" || [[ " $PEERS " != *" $REPLICA_ADDRESS "* ]]; then continue; fi
        if [ "$REPLICA_STATE" = online ] && [ "$REPLICA_OFFSET" -ge "$1" ]; then
            COMPLETE+=" $REPLICA_ADDRESS"
            continue
        fi
        BEHIND+=" $REPLICA_ADDRESS" CONFIRMED+=" $REPLICA_OFFSET"
        if [ "$REPLICA_STATE" = online ] && [ "$REPLICA_SILENCE" -lt $SILENT_SECONDS ]; then ALIVE+=" $REPLICA_ADDRESS"; fi
    done <<<"$OWN_INFO"
}

# received_bytes GOAL: prints what the replicas in BEHIND have received. They confirm nothing during a full sync, or
# within one large value.
received_bytes() {
    local reply name
    set_targets "$BEHIND"
    QUERY_SECONDS=5 query_all INFO
    for reply in "${REPLIES[@]}"; do
        if read_number slave_read_repl_offset "$reply"; then echo $((VALUE < $1 ? VALUE : $1)); fi
        for name in master_sync_read_bytes loading_loaded_bytes; do
            if read_number $name "$reply"; then echo "$VALUE"; fi
        done
    done
}

# drain: refuses writes, and waits while a replica makes progress. Sets COMPLETE to the replicas that have every write.
drain() {
    local goal='' confirmed='' received='' reading moved=$SECONDS asked=$SECONDS logged=$((SECONDS - 8)) complete_at='' saved=false
    COMPLETE='' BEHIND='' ALIVE='' CONFIRMED=''
    # In Redis 6, only a pause stops the writes of scripts.
    if refuse_writes && [[ $MODE == sentinel || $(query "$LOCAL_SERVER" INFO server) != *redis_version:6.* ]]; then
        end_pause
    else
        pause_writes
    fi
    while [ "$SECONDS" -lt $DRAIN_SECONDS ] && [ $((SECONDS - moved)) -le $STALL_SECONDS ]; do
        if is_primary && read_number master_repl_offset "$OWN_INFO"; then
            read_own_replicas "${goal:=$VALUE}"
            if [ -z "$BEHIND" ]; then return; fi
        elif [[ $OWN_INFO == *role:slave* || $OWN_INFO == *"Connection refused"* ]]; then
            return
        fi
        if [ -n "$COMPLETE" ]; then
            if [[ $MODE == cluster || -z $ALIVE ]] || [ $((SECONDS - ${complete_at:=$SECONDS})) -gt $GRACE_SECONDS ]; then return; fi
        fi
        if [ "$CONFIRMED" != "$confirmed" ]; then
            confirmed=$CONFIRMED moved=$SECONDS asked=$SECONDS
        elif [ $((SECONDS - asked)) -ge 3 ]; then
            reading=$(received_bytes "$goal") asked=$SECONDS
            if [ "${reading:-$received}" != "$received" ]; then received=$reading moved=$SECONDS; fi
        fi
        # Some clouds cut the power two minutes after a shutdown has begun, and the server saves only when it stops.
        if ! $saved && [ "$PERSISTENCE" = rdb ] && [ "$SECONDS" -ge 20 ]; then
            saved=true
            ask_own 127.0.0.1 BGSAVE SCHEDULE >/dev/null
        fi
        if [ $((SECONDS - logged)) -ge 10 ]; then
            logged=$SECONDS
            log "writes are refused; waiting for${BEHIND//,/:} to get from offset$CONFIRMED to $goal (limit: $DRAIN_SECONDS s)"
        fi
        sleep 0.2
    done
    log "gave up waiting for${BEHIND//,/:}"
}

# await_unbarred: a replica that was far behind is barred (bar/replica.sh). Its gate needs a moment to see that it has caught up.
await_unbarred() {
    local until=$((SECONDS + 5))
    set_targets "$COMPLETE"
    query_all INFO replication
    if [[ ${REPLIES[*]} != *slave_priority:0* ]]; then return; fi
    while [[ ${REPLIES[*]} == *slave_priority:0* ]] && [ "$SECONDS" -lt $until ]; do
        sleep 0.3
        query_all INFO replication
    done
    sleep 1 # until the other nodes of a Cluster have heard of it
}
