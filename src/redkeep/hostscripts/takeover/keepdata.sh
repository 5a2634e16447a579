#!/bin/sh
# Keeps data files of an old server before it saves over them. They might have keys that it has not loaded.
# The arguments are PID FOLDER FILE...: the server, a new folder in its data folder, and names in its data folder.
# Prints FOLDER if it has files. A second run changes nothing.
# shellcheck disable=SC2016,SC2046 # the inner shell expands its arguments; awk prints options
set -eu
pid=$1
shift
cd "/proc/$pid/cwd"
# As the server's user, who could have made a file a link.
setpriv $(awk '/^Uid:/ { print "--reuid=" $2 } /^Gid:/ { print "--regid=" $2 }
    /^Groups:/ { groups = $2; for (i = 3; i <= NF; i++) groups = groups "," $i
                 print (NF > 1 ? "--groups=" groups : "--clear-groups") }' "/proc/$pid/status") sh -euc '
    kept=$1
    shift
    # A server that cannot write to its folder overwrites nothing.
    if [ ! -d "$kept" ] && [ -w . ]; then
        umask 077
        rm -rf "$kept.part"
        for file; do
            if [ ! -e "./$file" ]; then continue; fi
            mkdir -p "$kept.part"
            # A server replaces a file or appends to it, so a hard link keeps the present bytes.
            if cp -RLl "./$file" "$kept.part/" 2>/dev/null; then continue; fi
            rm -rf "$kept.part/$file"
            if ! cp -RL --preserve=timestamps "./$file" "$kept.part/"; then
                rm -rf "$kept.part"
                exit 1
            fi
        done
        if [ -d "$kept.part" ]; then
            find "$kept.part" -exec sync {} +
            mv "$kept.part" "$kept"
            sync .
        fi
    fi
    if [ -d "$kept" ]; then echo "$kept"; fi
' sh "$@"
