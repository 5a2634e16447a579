# ---------------------------------------------------------------- how far the append-only file has got
# The file has no offsets. So each look notes the offset together with the file's size, and gate/position.sh counts the
# bytes of writes that have come since. All notes in K_POSITIONS are about the files in kept/current/files.

# Two hosts have notes of nearly the same moment if they have stopped up to this many looks apart.
MAX_POSITIONS=5

# aof_is_linked: true if no rewrite has begun or ended since the links were made.
aof_is_linked() {
    local file
    for file in $AOF_SINGLE $AOF_BASES $AOF_COMMANDS; do
        if [ -e "$file" ] && [ ! "$file" -ef "kept/current/files/$file" ]; then return 1; fi
    done
}

# remember_position: updates K_LINEAGE and K_POSITIONS. Needs INFO, and runs before use_new_links.
remember_position() {
    local history parent offset fork size='' word older=''
    local -a positions
    if ! aof_is_linked; then K_POSITIONS=''; fi
    parse_copy "$INFO" ''
    # shellcheck disable=SC2086 # numbers and IDs
    set -- $VALUE
    history=$2 parent=$3 fork=$4 offset=$5
    # A replica that has loaded the file can report the offset of a history of its own.
    if [[ $history == - || $offset == - ]] || { [ "$history" != "$K_ID" ] && was_never_linked "$INFO"; }; then return; fi
    if [[ $K_LINEAGE != "$history",* && $K_LINEAGE != "$parent",* ]]; then K_POSITIONS=''; fi
    if [[ $K_LINEAGE != "$history",* || $parent != - ]]; then K_LINEAGE=$history,$parent,$fork; fi
    if [[ $INFO == *aof_enabled:1*aof_rewrite_in_progress:0*aof_rewrite_scheduled:0* ]] && aof_is_linked &&
        read_number aof_current_size "$INFO"; then
        size=$VALUE
        if read_number aof_buffer_length "$INFO"; then size=$((size + VALUE)); fi
    fi
    for word in $K_POSITIONS; do
        if [[ $word != *+ && $word != "$offset+$size" ]]; then older+=" $word"; fi
    done
    # shellcheck disable=SC2206 # numbers
    positions=("$offset+$size" $older)
    K_POSITIONS=${positions[*]:0:MAX_POSITIONS}
}
