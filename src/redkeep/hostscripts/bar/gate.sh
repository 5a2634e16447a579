#include bar/common.sh

# The last primary waits for a possible successor for less time than the replicas wait for it.
SUCCESSOR_SECONDS=$((BAR_SECONDS - 30))

# bar_replica: runs just before a start, after start.conf was written. A held primary can become a replica too.
bar_replica() {
    if [[ $MODE != sentinel || -z $PEERS || ! -e gate.boot ]] || ! is_replica || ! admin_can_log_in; then return; fi
    if [ "$(managed_value replica-priority)" = 0 ]; then return; fi
    if ! printf '%s\n' 'replica-priority 0' "$BAR_MARK yes" 2>/dev/null >>start.conf; then
        log "start.conf cannot be written, so the Sentinels can promote this replica before it has synced"
    fi
}

# note_stop: if the server has stopped with every write that it had, writes "clean" into gate.stop. After a reboot of a
# primary, the replicas that outlived it follow: the Sentinels might have promoted one of them. Needs load_state.
note_stop() {
    local word text=''
    if [ "$MODE" != sentinel ]; then return; fi
    if $STOPPED_CLEANLY && $LOST_NOTHING && [ -z "$K_STALE" ]; then
        text=clean
        for word in $K_REPLICAS; do
            if $WAS_PRIMARY && has_rebooted && [ "${word#*=}" = $((${K_AT:-0} - 2)) ]; then text+=" ${word%=*}"; fi
        done
    fi
    { echo "$text" >gate.stop; } 2>/dev/null
}

# A server cannot change the settings of another one. This empty script in the cache of a barred replica ends its wait.
release_mark() { printf -- '-- redkeep: %s may be elected' "$(field run_id "$1")"; }

# release_replica ADDRESS: ends the wait of that peer.
release_replica() {
    local info
    info=$(query "$1" INFO)
    if [ "$MODE" = cluster ] || is_barred "$info"; then query "$1" SCRIPT LOAD "$(release_mark "$info")" >/dev/null; fi
}

# end_wait: makes the best copy electable. True if that is ours. Needs read_sentinels.
end_wait() {
    local sentinel
    if ! choose_copy "$PEERS" || [ -z "$BEST" ]; then return 1; fi
    log_choice
    if is_best; then return 0; fi
    release_replica "$BEST"
    if ! has_synced "$BEST_INFO"; then return 1; fi
    # It has outlived the primary. A Sentinel that has started later rejects it, because its link has been down for too long.
    FOLLOWED=${ELECTED_HOST,,},$ELECTED_PORT
    for sentinel in $SENTINELS; do
        if [ "${sentinel%,*}" = "${BEST%,*}" ]; then SENTINELS=$sentinel ask_for_failover between_attempts; fi
    done
    return 1
}

sentinel_count() { wc -w <<<"$SENTINELS"; }
most_sentinels_answer() { [ $((ANSWERING * 2)) -gt "$(sentinel_count)" ]; }
all_sentinels_answer() { [ "$ANSWERING" = "$(sentinel_count)" ]; }

# awaits_successor WAITED: true while a replica that outlived this primary is absent, and so is a Sentinel that could
# have promoted it. Only that Sentinel might have heard of the result. Needs read_sentinels.
awaits_successor() {
    local -a words=()
    local replica
    if [ -s gate.stop ]; then read -r -a words <gate.stop; fi
    if [ "$1" -ge $SUCCESSOR_SECONDS ] || all_sentinels_answer; then return 1; fi
    for replica in "${words[@]:1}"; do
        if [[ " $PEERS " == *" $replica "* ]] && ! read_field role "$(query "$replica" INFO replication)"; then return 0; fi
    done
    return 1
}

# follows_member INFO: false for a replica of another deployment's server, as in a migration.
follows_member() {
    local host port
    host=$(field master_host "$1") && port=$(field master_port "$1") || return
    [ "$host,$port" = 127.0.0.1,1 ] || is_peer "$host,$port"
}

# step_of_last_primary OWN_INFO WAITED: our server is barred, and the Sentinels name it. So it gave up its role in a
# switchover, and the hosts stopped before a successor was announced. Prints wait, resume (take the role back) or yield
# (let another replica be elected). Needs read_sentinels, and the peers' INFO in REPLIES.
step_of_last_primary() {
    local i info own all_answer=true is_ahead=false
    if [[ $FLAGS == *failover_in_progress* || -e gate.resumes ]] || ! field_is loading 0 "$1" || ! follows_member "$1"; then
        echo wait
        return
    fi
    read_copy "127.0.0.1,$PORT" "$1"
    own=$VALUE
    for i in "${!REPLIES[@]}"; do
        info=${REPLIES[i]}
        if field_is role master "$info" || is_candidate "$info"; then # the Sentinels end this by themselves
            echo wait
            return
        fi
        if ! field_is loading 0 "$info"; then all_answer=false; fi
        if ! has_keys "$info"; then continue; fi
        if [[ $PERSISTENCE != *aof* ]] && ! read_number slave_repl_offset "$info"; then all_answer=false; fi
        read_copy "${TARGETS[i]}" "$info"
        # The last primary had every write. So its append-only file is the better one, unless the opposite is proved.
        if [[ $PERSISTENCE == *aof* ]] && has_keys "$1"; then
            compare_copies "$VALUE" "$own"
            if [ "$VALUE" = newer ]; then is_ahead=true; fi
        elif is_better "$VALUE" "$own"; then
            is_ahead=true
        fi
    done
    if grep -qs ^clean gate.stop && all_sentinels_answer; then
        echo resume # clients write only to a server that a Sentinel has named
    elif ! $all_answer && [ "$2" -lt $SUCCESSOR_SECONDS ]; then
        echo wait
    elif $is_ahead && ! grep -qs ^clean gate.stop; then
        echo yield
    else
        echo resume
    fi
}

# resume_role: no election can succeed meanwhile, because no replica is a candidate. Needs read_sentinels.
resume_role() {
    # No write is missing. So keep must report no loss, and vouches for this history to replicas that copy all keys.
    if grep -qs ^clean gate.stop; then
        (
            lock_kept && load_state || exit
            K_STALE=''
            if all_sentinels_answer; then K_ROLE=master; fi
            save_state
        )
    fi
    log "no successor was announced before the hosts stopped: this node is the primary again"
    set_primary "127.0.0.1,$PORT" NO ONE
}

# restarts_wait PRIMARY_INFO SEEN: true if the server that the Sentinels name has returned, so that the wait begins anew.
# SEEN is the run ID that it had first. One that fails at each start must not prolong the wait for ever.
restarts_wait() {
    if field_is role master "$1" && field_is loading 0 "$1"; then return 0; fi
    if ! read_field run_id "$1"; then return 1; fi
    [ -z "$2" ] || { [ "$2" = "$VALUE" ] && field_is loading 1 "$1"; }
}

# would_replace_primary OWN_INFO WAITED: true while our primary accepts writes, but the Sentinels have not noticed its
# return. They would promote the first replica that may be promoted. They ask for its role every 10 s.
would_replace_primary() {
    if ! field_is master_link_status up "$1" || [ "$2" -ge "$BAR_SECONDS" ]; then return 1; fi
    read_sentinels
    [[ $FLAGS == *o_down* || $REPLICA_FOR_MS -gt 9000 ]]
}

# watch_bar: runs after a start, and returns when the bar has ended. The wait counts only while the Sentinels could elect.
watch_bar() {
    local me=127.0.0.1,$PORT info primary seen='' began looked=0 since limit
    exec 5<start.conf
    flock 5 # a watch_bar from before the last restart might still run
    began=$(uptime_seconds) since=$began
    while :; do
        info='Connection refused'
        if own_server_listens; then info=$(query "$me" INFO); fi
        if ! read_field role "$info"; then
            if ! is_silent "$info" && [ $(($(uptime_seconds) - began)) -ge 10 ]; then break; fi # the server has stopped
        elif has_synced "$info" || ! is_barred "$info"; then
            if ! would_replace_primary "$info" $(($(uptime_seconds) - since)); then
                lift_bar
                break
            fi
        elif field_is master_sync_in_progress 1 "$info" || [ $(($(uptime_seconds) - began)) -lt 2 ]; then
            since=$(uptime_seconds)
        elif [ "$looked" != "$(uptime_seconds)" ]; then
            looked=$(uptime_seconds)
            if has_script "$me" "$(release_mark "$info")"; then
                lift_bar
                break
            fi
            read_sentinels
            limit=$BAR_SECONDS
            if ! most_sentinels_answer; then
                since=$looked
            elif is_self "$ELECTED_HOST" "$ELECTED_PORT"; then
                limit=$SUCCESSOR_SECONDS
                set_targets "$PEERS"
                query_all INFO
                case $(step_of_last_primary "$info" $((looked - since))) in
                    resume) resume_role && continue ;;
                    yield) if choose_copy "$PEERS" && [ -n "$BEST" ]; then release_replica "$BEST"; fi ;;
                esac
            else
                primary=$(query "$ELECTED_HOST,$ELECTED_PORT" INFO)
                if restarts_wait "$primary" "$seen"; then since=$looked seen=$(field run_id "$primary"); fi
            fi
            if [ "$since" = "$looked" ]; then
                forget_wait
            elif [ $((looked - since)) -lt "$BAR_SECONDS" ]; then
                note_wait $((since + limit - looked)) "$PEERS"
            elif end_wait; then
                lift_bar
                break
            fi
        fi
        if [ $(($(uptime_seconds) - began)) -lt 10 ]; then sleep_for 0.05; else sleep_for 0.3; fi
    done
    forget_wait
    exec 5<&-
}
