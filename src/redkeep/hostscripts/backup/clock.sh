# ---------------------------------------------------------------- a clock that was ahead

# check_clock AHEAD NOW: fails if NOW is before AHEAD (from clock_ahead). Until AHEAD the server's timestamps
# are wrong, so its writes cannot be restored.
check_clock() {
    [ "${1:-0}" -le "$2" ] ||
        record_failure "the clock of $HOST was ahead; $HOST:$PORT writes wrong timestamps until $(date -d "@$1" '+%F %T%:z'), or until it restarts"
}

# clock_ahead FOLDER NOW RUN_ID: detects that the host's clock was ahead and has been set back. A server's timestamps
# never decrease, so they stay wrong for a while. This prints the time at which they become correct again. It also ends
# the chain: the clock changed after the previous run of this function, so the chain is valid only up to that run.
clock_ahead() {
    local folder=$1 now=$2 run_id=$3 last='' last_up='' up ahead='' run=''
    up=$(uptime_seconds)
    [ ! -e "$folder/clock" ] || read -r last last_up <"$folder/clock"
    [ "${last_up:-0}" -le "$up" ] || last_up=-600 # the host was rebooted
    [ ! -e "$folder/ahead" ] || read -r ahead run <"$folder/ahead"
    if [ -s "$folder/set-back" ]; then correct_limit "$folder" "$now" "$up"; fi
    if [ "$now" -lt "${last:-0}" ]; then
        if [ -e "$folder/id" ]; then
            store_limit "$name" "$(<"$folder/id")" $((now - up + ${last_up:-0} - 1))
            replace_record "$folder/set-back" "$name $(<"$folder/id") $last ${last_up:-0}"
            rm -f "$folder"/{*.rdb,*.aof}
        fi
        forget_chain "$folder"
        ahead=$((last + 300)) run=$run_id # the clock might have stayed ahead for some minutes after the previous run
    fi
    [ "$run" = "$run_id" ] || [ "${ahead:-0}" -le "$now" ] || ahead=$now
    [ -z "$ahead" ] || echo "$ahead $run_id" >"$folder/ahead"
    echo "$now $up" >"$folder/clock"
    echo "$ahead"
}

# await_rewrite: whether the open node has its new base within half a minute. Otherwise the timer's next run finds it.
await_rewrite() {
    local info tries
    for ((tries = 30; tries > 0; tries--)); do
        info=$(query_node INFO persistence)
        if field_is aof_rewrite_in_progress 0 "$info" && field_is aof_rewrite_scheduled 0 "$info"; then return 0; fi
        sleep 1
    done
    return 1
}

# store_limit NAME ID SECOND: records the last second of a chain that can be restored.
store_limit() {
    printf '{"name": "%s", "chain": "%s", "limit": %d, "version": 1}\n' "$@" >"$TEMP/limit"
    store_file "$TEMP/limit" "chains/$1/$2/limit.json" || store_failed
}

# correct_limit FOLDER NOW UPTIME: if the clock agrees again, within a minute, with that before it was set back, then it
# was behind in between. The limit from that time would hide the whole chain, whose times are right.
correct_limit() {
    local chain id last last_up error
    read -r chain id last last_up <"$1/set-back"
    error=$(($2 - last - ($3 - last_up)))
    if [ "${error#-}" -le 60 ]; then
        store_limit "$chain" "$id" $((last - 1))
        rm "$1/set-back"
    fi
}
