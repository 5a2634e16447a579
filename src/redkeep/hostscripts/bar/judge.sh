# ---------------------------------------------------------------- applying the rule to a running server
#include bar/replica.sh
#include bar/primary.sh

# judge: returns when all is in order, and the next change will bring an event (events.sh). Most events come from this
# host's Sentinel. So while that is down, it keeps looking.
judge() {
    local info
    end_lost_primary
    while own_server_listens; do
        info=$(query "127.0.0.1,$PORT" INFO)
        if field_is role master "$info" && [[ ! -e gate.stale && ! -e gate.followed ]]; then
            if [[ $MODE != sentinel || -z ${WATCHED-} ]]; then return; fi
            if judge_primary "$info" && has_events; then return; fi
        else
            if [ "$MODE" = sentinel ]; then forget_refusal "$info"; fi
            watch_replica
            if ! field_is role master "$OWN_INFO" && has_events; then return; fi
        fi
        if [ "$SECONDS" -ge 20 ]; then exit $READ_SETTINGS_AGAIN; fi
        sleep_for 0.5
    done
}

has_events() { [[ $MODE != sentinel || -z ${WATCHED-} ]] || read_own_sentinel || [ -z "$OWN_SENTINEL" ]; }
