# list.sh FOLDER...: prints what the servers' folders kept/ hold, for hosts/facts/keptcopies.py. Changes nothing.
# Runs as the servers' user. It starts two processes at most, because every `redkeep status` runs it.
#include aof/layout.sh

texts() {
    for kept; do
        shift
        [ -r "$kept" ] && [ -x "$kept" ] || echo "unreadable $kept"
        if [ -e "$kept/current/failed" ] || [ -e "$kept/current/unrecorded" ]; then echo "failed $kept"; fi
        for copy in "$kept"/[0-9]*; do
            [ ! -d "$copy" ] || echo "copy $copy"
            [ ! -e "$copy/seen" ] || echo "seen $copy"
            [ ! -f "$copy/record" ] || set -- "$@" "$copy/record"
        done
    done
    [ $# = 0 ] || grep -asH -m 50 '' "$@"
}

sizes() {
    for kept; do
        shift
        for file in "$kept"/[0-9]*/dump.rdb "$kept"/[0-9]*/"$AOF_SINGLE" "$kept"/[0-9]*/"$AOF_FOLDER"/*; do
            [ ! -f "$file" ] || set -- "$@" "$file"
        done
    done
    [ $# = 0 ] || stat -Lc 'size %s %n' -- "$@"
}

texts "$@"
sizes "$@"
echo end
