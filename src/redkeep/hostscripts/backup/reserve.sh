# ---------------------------------------------------------------- memory for a temporary server
# A server that has just begun to load does not show in the free memory yet. So each verification has a file
# backup/loading-PID-MIB, which it keeps locked until it ends. Those of all deployments on the host count.

# has_memory_for MIB [RESERVED_MIB]: whether a temporary server can load that much. hosts.py takes both numbers from
# planning/memory/budget.py.
has_memory_for() {
    local available
    available=$(sed -n 's/^MemAvailable: *\([0-9]*\) kB/\1/p' "${MEMINFO:-/proc/meminfo}")
    [ "$available" -gt $((($(load_needs "$1") + ${2:-0}) << 10)) ]
}

load_needs() { echo $(($1 * ${LOAD_PERCENT:-125} / 100 + ${LOAD_SPARE_MIB:-0})); }

# reservations: prints the files of the verifications that run.
reservations() {
    local file
    for file in "${BASE%/*}"/*/backup/loading-*-*; do
        if [ ! -e "$file" ] || ! is_number "${file##*-}"; then continue; fi
        flock -n -E 75 3 3<"$file"
        if [ $? = 75 ]; then echo "$file"; elif [[ $file = "$BASE"/* ]]; then rm -f "$file"; fi
    done 2>/dev/null
}

# reserve_memory MIB [PID]: fails if no temporary server can load that much. If the reason can be another verification,
# waits for its end. The server PID, which is loading already, is stopped meanwhile.
reserve_memory() {
    local turn held others file reserved earlier='' waited=0 status=1 is_stopped=false
    exec {turn}<"${BASE%/*}"
    while true; do
        flock -w 10 "$turn" # if some other program holds this lock, the reservations still count
        others=$(reservations) reserved=0
        while IFS= read -r file; do reserved=$((reserved + 10#0${file##*-})); done <<<"$others"
        if has_memory_for "$1" $reserved; then
            file=$BASE/backup/loading-$$-$(load_needs "$1")
            # On a full disk, only guard_memory protects the host.
            if true 2>/dev/null >"$file"; then exec {held}<"$file" && flock "$held"; fi
            status=0
            break
        fi
        if [ "$others" != "$earlier" ]; then earlier=$others waited=0; fi
        if [ -z "$others" ] || [ $((waited++)) -ge "${RESERVE_WAIT_SECONDS:-900}" ]; then break; fi
        flock -u "$turn"
        if [ -n "${2-}" ] && kill -STOP "$2" 2>/dev/null; then is_stopped=true; fi
        sleep 1
    done
    exec {turn}<&-
    if $is_stopped; then kill -CONT "$2" 2>/dev/null; fi
    return $status
}
