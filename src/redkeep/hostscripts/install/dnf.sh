#!/bin/sh
# Installs the packages in the arguments with TOOL, which is dnf or yum. Fedora neither starts nor enables a newly
# installed server, but a derived distribution might do so. So new units of the list UNITS are disabled afterwards.
set -eu
export LC_ALL=C

new_units() {
    eval "set -- $UNITS"
    for unit; do [ -e "/usr/lib/systemd/system/$unit" ] || echo "$unit"; done
}

fresh=$(new_units)
log=$(mktemp)
trap '[ $? = 0 ] || tail -n 40 "$log"; rm -f "$log"' EXIT
"$TOOL" install -y --setopt=install_weak_deps=False "$@" >"$log" 2>&1 </dev/null
for unit in $fresh; do systemctl disable --now "$unit" >/dev/null 2>&1 || true; done
