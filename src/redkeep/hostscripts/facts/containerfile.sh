#!/bin/sh
# Prints the FILE of a CONTAINER, for hosts/containers/logins.py. TOOL is docker or podman.
export PATH="$PATH:/usr/local/bin:/snap/bin"
text=$(timeout 20 "$TOOL" cp -L "$CONTAINER:$FILE" - 2>/dev/null | tar -xO 2>/dev/null | head -c 1000000)
if [ -z "$text" ]; then # `cp` reads no tmpfs, which has the secrets of a Swarm
    text=$(timeout 20 "$TOOL" exec "$CONTAINER" cat "$FILE" 2>/dev/null) || exit 0
fi
printf '%s\n' "$text"
