# ---------------------------------------------------------------- where the history of a former primary has forked
# An append-only file has times, but no offsets. K_MARKS relates the two. model/copies/kept.py judges the result.

MAX_MARKS=30

# add_mark INFO: notes the offset that this primary has reached. Without a replica, no later primary gets that far.
add_mark() {
    local -a marks
    [[ $1 == *state=online* ]] && read_field server_time_usec "$1" || return 0
    read -r -a marks <<<"$K_ID,$K_REACHED,${VALUE%??????} $K_MARKS"
    K_MARKS=${marks[*]:0:MAX_MARKS}
}

# read_time_of ID OFFSET MARKS: sets VALUE to a time before which a copy at this position has every write, or fails.
read_time_of() {
    local mark
    for mark in $3; do
        if [[ $mark =~ ^"$1",([0-9]{1,18}),([1-9][0-9]{0,11})$ ]] && [ "${BASH_REMATCH[1]}" -le "$2" ]; then
            VALUE=$((BASH_REMATCH[2] - 1)) # the timestamps in an append-only file come from a cached clock
            return
        fi
    done
    return 1
}

# read_fork ADDRESS: asks the new primary where it left our history. Sets FORK to lines for the record, and FORK_TIME to
# a time before which it has all our writes. Each is empty if unknown.
FORK='' FORK_TIME=''
read_fork() {
    local info id offset
    FORK='' FORK_TIME=''
    [ -n "$1" ] && info=$(query "$1" INFO replication) && read_number second_repl_offset "$info" || return 0
    offset=$((VALUE - 1)) id=$(field master_replid2 "$info")
    if read_time_of "$id" $offset "$K_MARKS"; then FORK_TIME=$VALUE; fi
    [ "${FORK_TIME:-0}" -le "$(now)" ] || FORK_TIME= # the clock was set back
    printf -v FORK 'fork_id=%s\nfork_offset=%s\nfork_time=%s\nwritten=%s\n' "$id" $offset "$FORK_TIME" "$(newest_write)"
    [ -s kept/current/files/dump.rdb ] && read_rdb kept/current/files/dump.rdb || return 0
    FORK+="snapshot_id=$(rdb_field repl-id | tr -dc 0-9a-f)"$'\n'"snapshot_offset=$(rdb_field repl-offset | tr -dc 0-9)"$'\n'
}
