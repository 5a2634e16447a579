#!/bin/sh
# Prints the state and log of each stopped container that seems to contain Redis or Valkey, for hosts/containers/stopped.py.
# A container in a restart loop runs for moments, so this also prints the running ones that were restarted.
# The output of each container starts with a line of the variable MARK, the tool, and the Unix time.
export PATH="$PATH:/usr/local/bin:/snap/bin"
#include lib/clock.sh

list() {
    timeout 20 "$1" ps -a --format '{{.ID}} {{.Image}} {{.Names}} {{.Command}}' 2>/dev/null |
    grep -iE 'redis|valkey|keydb|sentinel' | while read -r id _; do
        state=$(timeout 20 "$1" inspect --format '{{.State.Status}} {{.RestartCount}} {{json .}}' "$id")
        case $state in "running 0 "* | "paused "*) continue ;; esac
        printf '%s\n' "$MARK$1 $(now)" "${state#* * }"
        timeout 20 "$1" logs --timestamps --tail 60 "$id" 2>&1 | tail -c 20000; echo
    done
}

# A question to its socket would start a Docker that its owner has stopped.
if command -v docker >/dev/null && grep -qsx dockerd /proc/[0-9]*/comm; then list docker; fi
if command -v podman >/dev/null; then list podman; fi
