# ---------------------------------------------------------------- keeping data before anything overwrites it
# For a sync, a repair, a takeover and a migration. This is POSIX sh, and runs in a data folder as the server's user.
#include lib/clock.sh
KEEP_SECONDS=$((7 * 86400))

# keep_copy FOLDER NAME...: makes the new FOLDER, with those of these files and folders that exist. After a failure, there
# is no FOLDER, and the reason is on standard error.
keep_copy() (
    folder=$1 part=$1.part
    shift
    trap 'rm -rf "$part"' EXIT
    rm -rf "$part"
    if ! mkdir -p "$part"; then exit 1; fi
    for name; do
        if [ ! -e "./$name" ]; then continue; fi
        # A server replaces a file or appends to it, so a hard link keeps the present bytes.
        if cp -RLl --parents "./$name" "$part" 2>/dev/null; then continue; fi
        rm -rf "${part:?}/$name" # cp would write through a link that it has made
        if ! cp -RL --parents --preserve=timestamps "./$name" "$part"; then exit 1; fi
    done
    set -- "$part"
    for path in "$part"/* "$part"/*/*; do
        if [ -e "$path" ]; then set -- "$@" "$path"; fi
    done
    if ! sync "$@" || ! mv -T "$part" "$folder"; then exit 1; fi
    part=$folder
    if ! sync "$(dirname "$folder")"; then exit 1; fi
    trap - EXIT
)

# write_record FOLDER REASON FROM UNTIL kept|none [LINES]: says that writes between these Unix times might be missing. An
# empty FROM means unknown. After a failure, there is no record. hosts/facts/keptcopies.py reads it.
write_record() (
    time=$(now)
    # On a full disk, printf can succeed and leave the file empty.
    if ! printf '%s\n' format=1 "reason=$2" "from=$3" "until=$4" "kept=$time" "expires=$((time + KEEP_SECONDS))" \
        "files=$5" ${6:+"$6"} >"$1/record" || ! sync "$1/record" "$1" || [ ! -s "$1/record" ]; then
        rm -f "$1/record"
        exit 1
    fi
)

# free_id FOLDER: prints the present time as a name that nothing in this folder has.
free_id() (
    first=$(utc %Y%m%d-%H%M%S) count=1
    id=$first
    while [ -e "$1/$id" ]; do
        count=$((count + 1))
        id=$first-$count
    done
    echo "$id"
)
