#!/bin/sh
# Stops and disables systemd units, and removes the deployment's files outside its base folder.
# Lists: UNITS, FILES, KERNEL_FILES.
eval "set -- $UNITS"
systemctl disable -q --now "$@" 2>/dev/null
eval "set -- $FILES"
rm -f "$@"
systemctl daemon-reload
# Delete the kernel settings only if no other deployment is on this host.
eval "set -- $KERNEL_FILES"
ls /etc/systemd/system/redkeep-*.service >/dev/null 2>&1 || rm -f "$@"
