# ---------------------------------------------------------------- list

# newer_format PATH: prints the JSON files at or below PATH that have a newer format than this script writes. The same
# rule is RECEIPT in backups.py.
newer_format() { matching -rlsE '"version": *([3-9]|[1-9][0-9])' "$1"; }

# list: prints all receipts and proofs. A snapshot that is no longer whole in the store gets a revoked proof. A file
# that is no JSON object, or cannot be decrypted, is printed as {"unreadable": "ID/NAME.json"}.
list() {
    local file malformed
    TRIES=2
    list_backups >"$TEMP/backups" || list_failed
    download_listed '' "$TEMP/backups" >"$TEMP/undecrypted" || list_failed
    sed -n 's/^[0-9-]*\/.*/{"unreadable": "&"}/p' "$TEMP/undecrypted" || list_failed
    malformed=$(cd "$TEMP/list" && matching -rLaE '^\{.*\}$' .) || list_failed
    for file in $malformed; do # download_listed accepts only names that are words
        rm -- "$TEMP/list/$file"
        if [[ $file =~ ^\./([0-9-]+/[A-Za-z0-9_.-]+)$ ]]; then printf '{"unreadable": "%s"}\n' "${BASH_REMATCH[1]}" || list_failed; fi
    done
    sed -n 's/\(\.rdb\.gz;[0-9-]*\);.*/\1/p' "$TEMP/backups" >"$TEMP/sizes" || list_failed
    find "$TEMP/list" -name '*.json' -exec cat {} + | values_of id name bytes | sed -n 's/^\(.*\) \(.*\) \([0-9]*\)$/\1\/\2.rdb.gz;\3/p' |
        matching -vxFf "$TEMP/sizes" | cut -d ';' -f 1 >"$TEMP/cut" || list_failed
    # The proofs of the whole snapshots.
    cut -d ';' -f 1 "$TEMP/sizes" | matching -vxFf "$TEMP/cut" | sed 's/rdb\.gz$/proof.json/' >"$TEMP/valid" || list_failed
    find "$TEMP/list" -name '*.proof.json' -printf '%P\n' | matching -vxFf "$TEMP/valid" |
        (cd "$TEMP/list" && xargs -r -d '\n' rm --) || list_failed
    find "$TEMP/list" -name '*.json' -exec cat {} + || list_failed
    sed -n 's/^\([0-9-]*\)\/\([A-Za-z0-9_.-]*\)\.rdb\.gz$/{"id": "\1", "name": "\2", "proved": "", "keys": null}/p' "$TEMP/cut" ||
        list_failed
}

# catalog: runs list, chains and owners at the same time, and prints each output after a line such as "== list".
# shellcheck disable=SC2030,SC2031 # each part gets its own TEMP
catalog() {
    local part status failed=0
    local -A processes=()
    for part in list chains owners; do
        mkdir "$TEMP/$part" || list_failed
        (TEMP=$TEMP/$part && "$part") >"$TEMP/$part.out" 2>"$TEMP/$part.log" &
        processes[$part]=$!
    done
    for part in list chains owners; do
        wait "${processes[$part]}"
        status=$?
        if [ $failed != 0 ]; then continue; fi
        failed=$status
        cat "$TEMP/$part.log" >&2
        if [ $status = 0 ]; then { printf '\n== %s\n' "$part" && cat "$TEMP/$part.out"; } || list_failed; fi
    done
    return $failed
}
