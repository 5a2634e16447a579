#!/usr/bin/env bash
# Holds the lock file LOCK in FOLDER until the shell ends, which happens after 30 seconds without a line of input.
# The lock file names the current or last HOLDER, and its modification time is the time of release. With the name and
# the time, `redkeep watch` distinguishes planned interruptions from faults.
umask 022
mkdir -p "$FOLDER" && umask 077 && exec 9>>"$LOCK" || exit 3
flock -n 9 || { echo "held $(cat "$LOCK")"; exit 4; }
printf '%s' "$HOLDER" >"$LOCK"
echo locked
while IFS= read -r -t 30 _; do :; done
touch "$LOCK"
