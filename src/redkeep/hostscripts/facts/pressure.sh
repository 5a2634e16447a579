#!/bin/sh
# Prints, twice and one second apart, the kernel's counters that show why processes did not run. For hosts/facts/pressure.py.
# The arguments are the servers' process IDs. Each line is PATH:TEXT, and the line @look starts each reading.
look() { # PID...
    echo @look
    grep -sH '' /proc/uptime
    grep -sH '^cpu ' /proc/stat
    grep -saH '' /proc/[0-9]*/stat | cut -d ' ' -f 1-20
    for pid; do
        grep -sH '' "/proc/$pid/schedstat"
        # A CPU limit can be set on the process's control group or on any group above it, in version 1 or 2.
        sed -n 's|^0::||p; s|^[0-9]*:\(cpu,cpuacct\):|/\1|p; s|^[0-9]*:\(cpu\):|/\1|p' "/proc/$pid/cgroup" 2>/dev/null |
            while read -r group; do
                while :; do
                    folder=/sys/fs/cgroup$group
                    grep -sH '' "$folder/cpu.stat" "$folder/cpu.max" "$folder/cpu.cfs_quota_us" "$folder/cpu.cfs_period_us" |
                        sed "s|^|$pid|"
                    [ -n "$group" ] || break
                    group=${group%/*}
                done
            done
    done
}

look "$@"
sleep 1
look "$@"
