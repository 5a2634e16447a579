#!/bin/sh
# Runs the program SERVER as a temporary server. Reads its configuration, which has the password, from standard input, up
# to an empty line. When standard input is closed, stops the server and deletes PROGRAM_FOLDER, unless that is empty.
d=$(mktemp -d) && chmod 755 "$d" && cd "$d" || exit
conf=
while IFS= read -r line && [ "$line" ]; do
    conf="$conf$line
"
done
as=
[ "$(id -u)" != 0 ] || as='setpriv --reuid=65534 --regid=65534 --clear-groups'
printf '%s' "$conf" | $as "$SERVER" - >log 2>&1 &
pid=$!
trap 'kill $pid; wait $pid; rm -rf "$d" ${PROGRAM_FOLDER:+"$PROGRAM_FOLDER"}' EXIT
trap exit HUP INT TERM
for _ in $(seq 50); do
    sleep 0.3
    grep -q 'Ready to accept' log && echo ready && break
    kill -0 $pid || { tail -n 1 log; break; }
done
cat >/dev/null
