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
    if [ "$now" -lt "${last:-0}" ]; then
        if [ -e "$folder/id" ]; then
            printf '{"name": "%s", "chain": "%s", "limit": %d, "version": 1}\n' "$name" "$(<"$folder/id")" $((now - up + ${last_up:-0} - 1)) >"$TEMP/limit"
            store_file "$TEMP/limit" "chains/$name/$(<"$folder/id")/limit.json" || store_failed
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
