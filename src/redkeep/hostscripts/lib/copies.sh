# ---------------------------------------------------------------- which of two copies of a shard is newer
# model/copies/comparison.py has the same rules with their reasons, and both pass the cases of tests/unit/copies/test_copies.py.
# A COPY is these words, with "-" for what is unknown:
#   KEYS HISTORY PARENT FORK OFFSET STRETCH COMPLETE_AGE LAST_AGE WAIT_LEFT CLOCK OFFSET+BYTES...
# Only a restarted replica costs a query or a process, so the choice among linked replicas takes no time.
AGE_MARGIN=20
CHATTER=65536

# was_never_linked INFO: true for a replica that has had no link since its start. Redis 6.0 reports the time since 1970.
was_never_linked() {
    field_is master_link_down_since_seconds -1 "$1" || { read_number master_link_down_since_seconds "$1" && [ "$VALUE" -ge 1000000000 ]; }
}

# read_copy ADDRESS INFO: sets VALUE to the COPY of that server.
read_copy() {
    local clients='' tries=0
    # The gate shows its description just after the start.
    if read_number uptime_in_seconds "$2" && [ "$VALUE" -lt 5 ]; then tries=$((5 * (5 - VALUE))); fi
    while was_never_linked "$2"; do
        clients=$(query "$1" CLIENT LIST TYPE normal | grep -F ' name=redkeep-copy,')
        if [[ -n $clients || $((tries--)) -le 0 ]]; then break; fi
        sleep 0.2
    done
    parse_copy "$2" "$clients"
}

# parse_copy INFO CLIENT_LIST: sets VALUE to the COPY.
parse_copy() {
    local keys=0 rest=$1 database=$'\ndb[0-9]+:keys=([1-9][0-9]{0,14})(.*)' history=- parent=- fork=- offset=- silence=-
    # To cut the text with a pattern, bash would need a time that grows with the square of its length.
    while [[ $rest =~ $database ]]; do keys=$((keys + BASH_REMATCH[1])) rest=${BASH_REMATCH[2]}; done
    if field_is loading 1 "$1"; then keys=-; fi
    if read_number second_repl_offset "$1"; then fork=$((VALUE - 1)); fi
    if [ $fork != - ] && read_history_id master_replid2 "$1"; then parent=$VALUE; else fork=-; fi
    if [ $fork = - ] && was_never_linked "$1" && parse_description "$1" "$2"; then
        VALUE="$keys $VALUE"
        return
    fi
    if field_is role slave "$1"; then read_number slave_repl_offset "$1"; else read_number master_repl_offset "$1"; fi
    offset=$VALUE
    if [[ -z $offset || $keys == - ]] || { [ "$offset" -le 1 ] && was_never_linked "$1"; }; then
        VALUE="$keys - - - - 1 - - - -"
        return
    fi
    if field_is master_link_status up "$1"; then
        if read_number master_last_io_seconds_ago "$1"; then silence=$VALUE; fi
    elif ! was_never_linked "$1" && read_number master_link_down_since_seconds "$1"; then
        silence=$VALUE
    fi
    if read_history_id master_replid "$1"; then history=$VALUE; fi
    if [ $fork != - ] && [ "$offset" -le $fork ]; then history=$parent parent=- fork=-; fi
    read_clock "$1"
    VALUE="$keys $history $parent $fork $offset 1 - $silence - $VALUE"
}

read_clock() { if read_number server_time_usec "$1" && [ "$VALUE" -ge 1000000 ]; then VALUE=$((VALUE / 1000000)); else VALUE=-; fi; }

read_history_id() { read_field "$1" "$2" && [[ $VALUE =~ ^[0-9a-f]{40}$ && $VALUE == *[!0]* ]]; }

# parse_description INFO CLIENT_LIST: sets VALUE to the words after KEYS, from what gate/position.sh shows. Fails without it.
parse_description() {
    local n='(-|0|[1-9][0-9]{0,14})' id='(-|[0-9a-f]{40})' size='(0|[1-9][0-9]{0,14})' now clock at ages='' left=-
    local pattern=" name=redkeep-copy,$n,$id,$id,$n,$n,([13]),$n,$n,((/$size\\+$size?)*) [^"$'\n'"]* user=gate([^a-zA-Z0-9_]|\$)"
    local -a words
    if [[ ! $2 =~ $pattern ]]; then return 1; fi
    words=("${BASH_REMATCH[@]}")
    read_clock "$1"
    clock=$VALUE now=$VALUE
    if [ "$now" = - ]; then now=$(now); fi
    for at in "${words[7]}" "${words[8]}"; do
        if [ "$at" != - ] && [ "$at" -le "$now" ]; then ages+=" $((now - at))"; else ages+=' -'; fi
    done
    if [ "${words[1]}" != - ]; then left=$((words[1] > now ? words[1] - now : 0)); fi
    VALUE="${words[*]:2:5}$ages $left $clock${words[9]//\// }"
}

# unpack_copy COPY: for the functions below, which declare these variables. Sets keys, history, parent, fork, offset,
# stretch, complete, last, clock, notes (the marks), points (the marks and the offset) and reached.
unpack_copy() {
    local point size
    # shellcheck disable=SC2086 # numbers and IDs
    set -- $1
    keys=$1 history=$2 parent=$3 fork=$4 offset=$5 stretch=$6 complete=$7 last=$8 clock=${10} notes=${*:11} reached=-1
    points=$notes
    if [ "$offset" != - ]; then points+=" $offset+0"; fi
    for point in $points; do
        size=${point#*+}
        point=$((${point%+*} + ${size:-0} / stretch))
        if [ "$point" -gt "$reached" ]; then reached=$point; fi
    done
}

# read_reached COPY: sets VALUE to an offset that it has reached at least, or to -1.
read_reached() {
    local keys history parent fork offset stretch complete last clock notes points reached
    unpack_copy "$1"
    VALUE=$reached
}

# read_agreed BY_AGES SKEW: sets VALUE to the part of a difference in time that the ages and the timestamps both show.
read_agreed() {
    local low=$(($2 < 0 ? $1 + $2 : $1)) high=$(($2 < 0 ? $1 : $1 + $2))
    VALUE=$(((low > 0 ? low : 0) + (high < 0 ? high : 0)))
}

# read_seconds_later LAST CLOCK OTHER_LAST OTHER_CLOCK: sets VALUE to how much later the first has got its last write, or 0.
read_seconds_later() {
    local skew=0
    VALUE=0
    if [[ $1 == - || $3 == - ]]; then return 0; fi
    if [[ $2 != - && $4 != - ]]; then skew=$(($2 - $4)); fi
    read_agreed $(($3 - $1)) $skew
    if [ "${VALUE#-}" -le 1 ]; then VALUE=0; fi
}

# read_surplus FIRST SECOND: sets VALUE to the bytes of writes that the first has beyond all of the second, at least. It
# is negative without such a proof.
read_surplus() {
    local keys history parent fork offset stretch complete last clock notes points reached own other size gap
    unpack_copy "$2"
    local keys2=$keys history2=$history last2=$last clock2=$clock points2=$points reached2=$reached
    unpack_copy "$1"
    VALUE=-1
    if [[ $keys2 == 0 && -z $points2 ]]; then
        if [ "$keys" = 0 ]; then VALUE=0; else VALUE=1; fi
        return
    fi
    if [[ ($keys == 0 && $keys2 != 0) || $history == - || $history2 == - ]]; then return; fi
    if [ "$history" != "$history2" ]; then
        if [ "$parent" != "$history2" ] || { [ "$fork" != - ] && [ "$reached2" -gt "$fork" ]; }; then return; fi
    fi
    if [[ $complete != - && $last2 != - && $clock != - && $clock2 != - ]] && (((reached < 0 ? 0 : reached) >= reached2)); then
        read_agreed $((last2 - complete)) $((clock - clock2))
        VALUE=$((VALUE > AGE_MARGIN ? 0 : -1))
    fi
    for own in $points; do
        for other in $points2; do
            if [[ $other == *+ ]]; then continue; fi
            size=${own#*+} gap=$((${other%+*} - ${own%+*}))
            size=$((${size:-0} - stretch * (gap > 0 ? gap : 0) - ${other#*+}))
            if [ $size -gt $VALUE ]; then VALUE=$size; fi
        done
    done
}

# has_more FIRST SECOND: for a copy that has all writes of the second one.
has_more() {
    local keys history parent fork offset stretch complete last clock notes points reached
    unpack_copy "$2"
    local keys2=$keys offset2=$offset last2=$last clock2=$clock
    unpack_copy "$1"
    if [[ $offset != - && $offset2 != - ]]; then
        [ "$offset" -gt "$offset2" ]
    else
        read_seconds_later "$last" "$clock" "$last2" "$clock2"
        [[ $keys != - && $keys2 != - && $keys != "$keys2" ]] || [[ -n $notes && $VALUE -gt 0 ]]
    fi
}

# compare_copies FIRST SECOND: sets VALUE to newer, not-older, equal, not-newer, older or unknown.
compare_copies() {
    local ahead behind
    read_surplus "$1" "$2"
    ahead=$VALUE
    read_surplus "$2" "$1"
    behind=$VALUE VALUE=unknown
    if ((ahead >= 0 && behind >= 0)); then
        if ((ahead == 0 && behind == 0)); then VALUE=equal; fi
    elif ((ahead >= 0)); then
        if ((ahead)) || has_more "$1" "$2"; then VALUE=newer; else VALUE=not-older; fi
    elif ((behind >= 0)); then
        if ((behind)) || has_more "$2" "$1"; then VALUE=older; else VALUE=not-newer; fi
    fi
}

# is_better FIRST SECOND: true to prefer the first copy. If compare_copies cannot tell, this is a guess.
is_better() {
    local keys history parent fork offset stretch complete last clock notes points reached gap=0
    compare_copies "$1" "$2"
    case $VALUE in
        newer | not-older) return 0 ;;
        not-newer | older) return 1 ;;
        equal) [[ ${1%% *} != - && ${2%% *} != - ]] && [ "${1%% *}" -gt "${2%% *}" ]; return ;;
    esac
    unpack_copy "$2"
    local keys2=$keys history2=$history parent2=$parent last2=$last clock2=$clock reached2=$reached
    unpack_copy "$1"
    if [ "$history" = "$history2" ] && ((reached >= 0 && reached2 >= 0)); then gap=$((reached - reached2)); fi
    if [[ $keys != "$keys2" && ($keys == 0 || $keys2 == 0) ]]; then
        [ "$keys2" = 0 ]
    elif [[ $parent != - && $parent == "$history2" ]]; then
        true
    elif [[ $parent2 != - && $parent2 == "$history" ]]; then
        false
    elif read_seconds_later "$last" "$clock" "$last2" "$clock2" && ((${gap#-} <= CHATTER && VALUE)); then
        ((VALUE > 0))
    elif ((gap)); then
        ((gap > 0))
    elif [[ $last != "$last2" && ($last == - || $last2 == -) ]]; then
        [ "$last2" = - ]
    else
        ((${keys/-/0} > ${keys2/-/0} || (${keys/-/0} == ${keys2/-/0} && reached > reached2 && reached > 0)))
    fi
}

# forget_copies: begins a choice. consider_copy then keeps the best one's address in BEST, and its COPY in BEST_COPY.
# shellcheck disable=SC2034 # each program uses only some of these variables
forget_copies() { BEST='' BEST_COPY='' CONSIDERED=(); }

# consider_copy ADDRESS COPY: true if it is the best so far.
# shellcheck disable=SC2034 # each program uses only some of these variables
consider_copy() {
    local other
    CONSIDERED+=("$2")
    if [ -n "$BEST" ] && ! is_better "$2" "$BEST_COPY"; then return 1; fi
    for other in "${CONSIDERED[@]}"; do
        compare_copies "$other" "$2"
        if [ "$VALUE" = newer ]; then return 1; fi
    done
    BEST=$1 BEST_COPY=$2
}

# consider_replica ADDRESS INFO: the same for the copy of that server.
consider_replica() {
    read_copy "$1" "$2"
    consider_copy "$1" "$VALUE"
}
