#!/usr/bin/env bash
# Writes the keys of a running server into a new data folder, because the server still uses a deleted one.
# Arguments: the node folder, and the name of the file that the server loads at its next start. Variable: SERVER_USER.
# shellcheck disable=SC2034,SC2153,SC2015,SC2016 # about the included files, of which this uses only a part
set -o pipefail
export LC_ALL=C
umask 077

#include lib/asuser.sh
#include lib/client.sh
#include backup/snapshot.sh
#include backup/take.sh

set -u # only here: this script is no file, so the included code finds no BASH_SOURCE
TEMP=$(mktemp -d) || exit
trap 'rm -rf "$TEMP"' EXIT
BASE=${1%/*}
open_node "$1"
if [ -z "$CLI" ]; then # query would run this script as a file
    query_node() { raw_query 127.0.0.1 "$SERVER_PORT" "$@" && echo "$REPLY"; }
fi
file=$1/data/$2
snapshot | as_user "$SERVER_USER" dd of="$file.new" bs=1M conv=fsync status=none || { cat "$TEMP/snapshot.log" >&2 && exit 1; }
# The server sends a mark of 40 hex digits after the snapshot. In an append-only file, the mark would count as damage.
if grep -qaxE '[0-9a-f]{40}' < <(as_user "$SERVER_USER" tail -c 40 "$file.new"); then
    as_user "$SERVER_USER" truncate -s -40 "$file.new" || exit
fi
as_user "$SERVER_USER" mv "$file.new" "$file"
