#!/bin/sh
# Ends the job of FOLDER, and waits for that. The lock shows that the process ID is still that of the job.
cd "$FOLDER" 2>/dev/null || exit 0
rm -f unseen # an end that a command asks for is no news
for signal in TERM KILL; do
    ! flock -s -n running true || break
    kill -s $signal "$(cat pid)"
    flock -s -w 10 running true
done
rm -f request
flock -s -n running true
