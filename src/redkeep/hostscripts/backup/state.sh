#!/bin/sh
# Prints what the backup script has recorded in FOLDER, as lines "NAME VALUE", for run/health/backuptimes.py.
# The arguments are the programs that the backup script needs.
#include backup/storeduntil.sh
[ -e "$FOLDER" ] || exit 0
cd "$FOLDER" || exit
for file in proved writes problem-writes problem-due; do
    [ -e "$file" ] || continue
    text=$(head -c 500 "$file") || exit
    # A full disk leaves the file empty.
    [ -n "$text" ] || case $file in
        proved) text=$(stat -c %Y proved) ;;
        problem-*) text="the cause could not be recorded, because the disk was full" ;;
    esac
    printf '%s %s\n' "$file" "$(printf %s "$text" | tr '\n' ' ')"
done
for file in due-ran store-changed looked lost settings ../unfinished.json; do
    [ ! -e "$file" ] || echo "${file#../} $(stat -c %Y "$file")"
done
#include backup/progress.sh
for chain in chain-*; do
    if [ ! -d "$chain" ] || [ ! -d "../${chain#chain-}" ]; then
        continue
    elif [ -e "$chain/id" ] && [ ! -e "$chain/uploaded" ]; then # the first releases list no pieces
        echo "$chain $(cut -d ' ' -f 1 writes) $(cut -d ' ' -f 2 "$chain/source")"
    else
        echo "$chain $(stored_until "$chain")"
    fi
    if [ -e "$chain/ahead" ]; then echo "ahead-${chain#chain-} $(head -c 100 "$chain/ahead")"; fi
done
[ ! -e settings ] || sed -n 's/^STORE=/store /p; s/^WRITES=/stores-writes /p' settings
# shellcheck source=/dev/null
[ ! -e settings ] || for program in "$(. ./settings && echo "$RCLONE")" "${FOLDER%/*}/bin/backup" "$@"; do
    case $program in /* | '') [ -x "$program" ] ;; *) command -v "$program" >/dev/null ;; esac || { echo "missing $program" && break; }
done
