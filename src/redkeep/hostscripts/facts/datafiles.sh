#!/bin/sh
# Lists the data files in the present folder, for hosts/facts/datafiles.py. The arguments are PID and further names of files.
# processes.sh runs this script as the server's user, who could have made a file a link.
#include lib/clock.sh
#include aof/layout.sh

pid=$1 count=0
shift
if [ ! -r . ]; then exit 1; fi
if [ ! -w . ]; then echo "$pid read-only"; fi
while IFS= read -r file; do set -- "$@" "$file"; done <<FILES
$(any_aof_names)
FILES
for file in "$@" *.aof *.rdb; do
    case $file in temp-* | */temp-* | *[[:cntrl:]]*) continue ;; esac
    if [ ! -f "$file" ]; then continue; fi
    # A folder can have the backups of years.
    count=$((count + 1))
    if [ "$count" -gt 50 ]; then break; fi
    # For a file in a folder, the third number is when that folder was made.
    # shellcheck disable=SC2046 # stat prints numbers
    set -- $(stat -L -c '%s %.3Y %.3W' "./$file" "./${file%/*}")
    printf '%s file %s %s %s %s %s\n' "$pid" "$1" "$2" "$6" "$(od -An -v -tx1 -N 512 "./$file" | tr -d ' \n')" "$file"
done
echo "$pid listed $(now)"
