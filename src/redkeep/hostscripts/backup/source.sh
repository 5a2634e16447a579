# ---------------------------------------------------------------- which server stores the data of its shard

# is_source NODE_FOLDER: whether this server takes the backups of its shard. That is the first healthy replica, or the
# primary if there is none. Each server decides by itself, so no leader is needed. Status 2 means that it cannot be
# decided at the moment.
is_source() {
    local info
    open_node "$1"
    if [ "$MODE" = cluster ]; then
        is_cluster_source "$(query_node CLUSTER NODES)"
    else
        info=$(query_node INFO)
        is_replication_source "$info" "$(info_of_primary "$info")"
    fi
}

# A primary's line for a replica that has answered in the last 20 seconds. It lists a lost one for repl-timeout.
LIVE_REPLICA='ip=([^,]*),port=([1-9][0-9]*),state=online,offset=[0-9]*,lag=(-[0-9]+|1?[0-9])([^0-9]|$)'

# is_replication_source INFO PRIMARY_INFO: like is_source, without a Cluster.
is_replication_source() {
    local first
    if ! sentinels_agree "$(field run_id "$2")"; then
        echo "$HOST:$PORT: no majority of Sentinels confirms this server's primary" >&2
        return 2
    elif is_replaced_primary "$2"; then
        echo "$HOST:$PORT has missed a restore, and its keys are outdated" >&2
        return 2
    elif field_is role master "$1"; then
        [[ ! $1 =~ $LIVE_REPLICA ]]
    else
        first=$(grep -oE "$LIVE_REPLICA" <<<"$2" | sort)
        [[ $first =~ $LIVE_REPLICA ]] && is_self "${BASH_REMATCH[1]}" "${BASH_REMATCH[2]}"
    fi
}

# sentinels_agree RUN_ID: whether a majority of Sentinels reports the server with this run ID as the primary. If not,
# it might be an isolated former primary with diverged data.
sentinels_agree() {
    local answer count=0
    [ "$MODE" = sentinel ] || return 0
    set_targets "$SENTINELS"
    query_all SENTINEL MASTER "$PRIMARY_NAME"
    for answer in "${REPLIES[@]}"; do
        [ -n "$1" ] && read_sentinel_reply "$answer" && [ "$MONITORED_RUN_ID" = "$1" ] && ((count++))
    done
    [ $((count * 2)) -gt ${#TARGETS[@]} ]
}

# is_cluster_source NODES: like is_source for a Cluster, from CLUSTER NODES. A primary without slots has nothing to back up.
is_cluster_source() {
    local line id primary slots='' replicas=''
    read_myself "$1" || return
    id=$NODE_ID primary=$NODE_PRIMARY
    [ "$primary" != - ] || primary=$id
    while read -r line; do
        read_node "$line" || continue
        if [ "$NODE_ID" = "$primary" ]; then
            slots=${NODE_SLOTS[0]-}
        elif [ "$NODE_PRIMARY" = "$primary" ] && node_may_be_promoted && [ "$NODE_LINK" = connected ]; then
            replicas+=$NODE_ID$'\n'
        fi
    done <<<"$1"
    [ -n "$slots" ] && [ "$(sort <<<"${replicas:-$primary}" | grep -m 1 .)" = "$id" ]
}

# covers_replica FOLDER INFO NOW: whether this is a primary whose replica has got a new base in the last ten minutes: by
# a full resynchronization, or by a restart with a partial one.
covers_replica() {
    local folder=$1 info=$2 now=$3 count last='' until='' partial last_partial='' process=''
    read_number sync_full "$info"
    count=$VALUE
    read_number sync_partial_ok "$info"
    partial=${VALUE:-0}
    [ ! -e "$folder/synchronized" ] || read -r last until <"$folder/synchronized"
    if [ -e "$folder/continued" ]; then read -r last_partial process <"$folder/continued"; fi
    read_field run_id "$info"
    if [ -n "$process" ] && [ "$process" != "$VALUE" ]; then last_partial=0; fi # its own restart has reset the count
    process=$VALUE
    [ "${count:-0}" -le "${last:-${count:-0}}" ] || until=$((now + 600))
    if [ "$partial" -gt "${last_partial:-$partial}" ] && has_restarted_replica "$info"; then until=$((now + 600)); fi
    echo "${count:-0} ${until:-0}" >"$folder/synchronized"
    echo "$partial $process" >"$folder/continued"
    field_is role master "$info" && [ "$now" -lt "${until:-0}" ]
}

# has_restarted_replica INFO: whether a replica of this primary has started in the last five minutes.
has_restarted_replica() {
    local line
    while IFS= read -r line; do
        if read_replica "$line" && [[ " $PEERS " == *" $REPLICA_ADDRESS "* ]] &&
            read_number uptime_in_seconds "$(query "$REPLICA_ADDRESS" INFO server)" && [ "$VALUE" -lt 300 ]; then
            return 0
        fi
    done <<<"$1"
    return 1
}

# duty FOLDER INFO PRIMARY_INFO NODES NOW: prints what the open node does about the new writes. Fails if it is undecided.
#   upload   it is the source. So is a primary for ten minutes after a replica's full sync or restart: that
#            replica's chain lacks the writes just before its new base, and its host might have no timer yet.
#   wait     another server was the source in the previous run, and might only restart. A new chain costs a whole base.
#   finish   it was the source in the previous run, and uploads once more while its successor waits
#   nothing
# The file "chosen" or "standby" has the result of the previous run. A new server has neither, and does not wait.
duty() {
    local folder=$1 info=$2 primary=$3 nodes=$4 now=$5 status duty=upload
    if [ "$MODE" != cluster ]; then
        is_replication_source "$info" "$primary"
    elif read_myself "$nodes" && node_owns_slots && [[ ! $info =~ $LIVE_REPLICA ]]; then
        true # the Cluster bus also reaches a replica that gets no writes
    else
        is_cluster_source "$nodes"
    fi
    status=$?
    if [ $status = 2 ]; then return 1; fi
    if covers_replica "$folder" "$info" "$now"; then
        status=0
    elif [ -e "$folder/standby" ]; then
        duty='wait'
    fi
    if [ $status = 0 ]; then
        if [ -e "$folder/standby" ]; then rm "$folder/standby"; fi
        true >"$folder/chosen"
    elif [ ! -e "$folder/chosen" ]; then
        true >"$folder/standby"
        duty=nothing
    elif ! read_field role "$primary"; then
        fail "$HOST:$PORT or its primary does not answer"
    else
        rm "$folder/chosen"
        duty=finish
    fi
    echo $duty
}
