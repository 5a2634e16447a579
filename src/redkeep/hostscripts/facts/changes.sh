#!/bin/sh
# Prints four fields for `redkeep watch`: the seconds since the deployment lock was released (-1 if it is held, see
# lock.sh), the lock's last holder, the unfinished commands, and a digest that changes with the deployment.
#
# Variables: the paths LOCK, UNFINISHED and SECRETS; COMMANDS, the names of resumable commands, separated by "|".
#include lib/clock.sh

age=$(echo "$(now exact) $(stat -c %.3Y "$LOCK")" | awk '{print $1 - $2}')
# shellcheck disable=SC3013 # dash, bash and BusyBox have -ef
for f in /proc/[0-9]*/fd/9; do [ "$f" -ef "$LOCK" ] && age=-1; done
request=$(grep -oE "\"($COMMANDS)\"" "$UNFINISHED" 2>/dev/null)
echo "$age|$(cat "$LOCK")|$request|$(cat "$UNFINISHED" "$SECRETS" 2>/dev/null | sha256sum)"
