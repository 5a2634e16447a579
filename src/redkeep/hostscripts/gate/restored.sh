# ---------------------------------------------------------------- a file from redkeep restore (backup/restore/fill/files.py)

# start_restored: starts this primary with the keys of restore.rdb, in place of its own files. The restore has deleted
# all keys of the shard before, so no replica has anything to lose. The restore holds a lock on its file. Without that
# lock, the restore has ended, and its file must never replace later writes.
start_restored() {
    [ ! -e restore.staged ] || is_locked restore.staged || rm -f restore.staged
    [ -e restore.rdb ] || return 0
    $WAS_PRIMARY && $STOPPED_CLEANLY || { is_locked restore.rdb || rm -f restore.rdb; return 0; }
    is_locked restore.rdb || was_stopped_for restore.rdb || { rm -f restore.rdb; return 0; }
    # In this order, a crash leaves either the empty old files or the new one. keep_snapshot makes it the append-only file.
    mv -f restore.rdb dump.rdb || return 0
    rm -rf $AOF_FOLDER.old $AOF_SINGLE
    [ ! -e $AOF_FOLDER ] || { mv $AOF_FOLDER $AOF_FOLDER.old && rm -rf $AOF_FOLDER.old; }
    allow_start "redkeep restore has brought a new file"
}

is_locked() {
    flock -n -E 75 "$1" true
    [ $? = 75 ]
}

# was_stopped_for FILE: true if the server stopped just after the file got its name, and that was a moment ago. Then the
# restore was killed during this restart. The server has accepted no write since, and would otherwise start empty.
# The restore touches the file when it names it. The ctime would also change when the restore deletes its other link.
was_stopped_for() {
    local named stopped
    named=$(stat -c %Y "$1") && stopped=$(stat -c %Y server.log) || return
    ((named <= stopped && stopped <= named + 15 && $(now) <= named + 60))
}

# start_refilled: the first start of the new primary of a shard that has lost all copies (planning/backup/refill.py). Its files
# from the backup store, if any, wait in .redkeep-staged. In a Cluster, the mark stays until it owns its hash slots.
start_refilled() {
    local file
    [ -e .redkeep-refill ] && [ ! -e gate.boot ] || return 0
    for file in .redkeep-staged/*; do [ ! -e "$file" ] || mv "$file" . || exit 1; done
    rm -rf .redkeep-staged
    mend_aof # a stored piece can end within a transaction
    [ "$MODE" = cluster ] || rm -f .redkeep-refill
    allow_start "the first start of a shard that has no other copy"
}

# take_stored: puts the files that redkeep promote has brought from the backup store in place of the server's older ones.
# gate.stored has the Unix time up to which they have the writes. Each step can be repeated after a crash.
take_stored() {
    local file second
    if [ ! -s gate.stored ] || ! read -r second <gate.stored || ! is_number "$second"; then return 0; fi
    if [ -d .redkeep-staged ]; then
        (
            lock_kept && load_state
            link_files && use_new_links && record replica '' "$second" with-files || exit
            : >"$RECORDED/seen" # the store has all that these files have
            K_ROLE=slave K_ID='' K_OFFSET='' K_SIZES='' K_POSITIONS='' K_LINEAGE='' K_STALE=$second K_CURRENT=$second
            save_state
        ) || exit 1
        rm -rf dump.rdb $AOF_SINGLE $AOF_FOLDER gate.saves gate.resumes
        echo "unknown $second 0 -" >gate.stale # the files are new, but their writes are not
        sync . && mv .redkeep-staged .redkeep-taken || exit 1
    fi
    for file in .redkeep-taken/*; do
        if [ -e "$file" ]; then mv "$file" . || exit 1; fi
    done
    keep_snapshot
    STOPPED_CLEANLY=false mend_aof # a stored piece can end within a transaction
    rm -rf .redkeep-taken gate.stored
    log "this node has the writes of the backup store up to $(utc '%F %T UTC' "$second")"
}
