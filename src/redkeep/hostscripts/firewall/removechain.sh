#!/bin/sh
# Removes the iptables chain that opens the deployment's ports, and its unit. Variables: UNIT, UNIT_SCRIPT.
if [ -e "$UNIT_SCRIPT" ]; then
    systemctl disable -q "$UNIT"
    systemctl stop "$UNIT"
    ACTION=unload sh "$UNIT_SCRIPT"
    rm -f "/etc/systemd/system/$UNIT" "$UNIT_SCRIPT"
fi
