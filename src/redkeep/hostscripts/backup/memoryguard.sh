# ---------------------------------------------------------------- work ends before the host runs out of memory
# Without swap, the kernel kills nothing for minutes: it drops the code of running programs, and reads it again. So the
# order of kills does not protect the host.

# Below this, the page cache no longer holds the code of a small host's programs. keys/memoryguard.py has it too.
LEAST_MIB=64
# A snapshot begins only with this much more: rclone, and the first copied pages.
START_MIB=64
# What one rclone needs for itself and its code.
RCLONE_MIB=48
NO_MEMORY=6 # _NO_MEMORY in reading.py

# read_free: sets VALUE to the free MiB, or fails. It reads without a process, which might need memory itself.
# With a swappiness of 0, the kernel swaps only when it has dropped almost all code (sysctl/vm.rst), so swap does not count.
read_free() {
    local name size free=0 is_known='' swappiness=
    { read -r swappiness <"${SWAPPINESS:-/proc/sys/vm/swappiness}"; } 2>/dev/null
    while read -r name size _; do
        case $name in
            MemAvailable:) free=$((free + size)) is_known=yes ;;
            SwapFree:)
                if [ "${swappiness:-0}" != 0 ]; then free=$((free + size)); fi
                break
                ;;
        esac
    done <"${MEMINFO:-/proc/meminfo}"
    VALUE=$((free >> 10))
    [ -n "$is_known" ]
}

has_free() {
    local VALUE
    ! read_free || [ "$VALUE" -ge "$1" ]
}

has_room_to_begin() { has_free $((LEAST_MIB + START_MIB)); }
require_memory() { if ! has_room_to_begin; then out_of_memory "$(lack_of_memory $((LEAST_MIB + START_MIB)))"; fi; }

# await_room_for_rclone COMMAND: for the subshell that becomes rclone. Programs that start together would all see the same
# free memory, so on a tight host they take turns. A stream does not, because it can wait for another rclone.
await_room_for_rclone() {
    local seconds=${MEMORY_WAIT_SECONDS:-10}
    if has_free $((LEAST_MIB + 4 * RCLONE_MIB)); then return; fi
    while true; do
        if [[ $1 != @(cat|rcat) ]] && exec 6<"$BASE/backup"; then flock -w 60 6; fi
        if has_free $((LEAST_MIB + RCLONE_MIB)); then return; fi
        exec 6<&- # or the waits of all programs would add up
        if [ $((seconds--)) = 0 ]; then
            echo "0 0 $(lack_of_memory $((LEAST_MIB + RCLONE_MIB)))" >&2 # as rclone's log, which begins with a time
            exit $NO_MEMORY
        fi
        sleep 1
    done
}

# lack_of_memory [NEEDED_MIB]: after the guard has ended some work, the figures would be those without that work.
lack_of_memory() {
    local VALUE
    if [ $# = 1 ] && read_free; then
        echo "$HOST has too little free memory for backups and restores: $VALUE MiB are free, and they need $1 MiB to begin"
    else
        echo "$HOST has too little free memory for a backup"
    fi
}

# out_of_memory [MESSAGE]
out_of_memory() {
    exec 8<&-
    if [ -n "${UNFINISHED-}" ]; then discard "$UNFINISHED"; fi
    (record_failure "${1:-$(lack_of_memory)}")
    exit $NO_MEMORY
}

# guard_memory: watches until this script ends. A temporary server goes first, since the checker needs none. The file
# $TEMP/server.pid names it. After that, the work of begin_work ends, and with its connection the server's saving child.
guard_memory() {
    trap out_of_memory USR2
    (
        exec 8<&-
        renice -n 0 -p $BASHPID
        mkfifo "$TEMP/guard.pipe" && exec 7<>"$TEMP/guard.pipe" || exit
        while [ -d "$TEMP" ] && kill -0 $$; do
            if ! has_free $LEAST_MIB; then make_room; fi
            read -r -t 0.1 -u 7
        done
    ) </dev/null >/dev/null 2>&1 &
    disown $!
}

make_room() {
    local pid file=$BASE/backup/running-$$
    if [ -s "$TEMP/server.pid" ] && read -r pid <"$TEMP/server.pid"; then
        : >"$TEMP/no-memory"
        : >"$TEMP/server.pid"
        kill -9 "$pid"
        read -r -t 1 -u 7 # until the kernel has freed its pages
    elif [ -n "${WORK-}" ]; then
        kill -USR2 $$
        for pid in /proc/[0-9]*; do
            if [ "${pid##*/}" != $$ ] && [ "$pid/fd/8" -ef "$file" ]; then kill "${pid##*/}"; fi
        done
        exit
    fi
}
