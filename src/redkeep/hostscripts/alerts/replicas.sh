# ---------------------------------------------------------------- whether a shard has its copies
# The primary's INFO says it all, so a healthy shard costs no further query. The arrays are those of servers.sh.

# read_links INFO: sets LINKS to index -> the offset that this replica has confirmed, or "syncing".
read_links() {
    local line index lines IFS=$'\n'
    LINKS=()
    # shellcheck disable=SC2206 # a here-string might need room on a disk
    lines=($1)
    for line in "${lines[@]}"; do
        if [[ $line != slave[0-9]* ]] || ! read_replica "$line"; then continue; fi
        for index in "${!NAMES[@]}"; do
            if [[ ${ALIASES[index]} != *"|$REPLICA_ADDRESS|"* ]]; then continue; fi
            # A replica confirms the offset 0 until it has loaded the data.
            if [ "$REPLICA_STATE" = online ] && { [ "$REPLICA_OFFSET" != 0 ] || field_is master_repl_offset 0 "$1"; }; then
                LINKS[index]=$REPLICA_OFFSET
            else
                LINKS[index]=${LINKS[index]-syncing}
            fi
        done
    done
}

# seems_behind SHARD OFFSET: true if a replica lacks the writes of half the allowed time, at the rate since the last look.
seems_behind() {
    local link before seconds
    if ! was_seen note-offset "$1"; then return 1; fi
    before=${VALUE% *} seconds=$((NOW - ${VALUE#* }))
    for link in "${LINKS[@]}"; do
        if is_number "$link" && [ "$link" -lt "$2" ] &&
            [ $((2 * ($2 - link) * seconds)) -gt $((($2 - before) * REPLICA_LAGS_BEHIND_S)) ]; then
            return 0
        fi
    done
    return 1
}

# read_sync_states PRIMARY INFO: sets SYNC_STATES to index -> ok, unlinked, syncing or behind, for the shard's replicas.
read_sync_states() {
    local shard=${SHARDS[$1]} index offset=0 needed=0 later
    if read_number master_repl_offset "$2"; then offset=$VALUE; fi
    echo "note-offset $shard $offset $NOW"
    read_links "$2"
    if seems_behind "$shard" "$offset"; then
        sleep $((REPLICA_LAGS_BEHIND_S + 1)) # a replica confirms its offset once a second
        later=$(query "${ADDRESSES[$1]}" INFO replication)
        if field_is role master "$later"; then
            needed=$offset
            read_links "$later"
        fi
    fi
    SYNC_STATES=()
    for index in "${!NAMES[@]}"; do
        if [ "${SHARDS[index]}" != "$shard" ] || [ "$index" = "$1" ]; then continue; fi
        if ! is_number "${LINKS[index]-}"; then
            SYNC_STATES[index]=${LINKS[index]-unlinked}
        elif [ "${LINKS[index]}" -lt "$needed" ]; then
            SYNC_STATES[index]=behind
        else
            SYNC_STATES[index]=ok
        fi
    done
}

# read_loop SHARD INFO: sets IS_LOOPING. The note has the count of full syncs, and the last three looks that saw it grow.
read_loop() {
    local count times=() shard=$1
    IS_LOOPING=
    if ! read_number sync_full "$2"; then return; fi
    count=$VALUE
    if was_seen note-syncs "$shard"; then
        # shellcheck disable=SC2086 # numbers
        set -- $VALUE
        if [ "$count" -gt "$1" ]; then times=("$NOW" "${@:2:2}"); else times=("${@:2}"); fi
        if [ "$count" -lt "$1" ] || [ $((NOW - ${times[0]-0})) -gt "$RESYNC_LOOP_WITHIN_S" ]; then times=(); fi
    fi
    echo "note-syncs $shard $count${times[*]:+ ${times[*]}}"
    if [ ${#times[@]} != 3 ] || [ $((times[0] - times[2])) -gt "$RESYNC_LOOP_WITHIN_S" ]; then return; fi
    # It has ended when two more syncs are overdue.
    if [ $((NOW - times[0])) -le $((times[0] - times[2] + 30)) ]; then IS_LOOPING=yes; fi
}

# judge_copies PRIMARY: says so while no replica has its writes. A full sync alone is no news. Needs SYNC_STATES.
judge_copies() {
    local shard=${SHARDS[$1]} index has_lost=false
    for index in "${!SYNC_STATES[@]}"; do
        if is_down "$index" || [ "${SYNC_STATES[index]}" = unlinked ]; then
            has_lost=true
        elif [ "${SYNC_STATES[index]}" != syncing ]; then
            return
        fi
    done
    if [ "${STATES[$1]-up}" != up ] || [ ${#SYNC_STATES[@]} = 0 ]; then return; fi
    if $has_lost || was_seen one-copy "$shard"; then echo "one-copy $shard ${NAMES[$1]}"; fi
}

# judge_replicas PRIMARY INFO: a replica that syncs again and again gives one of the two alerts, and keeps it.
judge_replicas() {
    local shard=${SHARDS[$1]} index node state is_reported='' loop_is_reported=''
    read_sync_states "$@"
    judge_copies "$1"
    read_loop "$shard" "$2"
    if [ -n "$IS_LOOPING" ] && was_seen resync-loop "$shard"; then loop_is_reported=yes; fi
    for index in "${!SYNC_STATES[@]}"; do
        node=${NAMES[index]} state=${SYNC_STATES[index]}
        if is_down "$index" || [[ -n $IS_LOOPING && $state = ok ]]; then
            repeat_line note-since "out-of-sync,$node"
            if was_seen out-of-sync "$node"; then is_reported=yes; fi
            repeat_line out-of-sync "$node"
        elif [ "$state" = ok ]; then
            continue
        elif has_lasted out-of-sync "$node" "$REPLICA_UNLINKED_LASTS_S"; then
            if [ -n "$loop_is_reported" ]; then continue; fi
            is_reported=yes
            echo "out-of-sync $node $state"
        elif was_seen node-down "$node" && [ "$state" != behind ]; then
            echo "node-down $node returning" # only after its sync does its host know whether writes are missing
        fi
    done
    if [[ -n $IS_LOOPING && -z $is_reported ]] && is_own "$shard"; then echo "resync-loop $shard ${NAMES[$1]}"; fi
}

# repeat_replicas SHARD: without a primary's INFO, nothing is known about its replicas.
repeat_replicas() {
    local index
    repeat_line resync-loop "$1"
    repeat_line no-failover "$1"
    repeat_line one-copy "$1"
    for index in "${!NAMES[@]}"; do
        if [ "${SHARDS[index]}" = "$1" ]; then repeat_line out-of-sync "${NAMES[index]}"; fi
    done
}

# read_obstacle: sets VALUE to what prevents a failover although nodes answer and replicas are in sync; else to nothing.
read_obstacle() {
    local index why='' sentinels=0 answering=0
    for index in "${!SYNC_STATES[@]}"; do
        if [ "${SYNC_STATES[index]}" != ok ] || is_down "$index"; then continue; fi
        if [ -z "${BARRED[index]-}" ]; then why='' && break; fi
        why=barred
    done
    for index in "${!NAMES[@]}"; do
        if [ "${SHARDS[index]}" != - ]; then continue; fi
        sentinels=$((sentinels + 1))
        if ! is_down "$index"; then answering=$((answering + 1)); fi
    done
    if [ -n "$LOGGED_IN" ] && [ $((2 * answering)) -gt $sentinels ] && [ $((2 * LOGGED_IN)) -le $sentinels ]; then
        why=logins
    fi
    VALUE=$why
}

# judge_failover PRIMARY: needs SYNC_STATES.
judge_failover() {
    local shard=${SHARDS[$1]} why
    read_obstacle
    why=$VALUE
    if [ -n "$why" ] && has_lasted no-failover "$shard" "$NO_FAILOVER_LASTS_S"; then
        echo "no-failover $shard ${NAMES[$1]} $why"
    fi
}
