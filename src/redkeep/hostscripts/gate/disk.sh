# ---------------------------------------------------------------- data on this node's disk

# snapshot_id: prints the replication ID in the snapshot that the server will load, if it has one.
snapshot_id() {
    local file=dump.rdb
    [[ $PERSISTENCE != *aof* ]] || file=appendonly.aof
    [ -s $file ] && read_rdb $file && [[ $(rdb_field repl-id) =~ ^[0-9a-f]{40}$ ]] && echo "${BASH_REMATCH[0]}"
}

# read_disk sets:
#   EMPTY                     true if the server will start without data, or cannot load it
#   LOAD_ERROR                the server's error, if it could not load these files
#   DISK_CUT                  true if the append-only file is known to lack its end
#   DISK_COMPLETE             true if the append-only file has every write that the server accepted until it stopped
#   LOST_NOTHING              the same, or the server saved a snapshot when it stopped (STOPPED_CLEANLY)
#   STOPPED_AT                after a reboot, the Unix time of that stop; is_ahead uses it to detect an old disk image
#   NEWEST                    the Unix time of the newest data on our disk; 0 if unknown
#   DISK_REPLID, DISK_OFFSET  a snapshot's position in the replication stream
read_disk() {
    local boot='' last_persistence='' log_size=0 file aof=()
    EMPTY=true DISK_CUT=false DISK_COMPLETE=false LOST_NOTHING=false STOPPED_CLEANLY=false LOAD_ERROR=''
    STOPPED_AT='' NEWEST=0 DISK_REPLID='' DISK_OFFSET=0
    [ ! -e gate.boot ] || read -r boot last_persistence log_size <gate.boot
    is_number "$log_size" || log_size=0
    ! shut_down_cleanly "$log_size" || STOPPED_CLEANLY=true
    complete_manifest
    repair_aof
    $STOPPED_CLEANLY || ! read_load_error "$log_size" || return
    last_persistence=${K_AOF:-$last_persistence}
    if [[ $PERSISTENCE == *aof* ]]; then # the server reads only the append-only file, even if dump.rdb is newer
        for file in appendonlydir/*.aof appendonlydir/*.manifest appendonly.aof; do [ ! -e "$file" ] || aof+=("$file"); done
        [ ${#aof[@]} -gt 0 ] || [ ! -s dump.rdb ] || LOST_NOTHING=$(saved_at_stop dump.rdb) # see keep_snapshot
        [ ${#aof[@]} -gt 0 ] && ! aof_is_unfinished || return
        [ -e appendonlydir/appendonly.aof.manifest ] || [ -e appendonly.aof ] || return
        EMPTY=false
        for file in $(stat -c %Y "${aof[@]}"); do [ "$file" -le "$NEWEST" ] || NEWEST=$file; done
        ! aof_is_cut "$boot" || { DISK_CUT=true && return; }
        # A write is in the page cache before its reply is sent, so a killed process loses none. A host crash might lose
        # unsynced writes. `last_persistence` shows that the file was in use until the stop, and is not a leftover.
        if [[ $last_persistence == *aof* ]] && { [ "$boot" = "$BOOT" ] || [ "$APPENDFSYNC" = always ] || $STOPPED_CLEANLY; }; then
            DISK_COMPLETE=true LOST_NOTHING=true
            [ "$boot" = "$BOOT" ] || STOPPED_AT=$(larger "$NEWEST" "$(stat -c %Y server.log 2>/dev/null || echo 0)")
        fi
    elif [ -s dump.rdb ]; then
        EMPTY=false
        read_rdb dump.rdb
        NEWEST=$(rdb_field ctime)
        DISK_REPLID=$(rdb_field repl-id)
        DISK_OFFSET=$(rdb_field repl-offset)
        is_number "$NEWEST" || NEWEST=0
        is_number "$DISK_OFFSET" || DISK_OFFSET=0
        LOST_NOTHING=$(saved_at_stop dump.rdb)
    fi
}

# saved_at_stop FILE: prints true if the server wrote this snapshot while it shut down. SHUTDOWN NOSAVE does not.
saved_at_stop() {
    $STOPPED_CLEANLY && [ $(($(stat -c %Y "$1") + 5)) -ge "$(stat -c %Y server.log)" ] && echo true || echo false
}

# read_load_error SIZE: sets LOAD_ERROR if the log beyond SIZE bytes ends with a failure to load the files, and they
# have not been repaired since. The messages are those of aof.c, rdb.c and server.c.
read_load_error() {
    local file size errors='Bad file format reading|Unexpected end of file reading|Unrecoverable error reading|'
    errors+='Unknown command .* reading the append only|Error reading the RDB|Wrong RDB checksum|Wrong signature|'
    errors+='Short read or OOM|Internal error in RDB|Fatal error loading the DB|Invalid AOF manifest|AOF MANIFEST FILE ERROR|'
    errors+="append log file .* doesn't exist|is not the last file|Unable to obtain the AOF file .* No such file"
    size=$(stat -c %s server.log 2>/dev/null) && size=$((size - $1)) && ((0 < size && size < 65536)) || return 1
    list_files
    for file in "${FILES[@]}"; do [ ! "$file" -nt server.log ] || return 1; done
    LOAD_ERROR=$(tail -c "$size" server.log | grep -aE -m 1 "$errors|Ready to accept")
    [[ $LOAD_ERROR != *"Ready to accept"* ]] || LOAD_ERROR=
    LOAD_ERROR=${LOAD_ERROR#* [#*] } LOAD_ERROR=${LOAD_ERROR:0:300}
    [ -n "$LOAD_ERROR" ]
}

# aof_is_cut BOOT: true if the append-only file lacks its end. Then lowers NEWEST to the last write that it still has.
# BOOT is the boot ID at the last start. Each of three signs is enough: a file is shorter than keep saw it; the last file
# ends within a command; or, after a reboot, its last timestamp is older than its last change.
aof_is_cut() {
    local word last=$LAST_COMMANDS stamp='' cut=$STRIPPED
    for word in $K_SIZES; do
        # Redis 6 uses one name for all its files, so another file of that name might be a rewrite.
        [ "${word%=*}" != appendonly.aof ] || [ appendonly.aof -ef kept/current/files/appendonly.aof ] || continue
        [ ! -f "${word%=*}" ] || [ "$(stat -c %s "${word%=*}")" -ge "${word#*=}" ] || cut=true
    done
    [ -n "$last" ] || ! [ appendonly.aof -nt gate.boot ] || last=appendonly.aof
    # Redis 6 begins its file with a snapshot, which ends with the byte ff and a checksum.
    if [ -s "$last" ] && [[ ! $(tail -c 9 "$last" | od -An -v -tx1) =~ 0d\ 0a$|^\ ff ]]; then
        # A kill or a full disk ends a write at the end of a block, and that write was not acknowledged.
        [ "$1" = "$BOOT" ] && [ $(($(stat -c %s "$last") % 512)) = 0 ] || cut=true
    fi
    $cut || [ "$1" != "$BOOT" ] || return 1
    if [ -s "$last" ]; then
        stamp=$(tail -c 4M "$last" | grep -aoE '^#TS:[1-9][0-9]{9}' | tail -n 1) stamp=${stamp#*:}
        [ -z "$stamp" ] || [ $((stamp + 5)) -ge "$(stat -c %Y "$last")" ] || cut=true
    fi
    $cut && NEWEST=${stamp:-0}
}

# aof_is_unfinished: true if the server died while it rewrote its append-only file.
# A replica rewrites its append-only file after each full sync (Redis, and Valkey before 9). If it dies before the
# rewrite ends, the next start loads the previous file: old data, or none. In that case the incremental file still has
# its temporary name. Redis 6 has a single file, which is then older than dump.rdb.
aof_is_unfinished() {
    local file
    for file in appendonlydir/temp-*.incr; do [ ! "$file" -nt gate.boot ] || return 0; done
    [ appendonly.aof -ot dump.rdb ] && [ -e appendonly.aof ] || return 1
    for file in temp-rewriteaof-*.aof; do [ ! "$file" -nt gate.boot ] || return 0; done
    return 1
}

# keep_snapshot: renames dump.rdb to appendonly.aof if the server would otherwise ignore it.
# With `appendonly yes`, a server that has only a dump.rdb starts empty. This happens if `persistence` was changed and
# the server died before its first append-only file was complete. All versions load a snapshot named appendonly.aof.
keep_snapshot() {
    [[ $PERSISTENCE == *aof* ]] && [ -s dump.rdb ] && [ ! -e appendonly.aof ] || return
    ! compgen -G 'appendonlydir/*.manifest' >/dev/null || return
    rm -f appendonlydir/temp-* temp-rewriteaof-*
    mv dump.rdb appendonly.aof
}

# remove_leftovers [all]: a save or a rewrite that was killed leaves its file, and no server ever deletes it
# (redis/redis#3065). Without "all", the files that aof_is_unfinished reads stay.
remove_leftovers() {
    rm -f temp-*.rdb
    [ -e appendonly.aof ] || rm -f temp-rewriteaof-*.aof
    [ $# = 0 ] || rm -f temp-rewriteaof-*.aof appendonlydir/temp-*
}

has_rebooted() { [ ! -e gate.boot ] || [[ $(<gate.boot) != "$BOOT "* ]]; }

larger() { [ "$1" -gt "$2" ] && echo "$1" || echo "$2"; }

# shut_down_cleanly SIZE: true if the log has grown beyond SIZE bytes and ends with the message of a clean shutdown. All
# versions of Redis and Valkey log that message after syncing the append-only file.
shut_down_cleanly() {
    [ -e server.log ] && [ "$(stat -c %s server.log)" -gt "$1" ] && [[ $(tail -n 1 server.log) == *"ready to exit, bye bye"* ]]
}

# forget_position: makes a replica that has skipped writes start with a full sync. During an upgrade, the former primary
# follows a newer server for a moment, and skips the commands that it lacks. Its snapshot still names the position behind
# them. The keys stay loadable: a server ignores an unknown header field, and a checksum of zeros.
forget_position() {
    local log_size before
    [ -s dump.rdb ] && [ -e gate.boot ] && [ -e server.log ] && read -r _ _ log_size <gate.boot || return
    is_number "$log_size" && [ "$log_size" -le "$(stat -c %s server.log)" ] || log_size=0
    [ -e gate.differs ] || tail -c "+$((log_size + 1))" server.log | grep -qaE 'is sending an error to its (master|primary)' || return
    read_rdb dump.rdb
    before=${RDB_HEAD%%fa077265706c2d6964*} # the field repl-id
    [ "$before" != "$RDB_HEAD" ] || return
    log "this replica has skipped commands of its primary, or has other keys, so it copies all keys again"
    head -c 8 /dev/zero | dd of=dump.rdb bs=1 seek=$(($(stat -c %s dump.rdb) - 8)) conv=notrunc,fsync status=none &&
        printf x | dd of=dump.rdb bs=1 seek=$((${#before} / 2 + 2)) conv=notrunc,fsync status=none
}
