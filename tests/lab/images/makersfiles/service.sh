#!/bin/sh
# The postinst, prerm and postrm of FLAVOR-server and FLAVOR-sentinel. It does what debhelper's scripts do:
# enable and start the unit, restart it after an upgrade, and stop it before removal. deb-systemd-invoke asks policy-rc.d.
set -e
flavor=${DPKG_MAINTSCRIPT_PACKAGE%-*}
unit=$DPKG_MAINTSCRIPT_PACKAGE.service
case $DPKG_MAINTSCRIPT_NAME,$1 in
postinst,configure)
    chown "$flavor:$flavor" "/etc/$flavor"/*.conf
    if deb-systemd-helper --quiet was-enabled "$unit"; then
        deb-systemd-helper enable "$unit" >/dev/null || true
    fi
    if [ -d /run/systemd/system ]; then
        systemctl daemon-reload
        if [ -n "$2" ]; then action=restart; else action=start; fi
        deb-systemd-invoke "$action" "$unit" >/dev/null || true
    fi
    ;;
prerm,remove) deb-systemd-invoke stop "$unit" >/dev/null || true ;;
postrm,purge) deb-systemd-helper purge "$unit" >/dev/null || true ;;
esac
