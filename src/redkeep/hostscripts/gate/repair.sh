# ---------------------------------------------------------------- repairs of the append-only file that lose nothing

# repair_aof: sets STRIPPED if bytes were taken out since the last start, also by an earlier run of the gate.
repair_aof() {
    strip_zeros
    mend_aof
    if [ gate.mended -nt gate.boot ]; then STRIPPED=true; fi
}

# note_last_change FILE: call it before a repair, which hides when the server last wrote to that file.
note_last_change() { [ gate.changed -nt gate.boot ] || { stat -c %Y "$1" >gate.changed; } 2>/dev/null; }

# strip_zeros: after a power cut, a file system can show zeros in place of blocks that it had not written. They hold no
# data, since every command ends with a line break, but the server refuses to load them. Sets STRIPPED,
# and LAST_COMMANDS.
strip_zeros() {
    local zeros
    STRIPPED=false
    LAST_COMMANDS=$(last_commands)
    while [ -s "$LAST_COMMANDS" ] && [ "$(tail -c 1 "$LAST_COMMANDS" | od -An -tx1)" = ' 00' ]; do
        zeros=$(tail -c 1M "$LAST_COMMANDS" | tr -c '\0' x | tr '\0' 0 | sed 's/.*x//' | wc -c)
        note_last_change "$LAST_COMMANDS"
        truncate -s "-$zeros" "$LAST_COMMANDS" || return
        STRIPPED=true
    done
    ! $STRIPPED || log "removed the zeros at the end of $LAST_COMMANDS"
}

# complete_manifest: a manifest that has lost its last lines is still valid, and the server would silently ignore the
# files of those lines. The server lists a file before it writes to it, so the next file in order must be listed.
complete_manifest() {
    local file last listed number base others=''
    if [ ! -f $AOF_MANIFEST ]; then return; fi
    last=$(last_commands)
    for file in $AOF_COMMANDS; do
        if [[ -s $file && $file != "$last" ]]; then others+=$file$'\n'; fi
    done
    if [ -z "$others" ]; then return; fi # the usual case
    last=$(commands_number "$last") base=$(aof_parts b) listed=$(aof_parts bih)
    for file in $(printf %s "$others" | sort -V); do
        if ! number=$(commands_number "$file") || [[ ! -f $base || $file -ot $base ]]; then continue; fi
        if [ "$number" -le "${last:-0}" ] || [[ $'\n'$listed$'\n' == *$'\n'$file$'\n'* ]]; then continue; fi
        if [ -n "$(tail -c 1 $AOF_MANIFEST)" ]; then return; fi # it ends within a line, which the server reports
        manifest_line "${file#*/}" "$number" i >>$AOF_MANIFEST
        log "added $file to the manifest, which lacked it"
    done
}
