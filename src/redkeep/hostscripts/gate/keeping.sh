# ---------------------------------------------------------------- keeping the files before a start (see keep/main.sh)

# read_state: loads what keep remembers, and brings it up to date from the log. Needs WAS_PRIMARY.
read_state() {
    if ! load_state; then
        # The first start, or the first with this script. A snapshot names its history; see run/steps/takeover.py.
        K_ROLE=slave K_ID=$(snapshot_id)
        list_files
        [ ${#FILES[@]} -gt 0 ] || K_ROLE=new
    fi
    read_history || return
    # The configuration can be older than the role at a clean stop. After a crash it can be newer than the last look.
    ! $WAS_PRIMARY || [ -n "$K_OFFSET" ] || has_never_run || K_ROLE=master
    $WAS_PRIMARY || [ "$K_ROLE,$K_KEYS" != master,no ] || K_ROLE=new # a Cluster node that has given its slots away
}

# has_never_run: true at the first start, and after starts that failed before the server accepted a connection.
has_never_run() {
    [ "$K_ROLE" = new ] || return
    [ ! -e gate.boot ] || { [ -z "$K_AT" ] && $EMPTY && ! grep -qas 'Ready to accept' server.log; }
}

# has_only_failed: true if the server saved a snapshot when it stopped, and each start since has ended before its first
# line in the log, as a broken package does. A server can also run without logging, so this decides only about the notice.
has_only_failed() {
    local STOPPED_CLEANLY=true
    if [ "$PERSISTENCE" != rdb ] || $EMPTY || ! shut_down_cleanly 0; then return 1; fi
    if [ "$(<gate.boot)" != "$BOOT rdb $(stat -c %s server.log)" ]; then return 1; fi
    [ -e kept/current/answered ] && [ gate.boot -nt kept/current/answered ] && [ "$(saved_at_stop dump.rdb)" = true ]
}

# keep_files primary|replica: runs just before the server starts in this role. Records a loss that is known by now.
keep_files() {
    local until had_keys reason
    lock_kept && read_state || return
    if ! aof_is_linked; then K_POSITIONS=''; fi
    link_files && use_new_links || return
    until=$(last_write_time "$1") had_keys=$K_KEYS
    [ "$DISK_CUT" = false ] && [ -z "$LOAD_ERROR" ] || K_OFFSET=
    if [ -n "$LOAD_ERROR" ]; then
        [ "$1" = replica ] && $SET_ASIDE || return 0 # the server will fail again, and change nothing
        K_ERROR=$LOAD_ERROR
    fi
    if [ "$1" = primary ]; then
        if [ -e gate.boot ] && ! $LOST_NOTHING && [ "$K_ROLE" != new ] && ! has_only_failed; then
            K_ID='' K_OWN_IDS=''
            [[ $PERSISTENCE == none && ($had_keys != yes || $STOPPED_CLEANLY == true) ]] || record_rollback "$until" || return
        fi
        K_STALE=''
    elif [ "$K_ROLE" = master ] && ! $RESUMES && ! { $LOST_NOTHING && [[ $PERSISTENCE != *aof* ]]; }; then
        # A complete snapshot is the exception: the new primary accepts its position if it has all of it.
        if [ -z "$LOAD_ERROR" ] && ! $DISK_CUT; then reason=former-primary; else reason=damaged; fi
        read_fork "$SUCCESSOR"
        record "$reason" "$(in_sync_since "$SUCCESSOR")" "$until" with-files || return
        # The file has every write, and the new primary has all of the file: no notice.
        ! $DISK_COMPLETE || [ "$NEWEST" -ge "${FORK_TIME:-0}" ] || : >"$RECORDED/seen"
        now_copy_of ''
        K_ROLE=new
    elif [ "$K_ROLE" = slave ]; then
        # The time of its files is when the writes arrived, and not when the primary accepted them.
        : "${K_STALE:=$((${K_CURRENT:-$NEWEST} < NEWEST ? ${K_CURRENT:-0} : NEWEST))}"
    fi
    K_KEYS='' K_AOF='' K_SIZES='' K_STOPPED=''
    save_state || return
    # Without its files the server starts empty, and copies the data of its primary.
    [ -z "$LOAD_ERROR" ] || { list_files && rm -f "${FILES[@]}"; }
}

# record_rollback UNTIL: this primary goes on with files that lack its last writes.
record_rollback() {
    local stamp from=$NEWEST failed=kept/${K_LAST%%,*}
    if [[ $PERSISTENCE == *aof* ]] && ! $EMPTY && ! $DISK_CUT; then
        stamp=$(last_stamp "$LAST_COMMANDS")
        if [ "${stamp:-$from}" -lt "$from" ]; then from=$stamp; fi # each try of a failing write changes the file's time
        if write_has_failed; then
            from=${stamp:+$from} # the server has held those writes back ever since
        else
            # Only the last two seconds before a crash or a power cut are not on the disk. The server still ran at K_AT.
            from=$(($(larger "$from" "${K_AT:-0}") - 2))
        fi
    fi
    if $EMPTY; then # if the files were deleted, the links still have them
        record rollback "$from" "$1" with-files
    elif [[ $PERSISTENCE == *aof* && -e dump.rdb ]] && [ "$(stat -c %Y dump.rdb)" -ge "$NEWEST" ]; then
        # The server ignores this snapshot, which has more than the append-only file, and will soon overwrite it.
        rm -rf kept/current/files/{$AOF_SINGLE,$AOF_FOLDER}
        record rollback "$from" "$1" with-files && link_files && use_new_links
    elif was_salvaged; then
        # The record of salvage is the notice, also for the start that failed. backup/fork.sh still reads the others.
        [ ! "$failed/record" -nt kept/current/answered ] || : >"$failed/seen"
        K_LAST=
        record rollback "$from" "$1" && : >"$RECORDED/seen"
    else
        record rollback "$from" "$1"
    fi
}

# was_salvaged: true if salvage.sh has kept the files since the last start.
was_salvaged() {
    local file
    for file in kept/[0-9]*/record; do
        [ "$file" -nt gate.boot ] && grep -qx reason=damaged "$file" && return
    done
    return 1
}

# last_write_time primary|replica: prints the latest time at which the server can have accepted a write. keep looks every
# minute, but a failing disk might not have stored its last looks. So for a primary, only a stop that was seen counts.
last_write_time() {
    local until answered
    until=$(now)
    answered=$(stat -c %Y kept/current/answered 2>/dev/null)
    if $DISK_COMPLETE; then
        until=$((NEWEST + 1))
    elif [ -n "$K_STOPPED" ] && [ -n "$K_AT" ] && [ "$K_STOPPED" -le $((K_AT + 90)) ]; then
        until=$((K_STOPPED + 1))
    elif [ "$1" = replica ] && [ -n "$answered" ] && ((NEWEST <= answered + 90 && answered + 90 < until)); then
        until=$((answered + 90))
    fi
    echo "$until"
}
