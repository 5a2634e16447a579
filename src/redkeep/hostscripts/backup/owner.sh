# ---------------------------------------------------------------- the owner of the backups
# INSTALLATION identifies the hosts of this deployment; owners.py explains it. Several owners can share a store, even
# with the same host names. So the names of stored files begin with the owner.

# stored_name PORT: prints the name under which this host stores the files of a server.
stored_name() { echo "${INSTALLATION:0:8}.$HOST-$1"; }
has_own_prefix() { [[ $1 = "${INSTALLATION:0:8}".* ]]; }

# announce [true | false [newest]]: copies the file backup/owner into the store, with the time. "true" says that the hosts
# are being destroyed. "newest" says that the caller has just read the store, and has found no later record there.
announce() {
    local record=$BASE/backup/owner
    [ -s "$BASE/backup/owner" ] || return 0
    TRIES=2
    if [ "${2-}" != newest ]; then # this host might have been off during a claim or a restore
        optional_record "$INSTALLATION.owner.json" | sed 's/, "seen": .*/}/' >"$TEMP/announced" || store_failed
        [ "$(last_event "$TEMP/announced")" -le "$(last_event "$record")" ] || record=$TEMP/announced
    fi
    sed "s/}\$/, \"seen\": $(now), \"destroyed\": ${1:-false}}/" "$record" >"$TEMP/owner"
    store_file "$TEMP/owner" "$INSTALLATION.owner.json" || store_failed
    [ "$(cat "$BASE/backup/store-used" 2>/dev/null)" = "${STORE-}" ] || echo "${STORE-}" >"$BASE/backup/store-used" || true
}

# last_event FILE: prints the time of the last claim or restore in an owner's record, or 0.
last_event() { { echo 0 && grep -aoE '"(claimed|restored)": [0-9]{1,12}' "$1"; } | sed 's/.* //' | sort -n | tail -n 1; }

# require_directory: fails if the store is a directory that this host has used, and is gone. Otherwise a store that is not
# mounted would look empty, and new backups would go to the host's own disk.
require_directory() {
    local folder=${RCLONE_CONFIG_BACKUP_REMOTE#store:}
    [ "${RCLONE_CONFIG_STORE_TYPE-}" = local ] && [ ! -d "$folder" ] || return 0
    # printf %q would write Chinese names in octal.
    [[ $folder != *[!A-Za-z0-9_./-]* ]] || folder="'$(printf %s "$folder" | sed "s/'/'\\\\''/g")'"
    [ "$(cat "$BASE/backup/store-used" 2>/dev/null)" != "${STORE:-none}" ] ||
        record_failure "the directory of the backups is gone. Mount it; or, if it is lost: mkdir -p $folder"
}

# owners: prints what each owner has announced.
owners() {
    TRIES=2
    download_json '' '/*.owner.json'
    find "$TEMP/list" -name '*.json' -exec cat {} +
}

