# ---------------------------------------------------------------- the data of a shard that has lost all its copies

# refill DATA_FOLDER ID NAME SHA256 [BYTES]: puts a stored snapshot into DATA_FOLDER/.redkeep-staged, where the gate finds
# it (start_refilled). With BYTES, ID is a chain, which must have at least that many bytes of commands.
refill() {
    local staged=$1/.redkeep-staged new=$1/.redkeep-staged.new snapshot commands
    snapshot=$new/dump.rdb commands=$new/$AOF_FOLDER/$(commands_name 1)
    if [ $# = 5 ]; then snapshot=$new/$AOF_FOLDER/$(base_name 1); fi
    run_as_service rm -rf "$staged" "$new" || exit
    run_as_service mkdir -p "${snapshot%/*}" || exit
    fetch "$2" "$3" | unpack "$TEMP/sum" | write_as_service "$snapshot" ||
        fail "the snapshot $2/$3 cannot be read or written: $(store_error)"
    if [ "$(cut -c -64 "$TEMP/sum")" != "$4" ]; then fail "the snapshot $2/$3 is damaged in the store"; fi
    # A server sends a mark of 40 hex digits after a snapshot. In an append-only file, the mark would count as damage.
    if grep -qaxE '[0-9a-f]{40}' < <(run_as_service tail -c 40 "$snapshot"); then run_as_service truncate -s -40 "$snapshot" || exit; fi
    if [ $# = 5 ]; then
        appended "${2#chains/}" | write_as_service "$commands" || exit
        [ "$(run_as_service stat -c %s "$commands")" -ge "$5" ] || fail "a part of the writes of $2 is damaged in the store"
        {
            manifest_line "${snapshot##*/}" 1 b
            manifest_line "${commands##*/}" 1 i
        } | write_as_service "$new/$AOF_MANIFEST" || exit
    fi
    run_as_service mv "$new" "$staged"
}

write_as_service() { run_as_service dd of="$1" bs=1M conv=fsync status=none; }

