#!/bin/sh
# Prints the packages of the programs that the units with the pattern UNITS run, what the package lists offer for
# them, and whether the host wants a reboot. Changes nothing, and uses no network. hosts/facts/software.py parses the output.
#include lib/asuser.sh

# shellcheck disable=SC2046,SC2086 # patterns, and no program has a space in its path
set -- $(grep -shoE '^ExecStart=\S*env /usr/s?bin/\S+' $UNITS | cut -d ' ' -f 2 | sort -u)
echo @packages
#include facts/packages.sh

# Without its cache, apt needs seconds to read a distribution's lists. As nobody, it cannot write that cache.
echo @policy; if [ $# != 0 ] && command -v apt-cache >/dev/null && ls /var/lib/apt/lists/*Packages* >/dev/null 2>&1; then
    [ "$(id -u)" = 0 ] && user=nobody || user=
    if [ "$THOROUGH" ] || [ -e /var/cache/apt/srcpkgcache.bin ] || [ -z "$(find /var/lib/apt/lists -size +4M)" ]; then
        for e; do
            echo "@program $e"
            p=$(package_of "$e") || continue
            for query in policy madison; do as_user "$user" timeout 10 apt-cache $query "$p"; done
        done 2>/dev/null
    fi
fi
# A list keeps the time of the repository, and the folder has that of the last download.
echo @listed; stat -c %Z /var/lib/apt/lists/partial /var/lib/apt/lists 2>/dev/null
echo @reboot; [ ! -e /run/reboot-required ] || echo /run/reboot-required
# In a container, btime is the boot of the machine around it. The start of process 1 is in hundredths of a second after that.
started=$(cut -d ' ' -f 22 /proc/1/stat 2>/dev/null)
booted=$(sed -n 's/^btime //p' /proc/stat)
find /boot -maxdepth 1 -name 'vmlinuz-[1-9]*' -newerct "@$((${booted:-0} + ${started:-0} / 100 + 1))" 2>/dev/null
true
