# ---------------------------------------------------------------- how many seconds of confirmed writes our copy may lack
# They lie between two times, which are milliseconds since this host's boot. Only ages cross from other hosts, so no
# two clocks are compared.
#   HEARD_AT     our copy has all writes up to this time; empty if unknown
#   ALIVE_UNTIL  the last time at which a voter heard from the primary
#   ASKED_AT     when a majority of the voters said so; empty if none has. After that, the primary may have returned
#   LOOKED_AT    just before our server was asked for the INFO of this round
#   OFFSETS      "HISTORY,OFFSET,TIME" of the primary for each look whose offset our copy has not reached
#   UNANSWERED_AT  when the first query to the primary began that has timed out; empty once it has answered

# A voter pings the primary once a second, so the primary can have run that much longer.
PING_MS=1000

# read_now: sets NOW_MS, without starting a process.
read_now() {
    local up
    read -r up _ </proc/uptime
    if [ -n "${REDKEEP_TEST_UPTIME-}" ]; then up=$REDKEEP_TEST_UPTIME.00; fi
    NOW_MS=$((${up%%.*} * 1000 + 10#${up#*.} * 10))
}

# link_has_timed_out: true if our link was closed for silence. Its age then lacks that silence (repl_down_since in replication.c).
link_has_timed_out() {
    [[ $(tail -c 1M server.log 2>/dev/null | grep -aE -B 1 'Connection with (master|primary) lost' | tail -n 2) == *'no data nor PING'* ]]
}

# begin_missing INFO: sets the variables from what the server reports, and from what was noted before its start.
begin_missing() {
    local now looked second='' complete='' last='' timeout
    HEARD_AT='' ALIVE_UNTIL='' ASKED_AT='' OFFSETS=() HAS_REACHED=false UNANSWERED_AT=''
    read_now
    now=$(now)
    looked=$((now - (NOW_MS - LOOKED_AT) / 1000))
    if [ -s gate.stale ]; then
        read -r _ second _ <gate.stale
        UNANSWERED_AT=0 # only the primary can tell that our copy has caught up
    elif field_is master_link_status up "$1"; then
        # It can have fallen behind since the last look. compare_offsets shows that it has not.
        if read_number master_last_io_seconds_ago "$1"; then second=$((looked - VALUE - LOSS_LIMIT / 2)); fi
    elif has_synced "$1"; then
        second=$((looked - VALUE))
        if link_has_timed_out; then
            timeout=$(managed_value repl-timeout)
            second=$((second - ${timeout:-60}))
        fi
    elif [ -s gate.copy ]; then
        IFS=, read -r _ _ _ _ _ complete last _ <gate.copy
        if is_number "$last"; then second=$last; fi
        if is_number "$complete" && [ "$complete" -gt "${second:-0}" ]; then second=$complete; fi
    elif read_number uptime_in_seconds "$1"; then # a new replica gets some seconds for its first sync
        second=$((now - VALUE))
    fi
    if is_number "$second" && [ "$second" != 0 ] && [ "$second" -le "$now" ]; then HEARD_AT=$((NOW_MS - (now - second) * 1000)); fi
}

heard_at_least() { if [ -z "$HEARD_AT" ] || [ "$1" -gt "$HEARD_AT" ]; then HEARD_AT=$1; fi; }

# note_offset ADDRESS: asks the primary for its offset. Sets PRIMARY_INFO. A link can be up, and minutes behind.
note_offset() {
    local history
    read_now
    PRIMARY_INFO=$(QUERY_SECONDS=1 query "$1" INFO)
    if [ -z "$PRIMARY_INFO" ]; then : "${UNANSWERED_AT:=$NOW_MS}"; fi
    if read_field role "$PRIMARY_INFO"; then UNANSWERED_AT=''; fi
    if ! field_is loading 0 "$PRIMARY_INFO" || ! read_history_id master_replid "$PRIMARY_INFO"; then return; fi
    history=$VALUE
    if read_number master_repl_offset "$PRIMARY_INFO" && [ ${#OFFSETS[@]} -lt 100 ]; then OFFSETS+=("$history,$VALUE,$NOW_MS"); fi
}

# compare_offsets INFO: moves HEARD_AT to the last of OFFSETS that our server has reached. Without any, the link decides.
compare_offsets() {
    local history reached each at is_linked=false
    local -a open=()
    if field_is master_link_status up "$1"; then is_linked=true; fi
    history=$(field master_replid "$1") reached=$(number_field slave_repl_offset "$1")
    for each in "${OFFSETS[@]}"; do
        at=${each##*,}
        if [[ $each != "$history",* ]]; then continue; fi
        each=${each#*,}
        if [ "${reached:--1}" -ge "${each%,*}" ]; then
            heard_at_least "$at"
            HAS_REACHED=true
        else
            open+=("$history,$each")
        fi
    done
    OFFSETS=("${open[@]}")
    if ! $is_linked || [ ${#OFFSETS[@]} != 0 ] || ! read_number master_last_io_seconds_ago "$1"; then return; fi
    at=$((LOOKED_AT - (VALUE + 1) * 1000)) # the engine counts whole seconds
    # A link that delivers while our queries time out is full, and can be far behind.
    if [ -z "$UNANSWERED_AT" ] || ((VALUE > 0 && at <= UNANSWERED_AT + 1000)); then heard_at_least $at; fi
}

# ask_sentinels: sets SILENCE_MS to the shortest time since a Sentinel heard from the primary; empty without a majority
# of Sentinels that know it. A primary confirms writes only while it reaches a majority, and two majorities overlap.
# A Sentinel that has started later, and has no run ID of the primary, knows nothing.
ask_sentinels() {
    local reply knowing=0
    SILENCE_MS=''
    QUERY_SECONDS=1.5 read_sentinels
    for reply in "${REPLIES[@]}"; do
        if ! read_sentinel_reply "$reply" || [[ -z $MONITORED_RUN_ID || -z $MONITORED_SILENCE ]]; then continue; fi
        knowing=$((knowing + 1))
        if [ "$MONITORED_SILENCE" -le "${SILENCE_MS:-$MONITORED_SILENCE}" ]; then SILENCE_MS=$MONITORED_SILENCE; fi
    done
    CAN_VOTE=$(truth most_sentinels_answer) IS_DOWN=false
    if [[ $FLAGS == *_down* ]]; then IS_DOWN=true; fi
    if [ $((knowing * 2)) -le ${#REPLIES[@]} ]; then SILENCE_MS=''; fi
}

# ask_voters: sets CAN_VOTE, and IS_DOWN if the voters consider the primary down. Updates ALIVE_UNTIL and ASKED_AT.
ask_voters() {
    local asked
    read_now
    asked=$NOW_MS
    if [ "$MODE" = cluster ]; then ask_primaries; else ask_sentinels; fi
    if [ -n "$SILENCE_MS" ]; then
        ASKED_AT=$asked ALIVE_UNTIL=$((asked - SILENCE_MS + PING_MS))
        if [ "$ALIVE_UNTIL" -gt "$asked" ]; then ALIVE_UNTIL=$asked; fi
    fi
}

# read_missing: sets MISSING to seconds, rounded up; empty if unknown.
read_missing() {
    local ms
    MISSING=''
    if [ -z "$HEARD_AT" ]; then return; fi
    read_now
    if [ -z "$ASKED_AT" ] || [ "$ASKED_AT" -le "$HEARD_AT" ]; then
        ms=$((NOW_MS - HEARD_AT))
    elif [ -n "$SILENCE_MS" ]; then
        ms=$((ALIVE_UNTIL - HEARD_AT))
    else
        ms=$(((ALIVE_UNTIL > HEARD_AT ? ALIVE_UNTIL - HEARD_AT : 0) + NOW_MS - ASKED_AT))
    fi
    MISSING=$(((ms > 0 ? ms + 999 : 0) / 1000))
}

# print_second MILLISECONDS: prints that time of this boot as a Unix time, or 0 if it is empty.
print_second() {
    read_now
    if [ -n "$1" ]; then echo $(($(now) - (NOW_MS - $1 + 999) / 1000)); else echo 0; fi
}
