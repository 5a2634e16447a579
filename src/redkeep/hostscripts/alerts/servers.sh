# ---------------------------------------------------------------- what the nodes say
# Each query costs a process and a TLS handshake, so there are as few as possible. None causes an error on a healthy
# server, because `redkeep check` would blame that on an application.
#
# The arrays have one index for each node. A STATE is: up, stopped (the host refuses the connection), silent, or the code
# of the node's error, such as LOADING.

# read_state REPLY: sets VALUE to the state that a reply shows.
read_state() {
    local error=$'\n''(-|AUTH failed: )?(WRONGPASS|NOAUTH|NOPERM|LOADING|BUSY|OOM|MISCONF|NOREPLICAS|CLUSTERDOWN|READONLY|ERR) '
    if [[ $1 == *$'\n'loading:1* ]]; then
        VALUE=LOADING
    elif [[ ${1:0:200} == *'ERR max number of clients'* ]]; then
        VALUE=MAXCLIENTS
    elif [[ $'\n'${1:0:200} =~ $error ]]; then
        VALUE=${BASH_REMATCH[2]}
    else
        case $1 in
            *'Connection refused'* | *$'/voter.conf\n'*) VALUE=stopped ;;
            '' | 'Could not '* | 'Error: '* | *'/dev/tcp/'*) VALUE=silent ;;
            *) VALUE=up ;;
        esac
    fi
}

# begin_query INDEX COMMAND...: sends a command to a node, and does not wait. Sentinels have no user for us, and their
# refusal is answer enough.
begin_query() {
    local fd index=$1
    shift
    if [ "${SHARDS[index]}" = - ]; then
        exec {fd}< <(CLI_OPTIONS=("${TLS_OPTIONS[@]}") && GATE_USER='' GATE_PASSWORD='' exec_query "${ADDRESSES[index]}" PING)
    else
        exec {fd}< <(exec_query "${ADDRESSES[index]}" "$@")
    fi
    ASKED[index]=$fd
}

# read_without_returns TEXT: sets VALUE. A process of tr, or a replacement in bash, would take several times as long.
read_without_returns() {
    local IFS=$'\r'
    set -f
    # shellcheck disable=SC2086
    printf -v VALUE %s $1
}

# end_queries: sets ANSWERS and STATES of the nodes that were asked.
end_queries() {
    local index fd text
    for index in "${!ASKED[@]}"; do
        fd=${ASKED[index]} text=
        IFS= read -r -N $((2 ** 20)) -u "$fd" text
        exec {fd}<&-
        read_without_returns "$text"
        text=$VALUE
        read_state "$text"
        ANSWERS[index]=$text STATES[index]=$VALUE
    done
    ASKED=()
}

# find_primary: without a Cluster. Of several primaries, the one with the most replicas counts, and then the last one seen.
find_primary() {
    local index last='' best=-1 score
    if was_seen primary 0; then last=$VALUE; fi
    for index in "${!NAMES[@]}"; do begin_query "$index" INFO; done
    end_queries
    for index in "${!NAMES[@]}"; do
        score=-1
        if [ "${STATES[index]}" = up ] && field_is role master "${ANSWERS[index]}"; then
            read_number connected_slaves "${ANSWERS[index]}"
            score=$((2 * ${VALUE:-0} + 1))
        fi
        if [ "$MODE" = sentinel ] && field_is slave_priority 0 "${ANSWERS[index]}"; then BARRED[index]=yes; fi
        if [ "${NAMES[index]}" = "$last" ]; then score=$((score + 1)); fi
        if [ $score -gt $best ]; then
            best=$score KEYS=()
            KEYS[index]=0
        fi
    done
    if [ $best = -1 ] && read_behind; then # the primary works, and only this host cannot reach it
        echo "out-of-sync ${NAMES[VALUE]} unlinked"
        repeat_line primary 0
        for index in "${!NAMES[@]}"; do
            if [ "${NAMES[index]%:*}" = "${last%:*}" ]; then STATES[index]=up; fi
        done
    elif [ $best = -1 ]; then
        echo "no-writes 0 - none"
    fi
    for index in "${!KEYS[@]}"; do
        if [ $best = 0 ] && [ "${STATES[index]}" = up ]; then STATES[index]=READONLY; fi
    done
}

# read_cluster: sets VALUE to the CLUSTER NODES of the first server, which is on this host, or else of any other.
read_cluster() {
    local index
    begin_query 0 CLUSTER NODES
    end_queries
    if ! has_slots "${ANSWERS[0]}"; then
        for ((index = 1; index < ${#NAMES[@]}; index++)); do begin_query $index CLUSTER NODES; done
        end_queries
    fi
    for index in "${!ANSWERS[@]}"; do
        VALUE=${ANSWERS[index]}
        if has_slots "$VALUE"; then return 0; fi
    done
    return 1
}

has_slots() { [[ $1 == *'connected '[0-9]* ]]; }

# read_key: sets VALUE to the number of a key in the slots of the last read_node; empty if PROBE_KEYS has none.
read_key() {
    local range place step=$((16384 / ${#PROBES[@]}))
    VALUE=
    for range in "${NODE_SLOTS[@]}"; do
        place=$(((${range%-*} + step - 1) / step))
        if [ $((place * step)) -le "${range#*-}" ]; then VALUE=${PROBES[place]-}; return; fi
    done
}

# find_primaries: in a Cluster. Asks only the servers that are in doubt, and the primaries of followed shards.
find_primaries() {
    local index line lines healthy=() IFS=$IFS
    if ! read_cluster; then
        for index in "${!NAMES[@]}"; do
            if ! was_seen primary "${SHARDS[index]}"; then
                echo "no-writes ${SHARDS[index]} - none"
            elif [ "$VALUE" = "${NAMES[index]}" ]; then
                KEYS[index]=
            fi
        done
        return
    fi
    IFS=$'\n'
    # shellcheck disable=SC2206 # a here-string might need room on a disk
    lines=($VALUE)
    IFS=$' \t\n'
    for line in "${lines[@]}"; do
        if ! read_node "$line"; then continue; fi
        for index in "${!NAMES[@]}"; do
            if [[ ${ALIASES[index]} != *"|$NODE_ADDRESS|"* ]]; then continue; fi
            if ! node_is_failing && [ "$NODE_LINK,$NODE_PING_SENT" = connected,0 ]; then healthy[index]=yes; fi
            if [[ $NODE_FLAGS == *,nofailover,* ]]; then BARRED[index]=yes; fi
            if node_owns_slots; then
                read_key
                KEYS[index]=$VALUE
            fi
        done
    done
    set -f # read_node has ended it
    for index in "${!NAMES[@]}"; do
        if [ "${STATES[index]-up}" != up ]; then
            continue
        elif [ -z "${healthy[index]-}" ] || was_seen node-down "${NAMES[index]}"; then
            begin_query "$index" INFO
        elif [ -n "${KEYS[index]+yes}" ] && is_followed "${SHARDS[index]}"; then
            begin_query "$index" INFO
        fi
    done
    end_queries
}

is_own() { [[ $OWN_SHARDS == *" $1 "* ]]; }

is_down() { [[ ${STATES[$1]-up} =~ ^(stopped|silent|LOADING)$ ]]; }

# is_followed SHARD: true for a shard of this host, and for one whose trouble this host has reported.
is_followed() {
    local index
    if is_own "$1" || was_seen no-writes "$1"; then return 0; fi
    for index in "${!NAMES[@]}"; do
        if [ "${SHARDS[index]}" != "$1" ]; then continue; fi
        if was_seen node-down "${NAMES[index]}" || was_seen out-of-sync "${NAMES[index]}"; then return 0; fi
    done
    return 1
}

# count_subscribers: asks one server, a primary if possible. Sets LOGGED_IN to the number of Sentinels that are logged in
# to the primary, if that is known. Prints a note if another host has news to pass on (alerts/relay.py).
count_subscribers() {
    local index reply sentinels=$'hello\n:?([0-9]{1,9})' offers=$'alerts\n:?[1-9]'
    LOGGED_IN=
    for index in "${!KEYS[@]}" "${!STATES[@]}"; do
        if [ "${SHARDS[index]}" = - ] || [ "${STATES[index]-}" != up ]; then continue; fi
        if [ "$MODE" != sentinel ] && field_is pubsub_channels 0 "${ANSWERS[index]-}"; then return; fi
        read_without_returns "$(exec_query "${ADDRESSES[index]}" PUBSUB NUMSUB redkeep:alerts __sentinel__:hello)"
        reply=$VALUE
        if [[ $reply =~ $offers ]]; then echo "note-offers - yes"; fi
        if [[ -n ${KEYS[index]+yes} && $reply =~ $sentinels ]]; then LOGGED_IN=$((10#${BASH_REMATCH[1]})); fi
        return
    done
}

# judge_primary INDEX INFO: prints the lines of its shard. The line "data SHARD BYTES" is for look_at_disks.
judge_primary() {
    local shard=${SHARDS[$1]} node=${NAMES[$1]} state=${STATES[$1]-up}
    echo "primary $shard $node"
    if is_own "$shard"; then
        judge_limits "$shard" "$node" "$2"
        if read_number used_memory "$2"; then echo "data $shard $VALUE"; else repeat_line data "$shard"; fi
    fi
    if field_is role master "$2" && is_followed "$shard"; then
        judge_replicas "$1" "$2"
        if is_own "$shard"; then judge_failover "$1"; fi
    else
        repeat_replicas "$shard"
    fi
    if was_seen no-writes "$shard" && [[ $VALUE == *' OOM' ]] && read_fullness "$2" yes; then
        if [ "$PERCENT" -ge "$MEMORY_FULL_ENDS" ]; then state=OOM; fi
    fi
    if [ "$state" != up ]; then echo "no-writes $shard $node $state"; fi
}

# ask_servers: prints the lines about nodes and shards. NODES has a word NAME=SHARD=ADDRESS=|ALIAS|... for each node.
ask_servers() {
    local word index infos=()
    set -f
    # KEYS has the number of a key for the test write of each primary.
    NAMES=() SHARDS=() ADDRESSES=() ALIASES=() STATES=() ANSWERS=() ASKED=() KEYS=() BARRED=() OWN_SHARDS=' '
    # shellcheck disable=SC2206 # numbers
    PROBES=($PROBE_KEYS)
    TLS_OPTIONS=(${TLS_CA:+--tls --cacert "$TLS_CA"})
    CLI_OPTIONS=(--user "$GATE_USER" "${TLS_OPTIONS[@]}")
    for word in $NODES; do
        # shellcheck disable=SC2086 # splits the word
        set -- ${word//=/ }
        NAMES+=("$1") SHARDS+=("$2") ADDRESSES+=("$3") ALIASES+=("$4")
        if [ "${1%:*}" = "$HOST" ]; then OWN_SHARDS+="$2 "; fi
    done
    if [ "$MODE" = cluster ]; then find_primaries; else find_primary; fi
    for index in "${!STATES[@]}"; do
        if is_down "$index"; then echo "node-down ${NAMES[index]} ${STATES[index]}"; fi
    done
    count_subscribers
    for index in "${!KEYS[@]}"; do
        infos[index]=${ANSWERS[index]-}
        if [ "${STATES[index]-up}" = up ] && [ -n "${KEYS[index]}" ]; then
            begin_query "$index" SETRANGE "redkeep:probe:${KEYS[index]}" 0 ''
        fi
    done
    end_queries
    for index in "${!KEYS[@]}"; do judge_primary "$index" "${infos[index]}"; done
}
