#!/bin/sh
# Creates the system user SERVER_USER (empty: none is needed), the folder BASE, and the folders of the nodes.
# Lists, empty on a host without nodes: NODE_FOLDERS, CONF_FOLDERS, DATA_FOLDERS.
set -e
if [ "$NODE_FOLDERS" ] && [ "$SERVER_USER" ]; then
    id "$SERVER_USER" >/dev/null 2>&1 || useradd --system --user-group --no-create-home \
        --home-dir /nonexistent --shell /usr/sbin/nologin "$SERVER_USER"
fi
umask 022
mkdir -p "$BASE" && chmod 0755 "$BASE"
eval "set -- $NODE_FOLDERS $CONF_FOLDERS"
mkdir -p "$BASE" "$BASE/bin" "$BASE/tls" "$@"
[ "$NODE_FOLDERS" ] || exit 0

eval "set -- $DATA_FOLDERS"
mkdir -p "$@"
chmod 0700 "$@"
[ "$SERVER_USER" ] || exit 0
chown "$SERVER_USER:" "$@"
# `redkeep release` might have given these folders to the servers' user (usecases/release.py).
eval "set -- $CONF_FOLDERS"
chown root: "$@"
