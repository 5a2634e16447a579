# ---------------------------------------------------------------- a primary confirms writes only while the rule allows it
# Only with Sentinels: the primary of a Cluster stops by itself when it misses the majority.
#include bar/common.sh

# No primary has this many replicas, so it answers NOREPLICAS. model/failover/rule.py has the number too. A stop and a
# migration use higher ones. The next start reads the usual value from managed.conf.
NO_MAJORITY=77
# A replica confirms its offset every second.
IN_TOUCH_SECONDS=2

# read_required INFO: sets REQUIRED to min-replicas-to-write. INFO shows whether that setting is on.
read_required() {
    local pattern=$'\n''([0-9]+)'$'\n'
    REQUIRED=0
    if ! read_field min_slaves_good_slaves "$1"; then return; fi
    if [[ $(ask_own 127.0.0.1 CONFIG GET min-replicas-to-write)$'\n' =~ $pattern ]]; then REQUIRED=${BASH_REMATCH[1]}; fi
}

refuse_writes() {
    if ! set_own 127.0.0.1 min-replicas-to-write $NO_MAJORITY; then return; fi
    if [ "$(managed_value min-replicas-max-lag)" = 0 ]; then set_own 127.0.0.1 min-replicas-max-lag 10; fi # 0 turns it off
    log "the other hosts can replace this primary, or have done so: it refuses writes"
}

accept_writes() {
    local required
    required=$(managed_value min-replicas-to-write)
    if [ "$(managed_value min-replicas-max-lag)" = 0 ]; then set_own 127.0.0.1 min-replicas-max-lag 0; fi
    if set_own 127.0.0.1 min-replicas-to-write "${required:-0}"; then log "this server no longer refuses writes"; fi
}

# has_all_replicas INFO: true if every other server follows this one. A promotion would end that.
has_all_replicas() {
    local line count=0
    while IFS= read -r line; do
        if read_replica "$line" && [ "$REPLICA_SILENCE" -le $IN_TOUCH_SECONDS ] && is_peer "$REPLICA_ADDRESS"; then
            count=$((count + 1))
        fi
    done <<<"$1"
    set_targets "$PEERS"
    [ $count -ge ${#TARGETS[@]} ]
}

# read_own_sentinel: sets OWN_SENTINEL to the address of this host's Sentinel, if it has one. Fails unless that answers.
read_own_sentinel() {
    local sentinel
    OWN_SENTINEL=''
    for sentinel in $SENTINELS; do
        if [ "${sentinel%,*}" = "$ADDRESS" ]; then OWN_SENTINEL=$sentinel; fi
    done
    [ -n "$OWN_SENTINEL" ] && read_sentinel_reply "$(query "$OWN_SENTINEL" SENTINEL MASTER "$PRIMARY_NAME")"
}

# read_standing IS_REFUSING: sets HAS_MAJORITY and IS_REPLACED. Our own Sentinel has waited for the others already. Only
# their own answers end a refusal, because a Sentinel that has just started considers all of them up.
read_standing() {
    local info
    HAS_MAJORITY=false IS_REPLACED=false
    if read_own_sentinel; then
        ELECTED_HOST=$MONITORED_HOST ELECTED_PORT=$MONITORED_PORT FLAGS=$MONITORED_FLAGS
        # It lists too few others for a quorum when it is new, and after redkeep promote.
        if [ $((MONITORED_OTHERS + 1)) -lt "$MONITORED_QUORUM" ]; then
            HAS_MAJORITY=true
        elif $1; then
            QUERY_SECONDS=1.5 read_sentinels
            HAS_MAJORITY=$(truth most_sentinels_answer)
        elif [[ $(query "$OWN_SENTINEL" SENTINEL CKQUORUM "$PRIMARY_NAME") != *NOQUORUM* ]]; then
            HAS_MAJORITY=true
        fi
    else
        QUERY_SECONDS=1.5 read_sentinels
        HAS_MAJORITY=$(truth most_sentinels_answer)
    fi
    if ! $HAS_MAJORITY || is_self "$ELECTED_HOST" "$ELECTED_PORT"; then return; fi
    # For some seconds after our own promotion, a Sentinel still names the old primary.
    if ! $1 && [[ $FLAGS == *_down* || $FLAGS == *failover_in_progress* ]]; then return; fi
    info=$(QUERY_SECONDS=1 query "$ELECTED_HOST,$ELECTED_PORT" INFO replication)
    if $1 || field_is role master "$info" || is_silent "$info"; then IS_REPLACED=true; fi
}

# judge_primary INFO: one round. True if the server may confirm writes.
judge_primary() {
    local is_refusing has_all HAS_MAJORITY=false IS_REPLACED=false
    read_required "$1"
    is_refusing=$(truth [ "$REQUIRED" = $NO_MAJORITY ]) has_all=$(truth has_all_replicas "$1")
    if ! $has_all; then read_standing "$is_refusing"; fi
    if may_confirm "$(truth is_cache)" "$has_all" "$HAS_MAJORITY" "$IS_REPLACED"; then
        if $is_refusing; then accept_writes; fi
        return 0
    fi
    # A new deployment has no Sentinels yet, and no writes to lose.
    if [ "$REQUIRED" -lt $NO_MAJORITY ] && has_keys "$1"; then refuse_writes; fi
    return 1
}

# forget_refusal: a replica that keeps the setting would refuse writes after its next promotion.
forget_refusal() {
    read_required "$1"
    if [ "$REQUIRED" = $NO_MAJORITY ]; then accept_writes; fi
}
