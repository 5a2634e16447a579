# shellcheck shell=sh
# Lets this script and its later children yield the processor to the owner's programs. It never fails.
#
# A nice value counts only within one control group, once any unit uses the processor controller, as Docker does. So the
# script moves to a scope with a low weight, beside system.slice and user.slice. background_lines in hostfiles/units.py does the
# same for a timer's service.
LOW_CPU_WEIGHT=2

lower_priority() {
    renice -n 15 -p $$ >/dev/null 2>&1 || true
    if needs_scope /proc/$$/cgroup /sys/fs/cgroup/cgroup.controllers; then enter_scope; fi
}

# With cgroup v1, a first use of the controller would take real-time priority from the owner's services.
needs_scope() { # GROUPS_OF_THE_PROCESS FILE_OF_CGROUP_V2
    is_weighted=
    if [ -e "$2" ]; then is_weighted=yes; fi
    if [ ! -r "$1" ]; then return 1; fi
    while read -r group_line; do
        case $group_line in
            */redkeep-*-backup.service | */redkeep-*-backup-writes.service | */redkeep-work-*.scope) return 1 ;;
            *:cpu:/?* | *:cpu,cpuacct:/?*) is_weighted=yes ;;
        esac
    done <"$1"
    [ -n "$is_weighted" ]
}

# systemd-run can only start a new command in a scope. org.freedesktop.systemd1(5) has this call, which moves a process.
enter_scope() {
    if [ "$(id -u)" != 0 ]; then return 0; fi
    busctl call -q --timeout=5 -- org.freedesktop.systemd1 /org/freedesktop/systemd1 org.freedesktop.systemd1.Manager \
        StartTransientUnit 'ssa(sv)a(sa(sv))' "redkeep-work-$$.scope" fail 4 PIDs au 1 $$ Slice s -.slice \
        CPUWeight t $LOW_CPU_WEIGHT CollectMode s inactive-or-failed 0 </dev/null >/dev/null 2>&1 || return 0
    for _ in 1 2 3 4 5 6 7 8 9 10; do # systemd answers before it moves the process
        if grep -q "/redkeep-work-$$\\.scope" /proc/$$/cgroup; then return 0; fi
        sleep 0.05
    done
}
