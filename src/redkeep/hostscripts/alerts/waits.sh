# ---------------------------------------------------------------- restarted replicas that wait for a newer copy

# read_index ADDRESS: sets VALUE to the index of the node with this address, or fails.
read_index() {
    for VALUE in "${!NAMES[@]}"; do
        if [[ ${ALIASES[VALUE]} == *"|$1|"* ]]; then return 0; fi
    done
    return 1
}

# print_copy ADDRESS LAST_WRITE
print_copy() { is_number "$2" && read_index "$1" && echo "${NAMES[VALUE]} $2"; }

# look_at_waits: prints a line for each wait of this host's servers (bar/choice.sh). Needs ask_servers. It names the hosts
# that are off, or else the servers that are stopped.
look_at_waits() {
    local own index file end best best_time doubt doubt_time off stopped
    for own in "${!NAMES[@]}"; do
        file=$BASE/${NAMES[own]##*:}/data/gate.until off='' stopped=''
        if [[ ${NAMES[own]%:*} != "$HOST" || ! -s $file ]] || is_down "$own"; then continue; fi
        read -r _ end best best_time doubt doubt_time <"$file"
        if ! is_number "$end" || [ "$end" -le "$NOW" ] || ! best=$(print_copy "$best" "$best_time"); then continue; fi
        for index in "${!NAMES[@]}"; do
            if [ "${SHARDS[index]}" != "${SHARDS[own]}" ]; then continue; fi
            case ${STATES[index]-up} in
                silent) off+=,${NAMES[index]%:*} ;;
                stopped) stopped+=,${NAMES[index]} ;;
            esac
        done
        off=${off:-$stopped}
        if [ -n "$off" ]; then echo "waiting ${SHARDS[own]} ${off#,} $end $best $(print_copy "$doubt" "$doubt_time")"; fi
    done
}

# look_at_stale: prints a line if the best copy of a shard without a primary is on this host, and may not be elected
# (bar/replica.sh). Needs ask_servers.
look_at_stale() {
    local own file state from until best
    for own in "${!NAMES[@]}"; do
        file=$BASE/${NAMES[own]##*:}/data/gate.stale
        if [[ ${NAMES[own]%:*} != "$HOST" || ! -s $file ]] || is_down "$own"; then continue; fi
        read -r state from until best <"$file"
        if [ "$state" = outage ] && is_number "$from" && is_number "$until" && read_index "$best" && [ "$VALUE" = "$own" ]; then
            echo "stale-copy ${SHARDS[own]} ${NAMES[own]} $from $until"
        fi
    done
}

# read_behind: sets VALUE to the index of a replica on this host whose primary runs without it, by the word of the voters.
read_behind() {
    for VALUE in "${!NAMES[@]}"; do
        if [ "${NAMES[VALUE]%:*}" = "$HOST" ] && grep -qs '^behind ' "$BASE/${NAMES[VALUE]##*:}/data/gate.stale"; then return 0; fi
    done
    return 1
}
