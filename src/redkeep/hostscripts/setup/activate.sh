#!/bin/sh
# Applies the kernel settings and the firewall. Ignores kernel settings that cannot be changed, for example in a container.
# Exits with 126 if the program GATE cannot be run.
#
# Switches: WITH_KERNEL_SETTINGS, WITH_FIREWALL, WITH_SYSTEMD, WITH_NEW_KEEP_SERVICE.
# Paths: SYSCTL, TMPFILES, FIREWALL, FIREWALL_DROP_IN.
# Units: FIREWALL_UNIT, KEEP_TIMER. List: STOPPED_TIMERS.
set -e
[ -x "$GATE" ] || exit 126
# Units and running supervisors of format 0 call the switchover script by this name.
[ ! -f "${GATE%/*}/leave" ] || ln -sf switchover "${GATE%/*}/leave"
if [ "$WITH_KERNEL_SETTINGS" ]; then
    sysctl -q -p "$SYSCTL" 2>/dev/null || true
    systemd-tmpfiles --create "$TMPFILES" 2>/dev/null || true
fi
if [ "$WITH_FIREWALL" ]; then
    systemctl enable -q --no-reload "$FIREWALL_UNIT"
    if systemctl show -p NeedDaemonReload "$FIREWALL_UNIT" nftables.service iptables.service | grep -q =yes; then systemctl daemon-reload; fi
    # reload if possible: a restart would remove the rules for a moment
    systemctl reload-or-restart "$FIREWALL_UNIT" || { systemctl daemon-reload; systemctl restart "$FIREWALL_UNIT"; }
elif [ "$WITH_SYSTEMD" ] && [ -e "/etc/systemd/system/$FIREWALL_UNIT" ]; then
    systemctl disable -q --now "$FIREWALL_UNIT"
    rm -f "/etc/systemd/system/$FIREWALL_UNIT" "$FIREWALL" "$FIREWALL_DROP_IN"
    systemctl daemon-reload
fi
if [ "$WITH_SYSTEMD" ]; then
    systemctl enable -q --no-reload "$KEEP_TIMER"
    if [ "$WITH_NEW_KEEP_SERVICE" ]; then systemctl daemon-reload; fi
    { systemctl start "$KEEP_TIMER" 2>/dev/null && [ "$(systemctl show -p UnitFileState "$KEEP_TIMER")" = UnitFileState=enabled ]; } ||
        { systemctl daemon-reload; systemctl start "$KEEP_TIMER"; }
fi
eval "set -- $STOPPED_TIMERS"
[ $# = 0 ] || systemctl enable -q --now "$@"
