#!/bin/sh
# Prints all running containers, and the Redis and Valkey processes, for hosts/containers/running.py:
#   container TOOL NAMESPACE JSON     the output of `inspect`, after the container's mount namespace
#   server PID NAMESPACE TITLE
#   failed TOOL                       the tool is there, and does not answer
export PATH="$PATH:/usr/local/bin:/snap/bin"

list() {
    if ! ids=$(timeout 20 "$1" ps -q); then
        echo "failed $1"
        return
    fi
    if [ -z "$ids" ]; then return; fi
    # shellcheck disable=SC2086 # one argument for each ID
    timeout 20 "$1" inspect --format '{{.State.Pid}} {{json .}}' $ids | while read -r pid json; do
        printf 'container %s %s %s\n' "$1" "$(readlink "/proc/$pid/ns/mnt" || echo -)" "$json"
    done
}

# A question to its socket would start a Docker that its owner has stopped.
if command -v docker >/dev/null && grep -qsx dockerd /proc/[0-9]*/comm; then list docker 2>/dev/null; fi
if command -v podman >/dev/null && grep -qsx conmon /proc/[0-9]*/comm; then list podman 2>/dev/null; fi
grep -lsE '^(redis|valkey|keydb)-se' /proc/[0-9]*/comm | while read -r file; do
    folder=${file%/comm}
    title=$(tr '\0\n' '  ' <"$folder/cmdline")
    printf 'server %s %s %s\n' "${folder#/proc/}" "$(readlink "$folder/ns/mnt" || echo +)" "$title"
done 2>/dev/null
exit 0
