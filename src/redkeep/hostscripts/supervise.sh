#!/usr/bin/env bash
# supervise N COMMAND...: keeps the server of node folder N running without systemd (local deployments, demos).
#
# Returns as soon as the supervisor has detached. The supervisor runs gate.sh, which waits until a start is safe, and
# then COMMAND in N/data. When the server exits, the supervisor repeats both after 1 s, or up to 5 s if the server keeps
# failing. On SIGTERM the supervisor runs switchover/main.sh, stops the server (with SIGKILL after 20 s) and exits.
# It runs keep around each start and stop, and once a minute. It writes supervisor.log and supervisor.pid in N/data.
#
# Needs bash, coreutils, and util-linux (flock, setsid).
set -u
umask 077

NODE=$(cd "${1:?usage: supervise NODE_FOLDER COMMAND...}" && pwd) || exit 1
GATE=$(cd "${BASH_SOURCE[0]%/*}" && pwd)/gate
SWITCHOVER=${GATE%/*}/switchover
CRASHED=${GATE%/*}/crashed
KEEP=${GATE%/*}/keep
shift
mkdir -p "$NODE/data" && cd "$NODE/data" || exit 1

# write_pid FILE PROCESS: writes a pid file atomically.
write_pid() { echo "$2" >"$1.new" && mv -f "$1.new" "$1"; }

# A lock on supervisor.lock (file descriptor 9) prevents a second supervisor. The lock is released when the process
# exits, so stale pid files do no harm.
if [ "${SUPERVISOR_STARTS-}" != "$NODE" ]; then
    exec 9>>supervisor.lock
    if ! flock -n 9; then
        echo "supervise: $NODE already has a supervisor, process $(cat supervisor.pid 2>/dev/null)" >&2
        exit 1
    fi
    SUPERVISOR_STARTS=$NODE setsid "$BASH" "${BASH_SOURCE[0]}" "$NODE" "$@" </dev/null >>supervisor.log 2>&1 &
    write_pid supervisor.pid $! # in the background, setsid does not fork, so $! is the supervisor
    exit 0
fi
unset SUPERVISOR_STARTS

#include lib/clock.sh

log() { printf '%(%F %T)T supervise: %s\n' "$(now)" "$*" >&2; }

# keep [OPTION]: runs keep, after ending the one that follows the last start.
FOLLOWER=
keep() {
    [ -z "$FOLLOWER" ] || ! jobs -rp | grep -qx "$FOLLOWER" || kill "$FOLLOWER" 2>/dev/null
    FOLLOWER=
    "$KEEP" "$@" "$NODE" 8>&- 9>&-
}

# The timer reads from a pipe (file descriptor 8) that only the supervisor has open, so it ends with the supervisor.
exec 8> >(
    exec 9>&-
    while
        read -r -t 60
        [ $? -gt 128 ]
    do
        if [ -x "${GATE%/*}/alerts" ]; then "${GATE%/*}/alerts" </dev/null & fi
        "$KEEP" "$NODE" </dev/null
        if [ -e gate.copy ] && flock -n start.conf true; then "$GATE" --judge "$NODE" </dev/null & fi # a forgotten bar
    done
)

CHILD=0
# run COMMAND...: runs the command in the background and waits, so that signals are handled. It does not inherit the lock.
run() {
    (unset LC_ALL && exec "$@") 8>&- 9>&- & # SORT ALPHA follows the user's locale
    CHILD=$!
    [ "$1" = "$GATE" ] || write_pid server.pid "$CHILD" 9>&-
    wait "$CHILD"
}

sleep_for() {
    sleep "$1" 8>&- 9>&- &
    wait $!
}

stop() {
    trap '' TERM INT HUP
    local tenths=0
    if [ "$CHILD" != 0 ] && [ -x "$SWITCHOVER" ] && [ -e server.pid ]; then "$SWITCHOVER" "$NODE" 9>&-; fi
    keep --stopping
    if [ "$CHILD" != 0 ]; then kill -TERM "$CHILD" 2>/dev/null; fi
    while [ "$CHILD" != 0 ] && kill -0 "$CHILD" 2>/dev/null; do
        if [ $((++tenths)) = 200 ]; then
            log "still running after 20 s, killed"
            kill -KILL "$CHILD" 2>/dev/null
        fi
        sleep 0.1
    done
    keep
    log "stopped"
    rm -f supervisor.pid server.pid
    exit 0
}
trap stop TERM INT HUP

# A server might outlive its supervisor: wait until it exits. Check its working directory, since pids are reused.
if [ -e server.pid ] && CHILD=$(<server.pid) && [ -n "$CHILD" ] && [ "/proc/$CHILD/cwd" -ef . ]; then
    log "the server already runs as process $CHILD"
    while kill -0 "$CHILD" 2>/dev/null; do sleep_for 0.2; done
fi

delay=1
while :; do
    CHILD=0
    if run "$GATE" "$NODE"; then
        started=$SECONDS
        "$GATE" --after "$NODE" 8>&- 9>&- &
        "$KEEP" --started "$NODE" 8>&- 9>&- &
        FOLLOWER=$!
        run "$@"
        status=$?
        log "the server ended with status $status"
        if [ $status != 0 ] && [ -x "$CRASHED" ]; then "$CRASHED" "$NODE" 8>&- 9>&-; fi
        keep
        if [ $((SECONDS - started)) -ge 10 ]; then delay=1; fi
        if [ $status = 0 ] && [ -e restore.rdb ]; then continue; fi # a restore waits for this start
    else
        log "the gate ended with status $?"
    fi
    CHILD=0
    sleep_for $delay
    [ $delay = 5 ] || delay=$((delay + 1))
done
