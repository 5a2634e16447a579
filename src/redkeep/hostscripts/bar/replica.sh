# ---------------------------------------------------------------- a replica is electable only while the rule allows it
# watch_replica runs after a start, and after an event (events.sh), until the replica is in sync. Its state:
#   IS_BARRED    our server has our bar
#   IS_LIFTED    the age limit of the Cluster is off
#   WAITS_SINCE  the second since which a restarted replica waits, while the voters could elect
#include bar/common.sh
#include bar/missing.sh
#include bar/cluster.sh
#include bar/gate.sh

# The voters are asked only after this many seconds without news, so a switchover costs no query to them.
QUIET_SECONDS=2
# After this exit status, events.sh starts the gate again at once. redkeep apply can have changed gate.env.
READ_SETTINGS_AGAIN=75

# note_stale STATE: writes gate.stale for status and the alerts: "STATE FROM UNTIL BEST". The copy may lack the writes
# between these Unix times; 0 is unknown. STATE is "behind" while the voters hear from the primary, "outage" if they
# consider it down, and else "unknown".
NOTED_STALE=''
note_stale() {
    local until=''
    if [ "$1" = outage ] && [ -n "$SILENCE_MS" ]; then until=$((ALIVE_UNTIL + 2000)); fi # print_second rounds down twice
    if [ "$NOTED_STALE" = "$1 ${until:+known} ${2-} $HEARD_AT" ]; then return; fi
    NOTED_STALE="$1 ${until:+known} ${2-} $HEARD_AT"
    { echo "$1 $(print_second "$HEARD_AT") $(print_second "$until") ${2:--}" >gate.stale; } 2>/dev/null
}

forget_stale() {
    NOTED_STALE=''
    if [ -e gate.stale ]; then rm -f gate.stale; fi
}

# shut_out INFO: a Cluster elects no restarted replica by itself, so that one needs no bar.
shut_out() {
    if $IS_LIFTED && restore_age_limit; then IS_LIFTED=false; fi
    if $IS_BARRED || { [ "$MODE" = cluster ] && ! has_synced "$1"; }; then return; fi
    if set_bar; then
        IS_BARRED=true
        log "this replica may lack ${MISSING:-many} s of confirmed writes, or has a newer rival: it may not be elected"
    fi
}

# admit: lets the voters elect our server, whose primary is down.
admit() {
    forget_wait
    forget_stale
    if $IS_BARRED && lift_bar; then
        IS_BARRED=false
        if [ "$MODE" = sentinel ]; then offer_for_election 5<&- & fi
    fi
    if [ "$MODE" = cluster ] && ! $IS_LIFTED && set_own 127.0.0.1 $AGE_LIMIT 0; then IS_LIFTED=true; fi
}

# is_in_sync INFO: true if the link works, and the server has reached an offset that its primary had a moment ago.
is_in_sync() {
    if ! field_is master_link_status up "$1" || [ -z "$MISSING" ] || [ "$MISSING" -gt $((LOSS_LIMIT / 2)) ]; then return 1; fi
    if read_field role "$PRIMARY_INFO"; then
        $HAS_REACHED || [ ${#OFFSETS[@]} = 0 ]
    else
        [ -z "$UNANSWERED_AT" ] && read_number master_last_io_seconds_ago "$1" && [ "$VALUE" -le 1 ]
    fi
}

# is_outdone INFO: true if a replica that the engine would not prefer is proved newer than our copy, which is within the
# limit. So that one is within the limit too, and may be elected at once.
is_outdone() {
    local i own
    set_targets "$RIVALS"
    QUERY_SECONDS=1 query_all INFO
    parse_copy "$1" ''
    own=$VALUE
    for i in "${!TARGETS[@]}"; do
        if ! field_is role slave "${REPLIES[i]}" || has_synced "${REPLIES[i]}" || is_outdated "${TARGETS[i]}"; then continue; fi
        read_copy "${TARGETS[i]}" "${REPLIES[i]}"
        compare_copies "$VALUE" "$own"
        if [ "$VALUE" = newer ]; then
            release_replica "${TARGETS[i]}"
            return 0
        fi
    done
    return 1
}

# judge_running INFO: for a replica that has had a link since its start.
judge_running() {
    local outdone=false
    if $IS_DOWN && may_be_elected false "$MISSING" "$LOSS_LIMIT" false && is_outdone "$1"; then outdone=true; fi
    if ! may_be_elected false "$MISSING" "$LOSS_LIMIT" $outdone; then
        shut_out "$1"
        if ! $outdone; then report_stale; fi
    elif $IS_DOWN; then
        admit
    fi
}

report_stale() {
    if [ -n "$SILENCE_MS" ] && [ "$SILENCE_MS" -le $((2 * PING_MS)) ]; then
        note_stale behind
    elif $IS_DOWN; then
        if choose_copy "$RIVALS"; then note_stale outage "$BEST"; fi
    elif [ -z "$NOTED_STALE" ]; then
        note_stale unknown
    fi
}

# judge_restarted INFO: its primary may return with newer writes, so even a copy within the limit waits for BAR_SECONDS.
judge_restarted() {
    local now=$((NOW_MS / 1000)) waited
    if [ ! -s gate.copy ] && ! may_be_elected "$(truth is_cache)" "$MISSING" "$LOSS_LIMIT" false; then shut_out "$1"; fi
    if ! $CAN_VOTE || field_is master_sync_in_progress 1 "$1"; then WAITS_SINCE=$now; fi
    if [ "$MODE" = sentinel ] && $CAN_VOTE && is_self "$ELECTED_HOST" "$ELECTED_PORT"; then
        act_as_last_primary "$1" $((now - WAITS_SINCE))
        return
    fi
    if [ "$MODE" = sentinel ] && $CAN_VOTE; then PRIMARY_INFO=$(query "$ELECTED_HOST,$ELECTED_PORT" INFO); fi
    if [ "$MODE" = cluster ] && ! $IS_DOWN; then
        WAITS_SINCE=$now
    elif restarts_wait "$PRIMARY_INFO" "$SEEN_RUN"; then
        WAITS_SINCE=$now SEEN_RUN=$(field run_id "$PRIMARY_INFO")
    fi
    waited=$((now - WAITS_SINCE))
    if ! may_be_elected "$(truth is_cache)" "$MISSING" "$LOSS_LIMIT" false; then
        forget_wait
        shut_out "$1"
        report_stale
    elif [ $waited = 0 ]; then
        forget_wait
        if $IS_LIFTED; then shut_out "$1"; fi
    elif [ $waited -lt "$BAR_SECONDS" ]; then
        forget_stale
        note_wait $((BAR_SECONDS - waited)) "$RIVALS"
    elif end_wait; then
        admit
    fi
}

# judge_replica INFO: one round. True if the replica is in sync, and needs no further look.
judge_replica() {
    local primary
    MISSING=''
    primary=$(field master_host "$1"),$(field master_port "$1")
    if has_synced "$1" && ! follows_member "$1"; then return 0; fi
    PRIMARY_INFO=''
    if is_peer "$primary"; then note_offset "$primary"; fi # the source of a migration must not get our password
    compare_offsets "$1"
    SILENCE_MS=''
    read_missing
    if is_in_sync "$1" || { [ -z "${WATCHED-}" ] && has_synced "$1"; }; then
        LOST_PRIMARY=''
        if [ -n "${WATCHED-}" ]; then { echo "$primary" >gate.followed; } 2>/dev/null; fi
        ! $IS_BARRED || [ "$MODE" = cluster ] || ! would_replace_primary "$1" $((NOW_MS / 1000 - WAITS_SINCE))
        return
    fi
    # A primary that loads its files, or has given up its role, answers the voters, but confirms nothing.
    if { field_is loading 1 "$PRIMARY_INFO" || field_is role slave "$PRIMARY_INFO"; } && may_be_elected false "$MISSING" "$LOSS_LIMIT" false; then
        heard_at_least $((NOW_MS - MISSING * 1000))
    fi
    if is_peer "$primary" && is_silent "$PRIMARY_INFO"; then LOST_PRIMARY=$primary; else LOST_PRIMARY=''; fi
    if has_synced "$1" && [ "${MISSING:-99}" -le $QUIET_SECONDS ]; then return 1; fi
    if ! has_synced "$1" && [ $((NOW_MS / 1000 - BEGAN)) -lt $QUIET_SECONDS ]; then return 1; fi
    ask_voters
    read_missing
    RIVALS=$PEERS
    if [ "$MODE" = cluster ]; then RIVALS=$SIBLINGS; fi
    RIVALS=" $RIVALS " RIVALS=${RIVALS/" $primary "/ }
    if has_script "127.0.0.1,$PORT" "$(release_mark "$1")"; then
        admit
    elif has_synced "$1"; then
        judge_running "$1"
    elif [ "$MODE" = sentinel ] || has_keys "$1"; then # an empty node of a Cluster waits for redkeep promote
        judge_restarted "$1"
    fi
    return 1
}

# needs_watch INFO: false if a person has barred the replica, or if nothing could change for it.
needs_watch() {
    if is_barred "$1"; then
        if ! has_bar_mark; then return 1; fi
        IS_BARRED=true
    elif ! has_synced "$1" && [ "$MODE" = cluster ] && has_keys "$1"; then
        return 0
    elif [ -z "${WATCHED-}" ] || { [ -n "$IS_STARTING" ] && [ ! -s gate.copy ]; }; then
        return 1
    fi
}

# is_settled_primary INFO: a replaced primary of a Cluster starts with its old role, until it hears from the other nodes.
is_settled_primary() {
    if [[ $MODE != cluster || -z $IS_STARTING || ! -s gate.copy ]] || $HAS_BEGUN; then return 0; fi
    if ! field_is loading 0 "$1"; then WAITS_SINCE=$((NOW_MS / 1000)); fi
    [ $((NOW_MS / 1000 - WAITS_SINCE)) -ge 5 ]
}

# watch_replica [starting]: returns when our server is in sync, is a primary, or has stopped. Sets OWN_INFO.
watch_replica() {
    local run='' age IS_STARTING=${1-} IS_BARRED=false IS_LIFTED=false IS_NEEDED=false HAS_BEGUN=false SEEN_RUN='' LOST_PRIMARY=''
    exec 5<start.conf
    flock 5 # another watch might still run
    read_now
    BEGAN=$((NOW_MS / 1000)) WAITS_SINCE=$BEGAN
    while :; do
        read_now
        OWN_INFO='Connection refused' LOOKED_AT=$NOW_MS
        if own_server_listens; then OWN_INFO=$(query "127.0.0.1,$PORT" INFO); fi
        read_now
        age=$((NOW_MS / 1000 - BEGAN))
        if ! read_field run_id "$OWN_INFO"; then
            if ! is_silent "$OWN_INFO" && [[ -z $IS_STARTING || -n $run || $age -ge 10 ]]; then break; fi # it has stopped
            if [ -n "$OWN_INFO" ] && [ $age -ge 60 ]; then break; fi # it refuses our login
            if [ -z "$IS_STARTING" ] && [ "$MODE" = sentinel ] && is_replica && is_peer "$FOLLOWED"; then watch_frozen; fi
        elif [ "${run:=$VALUE}" != "$VALUE" ]; then
            break # the next start has a watch of its own
        elif field_is role master "$OWN_INFO"; then
            if is_settled_primary "$OWN_INFO"; then
                end_as_primary
                break
            fi
        elif ! $HAS_BEGUN && ! field_is loading 0 "$OWN_INFO" && [ -n "$IS_STARTING" ]; then
            WAITS_SINCE=$((NOW_MS / 1000))
        elif ! $IS_NEEDED && ! needs_watch "$OWN_INFO"; then
            break
        else
            IS_NEEDED=true
            if ! $HAS_BEGUN; then begin_missing "$OWN_INFO"; fi
            HAS_BEGUN=true
            if judge_replica "$OWN_INFO"; then
                if $IS_BARRED && lift_bar; then IS_BARRED=false; fi
                forget_stale
                if [[ -z ${WATCHED-} || ${MISSING:-0} -le $QUIET_SECONDS ]]; then break; fi
            fi
        fi
        if [[ -z $IS_STARTING && $age -ge 60 && -s gate.stale ]]; then exit $READ_SETTINGS_AGAIN; fi
        if [[ -n $IS_STARTING && $age -lt 10 ]]; then
            sleep_for 0.05
        elif [ $age -lt 30 ]; then
            sleep_for 0.3
        else
            sleep_for 1
        fi
    done
    forget_wait
    if $IS_LIFTED; then restore_age_limit; fi
    exec 5<&-
}

# watch_frozen: when a frozen replica wakes up, it reads what its link has buffered, and so looks recent.
watch_frozen() {
    if ! $HAS_BEGUN; then
        read_now
        HEARD_AT=$((NOW_MS - LOSS_LIMIT * 1000)) ALIVE_UNTIL='' ASKED_AT='' OFFSETS=() HAS_REACHED=false HAS_BEGUN=true
        UNANSWERED_AT=''
    fi
    note_offset "$FOLLOWED"
}

# note_succession: records what a primary may have had that does not answer. An election can be faster than the first
# look at it. Then gate.followed has that primary, and the time of the last look at which our server was in sync.
note_succession() {
    local since
    if [ -n "$LOST_PRIMARY" ]; then
        since=$(print_second "$HEARD_AT")
    elif [ -s gate.followed ] && read -r LOST_PRIMARY <gate.followed && is_peer "$LOST_PRIMARY" &&
        is_silent "$(QUERY_SECONDS=1 query "$LOST_PRIMARY" INFO)"; then
        since=$(($(stat -c %Y gate.followed) - LOSS_LIMIT / 2))
    else
        return
    fi
    if has_script "127.0.0.1,$PORT" "$(handover_mark "$(field master_replid2 "$OWN_INFO")")"; then return; fi
    (record_lost_primary "$LOST_PRIMARY" "$since")
}

end_as_primary() {
    if $IS_BARRED || [ -n "$IS_STARTING" ] || [ -e gate.stale ]; then lift_bar; fi
    if has_keys "$OWN_INFO" && ! is_cache; then note_succession; fi
    if [ -e gate.followed ]; then rm -f gate.followed; fi
    forget_stale
}
