#!/bin/sh
# Stops the proxy in FOLDER, and removes its files, its UNIT and its user PROXY_USER. HAProxy's package stays.
#include endpoint/process.sh
set -e
if [ -z "$UNIT" ]; then
    stop_proxy
elif [ -e "/etc/systemd/system/$UNIT" ]; then
    systemctl disable -q --now "$UNIT"
    rm -f "/etc/systemd/system/$UNIT"
    systemctl daemon-reload
fi
[ -z "$PROXY_USER" ] || userdel "$PROXY_USER" 2>/dev/null || true
rm -rf "$FOLDER"
rmdir "${FOLDER%/*}" 2>/dev/null || true
