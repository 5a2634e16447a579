#!/bin/sh
# Stops a server that runs without systemd, and waits for it to exit. A primary can wait minutes for a replica.
# The argument is the PID file of supervise.sh.
#include lib/supervisor.sh

p=$(supervisor_of "${1%/data/*}") || exit 0
kill -TERM "$p" 2>/dev/null || exit 0
i=0
while kill -0 "$p" 2>/dev/null && [ $i -lt 3900 ]; do
    sleep 0.1
    i=$((i + 1))
done
kill -0 "$p" 2>/dev/null && exit 1
exit 0
