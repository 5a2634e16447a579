# ---------------------------------------------------------------- up to which time a replica has the writes
# A link can be up, and minutes behind. So only offsets count: a replica has all writes up to a time if it has reached the
# offset that its primary had at that time. These functions need INFO.

# remember_replicas: updates K_REPLICAS and K_CONFIRMED.
remember_replicas() {
    local line
    if [[ $INFO != *state=online* ]]; then return; fi
    while IFS= read -r line; do
        if ! read_replica "$line" || [ "$REPLICA_STATE" != online ]; then continue; fi
        if [ "$REPLICA_SILENCE" -le 1 ]; then
            read_replaced "$REPLICA_ADDRESS=$((K_AT - 2))" "$K_REPLICAS"
            K_REPLICAS=$VALUE
        fi
        if read_time_of "$K_ID" "$REPLICA_OFFSET" "$K_MARKS"; then
            read_replaced "$REPLICA_ADDRESS=$VALUE" "$K_CONFIRMED"
            K_CONFIRMED=$VALUE
        fi
    done <<<"$INFO"
}

# read_replaced KEY=NUMBER LIST: sets VALUE to the list with this word in place of another with its key.
read_replaced() {
    local word
    VALUE=$1
    for word in $2; do
        if [ "${word%=*}" != "${1%=*}" ]; then VALUE+=" $word"; fi
    done
}

# hear_primary: adds the present offset of this replica's primary to K_HEARD, with the time of our own clock.
hear_primary() {
    local info
    local -a marks
    if ! field_is master_link_status up "$INFO"; then return; fi
    # The source of a migration must not get our password.
    if ! is_peer "$K_PRIMARY"; then return; fi
    info=$(query "$K_PRIMARY" INFO replication)
    if field_is role master "$info" && field_is master_replid "$K_ID" "$info" && read_number master_repl_offset "$info"; then
        read -r -a marks <<<"$K_ID,$VALUE,$K_AT $K_HEARD"
        K_HEARD=${marks[*]:0:MAX_MARKS}
    fi
}

remember_current() {
    if field_is role slave "$INFO" && field_is master_replid "$K_ID" "$INFO" && read_number master_repl_offset "$INFO" &&
        read_time_of "$K_ID" "$VALUE" "$K_HEARD"; then
        K_CURRENT=$VALUE
    fi
}
