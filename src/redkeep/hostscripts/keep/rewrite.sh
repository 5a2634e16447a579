# ---------------------------------------------------------------- a new append-only file after a failed write
#include aof/suspect.sh

# A stop waits this long for the rewrite, because the keys in memory can be more than the file has.
STOP_WAIT_SECONDS=20

# rewrite_if_suspect [OPTION]: marks the file after a failed write, and has it rewritten if there is room. Needs INFO.
rewrite_if_suspect() {
    local sizes suspect=true deadline=$((SECONDS + STOP_WAIT_SECONDS))
    if ! is_marked_suspect; then
        suspect=false
        if [ -e kept/current/suspect ]; then rm -f kept/current/suspect; fi
    fi
    if ! field_is aof_enabled 1 "$INFO"; then return; fi
    sizes=$(aof_sizes)
    if [ "${1-},$suspect" = --damaged,false ] || ! field_is aof_last_write_status ok "$INFO" || shows_failed_write "$sizes"; then
        suspect=true
        if ! mark_suspect; then sizes=; fi # the next look reads the same signs
    fi
    if [ -n "$sizes" ]; then { echo "$sizes" >kept/current/checked; } 2>/dev/null; fi
    if ! $suspect || ! can_rewrite; then return 0; fi
    echo "keep: a write to the append-only file in $PWD has failed; rewriting that file" >&2
    query "127.0.0.1,$PORT" BGREWRITEAOF >/dev/null
    while [ "${1-}" = --stopping ] && [ "$SECONDS" -lt "$deadline" ] && is_marked_suspect; do sleep 0.2; done
}

# mark_suspect: goes by the manifest. A failed rewrite leaves a later file, which the next rewrite uses again.
mark_suspect() {
    local newest
    newest=$(last_commands)
    newest=${newest:-$AOF_SINGLE}
    if [ ! "$newest" -ef kept/current/suspect ]; then ln -f "$newest" kept/current/suspect; fi
}

# can_rewrite: a rewrite without room would fill the disk again. While writes fail, it would also store the waiting
# commands twice. The new file is hardly larger than the old one, or than the keys in memory.
can_rewrite() {
    local needed
    if ! field_is aof_last_write_status ok "$INFO" || ! read_number aof_current_size "$INFO"; then return 1; fi
    needed=$VALUE
    if read_number used_memory_dataset "$INFO" && [ "$VALUE" -lt "$needed" ]; then needed=$VALUE; fi
    [ $(($(stat -f -c '%a * %S' .))) -gt $((needed + needed / 10 + (1 << 20))) ]
}
