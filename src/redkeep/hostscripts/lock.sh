#!/usr/bin/env bash
# Holds the lock file LOCK in FOLDER until the shell ends, which happens after 30 seconds without a line of input.
# The lock file names the current or last HOLDER, and its modification time is the time of release. With the name and
# the time, `redkeep watch` distinguishes planned interruptions from faults.
# With STOPS_BACKUPS, a running backup gives way: it loses the lock, and its work on this host ends (backup/running.sh).
# With the value "manual", no work ends unless a backup holds the lock.

# processes_with DESCRIPTOR FILE: prints the processes that have the file open as this descriptor.
processes_with() {
    local process
    for process in /proc/[0-9]*; do
        if [ "$process/fd/$1" -ef "$2" ]; then echo "${process#/proc/}"; fi
    done
}

umask 022
mkdir -p "$FOLDER" && umask 077 || exit 3
patience=(-n)
if [ -n "$STOPS_BACKUPS" ]; then
    for pid in $(processes_with 9 "$LOCK"); do
        if [[ $(<"$LOCK") == *'(backup)' ]] && kill -USR1 "$pid"; then patience=(-w 10); fi
    done
    if [[ $STOPS_BACKUPS == manual && ${patience[0]} == -n ]]; then STOPS_BACKUPS=; fi
fi
exec 9>>"$LOCK" || exit 3
trap 'echo gave way; exit' USR1
flock "${patience[@]}" 9 || { echo "held $(cat "$LOCK")"; exit 4; }
printf '%s' "$HOLDER" >"$LOCK"
for file in "$FOLDER"/backup/running-*; do
    if [ -n "$STOPS_BACKUPS" ] && [ "/proc/${file##*-}/fd/8" -ef "$file" ]; then
        # The script gets its signal first, so that it takes the end of its programs for no failure. On TERM, rclone
        # deletes the parts that it has uploaded.
        kill -USR1 "${file##*-}"
        for pid in $(processes_with 8 "$file"); do
            if [ "$pid" != "${file##*-}" ]; then kill "$pid"; fi
        done
    fi
done 2>/dev/null
if [ -x "$FOLDER/bin/alerts" ]; then
    # The roles are read before the command can change one. A failover that has happened by now is news.
    replicas=$(grep -D skip -lsE '^ *(replicaof|slaveof) |myself,slave' "$FOLDER"/[0-9]*/data/node{,s}.conf)
    "$FOLDER/bin/alerts" --begins "$replicas" </dev/null >/dev/null 2>&1 9>&- &
fi
echo locked
while IFS= read -r -t 30 _; do :; done
touch "$LOCK"
# "alerts --planned" inherits this lock, and the next "alerts --begins" waits for it.
if [ -d "$FOLDER/alerts" ] && exec 7<"$FOLDER/alerts"; then flock -s -w 1 7; fi
exec 9>&-
if [ -x "$FOLDER/bin/alerts" ]; then "$FOLDER/bin/alerts" --planned </dev/null >/dev/null 2>&1 & fi
