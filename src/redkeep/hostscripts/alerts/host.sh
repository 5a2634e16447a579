# ---------------------------------------------------------------- what only this host can see

# The first two are those of planning/health/backups.py.
FIRST_BACKUP_SECONDS=3600 MAX_WRITES_AGE=600
# A host that takes no snapshot learns of another host's snapshot up to this much later (backup/look.sh).
HEARSAY_SECONDS=960
# After a pause, the backup timers get this time to catch up.
CATCH_UP_SECONDS=600
# A loss of this age is reported once, even if the hosts have taken a new backup at once.
LOSS_SECONDS=900

# look_at_disks LINES: a disk is nearly full below a tenth of its size, or without room for a snapshot.
look_at_disks() {
    local kind bytes data=0 free blocks size needed folder percent=100
    while read -r kind _ bytes; do
        if [ "$kind" = data ] && is_number "$bytes"; then data=$((data + bytes)); fi
    done <<<"$1"
    if was_seen disk-full "$HOST"; then percent=120; fi
    while read -r free blocks size folder; do
        needed=$((blocks * size / 10))
        if [ "$folder" != "$BASE" ] && [ $data -gt $needed ]; then needed=$data; fi
        if [ $((free * size)) -lt $((needed * percent / 100)) ]; then
            echo "disk-full $HOST $((free * size)) $((blocks * size))"
            return
        fi
    done < <(exec stat -f -c '%a %b %S %n' "$BASE"/[0-9]*/data/ "$BASE" 2>/dev/null)
}

# read_time FILE: sets VALUE to the time that a file begins with, or else to that of its last change; 0 without the file.
read_time() {
    VALUE=0
    if [ ! -e "$1" ]; then return; fi
    read -r VALUE _ <"$1"
    if ! is_number "$VALUE"; then VALUE=$(stat -c %Y "$1"); fi
}

# look_at_backups LINES
look_at_backups() {
    local folder=$BASE/backup proved since=0 limit=$((2 * BACKUP_EVERY)) file
    # The runs of a host without its server fail, while another host does its share.
    if [[ $1$SEEN == *"node-down $HOST:"* || $1$SEEN == *no-writes* ]]; then
        repeat_line backup-overdue -
        repeat_line backup-lost -
        return
    fi
    read_time "$folder/proved"
    proved=$VALUE
    read_time "$folder/lost"
    if [[ $SEEN == *backup-lost* ]]; then : >"$WORK/loss-seen"; fi
    # Another host can have begun the new backup up to one run of the timers before this one has missed the old one.
    if [ "$VALUE" -gt $((proved + 300)) ] || [[ $folder/lost -nt $WORK/loss-seen && $((NOW - VALUE)) -lt $LOSS_SECONDS ]]; then
        echo "backup-lost - $VALUE"
        repeat_line backup-overdue -
        return
    fi
    if [ "$proved" = 0 ]; then
        for file in "$folder/section.json" "$folder/store-changed"; do
            read_time "$file"
            if [ "$VALUE" -gt "$since" ]; then since=$VALUE; fi
        done
        if [ $limit -gt $FIRST_BACKUP_SECONDS ]; then limit=$FIRST_BACKUP_SECONDS; fi
    elif [ ! -e "$folder/problem-due" ] && [ "$BACKUP_EVERY" -lt $HEARSAY_SECONDS ]; then
        limit=$((BACKUP_EVERY + HEARSAY_SECONDS))
    fi
    read_time "$folder/writes"
    if [ $((NOW - AWAKE)) -lt $CATCH_UP_SECONDS ] && [[ ! -e $folder/problem-due && $SEEN != *backup-overdue* ]]; then
        return
    elif [ $((NOW - proved - since)) -ge $limit ]; then
        echo "backup-overdue - snapshot $proved"
    elif [ "$VALUE" != 0 ] && [ $((NOW - VALUE)) -gt $MAX_WRITES_AGE ]; then
        echo "backup-overdue - writes $VALUE"
    fi
}

# look_at_host LINES
look_at_host() {
    local copy port servers=("$BASE"/[0-9]*)
    look_at_disks "$1"
    if [ "$BACKUP_EVERY" != 0 ] && [ -d "${servers[0]}" ]; then look_at_backups "$1"; fi
    for copy in "$BASE"/[0-9]*/data/kept/[0-9]*; do
        port=${copy#"$BASE"/}
        if [[ ${copy##*/} =~ ^[0-9-]+$ && -d $copy && ! -e $copy/seen ]]; then
            echo "missing-writes $HOST:${port%%/*}/${copy##*/}"
        fi
    done
}
