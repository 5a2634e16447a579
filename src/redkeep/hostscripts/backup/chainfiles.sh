# ---------------------------------------------------------------- the folder of a chain, and its links to the server's files

# make_chain_folder NODE_FOLDER: hard links need the server's file system, so with data_dir, backup/chain-PORT is a link
# to a folder on the data disk. A move of the data starts a new folder; the restart has ended the chain anyway.
make_chain_folder() {
    local link=$BASE/backup/chain-$PORT folder disk
    if ! is_on_data_disk "$1"; then
        [ ! -L "$link" ] || rm "$link"
        [ -d "$link" ] || mkdir -p "$link"
        return
    fi
    ! disk_is_missing "$1" || fail "the data disk of $HOST:$PORT is not mounted at $disk"
    folder=$(folder_on_disk "$1")/chain-$PORT
    [ ! "$link" -ef "$folder" ] || return 0
    rm -rf "$link" "$BASE/backup/ended-$PORT"
    mkdir -p "$folder" && ln -s "$folder" "$link"
}

# ended_folder PORT: prints the folder of the chain that ended last. It is beside the real folder of the current chain.
ended_folder() { readlink -m "$BASE/backup/chain-$1/../ended-$1"; }

# note_slots FOLDER SLOTS: the time of the file "slots" is the time since which the shard has these slots.
note_slots() {
    if [ -n "$2" ] && { [ ! -e "$1/slots" ] || [ "$2" != "$(<"$1/slots")" ]; }; then echo "$2" >"$1/slots"; fi
}

# chain_name FOLDER PORT: prints the NAME of the chain in FOLDER. Chains from before an upgrade have no such file.
chain_name() { if [ -e "$1/name" ]; then printf '%s\n' "$(<"$1/name")"; else echo "$HOST-$2"; fi; }

# link_files DATA FOLDER MANIFEST: creates hard links in FOLDER to the server's files.
link_files() {
    local data=$1 folder=$2 manifest=$3 file
    for file in $(manifest_files bi <<<"$manifest"); do
        [ "$data/$file" -ef "$folder/$file" ] || ln -f "$data/$file" "$folder/$file" || {
            # A rewrite deletes old files only after it has replaced the manifest.
            [ "$(<"$data/appendonly.aof.manifest")" != "$manifest" ] ||
                record_failure "a part of the append-only file of $HOST:$PORT cannot be read"
            exit 1
        }
        [ -f "$folder/$file" ] && [ ! -L "$folder/$file" ] || fail "not a regular file: $data/$file"
    done
    [ "$(<"$data/appendonly.aof.manifest")" = "$manifest" ] || fail "the server has just started an AOF rewrite; the upload is tried again in a minute"
}

# base_time FILE: prints the time at which the server began to write this base. That is the RDB field "ctime"
# (hexadecimal 6374696d65), a 32-bit little-endian number.
base_time() {
    [[ $(head -c 200 "$1" | od -An -v -tx1 | tr -d ' \n') =~ 056374696d65c2(..)(..)(..)(..) ]] &&
        echo $((16#${BASH_REMATCH[4]}${BASH_REMATCH[3]}${BASH_REMATCH[2]}${BASH_REMATCH[1]}))
}

# command_files FOLDER: prints the names of the files with commands, in their order. Most chains have one.
# shellcheck disable=SC2010 # only ls sorts by number; manifest_files has checked the names
command_files() {
    local files=("$1"/*.aof)
    if [ ${#files[@]} -gt 1 ]; then
        ls -v "$1" | grep '\.aof$'
    elif [ -e "${files[0]}" ]; then
        echo "${files[0]##*/}"
    fi
}

# The sequence number of the first incremental AOF name on standard input.
aof_number() { sed -n '1s/.*\.\([0-9]*\)\.incr\.aof$/\1/p'; }

# command_bytes FOLDER: prints the size of the chain's commands.
command_bytes() {
    local file size total=0
    for file in "$1"/*.aof; do
        if [ ! -e "$file" ]; then continue; fi
        size=$(stat -c %s "$file") || return
        total=$((total + size))
    done
    echo $total
}

# commands_between FOLDER START END: prints these bytes of the chain's commands. Only its last file grows.
commands_between() {
    local file position=$2 begin=0 end files
    files=$(command_files "$1") || return
    for file in $files; do
        end=$3
        if [[ $files != *"$file" ]]; then end=$((begin + $(stat -c %s "$1/$file"))); fi
        [ "$end" -le "$3" ] || end=$3
        if [ "$position" -lt "$end" ]; then
            dd if="$1/$file" iflag=skip_bytes,count_bytes bs=1M skip=$((position - begin)) count=$((end - position)) status=none || return
            position=$end
        fi
        begin=$end
    done
}
