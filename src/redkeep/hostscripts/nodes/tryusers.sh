#!/bin/sh
# Lets the server $SERVER read the aclfile on standard input, and prints its log. The server opens no port. It reads its
# users before its data, so a damaged snapshot ends it right after that. MODULES has the lines of modules.conf.
folder=$(mktemp -d) || exit 1
trap 'rm -rf "$folder"' EXIT
cd "$folder" && cat >users.acl && echo "not a snapshot" >dump.rdb || exit 1
printf '%s\n' "$MODULES" >modules.conf
timeout 10 "$SERVER" ./modules.conf --port 0 --unixsocket socket --save '' --aclfile users.acl 2>&1
