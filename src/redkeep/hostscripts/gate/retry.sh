# ---------------------------------------------------------------- asking the Sentinels to repeat a failover
# After a failed attempt, the Sentinels wait for twice their failover-timeout. If the attempt failed because this node was
# down, the gate asks them to repeat it at once. SENTINEL FAILOVER has no vote, so it is sent only while no server
# accepts writes, always to the same Sentinel, and never near the time of their own next attempt.

# ask_for_failover CONDITION: asks the first Sentinel that has a quorum, if CONDITION holds for its reply.
ask_for_failover() {
    local sentinel
    for sentinel in $SENTINELS; do
        succeeded "$(query "$sentinel" SENTINEL CKQUORUM "$PRIMARY_NAME")" || continue
        read_sentinel_reply "$(query "$sentinel" SENTINEL MASTER "$PRIMARY_NAME")" || continue
        [[ ${MONITORED_HOST,,},$MONITORED_PORT == "$FOLLOWED" && $MONITORED_FLAGS != *failover_in_progress* ]] && "$1" || return
        succeeded "$(query "$sentinel" SENTINEL FAILOVER "$PRIMARY_NAME")" && log "asked the Sentinel ${sentinel/,/:} to promote a replica"
        return
    done
    return 1
}

# repeat_failover: the failover of a switchover was given up, because its candidate, this node, died. The Sentinels' own
# attempt comes once the former primary has been a replica for 20 s more than down-after-milliseconds.
repeat_failover() { [[ $FLAGS != *_down* ]] && [ "$REPLICA_FOR_MS" -lt 16000 ] && ask_for_failover true; }

# between_attempts: true if a quorum considers the primary down and unreachable, and no attempt is due for some seconds.
between_attempts() {
    [[ -n $MONITORED_DOWN_FOR && ${MONITORED_TIMEOUT:-0} != 0 && $MONITORED_FLAGS == *disconnected* ]] || return
    local since=$((MONITORED_DOWN_FOR % (2 * MONITORED_TIMEOUT)))
    [ "$since" -gt 3000 ] && [ "$since" -lt $((2 * MONITORED_TIMEOUT - 4000)) ]
}

# offer_for_election: runs when the bar of a replica has ended. The Sentinels might have found no replica to promote
# meanwhile ("no-good-slave"). A replica without keys does not hurry them.
offer_for_election() {
    local info loaded_at='' down
    while [ $((SECONDS - ${loaded_at:-$SECONDS})) -lt $((12 * WAIT_PEERS)) ]; do
        sleep_for 0.5
        own_server_listens || { [ "$SECONDS" -lt 10 ] && continue; } || return
        info=$(query "127.0.0.1,$PORT" INFO)
        field_is loading 0 "$info" || continue
        : "${loaded_at:=$SECONDS}"
        field_is master_link_status down "$info" && has_keys "$info" || return
        read_sentinels
        if [[ $ANSWERING == 0 || $FLAGS == *failover_in_progress* ]]; then continue; fi
        FOLLOWED=${ELECTED_HOST,,},$ELECTED_PORT # our own file can name an earlier primary
        if read_field role "$(query "$FOLLOWED" INFO replication)"; then return 0; fi
        down=${FLAGS//o_down/#} down=${down//[^#]/}
        [ $((${#down} * 2)) -le ${#TARGETS[@]} ] || ! ask_for_failover between_attempts || return 0
    done
}
