# ---------------------------------------------------------------- a restarted replica stays out of the Sentinels' elections
# Its primary may have accepted writes while it was down, and may still return with them. So the gate starts it "barred",
# with replica-priority 0, until it has synced (gate.sh). For a Cluster, see cluster.sh. planning/copies/awaiting.py reports it.
#
# A second setting, which has no effect outside a Cluster, tells this bar from a priority that a person has set.
# outdated.sh and redkeep promote reset that setting to take the bar over.
#include lib/admin.sh
#include bar/choice.sh
BAR_MARK=cluster-replica-no-failover
# With the election that follows, the wait stays below five minutes. Tests shorten it.
BAR_SECONDS=${REDKEEP_TEST_BAR_SECONDS:-270}

has_bar_mark() { [[ $'\n'$(ask_own 127.0.0.1 CONFIG GET $BAR_MARK) == *$'\n'yes* ]]; }

# is_barred INFO: true for a replica that the Sentinels do not promote.
is_barred() { field_is slave_priority 0 "$1"; }

# is_restarted INFO: true for a barred replica that has not synced since its start.
is_restarted() { is_barred "$1" && ! has_synced "$1"; }

# is_candidate INFO: true for a replica that they can promote.
is_candidate() { field_is role slave "$1" && ! is_barred "$1"; }

# has_synced INFO: true for a primary, and for a replica that has had a link since its start.
has_synced() {
    if field_is role master "$1" || field_is master_link_status up "$1"; then return 0; fi
    # A link that was never up shows as -1, or as the time since 1970 (Redis 6.0).
    read_number master_link_down_since_seconds "$1" && [ "$VALUE" -lt 1000000000 ]
}

# lift_bar: gives our server its usual priority. Its own file has the bar too, if it was rewritten meanwhile.
lift_bar() {
    local priority
    if ! has_bar_mark; then return 0; fi
    priority=$(managed_value replica-priority)
    set_own 127.0.0.1 replica-priority "${priority:-100}" || return
    if ! has_bar_mark; then # it was taken over in this moment
        set_own 127.0.0.1 replica-priority 0
        return
    fi
    set_own 127.0.0.1 $BAR_MARK no || return
    if grep -qs "^$BAR_MARK yes" node.conf; then query "127.0.0.1,$PORT" CONFIG REWRITE >/dev/null; fi
}

# lift_forgotten_bar INFO: for the timer. watch_bar holds a lock on start.conf while it runs.
lift_forgotten_bar() {
    if [ "$MODE" != sentinel ] || ! is_barred "$1" || ! flock -n 5 5<start.conf; then return 0; fi
    if has_synced "$1"; then
        lift_bar
    elif read_number uptime_in_seconds "$1" && [ "$VALUE" -ge "$BAR_SECONDS" ] && choose_copy "$PEERS" && is_best; then
        lift_bar
    fi
}
