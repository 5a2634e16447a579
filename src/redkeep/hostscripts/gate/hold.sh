# ---------------------------------------------------------------- starting a primary without meeting an election
# Sentinels finish an election even if the primary comes back meanwhile, and then two servers accept writes. No check
# before the start can rule that out. So the primary starts "held": as a replica of an address where nothing listens. It
# answers the Sentinels, and accepts no writes. release_hold makes it the primary once the Sentinels see it as up, because
# then none of them can begin an election. If that script dies, the Sentinels promote a replica.
HOLD=127.0.0.1,2 # port 1 is the fence of a switchover, which other scripts finish or undo

is_held() { field_is master_host "${HOLD%,*}" "$1" && field_is master_port "${HOLD#*,}" "$1"; }

# hold_if_needed: a restart of the process needs no hold if the server will answer long before an election can begin.
hold_if_needed() {
    [ "$ANSWERING" -gt 0 ] && [ -z "$LOAD_ERROR" ] || return
    [ "$MARGIN_MS" -lt 2500 ] || has_rebooted || return
    write_role "${HOLD%,*}" "${HOLD#*,}"
}

# may_release STEADY WAITED: decides from read_sentinels. Most Sentinels have seen this server as up for STEADY seconds.
# It has had its data loaded for WAITED seconds.
may_release() {
    [[ $FLAGS != *failover_in_progress* ]] || return
    # Sentinels consider a primary down that has been a replica for 20 s more than down-after-milliseconds, and they ask
    # for its role only every 10 s. After a long load it is therefore too late, unless no election succeeds.
    if [ "$REPLICA_FOR_MS" -gt 9000 ]; then
        [ "$2" -ge $((12 * WAIT_PEERS)) ] || ! has_candidate
        return
    fi
    # A Sentinel that cannot reach this server counts the last opinions of the others, which it renews every second.
    [ "$SEE_IT_UP" = "$ANSWERING" ] || [ "$1" -ge 3 ]
}

has_candidate() {
    local i
    set_targets "$PEERS"
    query_all INFO replication
    for i in "${!TARGETS[@]}"; do
        if read_field role "${REPLIES[i]}" && ! is_barred "${REPLIES[i]}" && ! is_outdated "${TARGETS[i]}"; then return 0; fi
    done
    return 1
}

release_hold() {
    local me=127.0.0.1,$PORT info loaded_at='' up_since=$SECONDS
    while :; do
        info=$(query "$me" INFO)
        if ! read_field role "$info"; then
            is_silent "$info" || [ "$SECONDS" -lt 10 ] || return # the server stopped; its next start is held again
        elif ! is_held "$info"; then
            return
        elif field_is loading 0 "$info"; then
            read_sentinels
            ! follow_elected || return
            [ $((SEE_IT_UP * 2)) -gt "$ANSWERING" ] && [ -n "$loaded_at" ] || up_since=$SECONDS
            if may_release $((SECONDS - up_since)) $((SECONDS - ${loaded_at:=$SECONDS})); then
                set_primary "$me" NO ONE
                continue
            fi
        fi
        sleep_for 0.05
    done
}

# follow_elected: true if read_sentinels found another primary, and this server has become its replica.
follow_elected() {
    local own_id
    [ "$ANSWERING" -gt 0 ] && ! is_self "$ELECTED_HOST" "$ELECTED_PORT" || return
    # `redkeep apply` might just have given this server a new address. It must not become its own replica.
    own_id=$(field run_id "$(query "127.0.0.1,$PORT" INFO server)") || return
    ! field_is run_id "$own_id" "$(query "$ELECTED_HOST,$ELECTED_PORT" INFO server)" || return
    succeeded "$(query "127.0.0.1,$PORT" REPLICAOF "$ELECTED_HOST" "$ELECTED_PORT")" || return
    query "127.0.0.1,$PORT" CONFIG REWRITE >/dev/null
    log "$ELECTED_HOST:$ELECTED_PORT was elected during our start: following it"
}

# watch_elections: watches the Sentinels for a while, and demotes this node as soon as they report another primary.
# A Sentinel that this host cannot reach might have begun an election. Sentinels leave the old primary writable for
# about ten seconds (measured), and those writes are lost.
watch_elections() {
    local until=$((SECONDS + WAIT_PEERS * 3))
    while [ "$SECONDS" -lt $until ]; do
        read_sentinels
        ! follow_elected || return
        sleep_for 0.1
    done
}
