# ---------------------------------------------------------------- the voters of a Cluster, and the engine's own age limit
# The engine elects no replica that has had no link since its start, or whose link has been silent for too long. Redkeep
# sets that limit short (planning/hostfiles/redisconf.py), and the gate turns it off for a copy that may be elected.
# The election remains the engine's.
AGE_LIMIT=cluster-replica-validity-factor

# read_shard NODES: parses our CLUSTER NODES. Sets PRIMARY_ID, IS_DOWN, SIBLINGS (the addresses of the other replicas),
# PRIMARIES (the number of all), and TARGETS (the other primaries that answer).
read_shard() {
    local line
    PRIMARY_ID='' IS_DOWN=false SIBLINGS='' PRIMARIES=0 TARGETS=()
    if ! read_myself "$1"; then return; fi
    PRIMARY_ID=$NODE_PRIMARY
    while read -r line; do
        if ! read_node "$line" || node_is_myself; then continue; fi
        if is_cache && [[ $NODE_FLAGS == *,nofailover,* ]]; then continue; fi # barred by hand
        if [ "$NODE_PRIMARY" = "$PRIMARY_ID" ]; then SIBLINGS+=" $NODE_ADDRESS"; fi
        if ! node_owns_slots; then continue; fi
        PRIMARIES=$((PRIMARIES + 1))
        if [ "$NODE_ID" = "$PRIMARY_ID" ]; then
            IS_DOWN=$(truth node_is_failing)
        elif ! node_is_failing && [ "$NODE_LINK" = connected ]; then
            TARGETS+=("$NODE_ADDRESS")
        fi
    done <<<"$1"
}

# ask_primaries: like ask_sentinels. The primary ran at most until the first PING that it has not answered. A node that
# has started later reports the time of its start, so it never makes a copy look newer.
ask_primaries() {
    local i line clock ms knowing=0
    local -a views
    SILENCE_MS=''
    read_shard "$(query "127.0.0.1,$PORT" CLUSTER NODES)"
    CAN_VOTE=$(truth [ $((${#TARGETS[@]} * 2)) -gt "$PRIMARIES" ])
    if ! $CAN_VOTE; then return; fi
    QUERY_SECONDS=1.5 query_all CLUSTER NODES
    views=("${REPLIES[@]}")
    QUERY_SECONDS=1.5 query_all INFO server
    for i in "${!views[@]}"; do
        line=$'\n'${views[i]}
        line=$PRIMARY_ID${line#*$'\n'"$PRIMARY_ID"}
        if ! read_node "${line%%$'\n'*}" || ! read_field run_id "${REPLIES[i]}"; then continue; fi
        if read_number server_time_usec "${REPLIES[i]}"; then clock=$((VALUE / 1000)); else clock=$(now)000; fi # Redis 6.0
        ms=$((NODE_PING_SENT > 0 && NODE_PING_SENT < clock ? clock - NODE_PING_SENT + PING_MS : 0))
        knowing=$((knowing + 1))
        if [ $ms -le "${SILENCE_MS:-$ms}" ]; then SILENCE_MS=$ms; fi
    done
    if [ $((knowing * 2)) -le "$PRIMARIES" ]; then SILENCE_MS=''; fi
}

restore_age_limit() {
    local factor
    factor=$(managed_value $AGE_LIMIT)
    set_own 127.0.0.1 $AGE_LIMIT "${factor:-10}" || return
    if grep -qs "^$AGE_LIMIT 0" node.conf; then ask_own 127.0.0.1 CONFIG REWRITE >/dev/null; fi
}
