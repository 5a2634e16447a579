# ---------------------------------------------------------------- repairs of the append-only file that lose nothing

# repair_aof: sets STRIPPED if bytes were taken out since the last start, also by an earlier run of the gate.
repair_aof() {
    strip_zeros
    mend_aof
    if [ gate.mended -nt gate.boot ]; then STRIPPED=true; fi
}

# strip_zeros: after a power cut, a file system can show zeros in place of blocks that it had not written. They hold no
# data, since every command ends with a line break, but the server refuses to load them. Sets STRIPPED.
strip_zeros() {
    local zeros
    STRIPPED=false
    last_commands
    while [ -s "$LAST_COMMANDS" ] && [ "$(tail -c 1 "$LAST_COMMANDS" | od -An -tx1)" = ' 00' ]; do
        zeros=$(tail -c 1M "$LAST_COMMANDS" | tr -c '\0' x | tr '\0' 0 | sed 's/.*x//' | wc -c)
        truncate -s "-$zeros" "$LAST_COMMANDS" || return
        STRIPPED=true
    done
    ! $STRIPPED || log "removed the zeros at the end of $LAST_COMMANDS"
}

# complete_manifest: a manifest that has lost its last lines is still valid, and the server would silently ignore the
# files of those lines. The server lists a file before it writes to it, so the next file in order must be listed.
complete_manifest() {
    local manifest=appendonlydir/appendonly.aof.manifest file number=0 base=''
    last_commands || return
    [[ ! $LAST_COMMANDS =~ \.([1-9][0-9]{0,8})\.incr ]] || number=${BASH_REMATCH[1]}
    for file in appendonlydir/appendonly.aof.*.incr.aof; do [[ ! -s $file || $file == "$LAST_COMMANDS" ]] || base=.; done
    [ -n "$base" ] || return # the usual case: there is no other file
    base=$(sed -n 's/^file \([^ /]*\) .*type b.*/appendonlydir\/\1/p' $manifest)
    for file in $(printf '%s\n' appendonlydir/appendonly.aof.*.incr.aof | sort -V); do
        [[ $file =~ \.([1-9][0-9]{0,8})\.incr && -s $file && -f $base && ! $file -ot $base ]] || continue
        [ "${BASH_REMATCH[1]}" -gt "$number" ] && ! grep -qF "file ${file#*/} " $manifest || continue
        [ -z "$(tail -c 1 $manifest)" ] || return # it ends within a line, which the server reports
        echo "file ${file#*/} seq ${BASH_REMATCH[1]} type i" >>$manifest
        log "added $file to the manifest, which lacked it"
    done
}
