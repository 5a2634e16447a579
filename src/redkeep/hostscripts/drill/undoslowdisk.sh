#!/bin/sh
# Undoes slow_disk of faults.sh: removes the control groups GROUP_NAME, and the limits of the systemd units in the
# arguments. A timer of systemd-run runs this script, and expands variables in braces itself. So use none here.
# shellcheck disable=SC2013,SC2044 # process IDs and the paths of these control groups have no spaces
for group in $(find /sys/fs/cgroup -type d -name "$GROUP_NAME" 2>/dev/null); do
    tries=0
    until rmdir "$group" 2>/dev/null || [ $tries = 50 ]; do
        for pid in $(cat "$group/cgroup.procs"); do echo "$pid" >"$group/../cgroup.procs" 2>/dev/null || true; done
        tries=$((tries + 1))
    done
done
for unit; do
    control=/run/systemd/system.control/$unit.d
    [ -e "$control/50-IOWriteIOPSMax.conf" ] || continue
    systemctl set-property --runtime "$unit" IOWriteIOPSMax= || true
    rm -f "$control/50-IOWriteIOPSMax.conf"
    rmdir "$control" 2>/dev/null || true
    systemctl daemon-reload || true
done
