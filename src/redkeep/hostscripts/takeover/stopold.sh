#!/bin/sh
# Stops and disables the old servers that an interrupted takeover did not replace. The arguments are PORT FILE, repeated.
# KEEP_DATA is the text of keepdata.sh.
set -eu

# Stops the old server on PORT, and prints its data folder. Stops nothing if FILE (the new node's configuration file)
# exists, because Redkeep's service has then replaced the old one. An old server is recognized by the ACL user "redkeep",
# which the takeover added to its files. For any other server, this function only prints a message.
down() { # PORT FILE
    # shellcheck disable=SC2013 # names of units have no spaces
    for dropin in $(grep -lsxF "ConditionPathExists=!$2" /etc/systemd/system/*.service.d/redkeep.conf); do
        dropin=${dropin%.d/redkeep.conf}
        systemctl disable -q "${dropin##*/}" || true
    done
    [ ! -e "$2" ] || return 0
    pid=$(ss -ltnp "sport = :$1" | sed -nE 's/.*\("(redis|valkey)[^"]*",pid=([0-9]+).*/\2/p' | head -n 1)
    [ -n "$pid" ] || return 0
    unit=$(sed -nE 's,.*/([^/]+\.service)$,\1,p' "/proc/$pid/cgroup" | head -n 1)
    case $unit in redkeep-*) return 0 ;; esac
    if [ -z "$unit" ] || [ "$(systemctl show -p MainPID "$unit")" != "MainPID=$pid" ]; then
        echo "process $pid runs on port $1, and was not stopped. If it is an old server: kill $pid, and remove what starts it at boot"
        return 0
    fi
    conf=$(systemctl show -p ExecStart "$unit" | grep -oE '/[^ ;]+\.conf' | head -n 1)
    if ! grep -qsE '^user redkeep ' "${conf%/*}"/*.conf "${conf%/*}"/*.acl; then
        echo "$unit runs on port $1, and was not stopped. If it is an old server: systemctl disable --now $unit"
        return 0
    fi
    folder=$(readlink "/proc/$pid/cwd")
    # It saves when it stops. It must stop even if its snapshots cannot be kept, because it might be a second primary.
    if ! (cd "/proc/$pid/cwd" && sh -c "$KEEP_DATA" sh "$pid" "before-takeover-$1-$pid" ./*.rdb >/dev/null); then
        echo "the snapshots in $folder could not be kept before $unit was stopped"
    fi
    systemctl disable -q "$unit" || true
    systemctl stop "$unit"
    echo "$folder"
}

while [ $# -gt 0 ]; do
    down "$1" "$2"
    shift 2
done
