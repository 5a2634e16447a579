#!/bin/sh
# Keeps data files of an old server before a takeover or a migration lets it save over them. They might have keys that it
# has not loaded. The arguments are PID FOLDER FILE...: the server, a new folder in its data folder, and names in its
# data folder. Prints FOLDER if it has files. A second run changes nothing.
# shellcheck disable=SC2086 # BECOME has several words
set -eu
pid=$1
shift
cd "/proc/$pid/cwd"
# As the server's user, who could have made a file a link.
BECOME=
if [ "$(id -u)" = 0 ]; then
    BECOME=setpriv$(awk '/^Uid:/ { printf " --reuid=%s", $2 } /^Gid:/ { printf " --regid=%s", $2 }
        /^Groups:/ { groups = $2; for (i = 3; i <= NF; i++) groups = groups "," $i
                     print (NF > 1 ? " --groups=" groups : " --clear-groups") }' "/proc/$pid/status")
fi
$BECOME sh -eus -- "$@" <<'AS_SERVER'
#include keep/copy.sh
kept=$1
shift
umask 077
for file; do
    # A server that cannot write to its folder overwrites nothing.
    if [ -e "./$file" ] && [ ! -d "$kept" ] && [ -w . ]; then keep_copy "$kept" "$@"; fi
done
if [ -d "$kept" ]; then echo "$kept"; fi
AS_SERVER
