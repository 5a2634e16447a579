# ---------------------------------------------------------------- Redkeep's own changes are no news

# No planned step takes longer (_RETURN_LIMIT in run/steps/reboot.py). After this time, the same news is sent anyway.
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

# note_planned: a failover in the rest of this minute is then told from those of the command.
note_planned() {
    if lock_explains; then
        look_at_servers >"$WORK/planned.$$"
        mv -f "$WORK/planned.$$" "$WORK/planned"
    fi
}

# expected_primaries: prints a look with the primaries that are no news; nothing if all changes of roles are planned.
expected_primaries() {
    if [[ $NEWS != *primary,* && ! $WORK/planned -nt $WORK/seen ]] || is_changing; then
        return
    elif [[ $BASE/operator.lock -nt $WORK/seen && $BASE/operator.lock -nt $WORK/planned ]] && lock_explains; then
        return
    elif [ "$WORK/planned" -nt "$WORK/seen" ]; then
        cat "$WORK/planned"
    else
        echo "$SEEN"
    fi
}
