#!/usr/bin/env bash
# unfence LOCK: lets the old servers accept writes again if `redkeep migrate --cut-over` ends before its last copy is
# complete. bycopy.py starts this script on a host of the deployment, in a folder with the file `settings`.
#
# Redkeep holds LOCK while it runs, and deletes `settings` when the copy is complete. If `settings` still exists when
# the lock is free, Redkeep was killed or disconnected.
# shellcheck disable=SC2034,SC2153 # lib/ has variables that this script does not use
set -u
export LC_ALL=C

#include lib/client.sh

exec 8>>"$1"
for _ in {1..720}; do # an old server may be down or unreachable: try for an hour
    flock 8
    # Rename `settings` to `taken`. Redkeep then cannot delete `settings`, and does not report a successful cutover.
    [ -e taken ] || mv settings taken || exit
    # shellcheck source=/dev/null
    . ./taken
    CLI_OPTIONS=(${GATE_USER:+--user "$GATE_USER"})
    if [ "$TLS" ]; then
        CLI_OPTIONS+=(--tls)
        [ ! -e ca ] || CLI_OPTIONS+=(--cacert ca)
        [ ! -e cert ] || CLI_OPTIONS+=(--cert cert)
        [ ! -e key ] || CLI_OPTIONS+=(--key key)
    fi
    # shellcheck disable=SC2206 # a list of addresses
    TARGETS=($SERVERS) QUERY_SECONDS=2 failed=''
    query_all CONFIG SET min-replicas-to-write "$MIN_REPLICAS"
    for answer in "${REPLIES[@]}"; do [[ $answer == *OK* ]] || failed=yes; done
    query_all CONFIG SET min-replicas-max-lag "$MAX_LAG"
    [ "$failed" ] || break
    flock -u 8
    sleep 10
done
[ ! -e taken ] || rm -rf "$PWD"
