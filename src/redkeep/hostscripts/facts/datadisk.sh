# shellcheck shell=sh
# The part of host.sh about DATA_DIR (empty if the deployment file has none), and about where the servers' data is now.
# hosts/facts/datadisk.py parses it. Tabs separate the fields.
#include lib/datadisk.sh

echo @places; for d in "$BASE"/[0-9]*/data; do
    n=${d%/data}
    [ -L "$d" ] || { [ -e "$d" ] && { [ "$DATA_DIR" ] || [ "$(cd -P "$n" && pwd)" != "$n" ]; }; } || continue
    disk='' mounted=yes
    if disk_is_missing "$n"; then mounted=no; fi
    # shellcheck disable=SC3013 # a bind mount can give the folder a second path
    if [ "$DATA_DIR" ] && [ "$d" -ef "$DATA_DIR/$NAME/${n##*/}/data" ]; then d=$DATA_DIR/$NAME/${n##*/}/data; fi
    printf '%s\t%s\t%s\t%s\n' "${n##*/}" "$(readlink -m "$d")" "$disk" $mounted
done
echo @datadir; if [ "$DATA_DIR" ]; then
    root=$(readlink -m "$DATA_DIR/$NAME")
    printf 'root\t%s\nmount\t%s\n' "$root" "$(mount_point_of "$root")"
    d=$root in_fstab=$(show /etc/fstab | while read -r device at _; do [ "${device%%#*}" ] && echo "$at"; done)
    while [ "$d" ]; do
        [ ! -e "$d" ] || stat --printf 'folder\t%n\t%f\t%u\n' "$d"
        if echo "$in_fstab" | grep -qxF -e "$d" -e "$d/" ||
            grep -qsxF "Where=$d" /etc/systemd/system/*.mount; then
            printf 'atboot\t%s\n' "$d"
        fi
        d=${d%/*}
    done
    for d in "$root"/[0-9]*/data; do
        n=${d%/data}
        # An interrupted move leaves a copy, which the next move replaces.
        [ -z "$(ls -A "$d" 2>/dev/null)" ] || [ "$(show "$BASE/${n##*/}/moving")" = "$d" ] || printf 'used\t%s\n' "${n##*/}"
    done
fi
