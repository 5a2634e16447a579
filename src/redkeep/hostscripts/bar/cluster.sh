# ---------------------------------------------------------------- the end of a restarted replica's wait in a Cluster
# The engine elects no replica that has had no link since its start, however long its primary stays away. With this
# setting at 0 it does (redis.conf), so the gate sets it on the best replica after BAR_SECONDS. The election remains the engine's.
# An empty replica waits for redkeep promote: its primary might only be cut off, with the only copy.
#include bar/gate.sh
AGE_LIMIT=cluster-replica-validity-factor

# read_failed_primary NODES: true if this replica's primary is failing, and most primaries could vote on a successor.
# Sets FAILED to its address, and SIBLINGS to those of its other replicas.
read_failed_primary() {
    local line primary primaries=0 voters=0
    FAILED='' SIBLINGS=''
    read_myself "$1" || return
    primary=$NODE_PRIMARY
    while read -r line; do
        if ! read_node "$line" || node_is_myself; then continue; fi
        if [[ $NODE_PRIMARY == "$primary" && $NODE_FLAGS != *,nofailover,* ]]; then SIBLINGS+=" $NODE_ADDRESS"; fi
        if ! node_owns_slots; then continue; fi
        primaries=$((primaries + 1))
        if node_is_failing; then
            if [ "$NODE_ID" = "$primary" ]; then FAILED=$NODE_ADDRESS; fi
        elif [ "$NODE_LINK" = connected ]; then
            voters=$((voters + 1))
        fi
    done <<<"$1"
    [ -n "$FAILED" ] && [ $((voters * 2)) -gt "$primaries" ]
}

# end_cluster_wait: makes the best copy electable. True if that is ours.
end_cluster_wait() {
    if ! choose_copy "$SIBLINGS" || [ -z "$BEST" ]; then return 1; fi
    log_choice
    if is_best; then return 0; fi
    if ! has_synced "$BEST_INFO"; then
        release_replica "$BEST"
    elif [ $((SECONDS - LAST_FORCE)) -ge 10 ]; then
        # It has outlived the primary, and its data has become too old for the engine while no majority could vote.
        LAST_FORCE=$SECONDS
        query "$BEST" CLUSTER FAILOVER FORCE >/dev/null
    fi
    return 1
}

restore_age_limit() {
    local factor
    factor=$(managed_value $AGE_LIMIT)
    set_own 127.0.0.1 $AGE_LIMIT "${factor:-10}" || return
    if grep -qs "^$AGE_LIMIT 0" node.conf; then ask_own 127.0.0.1 CONFIG REWRITE >/dev/null; fi
}

# watch_cluster_bar: runs after a start, and returns when the wait has ended. It counts only while an election is possible.
watch_cluster_bar() {
    local me=127.0.0.1,$PORT info primary run='' seen='' began looked since waits is_lifted=false
    began=$(uptime_seconds) since=$began
    while :; do
        info='Connection refused' looked=$(uptime_seconds) waits=false
        if own_server_listens; then info=$(query "$me" INFO); fi
        if ! read_field run_id "$info"; then
            if ! is_silent "$info" && [ $((looked - began)) -ge 10 ]; then return; fi # the server has stopped
        elif [ "${run:=$VALUE}" != "$VALUE" ]; then
            return # the next start has a watch of its own
        elif ! field_is loading 0 "$info" || field_is master_sync_in_progress 1 "$info"; then
            since=$looked
        elif ! has_keys "$info"; then
            break
        elif has_synced "$info"; then
            # A replaced primary starts with its old role, until it hears from the other nodes.
            if ! field_is role master "$info" || [ $((looked - since)) -ge 5 ]; then break; fi
        elif ! read_failed_primary "$(query "$me" CLUSTER NODES)"; then
            since=$looked
        elif primary=$(query "$FAILED" INFO) && restarts_wait "$primary" "$seen"; then
            since=$looked seen=$(field run_id "$primary")
        elif $is_lifted; then
            waits=true
        else
            waits=true
            if has_script "$me" "$(release_mark "$info")" || { [ $((looked - since)) -ge "$BAR_SECONDS" ] && end_cluster_wait; }; then
                if set_own 127.0.0.1 $AGE_LIMIT 0; then is_lifted=true; fi
            elif [ $((looked - since)) -lt "$BAR_SECONDS" ]; then
                note_wait $((since + BAR_SECONDS - looked)) "$SIBLINGS"
            fi
        fi
        if ! $waits; then forget_wait; fi
        if $is_lifted && ! $waits && restore_age_limit; then is_lifted=false; fi
        sleep_for 1
    done
    forget_wait
    if $is_lifted; then restore_age_limit; fi
}
