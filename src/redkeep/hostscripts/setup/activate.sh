#!/bin/sh
# Applies the kernel settings and the firewall. Ignores kernel settings that cannot be changed, for example in a container.
# Exits with 126 if the program GATE cannot be run.
#
# Switches: WITH_KERNEL_SETTINGS, WITH_FIREWALL, WITH_SYSTEMD, WITH_NEW_SERVICE.
# Paths: SYSCTL, TMPFILES, FIREWALL, FIREWALL_DROP_IN, LOGROTATE.
# Units: FIREWALL_UNIT, KEEP_TIMER. Lists: EVENT_UNITS, STOPPED_TIMERS.
#include firewall/activate.sh
set -e
[ -x "$GATE" ] || exit 126
# Units and running supervisors of format 0 call the switchover script by this name.
[ ! -f "${GATE%/*}/leave" ] || ln -sf switchover "${GATE%/*}/leave"
if [ "$WITH_KERNEL_SETTINGS" ]; then
    sysctl -q -p "$SYSCTL" 2>/dev/null || true
    systemd-tmpfiles --create "$TMPFILES" 2>/dev/null || true
fi
if [ "$WITH_FIREWALL" ]; then load_filter; elif [ "$WITH_SYSTEMD" ]; then remove_filter; fi
if [ "$WITH_SYSTEMD" ]; then
    rm -f "$LOGROTATE"
    systemctl enable -q --no-reload "$KEEP_TIMER"
    if [ "$WITH_NEW_SERVICE" ]; then systemctl daemon-reload; fi
    { systemctl start "$KEEP_TIMER" 2>/dev/null && [ "$(systemctl show -p UnitFileState "$KEEP_TIMER")" = UnitFileState=enabled ]; } ||
        { systemctl daemon-reload; systemctl start "$KEEP_TIMER"; }
fi
eval "set -- $EVENT_UNITS"
if [ $# != 0 ]; then systemctl restart "$@"; fi # a path unit reads its paths only when it starts
eval "set -- $STOPPED_TIMERS"
[ $# = 0 ] || systemctl enable -q --now "$@"
