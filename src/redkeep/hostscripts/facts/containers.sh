#!/bin/sh
# Prints the state and log of each stopped container that seems to contain Redis or Valkey, for hosts/containers.py.
# The variable MARK starts the output of each container.
for tool in docker podman; do
    command -v $tool >/dev/null 2>&1 || continue
    $tool ps -a --filter status=exited --filter status=restarting --filter status=created --filter status=dead \
        --format '{{.ID}} {{.Image}} {{.Names}} {{.Command}}' 2>/dev/null | grep -iE 'redis|valkey|keydb|sentinel' |
    while read -r id _; do
        echo "$MARK$tool"; $tool inspect --format '{{json .}}' "$id"
        $tool logs --tail 60 "$id" 2>&1 | tail -c 20000; echo
    done
done
