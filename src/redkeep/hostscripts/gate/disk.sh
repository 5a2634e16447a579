# ---------------------------------------------------------------- data on this node's disk

# rdb_field NAME: prints a header field of dump.rdb from RDB_HEAD (the file's first bytes, in hex). The name has a length
# prefix. The value is an integer of 1, 2 or 4 bytes (c0, c1, c2), or a string with a length prefix.
rdb_field() {
    local name size i out=
    name=$(printf '%02x' ${#1})$(printf '%s' "$1" | od -An -v -tx1 | tr -d ' \n')
    local rest=${RDB_HEAD#*"$name"}
    [ "$rest" != "$RDB_HEAD" ] || return
    case ${rest:0:2} in
        c0) printf '%d' "0x${rest:2:2}" ;;
        c1) printf '%d' "0x${rest:4:2}${rest:2:2}" ;;
        c2) printf '%d' "0x${rest:8:2}${rest:6:2}${rest:4:2}${rest:2:2}" ;;
        *)
            size=$((16#${rest:0:2}))
            for ((i = 1; i <= size && size < 64; i++)); do out+=\\x${rest:2*i:2}; done
            printf '%b' "$out"
            ;;
    esac
}

# read_disk sets:
#   EMPTY                     true if the server will start without data
#   DISK_COMPLETE             true if the disk has every write that the server accepted until it stopped
#   STOPPED_AT                after a reboot, the Unix time of that stop; is_ahead uses it to detect an old disk image
#   NEWEST                    the Unix time of the newest data on our disk
#   DISK_REPLID, DISK_OFFSET  a snapshot's position in the replication stream
read_disk() {
    local boot='' last_persistence='' log_size=0 file aof=()
    EMPTY=true DISK_COMPLETE=false STOPPED_AT='' NEWEST=0 DISK_REPLID='' DISK_OFFSET=0
    [ ! -e gate.boot ] || read -r boot last_persistence log_size <gate.boot
    if [[ $PERSISTENCE == *aof* ]]; then # the server reads only the append-only file, even if dump.rdb is newer
        for file in appendonlydir/*.aof appendonlydir/*.manifest appendonly.aof; do [ ! -e "$file" ] || aof+=("$file"); done
        [ ${#aof[@]} -gt 0 ] && ! aof_is_unfinished || return
        EMPTY=false
        for file in "${aof[@]}"; do NEWEST=$(larger "$NEWEST" "$(stat -c %Y "$file")"); done
        # A write is in the page cache before its reply is sent, so a killed process loses none. A host crash might lose
        # unsynced writes. `last_persistence` shows that the file was in use at the last start and is not a leftover.
        if [[ $last_persistence == *aof* ]] &&
            { [ "$boot" = "$BOOT" ] || [ "$APPENDFSYNC" = always ] || shut_down_cleanly "$log_size"; }; then
            DISK_COMPLETE=true
            [ "$boot" = "$BOOT" ] || STOPPED_AT=$(larger "$NEWEST" "$(stat -c %Y server.log 2>/dev/null || echo 0)")
        fi
    elif [ -s dump.rdb ]; then
        EMPTY=false
        RDB_HEAD=$(head -c 512 dump.rdb | od -An -v -tx1 | tr -d ' \n')
        NEWEST=$(rdb_field ctime)
        DISK_REPLID=$(rdb_field repl-id)
        DISK_OFFSET=$(rdb_field repl-offset)
        is_number "$NEWEST" || NEWEST=0
        is_number "$DISK_OFFSET" || DISK_OFFSET=0
    fi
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

larger() { [ "$1" -gt "$2" ] && echo "$1" || echo "$2"; }

# shut_down_cleanly SIZE: true if the log has grown beyond SIZE bytes and ends with the message of a clean shutdown. All
# versions of Redis and Valkey log that message after syncing the append-only file.
shut_down_cleanly() {
    [ -e server.log ] && [ "$(stat -c %s server.log)" -gt "$1" ] && [[ $(tail -n 1 server.log) == *"ready to exit, bye bye"* ]]
}

