# ---------------------------------------------------------------- replies.sh: one parser for each reply
# A reply is text from another server. Bash arithmetic would run commands that are embedded in it, so a value enters
# $(( )) or a comparison only after is_number. tests/unit/hostscripts/test_replies.py has the replies as tables.

# is_number TEXT: true for a decimal number that is not negative and fits into bash's arithmetic.
is_number() { [[ ${1-} =~ ^(0|[1-9][0-9]{0,17})$ ]]; }

# read_field NAME TEXT: sets VALUE to a field of INFO, without starting a process. Fails if the field is missing.
read_field() {
    local pattern=$'\n'"$1:([^"$'\n'"]*)"
    VALUE=
    [[ $2 =~ $pattern ]] && VALUE=${BASH_REMATCH[1]}
}

# read_number NAME TEXT: like read_field. Fails, with an empty VALUE, unless the field is a number.
read_number() {
    read_field "$@" && is_number "$VALUE" && return
    VALUE=
    return 1
}

# field NAME TEXT, number_field NAME TEXT: print what read_field and read_number find, and fail like them.
field() { read_field "$@" && printf '%s' "$VALUE"; }
number_field() { read_number "$@" && printf '%s' "$VALUE"; }

# field_is NAME EXPECTED TEXT: true if the field of INFO exists and has this value.
field_is() { read_field "$1" "$3" && [ "$VALUE" = "$2" ]; }

has_keys() { [[ $1 == *$'\n'db[0-9]*:keys=[1-9]* ]]; }

# read_node LINE: parses a line of CLUSTER NODES or nodes.conf. Fails for any other line. Sets:
#   NODE_ID, NODE_PRIMARY  its ID, and the ID of its primary or "-"
#   NODE_ADDRESS           HOST,PORT
#   NODE_FLAGS             with a comma at each end: ,myself,master,
#   NODE_EPOCH, NODE_LINK  its config epoch; "connected" or "disconnected"
#   NODE_PING_SENT         the Unix time in milliseconds of a PING that it has not answered, or 0
#   NODE_SLOTS             an array of the slots and ranges that it owns
#   NODE_MOVING            true if a slot is marked as migrating or importing
# shellcheck disable=SC2034 # each program uses only some of these variables
read_node() {
    local -a words
    local word
    set -f
    # shellcheck disable=SC2206 # splits into words, without the temporary file that `read <<<` might need
    words=($1)
    set +f
    [ ${#words[@]} -ge 8 ] && [[ ${words[0]} =~ ^[0-9a-f]{40}$ ]] && is_number "${words[6]}" || return 1
    word=${words[1]%%@*}
    NODE_ID=${words[0]} NODE_ADDRESS=${word%:*},${word##*:} NODE_FLAGS=,${words[2]}, NODE_PRIMARY=${words[3]}
    NODE_EPOCH=${words[6]} NODE_LINK=${words[7]} NODE_SLOTS=() NODE_MOVING=false NODE_PING_SENT=0
    ! is_number "${words[4]}" || NODE_PING_SENT=${words[4]}
    for word in "${words[@]:8}"; do
        if [[ $word =~ ^(0|[1-9][0-9]{0,4})(-[1-9][0-9]{0,4})?$ ]]; then NODE_SLOTS+=("$word"); else NODE_MOVING=true; fi
    done
}

# These describe the node of the last read_node.
node_is_myself() { [[ $NODE_FLAGS == *,myself,* ]]; }
node_owns_slots() { [[ $NODE_FLAGS == *,master,* ]] && [ ${#NODE_SLOTS[@]} -gt 0 ]; }
node_is_failing() { [[ $NODE_FLAGS == *,fail,* || $NODE_FLAGS == *,fail\?,* ]]; }
node_may_be_promoted() { ! node_is_failing && [[ $NODE_FLAGS != *,nofailover,* ]]; }

# node_may_be_replica_of ID: true for a replica of the primary ID. Also true for a primary without slots: for up to a
# second after a promotion (measured), nodes.conf lists the old primary as such a primary.
node_may_be_replica_of() {
    [ "$NODE_PRIMARY" = "$1" ] || { [[ $NODE_FLAGS == *,master,* ]] && ! node_is_myself && ! node_owns_slots; }
}

# read_myself TEXT: calls read_node for the line of the server that wrote this CLUSTER NODES or nodes.conf.
read_myself() {
    local pattern='[0-9a-f]{40} [^ ]+ myself,[^'$'\n'']*'
    [[ $1 =~ $pattern ]] && read_node "${BASH_REMATCH[0]}"
}

# read_sentinel_reply TEXT: parses a reply to SENTINEL MASTER. Fails unless it names a primary. Sets:
#   MONITORED_HOST, MONITORED_PORT, MONITORED_EPOCH, MONITORED_RUN_ID
#   MONITORED_FLAGS    the flags and the last reported role, with a comma at each end
#   MONITORED_SILENCE  milliseconds since the Sentinel last had a valid reply to PING; empty if unknown
#   MONITORED_ROLE_AGE milliseconds since the reported role changed; empty if unknown
#   MONITORED_DOWN_FOR milliseconds since a quorum agreed that it is down; empty if it does not
#   MONITORED_TIMEOUT  failover-timeout; empty if unknown
#   MONITORED_LIMIT    down-after-milliseconds; empty if unknown
#   MONITORED_QUORUM, MONITORED_OTHERS   the quorum, and the number of the other Sentinels that it lists; 0 if unknown
# shellcheck disable=SC2034 # each program uses only some of these variables
read_sentinel_reply() {
    local line name='' flags='' role='' framing='^([$*][0-9]+$|[-+][A-Z]|AUTH failed)'
    MONITORED_HOST='' MONITORED_PORT='' MONITORED_EPOCH='' MONITORED_RUN_ID='' MONITORED_SILENCE='' MONITORED_LIMIT=''
    MONITORED_ROLE_AGE='' MONITORED_DOWN_FOR='' MONITORED_TIMEOUT='' MONITORED_QUORUM=0 MONITORED_OTHERS=0
    while IFS= read -r line; do # alternating names and values
        [[ ! $line =~ $framing ]] || continue
        if [ -z "$name" ]; then
            name=$line
            continue
        fi
        case $name in
            ip) MONITORED_HOST=$line ;;
            port) MONITORED_PORT=$line ;;
            config-epoch) MONITORED_EPOCH=$line ;;
            runid) MONITORED_RUN_ID=$line ;;
            quorum) if is_number "$line"; then MONITORED_QUORUM=$line; fi ;;
            num-other-sentinels) if is_number "$line"; then MONITORED_OTHERS=$line; fi ;;
            flags) flags=$line ;;
            role-reported) role=$line ;;
            last-ok-ping-reply) ! is_number "$line" || MONITORED_SILENCE=$line ;;
            role-reported-time) ! is_number "$line" || MONITORED_ROLE_AGE=$line ;;
            o-down-time) ! is_number "$line" || MONITORED_DOWN_FOR=$line ;;
            failover-timeout) ! is_number "$line" || MONITORED_TIMEOUT=$line ;;
            down-after-milliseconds) ! is_number "$line" || MONITORED_LIMIT=$line ;;
        esac
        name=
    done <<<"$1"
    MONITORED_FLAGS=,$flags,$role,
    [ -n "$MONITORED_HOST" ] && is_number "$MONITORED_PORT" && is_number "$MONITORED_EPOCH"
}

# succeeded REPLY: true if the reply has an OK and no error. An OK alone could be the reply to AUTH.
succeeded() {
    local refused='(^|'$'\n'')-?(ERR|NOPERM|NOAUTH|WRONGPASS|NOQUORUM|INPROG|NOGOODSLAVE|LOADING|READONLY|UNKNOWN|AUTH failed)'
    [[ $1 == *OK* && ! $1 =~ $refused ]]
}

# read_replica LINE: parses a line of a primary's INFO about a replica. Fails for any other line. Sets REPLICA_ADDRESS,
# REPLICA_STATE, REPLICA_OFFSET (what it has confirmed) and REPLICA_SILENCE (seconds since it last did, whatever the offset).
# shellcheck disable=SC2034 # each program uses only some of these variables
read_replica() {
    local pattern='^slave[0-9]+:ip=([^, ]+),port=([0-9]+),state=([a-z_]+),offset=([0-9]{1,18}),lag=([0-9]{1,18})(,|$)'
    if [[ $1 != slave[0-9]* || ! $1 =~ $pattern ]]; then return 1; fi
    REPLICA_ADDRESS=${BASH_REMATCH[1]},${BASH_REMATCH[2]} REPLICA_STATE=${BASH_REMATCH[3]}
    REPLICA_OFFSET=$((10#${BASH_REMATCH[4]})) REPLICA_SILENCE=$((10#${BASH_REMATCH[5]}))
}
