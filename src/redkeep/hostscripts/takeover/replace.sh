#!/usr/bin/env bash
# Stops an old server, copies its data, and starts the new service. After a failure, the old server runs again.
# run/steps/takeover.py installs this script as a unit, which also runs early in the next boot if it was cut short.
#
#   SELF_UNIT, BOOT   that unit, and the boot ID when it was installed
#   NEW, FOLDER       the new node's unit, and its folder, whose data belongs to SERVER_USER
#   CONFIG            the new node's own file. Once it exists, only the new service can start; before, only the old server
#   PID, HOST, PORT   the old server, and SUPERVISOR the unit whose main process it is, if there is one
#   UNITS             list: the units and init scripts that start it
#   COMMANDS          list of FILE LINE POSITION: the commands that start it. PROGRAM matches their first word
#   OLD_CONFIG        its configuration file, if no other server uses that file
#   RESTART_CONFIG    without SUPERVISOR: the file with which it is started again after a failure
#   RESTART_OPTIONS   a file with further settings for that start, or empty
#   SOURCE            its snapshot, or an old Sentinel's configuration file
#   DIRECTIVES        for a Sentinel: the lines to copy, separated by "|"
#   TARGET            for a server: the name of the snapshot's copy; empty if it starts without data
#   PERSISTENCE       for a server with AOF: the value for gate.boot
#   NODE_ID           in a Cluster: its ID. NODES_FILE is its cluster-config-file, which CONFIG GET shows only since 6.2
#   DRAIN             not empty if its replicas must have all writes before it stops
#   DISCARD           not empty if the new server has no persistence, so that only its first start may load the copy
# shellcheck disable=SC2016,SC2119,SC2120,SC2153 # inner shells expand their arguments; lists use set --; the caller assigns
set -eu -o pipefail
export LC_ALL=C
exec >"$FOLDER/takeover.log" 2>&1

#include lib/asuser.sh
#include lib/client.sh
#include aof/layout.sh
#include takeover/oldstart.sh

STAGED=$FOLDER/data/takeover
new() { as_user "$SERVER_USER" "$@"; }
write_new() { new sh -c 'cat >>"$1"' sh "$STAGED/$1"; }
read_old() { as_owner "$1" cat "./${1##*/}"; }
fail() { echo "$*" && exit 1; }
is_running() { [ -e "/proc/$PID/cwd" ]; } # false for a zombie too
fingerprint() { stat -c '%i %y' "$SOURCE" 2>/dev/null || true; }

# Old versions keep the file open, to lock it.
find_nodes_file() {
    local link
    for link in "/proc/$PID/fd/"*; do
        [ -z "$NODES_FILE" ] || break
        if [ -f "$link" ] && grep -q "^$NODE_ID .*myself" <(head -c 1000000 "$link"); then NODES_FILE=$(readlink "$link"); fi
    done
    [ -f "$NODES_FILE" ] || fail "its cluster-config-file was not found"
}

# Redis 5 and 6.0 do not wait for their replicas when they stop, and the Sentinels might promote one of those. They can
# only pause all commands, so the offset is read in the same transaction. The pause lasts until the server is stopped.
drain() {
    local fd line offset='' peer tries=0 REQUESTS=
    # shellcheck source=/dev/null
    . "$FOLDER/conf/gate.env"
    [ -z "$GATE_PASSWORD" ] || append_request AUTH "$GATE_PASSWORD"
    append_request MULTI
    append_request CLIENT PAUSE 3000
    append_request INFO replication
    append_request EXEC
    exec {fd}<>"/dev/tcp/$HOST/$PORT"
    printf '%s' "$REQUESTS" >&"$fd"
    while [ -z "$offset" ] && IFS=$'\r' read -r -t 5 -u "$fd" line; do
        [[ $line != master_repl_offset:* ]] || offset=${line//[!0-9]/}
    done
    [ -n "$offset" ] || fail "CLIENT PAUSE failed"
    SECONDS=0
    for peer in $PEERS; do
        until raw_query "${peer%,*}" "${peer##*,}" INFO replication &&
            [[ $REPLY =~ slave_repl_offset:([0-9]+) ]] && [ "${BASH_REMATCH[1]}" -ge "$offset" ]; do
            [ $((++tries)) -lt 100 ] || fail "the replica ${peer/,/:} did not catch up"
            sleep 0.01
        done
    done
    [ "$SECONDS" -le 2 ] || fail "its replicas did not catch up in time"
}

answers() {
    timeout 1 "$BASH" -c 'exec 3<>"/dev/tcp/$1/$2" && printf "PING\r\n" >&3 && read -r _ <&3' bash "$HOST" "$PORT" 2>/dev/null
}

# A server that cannot save its data goes on running. It does not answer while it saves, but does while it waits up to
# ten seconds for its replicas. Services that require the old one, or are part of it, must go on running.
stop_old() {
    local stop=(systemctl stop --job-mode=ignore-dependencies "$SUPERVISOR")
    if [ "$SUPERVISOR" ]; then "${stop[@]}" --no-block; else kill -TERM "$PID"; fi
    SECONDS=0
    while is_running; do
        if [ "$SECONDS" -gt 20 ] && answers; then fail "it does not stop, because it cannot save its data: see its log"; fi
        sleep 0.02
    done
    [ -z "$SUPERVISOR" ] || "${stop[@]}"
}

start_old() {
    if [ "$SUPERVISOR" ]; then
        systemctl start --no-block "$SUPERVISOR"
    elif [ -n "${OLD_PROGRAM-}" ] && ! is_running; then
        [ ! -e "$FOLDER/old.conf" ] || chown "${OLD_USER% *}" "$FOLDER/old.conf"
        cd "$OLD_FOLDER"
        setsid setpriv --reuid="${OLD_USER% *}" --regid="${OLD_USER#* }" --clear-groups "$OLD_PROGRAM" "$RESTART_CONFIG" \
            ${RESTART_OPTIONS:+--include "$RESTART_OPTIONS"} ${DIRECTIVES:+--sentinel} </dev/null >/dev/null 2>&1 &
    fi
}

copy_data() {
    if [ "$DIRECTIVES" ]; then
        read_old "$SOURCE" | grep -E "^sentinel ($DIRECTIVES) " | write_new sentinel.conf
    elif [ "$TARGET" ]; then
        # Copy only the snapshot that the old server wrote at shutdown. An older snapshot would lack the last writes.
        [ "$(fingerprint)" != "$1" ] || fail "it has not saved its data"
        read_old "$SOURCE" | write_new "$TARGET"
        [ -z "$PERSISTENCE" ] || echo "$BOOT $PERSISTENCE 0" | write_new gate.boot
    fi
    [ -z "$NODE_ID" ] || read_old "$NODES_FILE" | write_new nodes.conf
    new find "$STAGED" -type f ! -name "${CONFIG##*/}" -exec mv -t "$FOLDER/data/" {} +
    new find "$FOLDER/data/" -exec sync {} +
    new mv "$STAGED/${CONFIG##*/}" "$CONFIG"
    new sync "$FOLDER/data/"
}

# Deletes the copy once the new server has loaded it, even if apply was interrupted. A later snapshot is another file.
discard_snapshot() {
    local file=$FOLDER/data/dump.rdb copy
    # shellcheck source=/dev/null
    . "$FOLDER/conf/gate.env"
    SERVER_UID=$(id -u "$SERVER_USER") SECONDS=0
    copy=$(stat -c '%i %y' "$file") || return
    while [ "$(stat -c '%i %y' "$file")" = "$copy" ] && [ "$SECONDS" -lt 3600 ]; do
        if own_server_listens && raw_query 127.0.0.1 "$PORT" INFO persistence && [[ $REPLY == *$'\n'loading:0* ]]; then
            new rm -f "$file"
        fi
        sleep 0.2
    done
}

finish() {
    set +e
    if [ -e "$CONFIG" ]; then
        systemctl start --no-block "$NEW"
        [ -z "$DISCARD" ] || discard_snapshot 2>/dev/null &
        disable_old_start
        rm -f "$FOLDER/old.conf"
    else
        allow_old_start
        (cd "$FOLDER/data/" && new rm -f dump.rdb "$AOF_SINGLE" gate.boot nodes.conf)
        [ "$BOOT" != "$(</proc/sys/kernel/random/boot_id)" ] || start_old
    fi
    new rm -rf "$STAGED"
    rm -f /etc/systemd/system/{,multi-user.target.wants/}"$SELF_UNIT" "$FOLDER/takeover"
    exit 0 # a failed unit would stay in the list of units; the caller looks for CONFIG
}

cd /
trap finish EXIT
[ "$BOOT" = "$(</proc/sys/kernel/random/boot_id)" ] || exit
is_running || fail "it has stopped meanwhile"
OLD_PROGRAM=$(readlink "/proc/$PID/exe") OLD_FOLDER=$(readlink "/proc/$PID/cwd")
OLD_PROGRAM=${OLD_PROGRAM% (deleted)}
# In Debian's packages, the server is a link to the RDB checker, and the program acts according to its name.
[[ $OLD_PROGRAM != *-check-rdb ]] || OLD_PROGRAM=${OLD_PROGRAM%-check-rdb}-server
OLD_USER=$(awk '/^[UG]id:/ { printf "%s%s", gap, $2; gap = " " }' "/proc/$PID/status")
[ -z "$NODE_ID" ] || find_nodes_file
block_old_start
systemctl enable -q "$NEW"
[ -z "$DRAIN" ] || drain
before=$(fingerprint)
stop_old
copy_data "$before"
