# ---------------------------------------------------------------- data on peers

# MAYBE_AHEAD lists replicas that were ahead, or that answered without reporting their state. If such a replica then stops
# answering or restarts, the gate waits for it six times as long as for other peers.
MAYBE_AHEAD='' MAYBE_AHEAD_AT=0
mark_maybe_ahead() {
    MAYBE_AHEAD_AT=$SECONDS
    is_maybe_ahead "$1" || MAYBE_AHEAD+=" $1 "
}
is_maybe_ahead() { [[ $MAYBE_AHEAD == *" $1 "* ]]; }
awaits_maybe_ahead() { [ -n "$MAYBE_AHEAD" ] && [ $((SECONDS - MAYBE_AHEAD_AT)) -lt $((6 * WAIT_PEERS)) ]; }

# was_in_sync ADDRESS: true if our file was cut off, and this replica might have followed us beyond the cut. keep looks
# every minute, so a replica that was not in sync at a look has no write from more than a minute after the last look
# at which it was.
was_in_sync() {
    $DISK_CUT || return 1
    ! lookup "$1" "$K_REPLICAS" || [ $((VALUE + 90)) -ge "$NEWEST" ]
}

# awaits_replicas: true while our files are damaged and the replicas in ABSENT, which might have a better copy, have not
# started. That ends after a minute, if the rule lets this copy be the primary.
DAMAGE_NOTICED_AT=
awaits_replicas() {
    [ -n "$ABSENT" ] && { $DISK_CUT || [ -n "$LOAD_ERROR" ] || files_are_missing; } || return 1
    lacks_too_much || [ $((SECONDS - ${DAMAGE_NOTICED_AT:=$SECONDS})) -lt $((12 * WAIT_PEERS)) ]
}
# lacks_too_much: files that cannot be loaded start no server, and are judged after their repair.
lacks_too_much() {
    local missing=''
    if [ -n "$LOAD_ERROR" ]; then return 1; fi
    if $DISK_CUT && [ "$NEWEST" != 0 ]; then missing=$((CUT_UNTIL - NEWEST)); fi
    ! may_be_elected "$(truth is_cache)" "$missing" "$LOSS_LIMIT" false
}
files_are_missing() {
    $EMPTY && [ "$PERSISTENCE" != none ] && [ "$K_ROLE" != new ] || return
    [[ $PERSISTENCE == *aof* ]] || $STOPPED_CLEANLY || [ -e kept/current/files/dump.rdb ]
}
wait_for_replicas() {
    local why="this node's files are damaged (${LOAD_ERROR:-one is missing or cut off}), and replicas that"
    why+=" might have a better copy have not started"
    if ! lacks_too_much; then
        delay_start 0.2 "$why (limit: $((12 * WAIT_PEERS)) s)"
    elif [ "$MODE" = cluster ]; then
        wait_for_hosts "$why"
    else
        wait_for_hosts "$why" promotable
    fi
}

# awaits_other_disks ABSENT [SECONDS]: true for a while after a power cut, if replicas have not started, and none has
# outlived us. Their disks can have writes that ours lacks. An alert needs longer to announce the replicas' own wait.
OUTLIVED=false
awaits_other_disks() {
    [[ -n $1 && $PERSISTENCE != none ]] && ! $LOST_NOTHING && ! $OUTLIVED && has_rebooted && [ "$SECONDS" -lt "${2:-$((3 * WAIT_PEERS))}" ]
}
wait_for_other_disks() { delay_start 0.2 "this node's files might lack writes, and not all replicas have started"; }

# limit_election: call it in each round in which the election of a replica is due. A killed primary lacks two seconds of
# writes at most, and usually none, which is no reason for an outage without end. So after a minute, NO_ELECTION says that
# its replicas no longer count as ahead. Each of them keeps its files before it copies ours (keep/main.sh).
NO_ELECTION=false ELECTION_DUE_AT=
limit_election() {
    if $KILLED && ! $NO_ELECTION && [ $((SECONDS - ${ELECTION_DUE_AT:=$SECONDS})) -gt $((12 * WAIT_PEERS)) ]; then
        log "no replica was elected within $((12 * WAIT_PEERS)) s; the last writes might be only in the replicas' kept files"
        NO_ELECTION=true MAYBE_AHEAD=''
    fi
}

# is_ahead ADDRESS INFO: true if this replica has, or might have, writes that our disk lacks.
is_ahead() {
    local replica=$1 down now copy
    shift
    [ "$(field role "$1")" = slave ] && ! is_outdated "$replica" || return 1
    if $EMPTY; then
        has_keys "$1" || [ "$(field loading "$1")" = 1 ]
        return
    fi
    down=$(number_field master_link_down_since_seconds "$1") || down=-1
    # A replica notices a dead link only after a minute. It has no write that is newer than the last byte it received.
    ! field_is master_link_status up "$1" || down=$(number_field master_last_io_seconds_ago "$1") || down=0
    now=$(now)
    if $DISK_COMPLETE || $NO_ELECTION; then
        # A replica that followed another primary after our last write has that primary's writes.
        if [ "$MODE" = sentinel ] && [ "$down" -ge 0 ] && ! replicates_from_self "$1"; then
            [ $((now - down)) -le $((NEWEST + 2)) ] || return 0
        fi
        # If the replica was connected long after our disk last changed, this host was restored from an older disk
        # image. (After a power cut, a replica notices the lost link after repl-timeout, 60 s.)
        [ -n "$STOPPED_AT" ] && [ "$down" -ge 0 ] && [ "$down" -lt 1000000000 ] && [ $((now - down)) -gt $((STOPPED_AT + 120)) ]
        return
    fi
    if [[ $PERSISTENCE == *aof* ]] && ! was_never_linked "$1" && lacks_noted_writes "$1" on-disk; then return 1; fi
    # For a replica that has outlived us, the rules below are enough, and read no append-only file.
    if [[ $PERSISTENCE != *aof* ]] || was_never_linked "$1"; then
        read_copy "$replica" "$1"
        copy=$VALUE
        read_own_copy
        compare_copies "$copy" "$VALUE"
        case $VALUE in
            newer) return 0 ;;
            equal | not-newer | older) return 1 ;;
        esac
        # A snapshot can be minutes old.
        if [[ $PERSISTENCE != *aof* ]] && was_never_linked "$1" && is_better "$copy" "$OWN_COPY"; then return 0; fi
    fi
    if [ "$(field loading "$1")" = 1 ]; then
        is_maybe_ahead "$replica" || was_in_sync "$replica"
        return
    fi
    if [ -n "$DISK_REPLID" ] && field_is master_replid "$DISK_REPLID" "$1" && ! read_number slave_repl_offset "$1"; then return 0; fi
    if [[ $PERSISTENCE == *aof* && -n $K_REACHED ]] && ! $DISK_CUT && field_is master_replid "$K_ID" "$1"; then
        ! read_number slave_repl_offset "$1" || [ "$VALUE" -ge "$K_REACHED" ] || return 1 # behind at keep's last look
    fi
    # If `down` is -1, or the time since 1970 (Redis 6.0), the replica has had no link since its start, and the comparison
    # could not tell. If our disk is intact, it is the better one; the replica keeps its files before it copies ours.
    if [ "$down" -lt 0 ] || [ "$down" -ge 1000000000 ]; then
        is_maybe_ahead "$replica" || { has_keys "$1" && was_in_sync "$replica"; } || return 1
        down=0
    fi
    # Otherwise compare times. A replica that lost its link before our newest write is behind, and promoting it would
    # lose data. If the clock is earlier than our newest write, it is wrong: assume that the replica is ahead.
    [ "$now" -lt "$NEWEST" ] || [ "$NEWEST" -le $((now - down + 2)) ]
}

# is_silent ANSWER: true if the peer's state is unknown, because it did not reply or denied access. False for a refused
# connection: that process is down, and when it starts again it has only the data on its disk.
is_silent() { [[ $1 != *"Connection refused"* && $1 != *$'\n'role:* && $1 != *[\ ,]myself,* && $1 != *LOADING* ]]; }

# note_bad_certificate ADDRESS ANSWER: adds the peer to BAD_CERTIFICATES if we rejected its certificate. Such a peer is
# up and might have newer writes. The option --insecure would get a reply, but could send our password to an attacker. So
# we wait. Clients reject such a certificate too, so a start would not help them.
note_bad_certificate() { [[ $2 != *"certificate verify failed"* ]] || BAD_CERTIFICATES+="${BAD_CERTIFICATES:+, }${1/,/:}"; }
wait_for_certificates() {
    delay_start 1 "the certificate of $BAD_CERTIFICATES is not accepted, and that server might hold newer writes; the certificate" \
        "has expired, or this host's clock is wrong. redkeep apply renews certificates, $ANYWAY"
}

# password_is_refused: true if more servers in REPLIES reject our password than accept it. Then the password changed
# while this host was down, and the primary might have changed too.
password_is_refused() {
    local answer count=0
    for answer in "${REPLIES[@]}"; do
        case $answer in
            *"WRONGPASS "*) ((count++)) ;;
            *$'\n'role:* | *[\ ,]myself,*) ((count--)) ;;
        esac
    done
    [ "$count" -gt 0 ]
}
wait_for_password() {
    LAST_LOGGED=-10 # always log this message
    delay_start 10 "the other servers refuse this node's password, which was changed while this host was down: clients would write" \
        "to a former primary. redkeep apply repairs the node, or removes it if its host was replaced, $ANYWAY"
    exit 1 # the gate is started again, and reads the password that redkeep apply might have written meanwhile
}

