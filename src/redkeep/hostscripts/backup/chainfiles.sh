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

# read_manifest DATA: prints the manifest in a server's data folder.
read_manifest() { run_as_service timeout 10 head -c 1M "$1/$AOF_MANIFEST"; }

# link_as_service FILE LINK: makes a hard link in a folder of root. The servers' user makes it in a folder of its own, so
# FILE cannot lead to what that user may not reach. Root then takes it out of there, and only afterwards examines it.
# Status 2: it is no regular file of that user.
link_as_service() {
    local staging=${2%/*}/linking taken=${2%/*}/linked owner='' status=1
    if [ -n "$(as_service)" ]; then owner=$(id -u "$SERVICE_USER"); fi
    rm -rf "$staging" "$taken"
    if mkdir "$staging" && give_to_service "$staging" && (cd "$staging" && run_as_service ln -PT "$1" file) &&
        mv -T "$staging/file" "$taken"; then
        if [ -L "$taken" ] || [ ! -f "$taken" ] || { [ -n "$owner" ] && [ "$(stat -c %u "$taken")" != "$owner" ]; }; then
            status=2
        elif mv -fT "$taken" "$2"; then
            status=0
        fi
    fi
    rm -rf "$staging" "$taken"
    return $status
}

# link_files DATA FOLDER MANIFEST: creates hard links in FOLDER to the server's files.
link_files() {
    local data=$1 folder=$2 manifest=$3 file status
    for file in $(manifest_files bi <<<"$manifest"); do
        if [ "$data/$AOF_FOLDER/$file" -ef "$folder/$file" ] && [ ! -L "$folder/$file" ]; then continue; fi
        link_as_service "$data/$AOF_FOLDER/$file" "$folder/$file"
        status=$?
        if [ $status = 2 ]; then fail "not a regular file: $data/$AOF_FOLDER/$file"; fi
        if [ $status = 0 ]; then continue; fi
        # A rewrite deletes old files only after it has replaced the manifest.
        if [ "$(read_manifest "$data")" != "$manifest" ]; then exit 1; fi
        record_failure "a part of the append-only file of $HOST:$PORT cannot be read"
    done
    if [ "$(read_manifest "$data")" != "$manifest" ]; then
        fail "the server has just started an AOF rewrite; the upload is tried again in a minute"
    fi
}

# base_time FILE: prints the time at which the server began to write this base. That is the RDB field "ctime"
# (hexadecimal 6374696d65), a 32-bit little-endian number. The file - is standard input.
base_time() {
    [[ $(head -c 200 "$1" | od -An -v -tx1 | tr -d ' \n') =~ 056374696d65c2(..)(..)(..)(..) ]] &&
        echo $((16#${BASH_REMATCH[4]}${BASH_REMATCH[3]}${BASH_REMATCH[2]}${BASH_REMATCH[1]}))
}

# live_base_time DATA NAME: the same for a base in a server's data folder.
live_base_time() { run_as_service timeout 10 head -c 200 "$1/$AOF_FOLDER/$2" | base_time -; }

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
