# ---------------------------------------------------------------- in which seconds the server wrote its append-only file
# A file without new bytes shows that there were no writes only while the server appends to it. After CONFIG SET
# appendonly no, the files stay as they are. After appendonly yes, they stay so until the server has a new base.

# written_until FOLDER INFO NOW: prints the time up to which the files in FOLDER have every write. INFO must be from
# after NOW, and from before the check that their base is still the server's base.
written_until() {
    local until=$(($3 - AOF_DELAY_S)) file changed=0
    if ! field_is aof_last_write_status ok "$2"; then # each failed attempt changes the time of the file
        last_whole_second "$1" "$(command_bytes "$1")"
        return
    fi
    # INFO does not tell a normal rewrite from the one that follows appendonly yes.
    if ! { field_is aof_enabled 1 "$2" && field_is aof_rewrite_in_progress 0 "$2" &&
        field_is aof_rewrite_scheduled 0 "$2"; }; then
        file=$(command_files "$1" | tail -n 1)
        [ -z "$file" ] || changed=$(($(stat -c %Y "$1/$file") - 1))
        [ "$changed" -ge "$until" ] || until=$changed
    fi
    echo "$until"
}

# check_appending INFO: fails if the server does not write its append-only file.
check_appending() {
    field_is aof_enabled 1 "$1" ||
        record_failure "appendonly is off on $HOST:$PORT, so its writes are not stored"
}

log_tail() { run_as_service timeout 10 tail -c 4M "$1/server.log" 2>/dev/null; }

# stopped_appending DATA: whether the log shows that the previous process wrote its file until it was shut down.
stopped_appending() {
    [[ $(log_tail "$1" | grep -aoE 'Calling fsync\(\) on the AOF file| is starting' | tail -n 2) == Calling*starting ]]
}

# note_restart DATA FOLDER INFO NOW: after a restart, the server goes on with files that might have been switched off.
# So the seconds between their last write and the start are unknown. This adds them to FOLDER/unwritten as a line FIRST
# LAST. It runs on every server, because one that uploads nothing now can begin a chain with these files later.
note_restart() {
    local data=$1 folder=$2 info=$3 now=$4 run_id previous='' known=0 start uptime asked manifest file last
    # The uptime counts up to the server's time in the same reply. On a busy host, that can be seconds ago.
    if read_number server_time_usec "$info"; then asked=$((VALUE / 1000000)); else asked=$(now); fi
    read_field run_id "$info"
    run_id=$VALUE
    [ -e "$data/$AOF_MANIFEST" ] && read_number uptime_in_seconds "$info" || return 0
    uptime=$VALUE start=$((now - VALUE - 1)) # not after the true start
    [ ! -e "$folder/appending" ] || read -r previous known <"$folder/appending"
    if [ "$previous" != "$run_id" ] && ! stopped_appending "$data"; then
        manifest=$(read_manifest "$data")
        last=$(live_base_time "$data" "$(manifest_files b <<<"$manifest")") || last=$start
        if [ "$last" -lt "$start" ]; then
            last=$({
                echo "$last"
                echo $((known + 1))
                for file in $(manifest_files i <<<"$manifest"); do
                    run_as_service timeout 40 grep -aoE '^#TS:[1-9][0-9]{0,10}' "$data/$AOF_FOLDER/$file" | cut -c 5-
                done
            } | while read -r last; do [ "$last" -ge "$start" ] || echo "$last"; done | sort -n | tail -n 1)
            echo "$last $((asked - uptime - 1))" >>"$folder/unwritten"
        fi
    fi
    ! { field_is aof_enabled 1 "$info" && field_is aof_rewrite_in_progress 0 "$info" &&
        field_is aof_rewrite_scheduled 0 "$info"; } || known=$((now - AOF_DELAY_S))
    echo "$run_id $known" >"$folder/appending"
}

# unwritten_periods FOLDER SINCE: prints the periods of note_restart that end after SINCE, as [FIRST, LAST] in each line.
unwritten_periods() {
    local first last
    [ -e "$1/unwritten" ] || return 0
    while read -r first last; do [ "$last" -lt "$2" ] || echo "[$first, $last]"; done <"$1/unwritten"
}
