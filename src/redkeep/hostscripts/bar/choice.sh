# ---------------------------------------------------------------- which copy ends the wait
# The engines compare offsets, which a replica lacks after it has loaded an append-only file. So only one becomes electable.
#include lib/copies.sh

# is_outdated ADDRESS: true if that server has missed a restore, and still has the keys from before it (outdated.sh).
is_outdated() { [ -e "${NODE-}/../outdated/servers/$1" ]; }

# choose_copy RIVALS: compares our server with the replicas among these addresses. Fails while one of them loads its files.
# Sets BEST and BEST_COPY, BEST_INFO, and COMPARED to "ADDRESS COPY" for each. All hosts ask in the same order.
# shellcheck disable=SC2034 # only the gate reads BEST_INFO
choose_copy() {
    local address info own=$ADDRESS,$PORT asked status=0
    forget_copies
    BEST_INFO='' COMPARED=()
    # shellcheck disable=SC2086 # addresses
    set_targets "$(printf '%s\n' "$own" $1 | sort)"
    for address in "${!TARGETS[@]}"; do
        if [ "${TARGETS[address]}" = "$own" ]; then TARGETS[address]=127.0.0.1,$PORT; fi
    done
    query_all INFO
    for asked in "${!TARGETS[@]}"; do
        address=${TARGETS[asked]} info=${REPLIES[asked]}
        if ! field_is role slave "$info" || is_outdated "$address"; then continue; fi
        if [ "$MODE" = sentinel ] && is_cache && is_barred "$info" && has_synced "$info"; then continue; fi # barred by hand
        if field_is loading 1 "$info"; then status=1; fi
        read_copy "$address" "$info"
        if [ "$address" = "127.0.0.1,$PORT" ]; then address=$own; fi
        COMPARED+=("$address $VALUE")
        if consider_copy "$address" "$VALUE"; then BEST_INFO=$info; fi
    done
    return $status
}

is_best() { [ "$BEST" = "$ADDRESS,$PORT" ]; }

# read_doubt: sets VALUE to "ADDRESS COPY" of a copy that might be newer than the best one, or fails. Needs choose_copy.
read_doubt() {
    local each
    for each in "${COMPARED[@]}"; do
        compare_copies "$BEST_COPY" "${each#* }"
        if [[ $VALUE == unknown && ${each%% *} != "$BEST" ]]; then
            VALUE=$each
            return 0
        fi
    done
    return 1
}

# print_last_write ADDRESS COPY...: prints the address, and the Unix time of that copy's last write, or 0.
print_last_write() { if [ "$9" = - ]; then echo "$1 0"; else echo "$1 $(($(now) - $9))"; fi; }

# note_wait SECONDS RIVALS: our wait ends after this time. Writes gate.until, at most every ten seconds:
#   OUR_END FIRST_END BEST LAST_WRITE [DOUBT LAST_WRITE]
# show_copy passes the first word on, and alerts/waits.sh reads the others. A rival's wait can end before ours.
NOTED_AT=''
# shellcheck disable=SC2086 # numbers and addresses
note_wait() {
    local each now first=$1 doubt=''
    local -a words
    if [ -n "$NOTED_AT" ] && [ $(($(uptime_seconds) - NOTED_AT)) -lt 10 ]; then return; fi
    NOTED_AT=$(uptime_seconds) now=$(now)
    choose_copy "$2"
    if [ -z "$BEST" ]; then return; fi
    for each in "${COMPARED[@]}"; do
        # shellcheck disable=SC2206
        words=($each)
        if [[ ${words[0]} != "$ADDRESS,$PORT" && ${words[9]} != - ]] && [ "${words[9]}" -lt "$first" ]; then first=${words[9]}; fi
    done
    if read_doubt; then doubt=" $(print_last_write $VALUE)"; fi
    { echo "$((now + $1)) $((now + first)) $(print_last_write "$BEST" $BEST_COPY)$doubt" >gate.until; } 2>/dev/null
}

forget_wait() {
    NOTED_AT=''
    if [ -e gate.until ]; then rm -f gate.until; fi
}

# log_choice: says once why this copy may be elected.
CHOSEN=''
log_choice() {
    if [ "$CHOSEN" = "$BEST" ]; then return; fi
    CHOSEN=$BEST
    log "the primary has not returned within $BAR_SECONDS s: ${BEST/,/:} may be elected, with older data"
    if read_doubt; then
        VALUE=${VALUE%% *}
        log "it is unknown whether ${VALUE/,/:} has newer data than ${BEST/,/:}; it keeps its files before it copies that server"
    fi
}
