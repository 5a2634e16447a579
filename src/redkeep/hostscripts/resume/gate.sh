#include lib/admin.sh
#include resume/common.sh

# choose_snapshot: step 2. Sets RESUMES, also if the server is to load its files as usual.
RESUMES=false
choose_snapshot() {
    if [ -s start.conf ] || [ ! -e start.conf ]; then : >start.conf; fi
    if [ ! -e gate.saves ] && [ ! -e gate.resumes ]; then return; fi
    # The mark is on the disk first: without it, an old append-only file could count as complete.
    if [ -e gate.saves ] && role_can_resume && snapshot_equals_aof && has_free_bytes "$(stat -c %s dump.rdb)" &&
        echo "$STARTS_AS" >gate.resumes && sync gate.resumes . && resumes_as "$STARTS_AS" &&
        resume_settings >start.conf && [ -s start.conf ]; then
        RESUMES=true
        mv -f gate.saves gate.saved
        log "loading the snapshot of the last stop, so that only the missed writes are sent"
    else
        : >start.conf
        rm -f gate.resumes
    fi
    rm -f gate.saves
}

resume_settings() {
    local text='appendonly no'
    # A change of the template renews the title of the process, which has its address.
    if [ "$STARTS_AS" = primary ]; then text+=$'\n'"bind $HIDDEN"$'\n''proc-title-template "{title} {listen-addr} starting"'; fi
    echo "$text"
}

role_can_resume() {
    if [ -e gate.returns ] || ! admin_can_log_in; then return 1; fi
    if [ "$STARTS_AS" = replica ]; then
        ! $WAS_PRIMARY
    else # a Unix socket cannot be opened later
        [ "$MODE" = standalone ] && [ -d $AOF_FOLDER ] && [ ! -e gate.fences ] && [ -n "$(managed_value bind)" ] &&
            ! grep -qs '^unixsocket "\?[^"]' node.conf "$NODE/conf/managed.conf"
    fi
}

# snapshot_equals_aof: true if the server wrote both up to its stop, and neither was changed or replaced since.
snapshot_equals_aof() {
    local file
    if ! $DISK_COMPLETE || ! $STOPPED_CLEANLY || [ dump.rdb -ot gate.saves ]; then return 1; fi
    if [[ $(tail -n 12 server.log) != *"Calling fsync() on the AOF"*"Saving the final RDB snapshot"*"DB saved on disk"* ]]; then return 1; fi
    list_files
    for file in "${FILES[@]}"; do
        if [ "$file" -nt server.log ]; then return 1; fi
        if [[ $file == dump.rdb || $file == "$AOF_MANIFEST" ]]; then continue; fi # Redis 8 writes the manifest last
        if [ "$file" -nt dump.rdb ] || [ ! "$file" -ef "kept/current/files/$file" ]; then return 1; fi
    done
    read_rdb dump.rdb
    [[ $(rdb_field repl-id) =~ ^[0-9a-f]{40}$ ]]
}

# resume_is_unfinished: true if the last process started from a snapshot, and has written no new append-only file.
resume_is_unfinished() {
    local file
    if [ ! -e gate.resumes ] || [ $AOF_SINGLE -nt gate.resumes ]; then return 1; fi
    for file in $AOF_BASES; do
        if [ "$file" -nt gate.resumes ] && [ ! "$file" -nt $AOF_MANIFEST ]; then return 1; fi
    done
}
