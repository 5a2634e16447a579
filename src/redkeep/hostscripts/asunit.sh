#!/bin/sh
# Runs a command, with the arguments of this script, in a transient unit (hosts/asunit.py). These variables are lists of
# quoted words: the command, as IN_UNIT and as PLAIN; and the options of systemd-run, as OPTIONS and as OLDER_OPTIONS.
#
# systemd-run passes on input and output only since systemd 235, and only where D-Bus runs and SELinux allows it.
# Elsewhere, the command only gets the environment of a unit.
for chosen in "$OPTIONS" "$OLDER_OPTIONS"; do
    run="systemd-run --quiet --pipe --wait --collect --description='Trial (Redkeep)' $chosen"
    if eval "$run /usr/bin/env true" 2>/dev/null; then eval "exec $run $IN_UNIT \"\$@\""; fi
done
eval "set -- $PLAIN \"\$@\""
# shellcheck disable=SC2046 # no spaces and no wildcards
exec env -i PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    $(systemctl show-environment 2>/dev/null | grep '^[A-Za-z_]*=[^$ *?[]*$') "$@"
