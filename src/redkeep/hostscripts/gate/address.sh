# ---------------------------------------------------------------- is this machine the member?
# A disk can boot on another machine: as a copy made from an image, or with the address of another host. Such a node
# must not start, and must send no command to its peers. The evidence is which machine answers at the node's address.
# Hardware IDs cannot decide, because clouds change them when they resize or move a machine.
#
# The file gate.address has the boot ID, ADDRESS and MAC address of the last pass, and "proved" if a connection to
# ADDRESS has ever come back to this machine. Some NATs never send it back, and then there is no evidence.

#include lib/previous.sh

# listen_with PROGRAM PATTERN: starts the engine for who_answers. Fails if it exits before its socket fits the pattern.
listen_with() {
    rm -f voter.rdb
    if ! mkfifo voter.rdb; then return 1; fi
    env -u NOTIFY_SOCKET "$1" --bind "${OWN_ADDRESSES%% *}" --port "$PORT" --dbfilename voter.rdb </dev/null >/dev/null 2>&1 &
    VOTER_PID=$!
    echo "$VOTER_PID" >voter.pid
    until grep -qsE "$2" /proc/net/tcp /proc/net/tcp6; do
        if ! kill -0 "$VOTER_PID" 2>/dev/null; then
            stop_voter
            return 1
        fi
        sleep 0.01
    done
}

# who_answers: prints self, other or nothing. For the test, the engine listens on our port. It never accepts a
# connection, because it waits for its snapshot, which is a pipe. So bytes that arrive here stay in the socket's queue.
who_answers() {
    local listening answer
    printf -v listening ':%04X 0+:0000 0A ' "$PORT"
    ! grep -qsE "$listening" /proc/net/tcp /proc/net/tcp6 || return 0 # an old server, during a takeover
    # After a power cut in an update, the new program might not start. The window goes back only on a member.
    if ! listen_with "$SERVER" "$listening" && ! listen_with "$(previous_folder "$SERVER")/bin/${SERVER##*/}" "$listening"; then
        return 0
    fi
    # shellcheck disable=SC2016 # the inner shell expands these
    answer=$(timeout $((QUERY_SECONDS + 1)) "$BASH" -c '
        exec 3<>"/dev/tcp/$0/$1" || exit
        for size in $((RANDOM % 1000 + 1)) $((RANDOM % 1000 + 1)); do
            printf "%*s" $size "" >&3
            printf -v queued ":%04X [0-9A-F:]+ 01 [0-9A-F]+:%08X " "$1" $((total += size))
            for ((i = 0; i < 20; i++)); do grep -qsE "$queued" /proc/net/tcp /proc/net/tcp6 && continue 2; sleep 0.05; done
            echo elsewhere && exit
        done
        echo here' "$ADDRESS" "$PORT" 2>&1)
    stop_voter
    case $answer in
        here) echo self ;;
        *elsewhere* | *"Connection refused"* | *"Connection reset"*) echo other ;;
    esac
}

# is_member: true if this machine has the node's addresses. Otherwise sets NOT_MEMBER to the reason.
is_member() {
    local listed address boot='' last='' last_mac='' proved='' mac answer
    listed=$(PATH=$PATH:/usr/sbin:/sbin ip -o addr show 2>/dev/null) || return 0
    for address in $OWN_ADDRESSES; do
        [[ $listed == *" $address"[/\ ]* ]] || { NOT_MEMBER="this machine does not have the address $address" && return 1; }
    done
    [[ $listed != *" $ADDRESS"[/\ ]* ]] || return 0
    [ ! -s gate.address ] || read -r boot last last_mac proved <gate.address
    [ "$boot $last" != "$BOOT $ADDRESS" ] || return 0
    mac=$(grep -F -m 1 " ${OWN_ADDRESSES%% *}/" <<<"$listed" | { read -r _ name _ && PATH=$PATH:/usr/sbin:/sbin ip -o link show "$name"; })
    [[ $mac =~ link/ether\ ([0-9a-f:]+) ]] && mac=${BASH_REMATCH[1]} || mac=unknown
    answer=$(who_answers)
    if [ "$answer" = self ]; then
        proved=proved
    elif [ -n "$proved" ]; then
        NOT_MEMBER="the address $ADDRESS does not lead to this machine"
        # The same machine does no harm if its address leads nowhere, or if there is no other node.
        [ "$mac" = "$last_mac" ] && { [ -z "$answer" ] || [ -z "$PEERS$SENTINELS" ]; } || return 1
    fi
    { echo "$BOOT $ADDRESS $mac $proved" >gate.address.new && sync gate.address.new && mv gate.address.new gate.address; } 2>/dev/null
    return 0
}

# wait_for_address: returns once this machine is the member. Exits with 1 after 60 s, to read new settings.
wait_for_address() {
    local logged=false
    [ -n "${OWN_ADDRESSES-}" ] || return 0
    until is_member; do
        echo address >gate.waits # for hosts/facts/host.py and backup/main.sh
        $logged || log "waiting: $NOT_MEMBER, so it is a copy of a host, or its address has changed. Correct the deployment" \
            "file and run redkeep apply, or, if this machine is the member: touch $PWD/start-anyway"
        logged=true
        sleep_for 3
        [ ! -e start-anyway ] || { rm -f start-anyway gate.address && break; }
        [ "$SECONDS" -lt 60 ] || exit 1
    done
    ! grep -qs address gate.waits || rm -f gate.waits
    SECONDS=0 # the limits for peers begin now
}
