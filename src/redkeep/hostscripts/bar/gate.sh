# ---------------------------------------------------------------- the bar around a start
# A restarted replica starts barred: its primary may have accepted writes while it was down.
#include bar/common.sh

# The last primary of a cache waits for a possible successor for less time than the replicas wait for it.
SUCCESSOR_SECONDS=$((BAR_SECONDS - 30))

# bar_replica: runs just before a start, after start.conf was written. A held primary can become a replica too.
bar_replica() {
    if [[ $MODE != sentinel || -z $PEERS || ! -e gate.boot ]] || ! is_replica || ! admin_can_log_in; then return; fi
    if [ "$(managed_value replica-priority)" = 0 ]; then return; fi
    if ! printf '%s\n' 'replica-priority 0' "$BAR_MARK yes" 2>/dev/null >>start.conf; then
        log "start.conf cannot be written, so the Sentinels can promote this replica before it has synced"
    fi
}

# note_stop: if the server has stopped with every write that it had, writes "clean" into gate.stop. Needs load_state.
note_stop() {
    local text=''
    if [ "$MODE" != sentinel ]; then return; fi
    if $STOPPED_CLEANLY && $LOST_NOTHING && [ -z "$K_STALE" ]; then text=clean; fi
    { echo "$text" >gate.stop; } 2>/dev/null
}

# A server cannot change the settings of another one. This empty script in the cache of a replica lets it be elected. It
# holds only until the replica gets the next write.
release_mark() { printf -- '-- redkeep: %s may be elected at %s' "$(field run_id "$1")" "$(field slave_repl_offset "$1")"; }

# release_replica ADDRESS: lets that peer be elected.
release_replica() {
    local info
    info=$(query "$1" INFO)
    if [ "$MODE" = cluster ] || is_barred "$info"; then query "$1" SCRIPT LOAD "$(release_mark "$info")" >/dev/null; fi
}

# release_ahead: for a former primary whose replica AHEAD has more than its own files. If those are gone, that proves
# nothing, unless the replica was in sync at our last look. Needs load_state.
release_ahead() {
    local info
    if ! is_cache && [ -s gate.reached ] && info=$(query "$AHEAD" INFO) && has_synced "$info" && lacks_noted_writes "$info"; then
        return 1 # our files were damaged, and it lacks writes too
    fi
    if $EMPTY && [[ $PERSISTENCE == *aof* ]] && ! is_cache; then
        if ! lookup "$AHEAD" "$K_REPLICAS" || [ $((VALUE + LOSS_LIMIT)) -lt "${K_AT:-0}" ]; then return 1; fi
    fi
    release_replica "$AHEAD"
}

# end_wait: makes the best of the copies in RIVALS electable. True if that is ours. Needs ask_voters.
end_wait() {
    local sentinel
    if ! choose_copy "$RIVALS" || [ -z "$BEST" ]; then return 1; fi
    log_choice
    if is_best; then return 0; fi
    if [ "$MODE" = sentinel ] || ! has_synced "$BEST_INFO"; then release_replica "$BEST"; fi
    if ! has_synced "$BEST_INFO"; then return 1; fi
    # It has outlived the primary, and its link has been down for too long for the engine, while no majority could vote.
    if [ "$MODE" = cluster ]; then
        if [ $((SECONDS - LAST_FORCE)) -ge 10 ]; then
            LAST_FORCE=$SECONDS
            query "$BEST" CLUSTER FAILOVER FORCE >/dev/null
        fi
        return 1
    fi
    FOLLOWED=${ELECTED_HOST,,},$ELECTED_PORT
    for sentinel in $SENTINELS; do
        if [ "${sentinel%,*}" = "${BEST%,*}" ]; then SENTINELS=$sentinel ask_for_failover between_attempts; fi
    done
    return 1
}

sentinel_count() { wc -w <<<"$SENTINELS"; }
most_sentinels_answer() { [ $((ANSWERING * 2)) -gt "$(sentinel_count)" ]; }
all_sentinels_answer() { [ "$ANSWERING" = "$(sentinel_count)" ]; }

# sentinels_are_witnesses: true if no server can have been promoted without the knowledge of a Sentinel that answers.
# redkeep promote overrules a minority only. A Sentinel that has a run ID of the primary has run since before the
# primary stopped, so with one more there was a majority. Needs read_sentinels.
sentinels_are_witnesses() { all_sentinels_answer || [ $(((SAW_IT_RUN + 1) * 2)) -gt "$(sentinel_count)" ]; }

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
    elif ! $all_answer && { [ "$2" -lt $SUCCESSOR_SECONDS ] || ! may_resume "$(truth is_cache)" true "$(truth all_sentinels_answer)"; }; then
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

# act_as_last_primary OWN_INFO WAITED: takes the step of step_of_last_primary.
act_as_last_primary() {
    set_targets "$PEERS"
    query_all INFO
    case $(step_of_last_primary "$1" "$2") in
        resume) resume_role ;;
        yield) if choose_copy "$PEERS" && [ -n "$BEST" ]; then release_replica "$BEST"; fi ;;
        wait) if is_cache && [ "$2" -gt 0 ]; then note_wait $((SUCCESSOR_SECONDS - $2)) "$PEERS"; fi ;;
    esac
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
