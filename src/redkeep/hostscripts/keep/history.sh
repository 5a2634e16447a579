# ---------------------------------------------------------------- what happened to the data since the last look
# A replica's data is replaced only by a full sync. The server's log tells of that, and of each new replication ID.

# A primary that restarts gets a new replication ID, so its replicas cannot see whether it still has every write. It
# tells them through its script cache, which holds no data and is empty after each start: one empty script for each
# history of which it has every write, and one that says that the list is complete.
voucher() { printf -- '-- redkeep: has every write of %s' "$1"; }
vouch() {
    local id
    for id in $K_OWN_IDS itself; do query "127.0.0.1,$PORT" SCRIPT LOAD "$(voucher "$id")" >/dev/null; done
}
primary_vouches_for() { has_script "$K_PRIMARY" "$(voucher "$1")"; }

# is_still_empty: true if the server had no keys at the last look, and its append-only file has not grown since.
is_still_empty() {
    local word
    [ "$K_KEYS" = no ] || return
    for word in $K_SIZES; do
        if [ -n "$K_OUTDATED" ]; then return 1; fi # the linked file no longer grows
        [ "$(stat -c %s "kept/current/files/${word%=*}" 2>/dev/null)" = "${word#*=}" ] || return
    done
}

# has_changed_shard: true if this Cluster node now follows the primary of another shard. No failover does that: its
# slots have moved away, or it was moved as a replica.
has_changed_shard() {
    [ -n "$K_OTHERS" ] && read_myself "$(<nodes.conf)" && [[ " $K_OTHERS " == *" $NODE_PRIMARY "* ]]
}

# loses_nothing ID: true if it is known that the history ID, which replaces our data, has all of that data.
loses_nothing() {
    local info
    if [ "$K_ROLE" = new ] || is_still_empty || has_changed_shard; then return 0; fi
    [ "$K_ROLE" = slave ] && [ -n "$K_ID" ] || return 1
    [ "$1" != "$K_ID" ] || return 0
    [ -n "$K_PRIMARY" ] || return 1
    while :; do
        info=$(query "$K_PRIMARY" INFO)
        [ -n "$1" ] || ! field_is master_replid "$K_ID" "$info" || return 0
        if [ -n "$K_OFFSET" ] && field_is master_replid2 "$K_ID" "$info"; then # it was promoted after our last write
            read_number second_repl_offset "$info" && [ "$K_OFFSET" -lt "$VALUE" ] && return
        fi
        read_number uptime_in_seconds "$info" && [ "$VALUE" -lt 20 ] && ! primary_vouches_for itself || break
        sleep 0.2
    done
    primary_vouches_for "$K_ID"
}

# in_sync_since ADDRESS: prints a time up to which that server has our writes, if one is known. Needs read_fork.
in_sync_since() {
    if [ -n "$FORK_TIME" ]; then
        echo "$FORK_TIME"
    elif lookup "$1" "$K_CONFIRMED"; then
        echo "$VALUE"
    else
        echo "$K_CURRENT" # from before our own promotion
    fi
}

# event_time: prints the time of the log line in EVENT, if there is one: 1234:M 24 Nov 2026 21:02:19.123 * ...
EVENT=
event_time() {
    [[ $EVENT =~ ^[0-9]+:[MS]\ ([0-9]+\ [A-Za-z]+\ [0-9]+\ [0-9:]+) ]] && date -d "${BASH_REMATCH[1]}" +%s 2>/dev/null
}

note_newer_files() {
    if [ -z "$K_ERROR" ]; then K_OUTDATED=yes; fi
}

# has_skipped_a_file: true if the manifest shows more rewrites since the last look than the one after a full sync.
has_skipped_a_file() {
    local linked present
    if [ ! -d kept/current/files ]; then return 1; fi
    linked=$(commands_number "$(cd kept/current/files && last_commands)")
    present=$(commands_number "$(last_commands)")
    [ -n "$linked" ] && [ "${present:-0}" -gt $((linked + 1)) ]
}

# begins_newer_files LINE: true if this line of the log says that the linked files lack writes that are saved later. A
# rewrite opens a new file of commands when it starts. Redis 6 replaces its single file only at the end.
begins_newer_files() {
    case $1 in
        *"append only file rewriting started"*) [ ! -e kept/current/files/$AOF_SINGLE ] ;;
        *"AOF rewrite finished successfully"*) [ -e kept/current/files/$AOF_SINGLE ] ;;
        *"DB saved on disk"*) ! has_aof kept/current/files ;;
        *) false ;;
    esac
}

# data_replaced ID: a full sync has replaced the data with the history ID, which is empty if unknown.
data_replaced() {
    local until
    if [ -z "$EVENT" ] && has_skipped_a_file; then note_newer_files; fi
    if ! loses_nothing "$1"; then
        # A server has more in memory than in its snapshot. A primary can also have more than the linked append-only
        # files: after a rewrite since the last look, or on a full disk.
        if [[ $K_ROLE != master && ($PERSISTENCE == *aof* || -n $K_STALE) ]]; then until=$(newest_write); else until=$(event_time); fi
        if [ "$K_ROLE" = master ]; then
            read_fork "$K_PRIMARY"
            record former-primary "$(in_sync_since "$K_PRIMARY")" "$until" with-files || return
        else
            record replica '' "$until" with-files || return
        fi
    fi
    K_ERROR='' K_KEYS='' K_FOREIGN=$K_PRIMARY
    now_copy_of "$1"
}

now_copy_of() {
    if [ -z "${PEERS-}" ] || is_peer "$K_PRIMARY"; then K_FOREIGN=''; fi
    if [[ ${K_MARKS%% *} =~ ,([1-9][0-9]{0,11})$ ]]; then K_CURRENT=${BASH_REMATCH[1]}; fi # it was the primary then
    K_ROLE=slave K_ID=$1 K_OFFSET='' K_REACHED='' K_OWN_IDS='' K_STALE='' K_REPLICAS='' K_CONFIRMED='' K_MARKS=''
}

# now_primary_of ID: the server is a primary, with this replication ID.
now_primary_of() {
    local -a ids
    if [ "$K_ROLE" = master ] && [ -n "$K_ID" ] && [ "$K_ID" != "$1" ]; then
        read -r -a ids <<<"$K_ID $K_OWN_IDS"
        K_OWN_IDS=${ids[*]:0:4}
    fi
    # A replica that was promoted before it synced lacks what the primary accepted while it was away.
    [ -z "$K_STALE" ] || record rollback "$K_STALE" "$(event_time)" ${K_ERROR:+with-files} || return
    # Applications can write from here on, as after a migration.
    K_ROLE=master K_ID=$1 K_OFFSET='' K_REACHED='' K_STALE='' K_FOREIGN=''
}

# read_history: applies the new lines of the server's log. Sets EVENTS to their number. Fails if a record was needed
# and could not be written; the caller must then keep the old state and links.
read_history() {
    local position start=0 line id='([0-9a-f]{40})' primary='(MASTER|PRIMARY|[Mm]aster|[Pp]rimary)'
    EVENTS=0
    position=$(stat -c %i,%s server.log 2>/dev/null) || { K_LOG=0,0 && return; }
    if [ "$K_LOG" = "$position" ]; then return 0; fi
    # If a power cut left the log shorter than K_LOG, it would count as rotated, and its old events as new.
    sync server.log 2>/dev/null
    [ "${K_LOG:=$position}" != "$position" ] || return 0
    [ "${K_LOG%,*}" != "${position%,*}" ] || ! is_number "${K_LOG#*,}" || start=${K_LOG#*,}
    [ "$start" -le "${position#*,}" ] || start=0
    while IFS= read -r line; do
        EVENT=$line
        if [[ $line =~ Connecting\ to\ $primary\ ([^ ]+):([0-9]+)$ ]]; then
            K_PRIMARY=${BASH_REMATCH[2]},${BASH_REMATCH[3]}
            K_SYNC=
            continue
        elif [[ $line =~ Full\ resync\ from\ $primary:\ $id ]]; then
            K_SYNC=${BASH_REMATCH[2]}
        elif [[ $line == *"sync: Flushing old data"* || $line == *"sync: Loading DB in memory"* ]]; then
            [ "$K_SYNC" = - ] || data_replaced "$K_SYNC" || return
            K_SYNC=- # both lines belong to one sync
        elif [[ $line == *"sync: Finished with success"* ]]; then
            K_SYNC=
        elif [[ $line =~ replication\ ID\ changed\ to\ $id ]]; then
            now_copy_of "${BASH_REMATCH[1]}"
        elif [[ $line == *"Successful partial resynchronization"* ]]; then
            now_copy_of "$K_ID"
            K_SYNC=
        elif [[ $line =~ (New\ replication\ ID\ is\ |new\ replication\ IDs\ are\ \')$id ]]; then
            now_primary_of "${BASH_REMATCH[2]}" || return
        elif begins_newer_files "$line"; then
            note_newer_files
        else
            continue
        fi
        ((++EVENTS))
    done < <(
        dd if=server.log iflag=skip_bytes,count_bytes bs=1M skip="$start" count=$((${position#*,} - start)) status=none |
            grep -aE 'Connecting to|resync|sync: |replication ID|rewriting started|rewrite finished|DB saved'
    )
    K_LOG=$position EVENT=
}
