#!/bin/sh
# Runs the program SERVER without data, to ask it about settings. Reads its configuration, which has the password, from
# standard input, up to an empty line. Prints its log, and "@ended" when it exits. Stops it when standard input is closed.
# Writes no file. Other variables: SERVER_USER, OPEN_FILES, MEMORY_KB.
conf=
while IFS= read -r line && [ "$line" ]; do
    conf="$conf$line
"
done
cd / || exit
as=
if [ "$SERVER_USER" ] && [ "$(id -u)" = 0 ]; then
    # A new host does not have the servers' user yet.
    as="setpriv --reuid=$(id -u "$SERVER_USER" || echo 65534) --regid=$(id -g "$SERVER_USER" || echo 65534) --clear-groups"
    # shellcheck disable=SC3045 # dash, bash and BusyBox have these options
    ulimit -n "$OPEN_FILES"
fi 2>/dev/null
# A wrong setting can ask for any amount of memory, and must not take it from the real servers.
# shellcheck disable=SC3045
{ ulimit -c 0; ulimit -d "$MEMORY_KB"; echo 1000 >/proc/self/oom_score_adj; } 2>/dev/null
# timeout passes SIGALRM on as its own signal.
printf '%s' "$conf" | $as timeout --foreground -s KILL 60 "$SERVER" - 2>&1 &
child=$!
exec 3<&0
{ while read -r _; do :; done; kill -ALRM $child; } <&3 >/dev/null 2>&1 &
reader=$!
wait $child
kill $reader 2>/dev/null
printf '\n@ended\n'
