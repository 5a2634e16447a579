# ---------------------------------------------------------------- limits that are near
# planning/health/limits.py judges the same readings for `redkeep status`.

# read_threshold VARIABLE_PREFIX ALERT SUBJECT: sets VALUE to the limit "begins" of a kind, or to "ends" once it is reported.
read_threshold() {
    local name=$1_BEGINS
    if was_seen "$2" "$3"; then name=$1_ENDS; fi
    VALUE=${!name}
}

# judge_limits SHARD NODE INFO: for a primary. INFO can be an error.
judge_limits() {
    judge_memory "$@"
    judge_connections "$@"
}

judge_memory() {
    local was_full=
    if was_seen memory-full "$1"; then was_full=yes; fi
    if ! read_fullness "$3" "$was_full"; then
        repeat_line memory-full "$1"
        return
    fi
    read_threshold MEMORY_LOW memory-full "$1"
    if [ "$PERCENT" -ge "$VALUE" ]; then echo "memory-full $1 $2 $USED $LIMIT"; fi
}

judge_connections() {
    local used limit
    if ! read_number connected_clients "$3"; then
        repeat_line connections-low "$1"
        return
    fi
    used=$VALUE
    read_number maxclients "$3" # Redis 6.0 lacks it
    limit=${VALUE:-0}
    read_threshold CONNECTIONS_LOW connections-low "$1"
    if [ "$limit" != 0 ] && [ $((used * 100)) -ge $((limit * VALUE)) ]; then echo "connections-low $1 $2 $used $limit"; fi
}

# read_fullness INFO WAS_FULL: sets USED, LIMIT and PERCENT. PERCENT is 0 for a server that evicts keys, or has no limit.
read_fullness() {
    PERCENT=0
    if ! read_number used_memory "$1"; then return 1; fi
    USED=$VALUE
    if read_number mem_not_counted_for_evict "$1"; then USED=$((USED - VALUE)); fi
    read_number maxmemory "$1"
    LIMIT=${VALUE:-0}
    read_field maxmemory_policy "$1"
    if [[ $LIMIT != 0 && $VALUE != allkeys-* ]] && { [ "$VALUE" = noeviction ] || [ -n "$2" ] || few_keys_expire "$1"; }; then
        PERCENT=$((USED * 100 / LIMIT))
    fi
}

# few_keys_expire INFO: the policies volatile-* evict only keys with a TTL. A few locks or sessions make no room.
few_keys_expire() {
    local rest=$1 keys=0 expiring=0
    while [[ $rest =~ :keys=([0-9]{1,15}),expires=([0-9]{1,15})(.*) ]]; do
        keys=$((keys + 10#${BASH_REMATCH[1]})) expiring=$((expiring + 10#${BASH_REMATCH[2]})) rest=${BASH_REMATCH[3]}
    done
    [ $expiring = 0 ] || [ $((expiring * 100)) -lt $((keys * MEMORY_LOW_EXPIRING)) ]
}

# judge_disk FREE SIZE DATA: in bytes. Succeeds if it has printed a line.
judge_disk() {
    local needed=$(($2 * DISK_LOW_RESERVE_PERCENT / 100))
    if [ $needed -gt "$DISK_LOW_MAX_RESERVE" ]; then needed=$DISK_LOW_MAX_RESERVE; fi
    if [ "$3" -gt "$needed" ]; then needed=$3; fi
    read_threshold DISK_LOW disk-full "$HOST"
    if [ "$1" -ge $((needed * VALUE / 100)) ]; then return 1; fi
    echo "disk-full $HOST $1 $2"
}

# judge_host_memory LINES: those of read_programs. planning/memory/budget.py has the same rule.
judge_host_memory() {
    local kind first second total=0 servers=0 largest=0 others=0 program='' at_most=0 free needed
    while read -r kind first second; do
        case $kind in
            total) total=$first ;;
            servers) servers=$first largest=$second ;;
            others) others=$first ;;
            available | passing) at_most=$((at_most + first)) ;;
            program) : "${program:=$first $((second << 10))}" ;;
        esac
    done <<<"$1"
    free=$((total - KERNEL_KB - others - servers)) needed=$((TOOLS_KB + largest * COPIED_PERCENT / 100))
    if [ $at_most -lt $free ]; then free=$at_most; fi
    read_threshold HOST_MEMORY_LOW host-memory-low "$HOST"
    if [ "$total" = 0 ]; then
        repeat_line host-memory-low "$HOST"
    elif [ "$servers" != 0 ] && [ "$others" -gt "$SYSTEM_PROGRAMS_KB" ] && [ $((free * 100)) -lt $((needed * VALUE)) ]; then
        echo "host-memory-low $HOST $((free < 0 ? 0 : free << 10)) $((needed << 10)) $program"
    fi
}
