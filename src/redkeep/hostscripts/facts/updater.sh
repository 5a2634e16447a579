# Whether the host's own updater reboots it, and when. Part of host.sh; model/window/ownupdater.py reads the lines.

timer_settings() { systemctl cat "$1" | grep -E '^ *(OnCalendar|RandomizedDelaySec)='; }

unattended_reboot() {
    asking=$(grep -lsiE '^[^/#]*Automatic-Reboot +"(true|yes|on|1)"' /etc/apt/apt.conf /etc/apt/apt.conf.d/*)
    if [ -z "$asking" ] || [ ! -e /usr/bin/unattended-upgrade ]; then return; fi
    reboots='' at=now days=0 periodic=1
    eval "$(apt-config shell reboots Unattended-Upgrade::Automatic-Reboot/b at Unattended-Upgrade::Automatic-Reboot-Time \
        days APT::Periodic::Unattended-Upgrade periodic APT::Periodic::Enable)"
    if [ "$reboots" = true ] && [ "$days" != 0 ] && [ "$periodic" != 0 ] && systemctl -q is-enabled apt-daily-upgrade.timer; then
        echo "unattended-upgrades $(echo "$asking" | tail -n 1) $(date +%z) $at"
        timer_settings apt-daily-upgrade.timer
    fi
}

dnf_reboot() {
    file=/etc/dnf/automatic.conf timers=dnf-automatic-install.timer
    if [ ! -e $file ] || ! grep -qE '^reboot *= *when-' $file; then return; fi
    if grep -qiE '^apply_updates *= *(yes|true|on|1)' $file; then timers="$timers dnf-automatic.timer dnf5-automatic.timer"; fi
    for timer in $timers; do
        if systemctl -q is-enabled "$timer"; then
            echo "dnf-automatic $file $(date +%z) now"
            timer_settings "$timer"
            return
        fi
    done
}

echo @updater; if [ $manager = systemd ]; then (unattended_reboot; dnf_reboot); fi 2>/dev/null
