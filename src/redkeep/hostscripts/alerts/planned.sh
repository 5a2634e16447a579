# ---------------------------------------------------------------- Redkeep's own changes are no news

# No planned step takes longer (_RETURN_LIMIT in run/steps/restarts/reboot.py). After this time, the same news is sent anyway.
HOLD_SECONDS=600

# The other commands stop no server and change no role.
lock_explains() {
    local holder=
    if [ -e "$BASE/operator.lock" ]; then read -r holder <"$BASE/operator.lock"; fi
    [[ -n $holder && ! $holder =~ \((backup|kept|reshard)[a-z\ ]*\)$ ]]
}

# A restore goes on without the command, and then only one host has the lock.
is_changing() {
    local descriptor
    if lock_explains; then
        for descriptor in /proc/[0-9]*/fd/9; do
            if [ "$descriptor" -ef "$BASE/operator.lock" ]; then return 0; fi
        done
    fi
    restore_is_unfinished
}

# Until a cutover has ended, the servers have only a copy, and no primary of their own.
is_migrating() {
    local record=
    if [ -e "$BASE/unfinished.json" ]; then IFS= read -r -d '' record <"$BASE/unfinished.json"; fi
    [[ $record =~ \"phase\":\ \"(following|cut-over|back)\" ]]
}

# is_held: true while NEWS waits for a planned change.
is_held() {
    local since=$NOW news=
    if ! is_changing; then return 1; fi
    if [ -s "$WORK/held" ]; then read -r since news <"$WORK/held"; fi
    if [ "$news" != "${NEWS% }" ]; then
        since=$NOW
        echo "$NOW $NEWS" >"$WORK/held"
    fi
    [ $((NOW - since)) -lt $HOLD_SECONDS ]
}

# forget_durations: takes out of SEEN how long states have lasted, if a command or a pause can be their cause.
forget_durations() {
    local running='(^|'$'\n'')(note-since|note-syncs [0-9]+ [0-9]+) '
    if [ "$PAUSE" != 0 ] || { [[ $BASE/operator.lock -nt $WORK/seen ]] && lock_explains; } ||
        { [[ $SEEN =~ $running ]] && is_changing; }; then
        SEEN=$(grep -Ev '^note-(since|syncs|offset) ' <<<"$SEEN")
    fi
}

# known_primaries: prints the last look, or the primaries that a command has left since.
known_primaries() { if [ "$WORK/planned" -nt "$WORK/seen" ]; then cat "$WORK/planned"; else echo "$SEEN"; fi; }

# note_begin REPLICAS: a command has got the lock. REPLICAS are the files that made a server of this host a replica at
# that moment. Any other server was promoted before the command, and only this host can tell.
note_begin() {
    local word known own='' node former
    if ! lock_explains || is_migrating || ! flock -w 60 "$BASE/alerts" true; then return; fi
    known=$(known_primaries)
    set -f
    for word in $NODES; do
        node=${word%%=*}
        if [[ $node == "$HOST":* && $word != "$node=-="* && $1 != *"/${node##*:}/data/"* && $known$'\n' != *" $node"$'\n'* ]]; then
            own+=" $node "
        fi
    done
    if [ -z "$own" ]; then return; fi # the usual case
    while read -r _ node former; do
        if [[ $own == *" $node "* ]]; then echo "failover $node $former" >>"$WORK/failovers"; fi
    done < <(failovers "$known" "$(look_at_servers)")
}

# failovers_in_turn LOOK: prints those that a turn in the update window does not explain. A turn moves the primaries of
# its own host away, and in a Cluster takes them back. That host leaves this to the others, because it may have rebooted.
failovers_in_turn() {
    local holder='' node former
    if [ -e "$BASE/operator.lock" ]; then read -r holder <"$BASE/operator.lock"; fi
    if [[ ! $holder =~ ^a\ job\ on\ ([^ ]+)\ .*\(update\ window ]] || [ "${BASH_REMATCH[1]}" = "$HOST" ]; then return; fi
    holder=${BASH_REMATCH[1]}
    while read -r _ node former; do
        if [ "${former%:*}" = "$holder" ]; then continue; fi
        if [ "$MODE,${node%:*}" = "cluster,$holder" ] && ! read_line node-down "$former" "$1"; then continue; fi
        echo "failover $node $former"
    done < <(failovers "$(known_primaries)" "$1")
}

# note_planned: a failover in the rest of this minute is then told from those of the command.
note_planned() {
    local look found
    if ! lock_explains; then return; fi
    look=$(look_at_servers) found=$(failovers_in_turn "$look")
    if [ -n "$found" ]; then echo "$found" >>"$WORK/failovers"; fi
    echo "$look" >"$WORK/planned.$$"
    mv -f "$WORK/planned.$$" "$WORK/planned"
}

# unplanned_failovers: prints the changes of roles up to LOOK that are news.
unplanned_failovers() {
    if [ -s "$WORK/failovers" ]; then cat "$WORK/failovers"; fi
    if [[ $NEWS != *primary,* && ! $WORK/planned -nt $WORK/seen ]]; then
        return
    elif is_changing || { [[ $BASE/operator.lock -nt $WORK/seen && $BASE/operator.lock -nt $WORK/planned ]] && lock_explains; }; then
        failovers_in_turn "$LOOK"
    else
        failovers "$(known_primaries)" "$LOOK"
    fi
}
