# shellcheck shell=sh
# Without systemd: prints the ID of the proxy's master process, which works in FOLDER/run. Fails if it does not run.
proxy_process() {
    pid=$(cat "$FOLDER/run/pid" 2>/dev/null) || return 1
    # shellcheck disable=SC3013 # dash, bash and BusyBox have -ef
    [ "/proc/$pid/cwd" -ef "$FOLDER/run" ] && echo "$pid"
}

# Ends the master and its workers, which are one process group.
stop_proxy() {
    pid=$(proxy_process) || return 0
    kill -s KILL -- "-$pid"
    while proxy_process >/dev/null; do sleep 0.05; done
}
