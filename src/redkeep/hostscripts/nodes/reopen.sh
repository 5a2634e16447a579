#!/usr/bin/env bash
# reopen BASE LOCK: lets applications write again if a restore ends while it only saves the current keys.
# keys/lockout.py starts this script, and has its twin `open_server`.
#
# The restore holds LOCK. Before it deletes a key, closeusers.sh removes the folder BASE/reopen. If that folder still
# exists when the lock is free, the restore was killed or disconnected, and has changed no key.
# shellcheck disable=SC2034,SC2153 # lib/ has variables that this script does not use
set -u

#include lib/client.sh

# open_server NODE_FOLDER: runs in a subshell, because it loads the node's settings.
open_server() (
    local users line name stored rules
    # shellcheck source=/dev/null
    . "$1/conf/gate.env" && . "$BASE/reopen/login" || exit 0
    SERVER_UID=$(stat -L -c %u "$1/data")
    own_server_listens || exit 0 # it starts with the users of its aclfile
    QUERY_SECONDS=20
    CLI_OPTIONS=(--user "$GATE_USER" ${TLS_CA:+--tls --cacert "$TLS_CA" --cert "$TLS_CERT" --key "$TLS_KEY"})
    users=$(query "127.0.0.1,$PORT" ACL LIST)
    [[ $users == *"user $GATE_USER "* ]] || exit 1
    while read -r line; do
        [[ $line =~ ^user\ ([^ ]+)\ .*"$CLOSED"([0-9a-f]+) ]] || continue
        name=${BASH_REMATCH[1]}
        # shellcheck disable=SC2001 # only bash 5.2 can insert the match
        printf -v stored %b "$(sed 's/../\\x&/g' <<<"${BASH_REMATCH[2]}")"
        read -r -a rules <<<"$stored"
        succeeded "$(query "127.0.0.1,$PORT" ACL SETUSER "$name" resetkeys -@all "${rules[@]}")" || exit 1
    done <<<"$users"
)

BASE=$1
exec 8>>"$2"
for _ in {1..360}; do # a server may be busy: try for an hour
    flock 8
    [ -e "$BASE/reopen/login" ] || exit 0
    failed=''
    for node in "$BASE"/[0-9]*; do open_server "$node" || failed=yes; done
    [ "$failed" ] || break
    flock -u 8
    sleep 10
done
rm -rf "$BASE/reopen"
