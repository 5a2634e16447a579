#!/bin/sh
# The postinst of valkey-tools and redis-tools.
set -e
flavor=${DPKG_MAINTSCRIPT_PACKAGE%-*}
if [ "$1" = configure ]; then
    adduser --quiet --system --group --home "/var/lib/$flavor" "$flavor"
    install -d -o "$flavor" -g adm -m 2750 "/var/log/$flavor"
    install -d -o "$flavor" -g "$flavor" -m 750 "/var/lib/$flavor"
    install -d -o "$flavor" -g "$flavor" -m 2770 "/etc/$flavor"
fi
