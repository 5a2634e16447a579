# ---------------------------------------------------------------- does the store still have the newest backup?
# state.sh reads these files in backup/:
#   proved   the time of the newest verified backup, from its snapshots
#   seen     the ID of that backup, and then a line NAME;BYTES for each of its files
#   looked   its time is that of the last look into the store
#   lost     its time is that of the look that missed a verified backup

# look: one request, unless the backup of the last look has changed, or a newer one is due. A store that does not answer
# only makes the last look older.
look() {
    local SCHEDULED='' TRIES=2
    if [ $(($(now) - $(proved_time))) -lt $((EVERY + 600)) ] && is_unchanged; then
        touch "$BASE/backup/looked"
    else
        list_own
    fi
}

# is_unchanged: whether the store has all files that the last look saw.
is_unchanged() {
    local id
    read -r id 2>/dev/null <"$BASE/backup/seen" || return
    list_objects "$id" >"$TEMP/present"
    ! tail -n +2 "$BASE/backup/seen" | grep -qvxFf "$TEMP/present"
}

# look_after_doubt: the store lacks a part of a chain. If it has also lost the newest backup, the next one is due now.
look_after_doubt() {
    "$SELF" look 2>/dev/null
    ! grep -qsx lost "$BASE"/backup/done-* || systemctl start --no-block "redkeep-${BASE##*/}-backup.service" 2>/dev/null || true
}

# A full disk leaves the file empty. Then its time counts.
proved_time() { grep -sxE '[0-9]+' "$BASE/backup/proved" || stat -c %Y "$BASE/backup/proved" 2>/dev/null || echo 0; }

# verified_backups: prints SECOND ID for each complete and verified backup in $TEMP/all, the newest first.
verified_backups() {
    comm -23 <(complete_ids "$TEMP/all" | sort) <(unverified_ids "$TEMP/all") >"$TEMP/verified"
    sed -n 's/.*"id": "\([0-9-]*\)".*"time": "\([0-9]\{4\}-[0-9-]\{5\}T[0-9:]\{8\}Z\)".*/\2 \1/p' "$TEMP/all" |
        grep -wFf "$TEMP/verified" | sort | sort -s -u -k 2,2 | sort -r | head -n 50 |
        while read -r time id; do echo "$(date -d "$time" +%s) $id"; done
}

# list_own: writes the output of list to $TEMP/everyone, and this owner's part to $TEMP/all. Records the newest verified
# backup. If the one of the previous look is gone and has no successor, the host takes its snapshots again.
list_own() {
    local now before second id file
    before=$(proved_time)
    list >"$TEMP/everyone"
    own_records "$TEMP/everyone" >"$TEMP/all"
    [ "$(proved_time)" = "$before" ] || return 0 # a command has just recorded a backup, which this list might lack
    now=$(now)
    verified_backups >"$TEMP/newest"
    read -r second _ <"$TEMP/newest"
    # A time in the future comes from a clock that was ahead.
    if [ "${second:-0}" -lt "$before" ] && [ "$before" -le "$now" ]; then
        # A backup counts as unverified again while a second server adds its snapshot to it.
        ! is_unchanged || { touch "$BASE/backup/looked" && return; }
        touch "$BASE/backup/lost"
        for file in "$BASE"/[0-9]*; do echo lost >"$BASE/backup/done-${file##*/}"; done
    fi
    rm -f "$BASE/backup/seen"
    [ -s "$TEMP/newest" ] || rm -f "$BASE/backup/proved"
    while read -r second id; do
        [ "$second" -le "$now" ] || continue
        echo "$second" >"$BASE/backup/proved" || touch -d "@$second" "$BASE/backup/proved"
        grep -F "\"id\": \"$id\"" "$TEMP/all" | ids_and_names | sed 's/.* \(.*\)/\1.rdb.gz;\n\1.json;\n\1.proof.json;/' >"$TEMP/names"
        { echo "$id" && list_objects "$id" | grep -Ff "$TEMP/names"; } >"$TEMP/seen" && cp "$TEMP/seen" "$BASE/backup/seen"
        break
    done <"$TEMP/newest"
    touch "$BASE/backup/looked"
}
