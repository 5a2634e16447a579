# ---------------------------------------------------------------- describing the files of a server that starts
# A restarted server does not report how old its data is, nor the offset of an append-only file. So the gate writes a
# description into gate.copy, and shows it to the other hosts and to Redkeep as the name of a connection, until the server
# has synced. lib/copies.sh reads it:
#   redkeep-copy,END_OF_WAIT,HISTORY,PARENT,FORK,OFFSET,STRETCH,COMPLETE_UNTIL,LAST_WRITE,/OFFSET+BYTES...
# Times are Unix times of this host, and "-" is unknown.
#include keep/position.sh

# A start reads at most this much of the append-only file for it.
MAX_TAIL_BYTES=$((256 << 20))

# print_marks: prints /OFFSET+BYTES for each of K_POSITIONS that the files have reached. BYTES are the writes since then,
# without the timestamps and SELECT commands, which each server adds at other places. It is empty if unknown.
print_marks() {
    local file=$AOF_SINGLE size total=0 position longest=0 tails=''
    if ! aof_is_linked; then # a rewrite has replaced the files, and the new ones have all of the old ones
        if [[ -n $K_POSITIONS && $K_LINEAGE == "$K_ID",* ]] && ! $DISK_CUT; then printf '/%s+' "${K_POSITIONS%%+*}"; fi
        return
    fi
    for file in $(aof_parts); do size=$(stat -c %s "$file") && total=$((total + size)) || return; done
    for position in $K_POSITIONS; do
        if [[ ! $position =~ ^(0|[1-9][0-9]{0,14})\+(0|[1-9][0-9]{0,14})?$ ]]; then continue; fi
        if [[ $position == *+ ]]; then
            if ! $DISK_CUT; then printf '/%s' "$position"; fi
        elif [ "${position#*+}" -gt "$total" ]; then
            continue
        elif [ $((total - ${position#*+})) -gt $((size < MAX_TAIL_BYTES ? size : MAX_TAIL_BYTES)) ]; then
            printf '/%s+' "${position%+*}"
        else
            longest=$((total - ${position#*+}))
            tails+=" ${position%+*} $longest"
        fi
    done
    if [ -z "$tails" ]; then return; fi
    # shellcheck disable=SC2016 # a program of awk
    tail -c "$longest" "$file" | grep -abxE $'(#TS:[0-9]{10}|SELECT)\r' | awk -F : -v tails="$tails" -v longest="$longest" '
        BEGIN { count = split(tails, word, " ") }
        { for (i = 2; i <= count; i += 2) if ($1 >= longest - word[i]) extra[i] += $2 == "#TS" ? 16 : 23 }
        END { for (i = 2; i <= count; i += 2) printf "/%s+%.0f", word[i - 1], (word[i] > extra[i] ? word[i] - extra[i] : 0) }'
}

# describe_disk [resumes]: prints the words of the description from HISTORY on. Needs read_disk.
describe_disk() (
    local history=- lineage=-,- offset=- stretch=1 list='' last=$NEWEST complete=- earlier text
    if load_state && lock_kept && load_state && read_history; then save_state; fi 2>/dev/null
    if $EMPTY; then
        echo '-,-,-,-,1,-,-,'
        return
    fi
    if [[ $PERSISTENCE != *aof* ]]; then
        if [ -n "$DISK_REPLID" ]; then history=$DISK_REPLID offset=$DISK_OFFSET; fi
    elif [[ -n $K_ID || $K_ROLE == new ]]; then
        history=${K_ID:-${K_LINEAGE%%,*}} list=$(print_marks)
        if [ -e $AOF_SINGLE ]; then stretch=3; fi
    fi
    if [ -n "${1-}" ] && read_rdb dump.rdb && is_number "$(rdb_field repl-offset)"; then
        offset=$(rdb_field repl-offset)
        if [ "$(rdb_field repl-id)" != "$history" ]; then history=$(rdb_field repl-id) list=''; fi
    fi
    if [[ $K_LINEAGE == "$history",* ]]; then
        lineage=${K_LINEAGE#*,}
    elif [ -n "$list" ]; then # the log has told of a failover since the last look
        lineage=${K_LINEAGE%%,*},-
    fi
    # A replica that has not synced since its last start has got no write since, but it may have rewritten its files.
    if [ -n "$K_STALE" ] && [ -s gate.copy ]; then
        earlier=$(cut -d , -f 7 gate.copy)
        if is_number "$earlier" && [ "$earlier" -lt "$last" ]; then last=$earlier; fi
    fi
    if [ "$last" = 0 ]; then last=-; fi
    text="${history:--},$lineage,$offset,$stretch"
    if [[ ! $text =~ ^(-|[0-9a-f]{40}),(-|[0-9a-f]{40}),(-|[0-9]{1,15}),(-|[0-9]{1,15}),[13]$ ]]; then text=-,-,-,-,1 list=''; fi
    read_reached "- ${text//,/ } - - - - ${list//\// }"
    if read_time_of "${text%%,*}" "$VALUE" "$K_HEARD $K_MARKS"; then complete=$VALUE; fi
    echo "$text,$complete,$last,$list"
)

# read_own_copy: sets VALUE to the COPY that our files have. The number of their keys is unknown.
OWN_COPY=''
read_own_copy() {
    if [ -z "$OWN_COPY" ]; then
        parse_description $'\n'"server_time_usec:$(now)000000" " name=redkeep-copy,-,$(describe_disk) - user=gate" ||
            VALUE='- - - - 1 - - - -'
        OWN_COPY="- $VALUE"
    fi
    VALUE=$OWN_COPY
}

# note_copy: runs just before a start, after choose_snapshot. A held primary can become a replica too.
note_copy() {
    local text option=''
    if [ -e gate.until ]; then rm -f gate.until; fi
    if [ -n "$PEERS" ] && [ -e gate.boot ] && { [ "$STARTS_AS" = replica ] || is_replica; }; then
        if $RESUMES; then option=resumes; fi
        text=$(describe_disk $option)
        if { echo "$text" >gate.copy; } 2>/dev/null; then return; fi
    fi
    if [ -e gate.copy ]; then rm -f gate.copy; fi
}

# hold_name NAME: keeps a connection with this name for some seconds.
hold_name() {
    local fd REQUESTS=''
    if [ -n "$CLI" ]; then
        QUERY_SECONDS=20 exec_query "127.0.0.1,$PORT" -r 9 -i 1 CLIENT SETNAME "$1"
    fi
    exec {fd}<>"/dev/tcp/127.0.0.1/$PORT" || return
    append_request AUTH "$GATE_USER" "$GATE_PASSWORD"
    append_request CLIENT SETNAME "$1"
    printf '%s' "$REQUESTS" >&"$fd"
    sleep 8
}

# show_copy: runs in the background after a start, and returns when the server has synced, is a primary, or has stopped.
show_copy() {
    local text info until run='' began is_marked=false
    if [[ ! -s gate.copy || -z $GATE_USER ]]; then return; fi # an application could show any name
    text=$(<gate.copy) began=$(uptime_seconds)
    while :; do
        info='Connection refused' until=-
        if own_server_listens; then info=$(query "127.0.0.1,$PORT" INFO); fi
        if ! read_field run_id "$info"; then
            if ! is_silent "$info" && [[ -n $run || $(($(uptime_seconds) - began)) -ge 10 ]]; then return; fi
            if [ -z "$run" ]; then sleep 0.1; else sleep 1; fi
            continue
        fi
        if [ "${run:=$VALUE}" != "$VALUE" ]; then return; fi
        if ! $is_marked && field_is loading 0 "$info"; then
            is_marked=true
            query "127.0.0.1,$PORT" SCRIPT LOAD "$HAS_OLD_FILES" >/dev/null
        fi
        if field_is loading 0 "$info" && ! was_never_linked "$info"; then
            # A replaced primary of a Cluster starts with its old role, until it hears from the other nodes.
            if [ "$MODE" != cluster ] || ! field_is role master "$info" || ! read_number uptime_in_seconds "$info" ||
                [ "$VALUE" -ge 5 ]; then return; fi
        fi
        if [ -s gate.until ]; then read -r until _ <gate.until; fi
        hold_name "redkeep-copy,${until:--},$text" >/dev/null 2>&1 &
        sleep 3
    done
}
