#!/bin/sh
# Waits until standard input is closed, then kills the servers of `redkeep demo` and deletes its FOLDER.
trap '' HUP INT TERM

kill_all() {
    for p in "$FOLDER"/servers/*/data/supervisor.pid "$FOLDER"/servers/*/data/server.pid; do
        [ -f "$p" ] && kill -9 "$(cat "$p")" 2>/dev/null
    done
}

cat >/dev/null
kill_all
sleep 0.2
kill_all
rm -rf "$FOLDER"
