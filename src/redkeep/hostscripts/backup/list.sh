# ---------------------------------------------------------------- list

# newer_format PATH: prints the JSON files at or below PATH that have a newer format than this script writes. The same
# rule is RECEIPT in backups.py.
newer_format() { grep -rlsE '"version": *([3-9]|[1-9][0-9])' "$1"; }

# list: prints all receipts and proofs. A snapshot that is no longer whole in the store gets a revoked proof. A file
# that is no JSON object, or cannot be decrypted, is printed as {"unreadable": "ID/NAME.json"}.
list() {
    local file
    TRIES=2
    list_backups >"$TEMP/backups"
    download_listed '' "$TEMP/backups" >"$TEMP/undecrypted"
    sed -n 's/^[0-9-]*\/.*/{"unreadable": "&"}/p' "$TEMP/undecrypted"
    (cd "$TEMP/list" && grep -rLaE '^\{.*\}$' .) | while IFS= read -r file; do
        rm -- "$TEMP/list/$file"
        [[ ! $file =~ ^\./([0-9-]+/[A-Za-z0-9_.-]+)$ ]] || printf '{"unreadable": "%s"}\n' "${BASH_REMATCH[1]}"
    done
    sed -n 's/\(\.rdb\.gz;[0-9-]*\);.*/\1/p' "$TEMP/backups" >"$TEMP/sizes"
    find "$TEMP/list" -name '*.json' -exec sed -n 's/.*"id": "\([^"]*\)", "name": "\([^"]*\)".*"bytes": \([0-9]*\).*/\1\/\2.rdb.gz;\3/p' {} + |
        grep -vxFf "$TEMP/sizes" | cut -d ';' -f 1 >"$TEMP/cut"
    cut -d ';' -f 1 "$TEMP/sizes" | grep -vxFf "$TEMP/cut" >"$TEMP/snapshots"
    find "$TEMP/list" -name '*.proof.json' -printf '%P\n' | grep -vxFf <(sed 's/rdb\.gz$/proof.json/' "$TEMP/snapshots") |
        (cd "$TEMP/list" && xargs -r -d '\n' rm --)
    find "$TEMP/list" -name '*.json' -exec cat {} + || exit
    sed -n 's/^\([0-9-]*\)\/\([A-Za-z0-9_.-]*\)\.rdb\.gz$/{"id": "\1", "name": "\2", "proved": "", "keys": null}/p' "$TEMP/cut"
}

