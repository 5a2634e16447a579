# ---------------------------------------------------------------- deleting old backups and chains
# retention.sh says which are old. A list that is too short could lack a backup that is to stay, or its proof. So each
# failure to make a list ends the script.

# prune: deletes old backups and chains of this owner. Those of other owners are never deleted, and do not count.
prune() {
    local KILLS_BEFORE backups present expired id
    KILLS_BEFORE=$(oom_kills)
    list_own
    backups=$(prunable_backups) || list_failed
    present=$(printf '%s\n' "$backups" | confirmed_second "$(now)") || list_failed
    if [ -z "$present" ]; then return 0; fi
    expired=$(printf '%s\n' "$backups" | expired_backups "$present") || list_failed
    for id in $expired; do
        if ! delete_own "$id"; then return 0; fi
    done
    prune_chains "$present" "$(printf '%s\n' "$backups" | sed -n 's/ .* full$//p')"
}

# prunable_backups: like describe_backups, after list_own. Adds the interrupted backups, which have no receipt. A backup
# with a newer format is "unknown": it is never deleted, and is no reason to delete another one.
prunable_backups() {
    local described newer ids id second
    described=$(describe_backups "$TEMP/all") || return
    newer=$(cd "$TEMP/list" && newer_format . | cut -d / -f 2 | paste -sd ' ') || return
    ids=$(cut -d / -f 1 "$TEMP/backups" | sort -u) || return
    for id in $ids; do
        if is_id "$id" && [[ $described != *" $id "* ]] && second=$(id_time "$id" 2>/dev/null); then
            described+=$'\n'"$second $id unverified"
        fi
    done
    printf '%s\n' "$described" | awk -v newer=" $newer " 'NF { print $1, $2, (index(newer, " " $2 " ") ? "unknown" : $3) }' |
        sort -k 1,1nr -k 2,2r
}

# delete_own ID: deletes this owner's files of a backup. Other owners can have files in the same folder.
delete_own() {
    local name names own options=()
    names=$(sed -n "s/^$1\/\([A-Za-z0-9_.-]*-[0-9]*\)\.\(rdb\.gz\|json\|proof\.json\|summary\.gz\);.*/\1/p" "$TEMP/backups" | sort -u) ||
        list_failed
    own=$(matching -F "\"$1\"" "$TEMP/all" | values_of id name) || list_failed
    for name in $names; do
        if ! has_own_prefix "$name" && ! has_line "$1 $name" "$own"; then continue; fi
        if grep -qF "{\"unreadable\": \"$1/$name." "$TEMP/everyone"; then return 0; fi # might be encrypted with an earlier key
        options+=(--include "/$name.{rdb.gz,json,proof.json,summary.gz}")
    done
    if [ ${#options[@]} = 0 ]; then return 0; fi
    delete delete "$1" "${options[@]}" || return
    store rmdir "backup:$1" || true # fails if files of other owners remain
}

# prune_chains PRESENT TIMES: deletes this owner's old chains. TIMES are those of its full backups.
prune_chains() {
    local present=$1 times=$2 folders chain id end
    local -A begun=()
    folders=$(store lsf -R --dirs-only backup:chains) || return 0
    for chain in $folders; do
        id=${chain#*/} id=${id%/}
        if ! is_id "$id" || ! end=$(id_time "$id" 2>/dev/null); then continue; fi
        if has_own_prefix "$chain"; then
            times+=" $end"
        elif [[ $chain =~ ^[0-9a-f]{8}\. ]]; then # in older names, only the receipt tells the owner
            continue
        fi
        if ! grep -qsx "$id" "$BASE"/backup/chain-*/id; then begun[$chain]=$end; fi
    done
    for chain in "${!begun[@]}"; do
        if ! is_expired_chain "${begun[$chain]}" "$present" "$times"; then continue; fi # saves the requests below
        download_json "chains/$chain" '*.json'
        if ! end=$(end_of_chain "$chain") || ! is_expired_chain "$end" "$present" "$times"; then continue; fi
        if [ -n "$(newer_format "$TEMP/list")" ]; then continue; fi
        if has_own_prefix "$chain" || [ "$(values_of installation 2>/dev/null <"$TEMP/list/chain.json")" = "$INSTALLATION" ]; then
            if ! delete purge "chains/$chain"; then return 0; fi
        fi
    done
}

# end_of_chain NAME/ID: prints the last second of its pieces, or of its proof in $TEMP/list.
end_of_chain() {
    local pieces proved=0
    pieces=$(store lsf "backup:chains/$1" --include '*.aof.gz') || return
    if [ -e "$TEMP/list/proof.json" ]; then proved=$(values_of proved <"$TEMP/list/proof.json") || return; fi
    printf '%s\n' 0 "$proved" "$pieces" | sed -n 's/^\(.*-\)\{0,1\}\([0-9]\{1,11\}\)\(\.aof\.gz\)\{0,1\}$/\2/p' | sort -n | tail -n 1
}

# oom_kills: prints how many processes the kernel has killed for lack of memory. Linux before 4.13 does not count them.
oom_kills() { sed -n 's/^oom_kill //p' /proc/vmstat; }

# delete COMMAND FOLDER [OPTIONS]: runs rclone's purge or delete. Returns status 1 if the store denies access. Its
# lifecycle rules must then delete old backups. Or if a process was killed since prune began: any of its lists might
# then lack a backup that is to stay.
delete() {
    if [ "$(oom_kills)" != "$KILLS_BEFORE" ]; then return 1; fi
    if store "$1" "backup:$2" "${@:3}"; then return 0; fi
    if grep -q AccessDenied "$TEMP/store.log"; then
        echo "$2 could not be deleted: the store refuses it" >&2
        return 1
    fi
    echo "$2 could not be deleted: $(store_error)" >&2
}
