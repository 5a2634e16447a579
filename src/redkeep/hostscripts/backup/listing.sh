# ---------------------------------------------------------------- what the store has, in few requests
# S3 lists 1,000 objects in one request, unless rclone gets a filter or a depth: then it asks for each folder.

# list_objects FOLDER [OPTIONS]: prints NAME;BYTES for each object in or below the folder. Status 3 of rclone: no such folder.
# rclone does not report that it could not write its output, so the shell writes it.
list_objects() {
    local listing
    listing=$(store lsf -R --files-only --format ps "${@:2}" "backup:$1") || { [ $? = 3 ] && may_be_missing "$1"; } || store_failed
    if [ -n "$listing" ]; then printf '%s\n' "$listing" || list_failed; fi
}

# Adds the time of the upload. Without --use-server-modtime, it costs one request for each object.
WITH_TIME=(--format pst --time-format max --use-server-modtime)

# list_backups: prints ID/FILE;BYTES;TIME for the files of all backups.
list_backups() {
    local status
    if [ "${RCLONE_CONFIG_STORE_TYPE-}" = s3 ]; then
        store lsf -R --files-only "${WITH_TIME[@]}" backup: | until_chains | cat >"$TEMP/objects"
        status=("${PIPESTATUS[@]}")
        if [[ ${status[1]} != [01] || ${status[2]} != 0 ]]; then list_failed; fi
        [[ ${status[1]} = 0 || ${status[0]} = [03] ]] || store_failed
    else
        list_objects '' "${WITH_TIME[@]}" --max-depth 2 >"$TEMP/objects" || list_failed
    fi
    matching -E '^[^/]+/[^/]+$' "$TEMP/objects" || list_failed
}

# until_chains: copies a listing without chains/, which has an object for each minute. S3 sorts by name, so the backups
# come first: the status is 0 if it has stopped early. It reads all of a listing that is not sorted.
until_chains() {
    local line name previous='' sorted=true count=0
    while IFS= read -r line; do
        name=${line%%;*}.bin
        [[ ! $name < $previous ]] || sorted=false
        previous=$name
        [[ $line = chains/* ]] || { printf '%s\n' "$line" && continue; }
        ! $sorted || [ $((++count)) -lt 500 ] || return 0
    done
    return 1
}

# copy_json FOLDER OPTIONS: downloads files into $TEMP/list. Prints the names of those that cannot be decrypted (wrong
# key, or damage). Its callers leave out empty files, which a full store leaves.
copy_json() {
    store copy "backup:$1" "$TEMP/list" "${@:2}" --transfers 16 --checkers 16 --no-update-dir-modtime --use-server-modtime ||
        [ $? = 3 ] || { [ -s "$TEMP/store.log" ] && ! grep -qv crypted "$TEMP/store.log"; } || store_failed
    sed -n 's/.*ERROR : \([^ :"]*\.json\): .*/\1/p' "$TEMP/store.log" | sort -u || list_failed
}

# download_json FOLDER PATTERN: makes $TEMP/list have the matching JSON files of one folder.
download_json() {
    rm -rf "$TEMP/list" && mkdir "$TEMP/list"
    copy_json "$1" --include "$2" --min-size 1B >/dev/null
}

# download_listed FOLDER LISTING: makes $TEMP/list have the JSON files of a listing with times, and prints the names of
# those that cannot be decrypted. The store says which files exist. What a file contains is remembered, for as long as
# its size and time stay: backup/listed* has a line NAME;BYTES;TIME CONTENT for each, with a tab, and - for no content.
download_listed() {
    local memory=$BASE/backup/listed${1:+-$1} header="1 ${STORE-}" entry name content
    local -A known=() unreadable=()
    rm -rf "$TEMP/list" && mkdir "$TEMP/list"
    matching -E '^([A-Za-z0-9_-][A-Za-z0-9_.-]*/)+[A-Za-z0-9_.-]+\.json;[0-9-]+;[0-9 :.-]+$' "$2" |
        matching -vF ';0;' >"$TEMP/entries" || list_failed
    sed 's/\/[^/]*$//' "$TEMP/entries" | uniq | (cd "$TEMP/list" && xargs -r mkdir -p --) || list_failed
    # Damage can leave size and time as they are. So a small store is read whole, and of a large one the last files.
    if [ "$(wc -l <"$TEMP/entries")" -gt 48 ] && [ "$(head -n 1 "$memory" 2>/dev/null)" = "$header" ]; then
        while IFS=$'\t' read -r entry content; do [ -z "$entry" ] || known[$entry]=$content; done <"$memory"
        while IFS= read -r entry; do known[$entry]=; done < <(sort "$TEMP/entries" | tail -n 6)
    fi
    while IFS= read -r entry; do
        if [[ ${known[$entry]-} != @(-|\{*\}) ]]; then echo "${entry%%;*}" || list_failed; fi
    done <"$TEMP/entries" >"$TEMP/wanted" || list_failed
    if [ -s "$TEMP/wanted" ]; then
        copy_json "$1" --files-from-raw "$TEMP/wanted" --no-traverse >"$TEMP/unreadable" || list_failed
        while IFS= read -r name; do unreadable[$name]=-; done <"$TEMP/unreadable"
    fi
    while IFS= read -r entry; do
        name=${entry%%;*} content=${known[$entry]:-${unreadable[${entry%%;*}]-}}
        if [ -f "$TEMP/list/$name" ]; then
            IFS= read -r -d '' -n 100000 content <"$TEMP/list/$name"
            [[ $content = \{*\}$'\n' && $content != *$'\n'?* ]] && content=${content%$'\n'} || continue
        elif [ "$content" = - ]; then
            echo "$name" || list_failed
        elif [[ $content = \{*\} ]]; then
            printf '%s\n' "$content" >"$TEMP/list/$name" || list_failed
        else
            continue # deleted since the listing
        fi
        printf '%s\t%s\n' "$entry" "$content" >&3 || list_failed
    done <"$TEMP/entries" 3>"$TEMP/memory" || list_failed
    [ -s "$TEMP/wanted" ] || return 0
    # On a full disk, the next listing only takes longer.
    { { echo "$header" && cat "$TEMP/memory"; } >"$memory.$$" && mv -f "$memory.$$" "$memory"; } 2>/dev/null || rm -f "$memory.$$"
}
