# ---------------------------------------------------------------- the bar: a replica that may not be elected says so
# A "barred" replica has replica-priority 0, which the Sentinels obey, and cluster-replica-no-failover yes, which a Cluster
# obeys. In each mode, the other setting has no effect, and tells this bar from one that a person has set. outdated.sh
# resets that setting to take the bar over. planning/copies/awaiting.py reports the bar.
#include lib/admin.sh
#include bar/rule.sh
#include bar/choice.sh
BAR_MARK=cluster-replica-no-failover
# A restarted replica waits this long for its primary, which may return with newer data. Tests shorten it.
BAR_SECONDS=${REDKEEP_TEST_BAR_SECONDS:-270}

has_bar_mark() { [[ $'\n'$(ask_own 127.0.0.1 CONFIG GET $BAR_MARK) == *$'\n'yes* ]]; }

# is_barred INFO: true for a replica with that priority.
is_barred() { field_is slave_priority 0 "$1"; }

# is_restarted INFO: true for a barred replica that has not synced since its start.
is_restarted() { is_barred "$1" && ! has_synced "$1"; }

# is_candidate INFO: true for a replica that the Sentinels can promote.
is_candidate() { field_is role slave "$1" && ! is_barred "$1"; }

# has_synced INFO: true for a primary, and for a replica that has had a link since its start.
has_synced() {
    if field_is role master "$1" || field_is master_link_status up "$1"; then return 0; fi
    # A link that was never up shows as -1, or as the time since 1970 (Redis 6.0).
    read_number master_link_down_since_seconds "$1" && [ "$VALUE" -lt 1000000000 ]
}

# set_bar: fails if a person, or a restore, has barred this Cluster node already. The mark is set first, because Redis 6
# takes one setting at a time.
set_bar() {
    if [ "$MODE" = sentinel ]; then
        set_own 127.0.0.1 $BAR_MARK yes && set_own 127.0.0.1 replica-priority 0
    else
        ! has_bar_mark && set_own 127.0.0.1 replica-priority 0 && set_own 127.0.0.1 $BAR_MARK yes
    fi
}

# lift_bar: gives our server its usual settings. Its own file has the bar too, if it was rewritten meanwhile.
lift_bar() {
    local priority
    if ! has_bar_mark; then return 0; fi
    if [[ $MODE == cluster && $'\n'$(ask_own 127.0.0.1 CONFIG GET replica-priority) != *$'\n'0* ]]; then return 0; fi
    priority=$(managed_value replica-priority)
    set_own 127.0.0.1 replica-priority "${priority:-100}" || return
    if [ "$MODE" = sentinel ] && ! has_bar_mark; then # it was taken over in this moment
        set_own 127.0.0.1 replica-priority 0
        return
    fi
    set_own 127.0.0.1 $BAR_MARK no || return
    if grep -qs "^$BAR_MARK yes" node.conf; then ask_own 127.0.0.1 CONFIG REWRITE >/dev/null; fi
}
