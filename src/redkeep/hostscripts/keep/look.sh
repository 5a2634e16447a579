# ---------------------------------------------------------------- one look at the server

# look [--stopping]: records a loss that happened since the last look, and remembers the server's present state. Sets INFO.
# Fails if a record or the links could not be made.
look() {
    local _ status was_linked
    lock_kept || return
    load_state
    record_late
    for _ in 1 2 3; do
        # In this order: what INFO and the new links show is never newer than the part of the log that has been read.
        status=0
        if read_info && ! link_files; then status=1; fi
        [ -z "$INFO" ] || touch kept/current/answered # unlike save_state, this works on a full disk
        read_history || return
        if [ -z "$INFO" ]; then break; fi
        if [ "$EVENTS" != 0 ]; then continue; fi
        if ! remember_info "${1-}"; then return 1; fi
        was_linked=true
        if ! aof_is_linked; then was_linked=false; fi
        remember_position
        if ! use_new_links; then return 1; fi
        # A rewrite that ends can delete a file before it is linked. A position needs an INFO that is newer than the links.
        if [ $status = 0 ] && { $was_linked || ! aof_is_linked; }; then break; fi
    done
    [ -n "$K_STOPPED" ] || [ -z "$REFUSED" ] || K_STOPPED=$(now)
    [ -n "$K_ROLE" ] || return $status # the server has never answered
    remember_sizes
    if [ "${1-}" != --stopping ]; then hear_primary; fi
    remember_current
    if save_state && [ -n "$INFO" ] && [ -e kept/current/failed ]; then rm -f kept/current/failed; fi
    if [ "$K_ROLE" = slave ] || [ "${1-}" = --stopping ] || ! field_is role master "$INFO"; then return $status; fi
    # Without earlier histories, a replica waits for the voucher only just after our start.
    if [ -n "$K_OWN_IDS" ] || ! read_number uptime_in_seconds "$INFO" || [ "$VALUE" -lt 30 ]; then
        vouch
    fi
    return $status
}

# record_late: the primary has started without its last writes, and the disk had room only for an empty file that says so.
record_late() {
    local mark=kept/current/unrecorded
    if [ ! -e $mark ]; then return; fi
    K_ID='' K_OWN_IDS='' # it must not vouch for the history from before that start
    if record rollback '' "$(stat -c %Y $mark)" 2>/dev/null; then rm -f $mark; fi
}

# read_info: sets INFO, and fails with an empty INFO unless the server answers and has loaded its data. Sets REFUSED if
# the server is known to be stopped.
read_info() {
    REFUSED=
    if own_server_listens; then
        INFO=$(query "127.0.0.1,$PORT" INFO)
    else
        INFO="Connection refused"
    fi
    [[ $INFO != *"Connection refused"* && $INFO != *$'/voter.conf\n'* ]] || REFUSED=yes INFO=
    field_is loading 0 "$INFO" || { INFO= && return 1; }
}

# shellcheck disable=SC2034 # save_state reads the variables by name
remember_info() {
    local id
    read_field master_replid "$INFO"
    id=$VALUE
    K_AT=$(now)
    K_STOPPED='' K_REACHED='' K_SYNCED=''
    if field_is aof_buffer_length 0 "$INFO" && field_is aof_pending_bio_fsync 0 "$INFO" && read_field server_time_usec "$INFO"; then
        K_SYNCED=${VALUE%??????}
    fi
    # The same as below, for a replica that has been promoted, or has lost its link, since that full sync.
    if [ "$K_ROLE,$K_STALE" = slave, ] && ! field_is master_link_status up "$INFO" && has_other_history "$id"; then
        data_replaced '' || return
    fi
    if field_is role master "$INFO"; then
        [ "$K_ROLE" = new ] && ! has_keys "$INFO" || now_primary_of "$id" || return
        remember_shards
        K_REACHED=$(number_field master_repl_offset "$INFO")
        add_mark "$INFO"
    elif field_is master_link_status up "$INFO"; then
        K_PRIMARY=$(field master_host "$INFO"),$(field master_port "$INFO")
        # With `loglevel warning`, or after the log was rotated, only INFO shows a full sync.
        if has_other_history "$id"; then data_replaced "$id" || return; fi
        now_copy_of "$id"
        remember_shards
    fi
    : "${K_ROLE:=slave}"
    if field_is master_replid "$K_ID" "$INFO" && field_is role slave "$INFO"; then
        [ "$1" != --stopping ] || K_OFFSET=$(number_field master_repl_offset "$INFO")
    fi
    if has_keys "$INFO" || [ -n "$K_ERROR" ]; then K_KEYS=yes; else K_KEYS=no; fi
    ! field_is aof_enabled 0 "$INFO" || K_AOF=none
    [[ $INFO != *aof_enabled:1*aof_rewrite_in_progress:0*aof_rewrite_scheduled:0* ]] || K_AOF=aof
    remember_replicas
}

# has_other_history ID: whether the server, whose replication ID this is, no longer continues the remembered history.
has_other_history() { [ -n "$K_ID" ] && [ "$1" != "$K_ID" ] && ! field_is master_replid2 "$K_ID" "$INFO"; }

remember_shards() {
    local line own
    K_OTHERS=
    [ "$MODE" = cluster ] && read_myself "$(<nodes.conf)" || return 0
    own=" $NODE_ID $NODE_PRIMARY "
    # Just after a failover, nodes.conf can still show this node without its slots.
    node_owns_slots || [ "$NODE_PRIMARY" != - ] || return 0
    while read -r line; do
        read_node "$line" && node_owns_slots && [[ $own != *" $NODE_ID "* ]] && K_OTHERS+=" $NODE_ID"
        [ "$NODE_ID" != "${own:42:40}" ] || node_owns_slots || { K_OTHERS= && break; } # our primary was replaced
    done <nodes.conf
}

# remember_sizes: the gate compares these sizes at the next start. A file that is shorter by then was cut off, so only
# a running server can lower its size.
remember_sizes() {
    local name size sizes=''
    list_files
    [ ${#FILES[@]} -gt 0 ] || return 0
    while read -r name size; do
        [[ $name == *.aof ]] || continue
        [ -n "$INFO" ] || ! lookup "$name" "$K_SIZES" || [ "$VALUE" -lt "$size" ] || size=$VALUE
        [ -n "$INFO" ] || [[ "$K_SIZES " == *"$name=$size "* ]] || K_KEYS=
        sizes+=" $name=$size"
    done < <(stat -c '%n %s' "${FILES[@]}" 2>/dev/null)
    K_SIZES=$sizes
}

# is_unchanged STATE: true if the server's files show no change of that STATE since follow_start last asked the server.
# This starts no process. At the default level, the log has each change but the first key.
is_unchanged() {
    local file files=(server.log)
    if [ -n "$1" ] && [[ $1 != *,keys* ]]; then
        if ! field_is aof_enabled 1 "$INFO"; then return 1; fi
        for file in $AOF_TEXTS; do files+=("$file"); done
    fi
    for file in "${files[@]}"; do
        if [ ! kept/current/asked -nt "$file" ]; then return 1; fi
    done
}

# follow_start: looks whenever the state of a server that has just started changes, until it has keys and replicates,
# and for half a minute at least. The timer would be up to a minute late.
follow_start() {
    local name state last='' pause=0.2 asked_at=0
    trap '' PIPE # a closed connection must not end this script
    while [ -e gate.boot ]; do
        if [ $((SECONDS - asked_at)) -lt 5 ] && is_unchanged "$last"; then
            sleep "$pause"
            continue
        fi
        asked_at=$SECONDS
        { : >kept/current/asked; } 2>/dev/null
        if read_info; then
            state=
            for name in role master_link_status aof_rewrite_in_progress aof_rewrite_scheduled master_replid; do
                read_field $name "$INFO"
                state+=${state:+,}$VALUE
            done
            ! has_keys "$INFO" || state+=,keys
            [[ $INFO != *state=online* ]] || state+=,replicas
            [ "$state" = "$last" ] || (look)
            last=$state
            case $state in
                slave,up,*,keys* | master,*,keys,replicas) pause=1 && [ "$SECONDS" -lt 30 ] || return ;;
                slave,down,*) pause=0.5 && [ "$SECONDS" -lt 900 ] || return ;;
                *) pause=$((1 + SECONDS / 5)) && [ "$SECONDS" -lt 120 ] || return ;;
            esac
        else
            pause=0.2
            [ "$SECONDS" -lt 10 ] || { pause=1 && [ -z "$REFUSED" ] && [ "$SECONDS" -lt 3600 ]; } || return
        fi
        sleep "$pause"
    done
}
