# ---------------------------------------------------------------- client.sh: server queries and node settings
# Included in every script that sends commands to servers. SELF is that script's file, NODE the node's folder.
# Addresses are written HOST,PORT, because IPv6 addresses contain colons.

# Before bash 4.4, an empty array counts as an unset variable.
((BASH_VERSINFO[0] * 100 + BASH_VERSINFO[1] >= 404)) || set +u

SELF=${BASH_SOURCE[0]}
: "${QUERY_SECONDS:=2}" # during an upgrade of Redkeep, gate.env can be older than this script

# Rust's timeout 0.8, of Ubuntu 26.04, adds up to 100 ms to each query. Ubuntu also has GNU's.
TIMEOUT='timeout'
[ ! -x /usr/bin/gnutimeout ] || TIMEOUT=/usr/bin/gnutimeout

# append_request COMMAND...: appends the command in RESP format to REQUESTS.
append_request() {
    local word text
    printf -v text '*%d\r\n' $#
    REQUESTS+=$text
    for word; do
        printf -v text '$%d\r\n%s\r\n' ${#word} "$word"
        REQUESTS+=$text
    done
}

# read_reply DESCRIPTOR: sets REPLY. With a time limit, bash makes several system calls for each byte.
read_reply() { IFS= read -r -d '' -t "${QUERY_SECONDS-60}" -u "$1" REPLY; }

# raw_query HOST PORT COMMAND...: sets REPLY to the raw reply, without starting a process. Connecting blocks until the
# kernel gives up, so the caller needs its own timeout. An invalid request is sent last to make the server disconnect,
# because a Valkey Sentinel has no QUIT.
raw_query() {
    local fd REQUESTS=
    REPLY=
    exec {fd}<>"/dev/tcp/$1/$2" || return 1
    shift 2
    [ -z "$GATE_PASSWORD" ] || append_request AUTH ${GATE_USER:+"$GATE_USER"} "$GATE_PASSWORD"
    append_request "$@"
    printf '%s' "$REQUESTS"$'*x\r\n' >&"$fd"
    read_reply "$fd"
    [ $? -le 128 ] || REPLY= # after a timeout: a part of INFO would look like a server without keys
    exec {fd}<&-
    REPLY=${REPLY//$'\r'/}
    REPLY=${REPLY%-ERR Protocol error*}
}

# SCRIPT --query HOST PORT COMMAND...: prints the raw reply, for engines without a command-line client. Runs as a
# separate process under `timeout`, since bash has no connect timeout.
if [ "${1-}" = --query ]; then
    shift
    read_reply() { IFS= read -r -N $((2 ** 30)) -u "$1" REPLY; } # reads in blocks
    raw_query "$@" || exit 1
    printf '%s' "$REPLY"
    exit
fi

#include lib/clock.sh
#include lib/replies.sh

# read_port PORT TLS: sets VALUE to the server's TLS port if TLS is not empty, and else to its clear port. They differ
# only in a deployment that got TLS later (model/network/tlsstage.py), where PORT_PAIRS has the words CLEAR_PORT,TLS_PORT.
read_port() {
    local pair
    VALUE=$1
    for pair in ${PORT_PAIRS-}; do
        [[ ,$pair, == *",$1,"* ]] || continue
        if [ "$2" ]; then VALUE=${pair#*,}; else VALUE=${pair%,*}; fi
    done
    return 0
}

# query HOST,PORT COMMAND...: prints the reply as lines, or the error. Passwords are passed in the environment.
query() { exec_query "$@" | tr -d '\r'; }

# exec_query HOST,PORT COMMAND...: replaces this shell, and leaves the reply's carriage returns in.
exec_query() {
    local host=${1%,*} port VALUE
    read_port "${1##*,}" "${TLS_CA-}" && port=$VALUE
    shift
    if [ -n "$CLI" ]; then
        if [ -n "${GATE_USER-}$GATE_PASSWORD" ]; then export REDISCLI_AUTH=$GATE_PASSWORD VALKEYCLI_AUTH=$GATE_PASSWORD; fi
        exec "$TIMEOUT" "$QUERY_SECONDS" "$CLI" -h "$host" -p "$port" "${CLI_OPTIONS[@]}" "$@" </dev/null 2>&1
    else
        GATE_USER=$GATE_USER GATE_PASSWORD=$GATE_PASSWORD \
            exec "$TIMEOUT" "$QUERY_SECONDS" "$BASH" "$SELF" --query "$host" "$port" "$@" </dev/null 2>&1
    fi
}

# set_targets ADDRESSES: splits a list of addresses into the array TARGETS.
# shellcheck disable=SC2206 # addresses have no wildcards
set_targets() { TARGETS=($1); }

# query_all COMMAND...: sends the command to all addresses in the array TARGETS in parallel. Sets the array REPLIES, in
# the same order.
query_all() {
    local target fd fds=() text
    REPLIES=()
    for target in "${TARGETS[@]}"; do
        exec {fd}< <(query "$target" "$@")
        fds+=("$fd")
    done
    for fd in "${fds[@]}"; do
        text=
        IFS= read -r -d '' -u "$fd" text
        exec {fd}<&-
        REPLIES+=("$text")
    done
}

# own_server_listens: false if no process of this user listens on PORT, or one of another user does. While the server is
# down, any user of the host can take its port, and must not get the password. A script that runs as root sets SERVER_UID.
own_server_listens() {
    local port owner listeners found=1
    [ -r /proc/net/tcp ] || return 0
    printf -v port '%04X' "$PORT"
    # The kernel lists the listeners first (proc_net_tcp.rst). To list all connections too is costly.
    listeners="1d; /:0000 0A /!q; /:$port 0*:0000 0A /p"
    while read -r _ _ _ _ _ _ _ owner _; do
        [ "$owner" = "${SERVER_UID:-$EUID}" ] || return 1
        found=0
    done < <(sed -n "$listeners" /proc/net/tcp; exec sed -n "$listeners" /proc/net/tcp6 2>/dev/null)
    return $found
}

# is_self HOST PORT: true if this is one of the addresses of this node.
is_self() {
    local name
    [[ $2 == "$PORT" || " ${PORT_PAIRS-} " == *" $2,$PORT "* || " ${PORT_PAIRS-} " == *" $PORT,$2 "* ]] || return 1
    for name in "$ADDRESS" $ALIASES; do [ "$name" != "$1" ] || return 0; done
    return 1
}

# is_peer HOST,PORT: true for another server of the deployment, at its clear or its TLS port.
is_peer() {
    local peer port VALUE
    read_port "${1##*,}" ''
    port=$VALUE
    for peer in ${PEERS-}; do
        read_port "${peer##*,}" ''
        if [ "${peer%,*},$VALUE" = "${1%,*},$port" ]; then return 0; fi
    done
    return 1
}

# replicates_from_self INFO: true if the server that sent this INFO is a replica of this node.
replicates_from_self() {
    local host
    read_field master_host "$1" && host=$VALUE && read_field master_port "$1" && is_self "$host" "$VALUE"
}

# open_settings WORD...: opens NODE/conf/gate.env. The server's user might be unable to open that file. So root opens it,
# and then runs this script again as that user, with the same WORDs and the open file.
open_settings() {
    local owner=0 group
    if [ -n "${GATE_SETTINGS_OPEN-}" ]; then return; fi
    exec 3<"$NODE/conf/gate.env" || exit 1
    [ "$EUID" != 0 ] || read -r owner group < <(stat -L -c '%u %g' "$NODE/data")
    if [ "${owner:-0}" != 0 ]; then
        GATE_SETTINGS_OPEN=yes exec setpriv --reuid="$owner" --regid="$group" --clear-groups \
            "$BASH" "$SELF" "$@" "$NODE"
    fi
}

# load_settings WORD...: reads the node's settings, after open_settings.
load_settings() {
    local text=
    open_settings "$@"
    unset GATE_SETTINGS_OPEN
    IFS= read -r -d '' -u 3 text
    eval "$text"
    exec 3<&-
    CLI_OPTIONS=(${GATE_USER:+--user "$GATE_USER"} ${TLS_CA:+--tls --cacert "$TLS_CA"} ${TLS_CERT:+--cert "$TLS_CERT" --key "$TLS_KEY"})
}
