# prune: deletes old backups of this owner. Those of other owners are never deleted, and do not count.
# It keeps the newest verified backup of each of the last KEEP_HOURLY hours, KEEP_DAILY
# days and KEEP_WEEKLY weeks that have a backup. Manual backups, and those taken before a restore, are kept for a week.
# An unverified backup is deleted after a day, if a newer one is verified and its interval (EVERY seconds) has ended.
# Until then, the hosts can still take or verify it again.
# A backup with a newer format is never deleted, and is no reason to delete another one.
prune() {
    local id time age keep last unit format count now proved newer
    now=$(now)
    KILLS_BEFORE=$(oom_kills)
    list_own
    newer=$(cd "$TEMP/list" && newer_format . | cut -d / -f 2 | sort -u)
    # The complete and verified backups, newest first.
    # Ignore IDs in the future: they come from a host whose clock was ahead.
    id=$(date -u -d "@$now" +%Y%m%d-%H%M%S)
    proved=$(comm -23 <(complete_ids "$TEMP/all" | sort) <(sort <(unverified_ids "$TEMP/all") - <<<"$newer") | sort -r - <(echo "$id") | sed "0,/^$id\$/d")
    [ -n "$proved" ] || return 0
    proved=$(comm -12 <(sort <<<"$proved") <(grep '"keys": [1-9]' "$TEMP/all" | ids_and_names | cut -d ' ' -f 1 | sort -u) | sort -r)
    [ -n "$proved" ] || return 0 # a backup without keys is no reason to delete older backups
    keep=$(
        for unit in "hour %Y%m%d%H $KEEP_HOURLY" "day %Y%m%d $KEEP_DAILY" "week %G%V $KEEP_WEEKLY"; do
            read -r _ format count <<<"$unit"
            last=
            for id in $proved; do
                time=$(id_time "$id" "$format")
                [ "$time" != "$last" ] || continue
                last=$time
                [ $((count--)) -gt 0 ] || break
                echo "$id"
            done
        done
    ) || return 0
    # A scheduled backup has the ID of its period's start, so an earlier manual one can have a higher ID.
    keep+=$'\n'$(head -n 1 "$BASE/backup/seen" 2>/dev/null)
    cut -d ';' -f 1 "$TEMP/backups" >"$TEMP/files"
    # shellcheck disable=SC2013 # only IDs are used, and they are words
    for id in $(cut -d / -f 1 "$TEMP/files" | sort -u); do # includes interrupted backups without a receipt
        [[ $id =~ ^[0-9]{8}-[0-9]{6}$ ]] || continue
        time=$(id_time "$id")
        age=$((now - time))
        [[ $'\n'$keep$'\n'$newer$'\n' != *$'\n'$id$'\n'* ]] || continue
        [[ $'\n'$proved$'\n' = *$'\n'$id$'\n'* ]] || [ "$age" -gt $((EVERY > DAY ? EVERY : DAY)) ] || continue
        [ $((time % EVERY)) = 0 ] || [ "$age" -gt $((7 * DAY)) ] || continue # keep an unscheduled backup for a week
        [[ $id < ${proved%%$'\n'*} ]] || continue
        delete_own "$id" || return 0
    done
    prune_chains
}

# delete_own ID: deletes this owner's files of a backup. Other owners can have files in the same folder.
delete_own() {
    local name options=()
    while IFS= read -r name; do
        [[ $name =~ ^[A-Za-z0-9_.-]+$ ]] || continue
        has_own_prefix "$name" || grep -qF "\"id\": \"$1\", \"name\": \"$name\"" "$TEMP/all" || continue
        ! grep -qF "{\"unreadable\": \"$1/$name." "$TEMP/everyone" || return 0 # might be encrypted with an earlier key
        options+=(--include "/$name.{rdb.gz,json,proof.json,summary.gz}")
    done < <(sed -n "s/^$1\/\(.*-[0-9]*\)\.\(rdb\.gz\|json\|proof\.json\|summary\.gz\)\$/\1/p" "$TEMP/files" | sort -u)
    [ ${#options[@]} != 0 ] || return 0
    delete delete "$1" "${options[@]}" || return
    store rmdir "backup:$1" || true # fails if files of other owners remain
}

# oom_kills: prints how many processes the kernel has killed for lack of memory. Linux before 4.13 does not count them.
oom_kills() { sed -n 's/^oom_kill //p' /proc/vmstat; }

# delete COMMAND FOLDER [OPTIONS]: runs rclone's purge or delete. Returns status 1 if the store denies access. Its
# lifecycle rules must then delete old backups. Or if a process was killed since prune began: any of its lists might
# then lack a backup that is to stay.
delete() {
    if [ "$(oom_kills)" != "$KILLS_BEFORE" ]; then return 1; fi
    store "$1" "backup:$2" "${@:3}" && return
    ! grep -q AccessDenied "$TEMP/store.log" || { echo "$2 could not be deleted: the store refuses it" >&2 && return 1; }
    echo "$2 could not be deleted: $(store_error)" >&2
}

# complete_ids FILE: IDs of backups that cover every slot exactly once. An isolated former primary can add a duplicate.
# Snapshots of lost hosts and of their replacements (another "installation") do not add up. The same rule is
# complete_backups in backup/backups.py; tests/unit/hostscripts/test_backup_functions.py runs both.
complete_ids() {
    local -A next=()
    local group slots range first last
    while read -r group first last; do
        [ "${next[$group]-0}" = "$first" ] && next[$group]=$((last + 1)) || next[$group]=none
    done < <(
        sed -n 's/.*"id": "\([^"]*\)".*"slots": "\([^"]*\)".*"installation": "\([^"]*\)".*/\1\/\3 \2/p' "$1" |
            while read -r group slots; do
                for range in ${slots//,/ }; do
                    [ "$range" != all ] || range=0-16383
                    # validate it: any host can write receipts
                    is_number "${range%-*}" && is_number "${range#*-}" && echo "$group ${range%-*} ${range#*-}"
                done
            done | sort -k 1,1 -k 2,2n
    )
    for group in "${!next[@]}"; do [ "${next[$group]}" != 16384 ] || echo "${group%%/*}"; done | sort -u
}

# unverified_ids FILE: IDs of backups that have a snapshot without a proof.
unverified_ids() {
    comm -23 <(grep sha256 "$1" | ids_and_names) <(grep '"keys": [0-9]' "$1" | ids_and_names) | cut -d ' ' -f 1 | sort -u
}
ids_and_names() { sed 's/.*"id": "\([^"]*\)", "name": "\([^"]*\)".*/\1 \2/' | sort -u; }

