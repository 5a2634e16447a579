# ---------------------------------------------------------------- what only this host can see

# A host that takes no snapshot learns of another host's snapshot up to this much later (backup/look.sh).
HEARSAY_SECONDS=960
# After a pause, the backup timers get this time to catch up.
CATCH_UP_SECONDS=600
# For this time, a loss of backups explains failed runs, even if the hosts have taken a new backup at once.
LOSS_SECONDS=900

# look_at_disks LINES
look_at_disks() {
    local kind bytes data=0 free blocks size folder
    while read -r kind _ bytes; do
        if [ "$kind" = data ] && is_number "$bytes"; then data=$((data + bytes)); fi
    done <<<"$1"
    while read -r free blocks size folder; do
        if [ "$folder" = "$BASE" ]; then data=0; fi
        if judge_disk $((free * size)) $((blocks * size)) $data; then return; fi
    done < <(exec stat -f -c '%a %b %S %n' "$BASE"/[0-9]*/data/ "$BASE" 2>/dev/null)
}

# look_at_memory: reads the processes only if a save might not fit, even if one server had all the used memory.
look_at_memory() {
    local name size total=0 available=0
    while read -r name size _; do
        case $name in MemTotal:) total=$size ;; MemAvailable:) available=$size && break ;; esac
    done </proc/meminfo
    if [ $((available * 100)) -lt $(((TOOLS_KB + (total - available) * COPIED_PERCENT / 100) * HOST_MEMORY_LOW_ENDS)) ]; then
        judge_host_memory "$(read_programs 2>/dev/null)"
    fi
}

# read_time FILE: sets VALUE to the time that a file begins with, or else to that of its last change; 0 without the file.
read_time() {
    VALUE=0
    if [ ! -e "$1" ]; then return; fi
    read -r VALUE _ <"$1"
    if ! is_number "$VALUE"; then VALUE=$(stat -c %Y "$1"); fi
}

timers_run() {
    local timer=redkeep-$NAME-backup
    [ -x "$BASE/bin/backup" ] && [ "$(systemctl is-active "$timer.timer" "$timer-writes.timer")" = $'active\nactive' ]
}

# backups_fail: one failed run is no trouble, because the next one comes within five minutes.
backups_fail() {
    local folder=$BASE/backup since
    if [[ ! -e $folder/problem-writes && ! -e $folder/problem-due ]]; then return 1; fi
    read_since backup-failed -
    since=$VALUE
    if was_seen backup-failed -; then return 0; fi
    if [ $((NOW - since)) -lt 50 ]; then return 1; fi
    read_time "$folder/writes" # the last run without a failure, up to a minute before the trouble
    if [ -e "$folder/problem-writes" ] && [ $((NOW - VALUE - 60)) -ge "$BACKUP_FAILED_LASTS_S" ]; then return 0; fi
    [ -e "$folder/problem-due" ] && [ $(($(stat -c %Y "$folder/problem-due") - since)) -ge "$BACKUP_FAILED_LASTS_S" ]
}

# look_at_loss PROVED: a loss counts as long as in `redkeep status`. Succeeds while it explains other trouble of backups.
look_at_loss() {
    local is_replaced=yes
    read_time "$BASE/backup/lost"
    # Another host can have begun the new backup up to one run of the timers before this one has missed the old one.
    if [ "$VALUE" -gt $(($1 + 300)) ]; then is_replaced=; fi
    if [[ -z $is_replaced || $((NOW - VALUE)) -lt $BACKUP_LOST_COUNTS_S ]]; then echo "backup-lost - $VALUE"; fi
    [[ -z $is_replaced || $((NOW - VALUE)) -lt $LOSS_SECONDS ]]
}

# look_at_backups LINES
look_at_backups() {
    local folder=$BASE/backup cause='' AWAKE=$AWAKE proved since=0 limit=$((BACKUP_OVERDUE_INTERVALS * BACKUP_EVERY)) file
    local is_lost=
    # The runs of a host without its server fail, while another host does its share.
    if [[ $1$SEEN == *"node-down $HOST:"* || $1$SEEN == *no-writes* ]]; then
        repeat_line backup-overdue -
        repeat_line backup-lost -
        repeat_line backup-failed -
        repeat_line backups-stopped "$HOST"
        return
    fi
    read_time "$folder/proved"
    proved=$VALUE
    if look_at_loss "$proved"; then is_lost=yes; fi
    # These two are the cause if a backup becomes overdue.
    if ! timers_run && has_lasted backups-stopped "$HOST" "$BACKUP_NOT_RUNNING_LASTS_S"; then
        cause="backups-stopped $HOST timers"
    elif [[ $SEEN != *backup-overdue* && -z $is_lost ]] && backups_fail; then
        cause="backup-failed - $HOST"
    elif was_seen backups-stopped "$HOST"; then
        AWAKE=$NOW
        echo "note-resumed - $NOW"
    elif was_seen note-resumed - && [ $((NOW - VALUE)) -lt $CATCH_UP_SECONDS ]; then
        AWAKE=$VALUE
        repeat_line note-resumed -
    fi
    if [ -n "$cause" ]; then echo "$cause"; fi
    if [ -n "$cause$is_lost" ]; then
        repeat_line backup-overdue -
        return
    fi
    if [ "$proved" = 0 ]; then
        for file in "$folder/section.json" "$folder/store-changed"; do
            read_time "$file"
            if [ "$VALUE" -gt "$since" ]; then since=$VALUE; fi
        done
        if [ $limit -gt "$BACKUP_OVERDUE_FIRST_S" ]; then limit=$BACKUP_OVERDUE_FIRST_S; fi
    elif [ ! -e "$folder/problem-due" ] && [ "$BACKUP_EVERY" -lt $HEARSAY_SECONDS ]; then
        limit=$((BACKUP_EVERY + HEARSAY_SECONDS))
    fi
    read_time "$folder/writes"
    if [ $((NOW - AWAKE)) -lt $CATCH_UP_SECONDS ] && [[ ! -e $folder/problem-due && $SEEN != *backup-overdue* ]]; then
        return
    elif [ $((NOW - proved - since)) -ge "$limit" ]; then
        echo "backup-overdue - snapshot $proved"
    elif [ "$VALUE" != 0 ] && [ $((NOW - VALUE)) -gt "$BACKUP_OVERDUE_WRITES_S" ]; then
        echo "backup-overdue - writes $VALUE"
    fi
}

look_at_jobs() {
    local job
    for job in "$BASE"/jobs/*; do
        if job_is_given_up "$job"; then echo "work-given-up ${job##*/} $HOST"; fi
    done
}

# look_at_host LINES
look_at_host() {
    local servers=("$BASE"/[0-9]*)
    look_at_disks "$1"
    look_at_memory
    look_at_jobs
    look_at_proxy "$1"
    if [ "$BACKUP_EVERY" != 0 ] && [ -d "${servers[0]}" ]; then look_at_backups "$1"; fi
}

# look_at_records: runs as the servers' user, who owns these files. keep/copy.sh has their format.
look_at_records() {
    local copy port record reason since until
    if [ -n "${CACHE-}" ]; then return; fi # a cache may lose keys at any time
    set +f
    for copy in "$BASE"/[0-9]*/data/kept/[0-9]*; do
        if [[ ! ${copy##*/} =~ ^[0-9-]+$ || ! -d $copy || -e $copy/seen ]]; then continue; fi
        port=${copy#"$BASE"/} record='' reason=unknown since=0 until=0
        if [ -f "$copy/record" ]; then IFS= read -r -N 4096 record <"$copy/record"; fi
        record=${record//$'\n'/|}
        if [[ $record =~ \|reason=([a-z-]+) ]]; then reason=${BASH_REMATCH[1]}; fi
        if [[ $record =~ \|from=([0-9]{1,10})\| ]]; then since=${BASH_REMATCH[1]}; fi
        if [[ $record =~ \|until=([0-9]{1,10})\| ]]; then until=${BASH_REMATCH[1]}; fi
        echo "missing-writes $HOST:${port%%/*}/${copy##*/} $reason $since $until"
    done
}
