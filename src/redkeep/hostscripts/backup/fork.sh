# ---------------------------------------------------------------- where the history of a new chain has forked

# fork_fields DATA INFO NOW SINCE FOLDER: prints three fields for the receipt of a chain whose base has the time SINCE:
#   live   when this server's files became the live history: its start, or a later promotion in its shard
#   lost   the periods of which the files lack writes, from the records of keep and salvage
#   unwritten  the periods in which the server might not have written its files (note_restart)
# The servers' user can change the files in DATA, so only numbers and dates are taken from them.
fork_fields() {
    local data=$1 info=$2 now=$3 since=$4 live=$3 promoted file text lost=''
    ! read_number uptime_in_seconds "$info" || live=$((now - VALUE))
    if ! field_is second_repl_offset -1 "$info"; then
        promoted=$(log_tail "$data" | grep -aE 'Setting secondary replication ID|replication ID changed to' |
            tail -n 1 | grep -aoE '[0-9]+ [A-Za-z]{3} [0-9]{4} [0-9:]{8}') && promoted=$(date -d "$promoted" +%s) || promoted=$now
        [ "$promoted" -le "$live" ] || live=$((promoted < now ? promoted : now))
    fi
    for file in "$data"/kept/[0-9]*/record; do
        text=$'\n'$(run_as_service timeout 10 head -c 1000 "$file" 2>/dev/null | tr '=' :)
        field_is reason rollback "$text" || field_is reason damaged "$text" || continue
        read_number kept "$text" && [ "$VALUE" -gt "$since" ] || continue
        lost+="${lost:+, }[$((10#0$(number_field from "$text"))), $((10#$VALUE - 1))]"
    done
    printf '"live": %d, "lost": [%s], "unwritten": [%s]' "$live" "$lost" "$(unwritten_periods "$5" "$since" | paste -sd ,)"
}

# note_contact FOLDER NOW true|false: whether the server has its primary, and a majority confirms that. While it is cut
# off, another server can accept and store writes. The file "rejoined" gets the end of the last such period.
note_contact() {
    if ! $3; then
        true >"$1/cut-off"
    elif [ -e "$1/cut-off" ]; then
        echo "$2" >"$1/rejoined" && rm -f "$1"/{cut-off,rejoined-stored}
    fi
}

# store_rejoined FOLDER: tells the store before the chain claims the seconds of that period.
store_rejoined() {
    local second id since=0
    if [ ! -s "$1/rejoined" ]; then return; fi
    second=$(<"$1/rejoined") id=$(<"$1/id")
    if [ -s "$1/since" ]; then since=$(<"$1/since"); fi
    if [ "$second" -le "$since" ] || [[ -e $1/rejoined-stored && $(<"$1/rejoined-stored") == "$id" ]]; then return; fi
    printf '{"name": "%s", "chain": "%s", "rejoined": %d, "version": 1}\n' "$name" "$id" "$second" >"$TEMP/rejoined"
    store_file "$TEMP/rejoined" "chains/$name/$id/rejoined.json" || store_failed
    echo "$id" >"$1/rejoined-stored"
}
