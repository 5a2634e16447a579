#!/bin/sh
# Prints the end of the log of a CONTAINER: its FILE, or else its output. For hosts/containers/settings.py.
export PATH="$PATH:/usr/local/bin:/snap/bin"
if [ -n "$FILE" ]; then
    timeout 20 "$TOOL" exec "$CONTAINER" tail -n 60 "$FILE" 2>/dev/null
else
    timeout 20 "$TOOL" logs --tail 60 "$CONTAINER" 2>&1
fi | tail -c 20000
