# ---------------------------------------------------------------- work that others can see and stop
# All processes that take or verify a snapshot have the file backup/running-PID open as descriptor 8. So the file of a
# killed script does not count. progress.sh reads the file, and lock.sh stops these processes for a restore.

# begin_work NAME: NAME is that of the snapshot in the store. On a full disk, the work might stay unseen.
begin_work() {
    local file
    for file in "$BASE"/backup/running-*; do
        if [ ! -d "/proc/${file##*-}" ]; then rm -f "$file"; fi
    done
    trap give_way USR1
    if true 2>/dev/null >"$BASE/backup/running-$$"; then
        WORK=$1
        exec 8<"$BASE/backup/running-$$"
    fi
}

# note_progress STAGE BYTES PID: the process PID is going to write about that many bytes.
note_progress() {
    local up
    if [ -z "${WORK-}" ]; then return 0; fi
    read -r up _ </proc/uptime
    echo "$3 $WORK $1 ${2:-0} $up" >"$BASE/backup/running-$$"
} 2>/dev/null

# give_way: ends the work for a restore. UNFINISHED is a file in the store that has no receipt yet.
give_way() {
    exec 8<&-
    if [ -n "${UNFINISHED-}" ]; then discard "$UNFINISHED"; fi
    echo "the backup was stopped, because a restore has begun" >&2
    exit 5 # _GAVE_WAY in reading.py
}
