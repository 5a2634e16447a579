# ---------------------------------------------------------------- the offsets that a primary's append-only file has reached
# The file has no offsets. And a replica that is far behind on a thin link gets bytes until its primary stops, so it looks
# recent. So events.sh notes the offset while the file grows. gate.reached has the last two notes, because a power cut can
# undo the writes of the newer one:
#   HISTORY OFFSET FILE SIZE
#include aof/layout.sh

# read_commands_file FOLDER: sets VALUE to the file to which the server appends, without starting a process.
# shellcheck disable=SC2086 # a pattern
read_commands_file() {
    local file
    VALUE=''
    for file in "$1"/$AOF_COMMANDS "$1/$AOF_SINGLE"; do
        if [ "$file" -nt "$VALUE" ]; then VALUE=$file; fi
    done
    [ -n "$VALUE" ]
}

# note_reached: the file is measured after the reply, so it has at least those writes.
note_reached() {
    local info offset note last=''
    if [ -z "$PEERS" ] || ! own_server_listens; then return; fi
    info=$(query "127.0.0.1,$PORT" INFO)
    if ! field_is role master "$info" || ! field_is aof_enabled 1 "$info"; then return; fi
    read_number master_repl_offset "$info" && offset=$VALUE && read_number aof_buffer_length "$info" || return
    offset=$((offset > VALUE ? offset - VALUE : 0))
    read_field master_replid "$info" && note="$VALUE $offset" && read_commands_file . || return
    note+=" $VALUE $(stat -c %s "$VALUE")"
    if [ -s gate.reached ]; then read -r last <gate.reached; fi
    # One sector is overwritten, so a power cut leaves the old notes or the new ones.
    printf '%-199s\n' "$note" "$last" 1<>gate.reached && sync gate.reached
}

# lacks_noted_writes INFO [on-disk]: true if that replica has not reached a noted offset. With "on-disk", a note counts only
# if our files still have its writes. A rewrite removes a file only after it has stored them.
lacks_noted_writes() {
    local history offset file size
    if [ ! -s gate.reached ]; then return 1; fi
    while read -r history offset file size; do
        if ! is_number "$offset" || ! is_number "$size" || ! field_is master_replid "$history" "$1"; then continue; fi
        if [[ -n ${2-} && -e $file ]] && [ "$(stat -c %s "$file")" -lt "$size" ]; then continue; fi
        if read_number slave_repl_offset "$1" && [ "$VALUE" -lt "$offset" ]; then return 0; fi
    done <gate.reached
    return 1
}
