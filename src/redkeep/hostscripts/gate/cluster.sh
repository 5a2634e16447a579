# ---------------------------------------------------------------- Cluster

# read_own_node: sets MY_ID, MY_EPOCH, MY_SLOT (one of our slots) and REPLICA_IDS (our replicas) from nodes.conf. Fails
# unless this node is a primary with slots. For a replica, sets SUCCESSOR to the address of its primary.
# DEMOTED_IDS are the healthy primaries without slots: a switchover leaves the old primary so until it has heard of it.
read_own_node() {
    local line
    read_myself "$(<nodes.conf)" || return 1
    if ! node_owns_slots; then
        MY_ID=$NODE_PRIMARY
        while read -r line; do read_node "$line" && [ "$NODE_ID" = "$MY_ID" ] && SUCCESSOR=$NODE_ADDRESS; done <nodes.conf
        return 1
    fi
    MY_ID=$NODE_ID MY_EPOCH=$NODE_EPOCH MY_SLOT=${NODE_SLOTS[0]%-*} REPLICA_IDS='' DEMOTED_IDS=''
    while read -r line; do
        read_node "$line" && node_may_be_replica_of "$MY_ID" || continue
        REPLICA_IDS+=" $NODE_ID"
        [ "$NODE_PRIMARY" = "$MY_ID" ] || node_is_failing || DEMOTED_IDS+=" $NODE_ID"
    done <nodes.conf
    return 0
}

# read_view ADDRESS TEXT: parses one peer's reply to CLUSTER NODES, and updates the variables that read_cluster lists.
read_view() {
    local line now owner='' owner_id='' owner_epoch=-1 my_slots=0 size=0 slot
    while read -r line; do
        read_node "$line" && node_owns_slots || continue
        ((size++))
        if [ "$NODE_ID" = "$MY_ID" ]; then
            my_slots=1
            now=$(now)
            if node_is_failing || ((NODE_PING_SENT > 0 && NODE_PING_SENT / 1000 < now - 2)); then SUSPECTED=true; fi
        fi
        for slot in "${NODE_SLOTS[@]}"; do
            [ "${slot%-*}" -le "$MY_SLOT" ] && [ "$MY_SLOT" -le "${slot#*-}" ] && owner_epoch=$NODE_EPOCH owner=$NODE_ADDRESS owner_id=$NODE_ID
        done
    done <<<"$2"
    read_myself "$2" || return
    ANSWERING_IDS+=" $NODE_ID"
    ((size <= PRIMARIES)) || PRIMARIES=$size
    if node_owns_slots; then
        ((VOTERS++))
        if [[ $owner_id = "$NODE_ID" && $owner_epoch -lt $MY_EPOCH && "$DEMOTED_IDS " == *" $NODE_ID "* ]]; then PREDECESSOR=$1; fi
    elif [ "$NODE_PRIMARY" = "$MY_ID" ]; then
        if node_may_be_promoted; then REPLICAS+=("$1"); else NO_FAILOVER+=("$1"); fi
    fi
    # Only a higher epoch can take our slots. A view that gives them to a lower epoch is outdated.
    if [ $my_slots = 0 ] && [ "$owner_epoch" -gt "$MY_EPOCH" ]; then REPLACED=true SUCCESSOR=$owner; fi
}

# read_cluster sets:
#   REPLACED               true if another primary has our slots
#   PREDECESSOR            the old primary of a switchover, if this node died before it could announce its promotion
#   SUSPECTED              true if a peer considers this node failing, or soon will
#   ANSWERING_IDS          the IDs of the peers that answer
#   PRIMARIES, VOTERS      the number of primaries with slots, and of those that answer
#   REPLICAS, NO_FAILOVER  our replicas that may be promoted, and those that must not
#   REPLICA_ABSENT         not empty if one of our replicas does not answer
#   MISSING                true if one of our replicas might be running but does not answer, or no peer answers
read_cluster() {
    local i id any_silent=false
    REPLACED=false PREDECESSOR='' SUSPECTED=false MISSING=false REPLICA_ABSENT='' BAD_CERTIFICATES='' ANSWERING_IDS='' PRIMARIES=0 VOTERS=0 REPLICAS=() NO_FAILOVER=()
    set_targets "$PEERS"
    query_all CLUSTER NODES
    ! password_is_refused || wait_for_password
    for i in "${!TARGETS[@]}"; do
        ! is_silent "${REPLIES[i]}" || any_silent=true
        note_bad_certificate "${TARGETS[i]}" "${REPLIES[i]}"
        read_view "${TARGETS[i]}" "${REPLIES[i]}"
    done
    for id in $REPLICA_IDS; do [[ " $ANSWERING_IDS " == *" $id "* ]] || MISSING=$any_silent REPLICA_ABSENT=yes; done
    [ -n "$ANSWERING_IDS" ] || MISSING=true
}

# The voter is a temporary server with this node's ID, without data and closed to clients. It is needed if the running
# primaries are not a majority: the stopped primaries would otherwise wait for each other's votes forever. No replica
# can copy the voter's empty data set, since only the gates can log in to it.
VOTER_PID=0
start_voter() {
    [ "$VOTER_PID" != 0 ] && kill -0 "$VOTER_PID" 2>/dev/null && return
    local hash=nopass
    [ -z "$GATE_PASSWORD" ] || { hash=$(printf '%s' "$GATE_PASSWORD" | sha256sum) && hash="#${hash%% *}"; }
    {
        [ -z "$GATE_USER" ] || echo "user default off"
        echo "user ${GATE_USER:-default} on $hash resetkeys -@all +ping +info +cluster|nodes"
    } >voter.acl
    cat >voter.conf <<CONF
include "${PWD%/data}/conf/managed.conf"
dir "$PWD"
logfile "$PWD/voter.log"
aclfile "$PWD/voter.acl"
dbfilename voter.rdb
save ""
appendonly no
daemonize no
supervised no
CONF
    module_lines "$NODE" >>voter.conf
    env -u NOTIFY_SOCKET "$SERVER" "$PWD/voter.conf" </dev/null >>voter.log 2>&1 &
    VOTER_PID=$!
    echo "$VOTER_PID" >voter.pid
    ROUNDS_TO_WAIT=8
}

stop_voter() {
    [ "$VOTER_PID" != 0 ] || return
    kill -KILL "$VOTER_PID" 2>/dev/null
    wait "$VOTER_PID" 2>/dev/null # the voter holds a lock on nodes.conf until it has exited
    VOTER_PID=0
    rm -f voter.pid voter.acl voter.conf voter.rdb
}

# A gate that was killed might have left its voter running, which would hold our port.
stop_old_voter() {
    [ -e voter.pid ] || return
    local pid
    pid=$(<voter.pid)
    if [ "/proc/$pid/cwd" -ef . ]; then
        kill -KILL "$pid" 2>/dev/null
        while kill -0 "$pid" 2>/dev/null; do sleep 0.05; done
    fi
    rm -f voter.pid voter.acl voter.conf voter.rdb
}

LAST_FORCE=-10
ROUNDS_TO_WAIT=0
# request_election: asks the replica AHEAD to start an election, as soon as enough primaries can vote.
request_election() {
    local needed=$((PRIMARIES / 2 + 1)) votes=$VOTERS pause=0.05 ms
    local why="the replica ${AHEAD/,/:} holds writes that this node lacks; its election needs $needed of $PRIMARIES primaries"
    if [ "$votes" -lt $needed ]; then
        start_voter
        ((votes++))
    fi
    if [ "$votes" -lt $needed ]; then
        ROUNDS_TO_WAIT=8 pause=0.5
    elif [ $ROUNDS_TO_WAIT != 0 ]; then
        # A replica that asks too early gets too few votes, and retries only after four node timeouts. So give new
        # voters time to connect.
        ((ROUNDS_TO_WAIT--))
        pause=0.2
    elif [ $((SECONDS - LAST_FORCE)) -ge 5 ]; then # the server abandons a failover after 5 s (CLUSTER_MF_TIMEOUT)
        # Simultaneous elections compete for the votes of one epoch, so each shard uses a different delay.
        if [ $((VOTERS + 1)) -lt "$PRIMARIES" ] || [ "$VOTER_PID" != 0 ]; then
            ms=$((MY_SLOT * 1500 / 16384))
            sleep_for "$((ms / 1000)).$(printf %03d $((ms % 1000)))"
        fi
        LAST_FORCE=$SECONDS
        query "$AHEAD" CLUSTER FAILOVER FORCE >/dev/null
        limit_election # without enough votes, the Cluster would be down even with this node
    fi
    delay_start $pause "$why, $votes answer, $ANYWAY"
}

# clear_slot_marks: removes the migrating and importing marks from nodes.conf. A former primary that completes a slot
# move takes a new config epoch (on SETSLOT NODE; in Valkey also when the source releases the slot). That epoch
# is higher than the promoted replica's, so this node would take the shard back with its old data.
SLOT_MARKS=' \[[0-9]+-[<>]-[0-9a-f]+\]'
has_slot_marks() { grep -Eq "$SLOT_MARKS" nodes.conf; }
clear_slot_marks() {
    has_slot_marks || return 0
    cp -p nodes.conf nodes.conf.new && sed -E "s/$SLOT_MARKS//g" nodes.conf >nodes.conf.new && sync nodes.conf.new &&
        mv -f nodes.conf.new nodes.conf && log "removed the marks of unfinished slot moves from nodes.conf"
}

# outlast_suspicion: the others call a primary failing for two node timeouts, even if it is back. A replica that has
# restarted cannot be elected at first, but it can as soon as it has copied this node, which by then accepts writes. So
# after a reboot or a long wait, the voter answers in place of this node until no peer suspects it.
# Needs a recent read_cluster.
outlast_suspicion() {
    local until=$((SECONDS + 8 * WAIT_PEERS))
    if ! has_rebooted && ! $NO_ELECTION; then return; fi
    if [ -n "$LOAD_ERROR" ] || has_slot_marks; then return; fi
    while $SUSPECTED && ! $REPLACED && [ "$SECONDS" -lt $until ]; do
        start_voter
        delay_start 0.2 "other nodes still consider this primary failing, and could replace it while it accepts writes"
        read_cluster
    done
    ! $REPLACED || start_replaced
}

# demote_predecessor: the old primary has every write, and goes on accepting more. Our higher epoch would take its slots
# and replace its data. So the voter announces that epoch: the old primary becomes our replica, and can be elected.
demote_predecessor() {
    KILLED=false NO_ELECTION=false # we lack more than our own last writes
    mark_maybe_ahead "$PREDECESSOR"
    start_voter
    delay_start 0.2 "${PREDECESSOR/,/:} has not heard of this node's promotion, and holds newer writes, $ANYWAY"
}

start_replaced() {
    stop_voter
    clear_slot_marks
    STARTS_AS=replica SET_ASIDE=true
    allow_start "another primary has these slots now"
}

# gate_cluster: waits until this node may start. If a replica is ahead, that replica must be promoted first.
gate_cluster() {
    $WAS_PRIMARY || start_as_replica "not a primary with slots"
    [ -n "$REPLICA_IDS" ] || allow_start "this primary has no replica"
    if $DISK_COMPLETE && { has_slot_marks || has_rebooted || [ -n "$DEMOTED_IDS" ]; }; then
        read_cluster
        ! $REPLACED || start_replaced
        if [ -n "$PREDECESSOR" ]; then DISK_COMPLETE=false; else outlast_suspicion; fi
    fi
    ! $DISK_COMPLETE || allow_start "the append-only file holds every write"
    yield_to_origin
    while :; do
        [ -z "${PREDECESSOR-}" ] || demote_predecessor
        read_cluster
        ! $REPLACED || start_replaced
        [ -z "$PREDECESSOR" ] || continue
        TARGETS=("${REPLICAS[@]}")
        read_peers
        if [ -n "$AHEAD" ] && awaits_other_disks "$REPLICA_ABSENT"; then
            wait_for_other_disks
            continue
        elif [ -n "$AHEAD" ]; then
            request_election
            continue
        fi
        # The replica answered a moment ago. Either it was promoted since, or its host is overloaded.
        [ -z "$NEW_PRIMARY" ] || { sleep_for 0.05 && continue; }
        [ -z "$SILENT" ] || mark_maybe_ahead "$SILENT"
        TARGETS=("${NO_FAILOVER[@]}")
        read_peers
        [ -z "$SILENT" ] || mark_maybe_ahead "$SILENT"
        if [ -n "$AHEAD" ]; then
            release_ahead # it may have our own bar
            delay_start 1 "the replica ${AHEAD/,/:} holds writes that this node lacks, and its" \
                "cluster-replica-no-failover prevents its promotion; set that to no, $ANYWAY"
            limit_election
        elif $MISSING && [ -n "$BAD_CERTIFICATES" ]; then
            wait_for_certificates
        elif ABSENT=$REPLICA_ABSENT && awaits_replicas; then
            wait_for_replicas
        elif awaits_other_disks "$REPLICA_ABSENT" || { [ -z "$ANSWERING_IDS" ] && awaits_other_disks yes $((12 * WAIT_PEERS)); }; then
            wait_for_other_disks # while no node answers, the Cluster is down anyway
        elif awaits_maybe_ahead; then
            delay_start 0.2 "no answer from replicas that might be ahead:${MAYBE_AHEAD//,/:}"
        elif $MISSING && may_wait_longer; then
            delay_start 0.2 "peers do not answer (limit: $WAIT_PEERS s)"
        else
            outlast_suspicion
            allow_start "no replica is ahead of this primary"
        fi
    done
}

