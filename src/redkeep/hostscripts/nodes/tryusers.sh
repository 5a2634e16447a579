#!/bin/sh
# Lets the server $SERVER read the aclfile on standard input, and prints its log. The server opens no port. It reads its
# users before its data, so a damaged snapshot ends it right after that.
folder=$(mktemp -d) || exit 1
trap 'rm -rf "$folder"' EXIT
cd "$folder" && cat >users.acl && echo "not a snapshot" >dump.rdb || exit 1
timeout 10 "$SERVER" --port 0 --unixsocket socket --save '' --aclfile users.acl 2>&1
