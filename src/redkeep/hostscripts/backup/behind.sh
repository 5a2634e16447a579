# ---------------------------------------------------------------- a replica that is behind its primary
# A replica has all writes up to a time only if it has reached the offset that its primary had then. Its link says
# nothing: it is up while the writes wait for a thin line, and for repl-timeout after a silent cut.

# info_of_primary INFO: prints the INFO of the primary of the server that has sent INFO. That can be the same server.
info_of_primary() {
    local host
    if field_is role slave "$1" && read_field master_host "$1" && host=$VALUE && read_field master_port "$1"; then
        query "$host,$VALUE" INFO
    else
        echo "$1"
    fi
}

# position_in INFO: prints ID,OFFSET of the replication stream, or nothing.
position_in() {
    local id
    if read_field master_replid "$1" && id=${VALUE//[!0-9a-f]/} && read_number master_repl_offset "$1"; then
        echo "$id,$VALUE"
    fi
}

# has_reached ID,OFFSET INFO
has_reached() {
    is_number "${1#*,}" && field_is master_replid "${1%,*}" "$2" && read_number master_repl_offset "$2" &&
        [ "$VALUE" -ge "${1#*,}" ]
}

# info_after_catching_up POSITION INFO: gives the open node less than AOF_DELAY_S to get there. Prints its last INFO.
info_after_catching_up() {
    local info=$2 pause
    for pause in 0 0.3 1.2; do
        if has_reached "$1" "$info"; then break; fi
        sleep $pause
        info=$(query_node INFO)
    done
    echo "$info"
}

# note_position FOLDER SECOND POSITION INFO: records that the primary's writes up to SECOND end before POSITION. Prints
# nothing if the server of INFO is there. Otherwise prints two times, each of which is 0 if it is unknown:
# - the last recorded second whose writes it has
# - the same, as of that second. A replica dates a write by its arrival, so a restore of the first time gives this one.
note_position() {
    local file=$1/positions second position had reached=0 restored=0
    if has_reached "$3" "$4"; then
        echo "$2 $3 $2" >"$file"
        return
    fi
    if [ -e "$file" ]; then
        while read -r second position had; do
            if is_number "$had" && [ "$second" -le "$2" ] && has_reached "$position" "$4"; then
                reached=$second restored=$had
            fi
        done <"$file"
    fi
    echo "$2 ${3:--} $reached" >>"$file"
    echo "$reached $restored"
}

# require_caught_up KIND: waits until the open node has what its primary has now, for as long as it makes progress.
require_caught_up() {
    local info goal position last='' moved
    moved=$(uptime_seconds)
    info=$(query_node INFO replication)
    if field_is role master "$info"; then return 0; fi
    read_field role "$info" || fail "$HOST:$PORT or its primary does not answer"
    goal=$(position_in "$(info_of_primary "$info")")
    # A command has just compared the offsets (snapshotsources.py), and can reach a primary that this script cannot.
    if [ -z "$goal" ] && [ "$1" != timer ]; then return 0; fi
    while [ $(($(uptime_seconds) - moved)) -lt "$QUERY_SECONDS" ] && [ -n "$goal" ]; do
        info=$(query_node INFO replication)
        if has_reached "$goal" "$info"; then return 0; fi
        position=$(position_in "$info")
        if [ "$position" != "$last" ] && [ "${position%,*}" = "${goal%,*}" ]; then last=$position moved=$(uptime_seconds); fi
        sleep 0.5
    done
    fail "the replica $HOST:$PORT is behind its primary, and does not catch up"
}
