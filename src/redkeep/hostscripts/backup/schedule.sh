# ---------------------------------------------------------------- scheduled backups

has_receipt() { grep -qF "\"id\": \"$1\", \"name\": \"$2\", \"kind\"" "$TEMP/own"; }
is_revoked() { grep -F "\"id\": \"$1\", \"name\": \"$2\", \"proved\"" "$TEMP/own" | grep -qF '"keys": null'; }

# taken_by_another ID NAME: whether another server of the open node's shard has stored a snapshot for this backup.
taken_by_another() {
    local slots
    ! complete_ids "$TEMP/own" | grep -qx "$1" || return 0
    slots=$(shard_slots)
    grep -F "\"id\": \"$1\"" "$TEMP/own" | grep -vF "\"name\": \"$2\"" | grep -qF "\"slots\": \"${slots:-none}\""
}

# peer_is_sending: whether another server writes a snapshot, possibly the one that the store still lacks.
peer_is_sending() {
    set_targets "$PEERS"
    [ ${#TARGETS[@]} -gt 0 ] && query_all INFO persistence && [[ ${REPLIES[*]} == *rdb_bgsave_in_progress:1* ]]
}

# share ID NAME NODE_FOLDER LAST: prints what a source does about this backup: take, wait, or nothing. LAST is the result
# of its last run. After a role change, a server can be the source although it was not at the start of the period.
# A second snapshot of a shard makes the backup invalid. In standalone mode that is wanted for a server that ran all the
# time, because nothing else notices two primaries there.
share() {
    local late=false
    open_node "$3"
    [ "$4" != "left $1" ] || late=true
    if has_receipt "$1" "$2"; then
        echo take
    elif { $late || [ "$MODE" != standalone ] || [ "$3/data/gate.boot" -nt "$TEMP/period" ]; } && taken_by_another "$1" "$2"; then
        echo nothing
    elif $late && peer_is_sending; then
        echo wait
    else
        echo take
    fi
}

# due: takes and verifies each of this host's snapshots that is due. All hosts derive the same backup ID from the time.
# A failure is retried in the timer's next run. The file backup/done-PORT has the result of the server's last run: the
# ID of the finished backup, "left ID" if another server was the source, "unverified", "damaged ID", or "lost" (look.sh).
due() {
    local now id node port name status last result work failed=0 any_due=0
    export SCHEDULED=due
    touch "$BASE/backup/due-ran" # without systemd, this shows that another scheduler runs the script
    now=$(now)
    id=$(date -u -d "@$((now - now % EVERY))" +%Y%m%d-%H%M%S)
    touch -d "@$((now - now % EVERY))" "$TEMP/period"
    (look) 2>/dev/null
    for node in "$BASE"/[0-9]*; do
        port=${node##*/}
        if [ -e "$BASE/backup/chain-$port/../ended-$port/id" ] && ! "$SELF" prove_chain "$port"; then failed=1; fi
        last=$(cat "$BASE/backup/done-$port" 2>/dev/null)
        [ "$last" != "$id" ] || continue
        result="left $id"
        (is_source "$node")
        status=$?
        [ "$last" != "$result" ] || [ $status = 0 ] || continue
        any_due=1
        [ $status != 2 ] || { failed=1 && continue; }
        if [ $status = 0 ]; then
            "$SELF" list >"$TEMP/all" || { failed=1 && continue; }
            [ -z "$(grep -F "\"id\": \"$id\"" "$TEMP/all" | newer_format -)" ] ||
                record_failure "backup $id was written by a newer Redkeep: upgrade Redkeep"
            SCHEDULED='' "$SELF" announce # if this fails, the snapshot is still worth a try
            own_records "$TEMP/all" >"$TEMP/own"
            result=$id name=$(stored_name "$port")
            ! has_receipt "$id" "$HOST-$port" || name=$HOST-$port # taken before an upgrade of Redkeep
            work=$(share "$id" "$name" "$node" "$last")
            [ "$work" != wait ] || continue
            # A new server must not add its snapshot to a complete backup.
            if [ "$work" = take ] && { [ -e "$BASE/backup/done-$port" ] || ! complete_ids "$TEMP/own" | grep -qx "$id"; }; then
                if [ "$last" = "damaged $id" ] || ! has_receipt "$id" "$name" || is_revoked "$id" "$name"; then
                    "$SELF" take "$id" "$node" timer "$name"
                    status=$?
                    [ $status = 0 ] || [ $status = $TAKEN_BY_ANOTHER ] || { failed=1 && continue; }
                fi
                [ $status = $TAKEN_BY_ANOTHER ] || "$SELF" prove "$id" "$name"
                case $? in # status 3 of prove: the stored snapshot is damaged
                    0) ;;
                    3) failed=1 result="damaged $id" ;;
                    *) failed=1 result=unverified ;;
                esac
            fi
            prune
        fi
        echo "$result" >"$BASE/backup/done-$port"
    done
    [ $any_due,$failed != 1,0 ] || rm -f "$BASE/backup/problem-due"
    return $failed
}

