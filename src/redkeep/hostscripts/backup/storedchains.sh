# ---------------------------------------------------------------- reading the chains in the store

# appended NAME/ID: prints all commands of a chain up to the first piece that is missing or damaged. A failed upload
# leaves an empty or cut piece, and the next piece then has the same start. The longest whole one is used.
appended() {
    local start=0 file end next_until found bytes
    rm -rf "$TEMP/chain" && mkdir "$TEMP/chain"
    store copy "backup:chains/$1" "$TEMP/chain" --include '*.aof.gz' --min-size 1B --transfers 16 ||
        grep -qE 'crypted|truncated block' "$TEMP/store.log" || store_failed
    while :; do
        found=
        # shellcheck disable=SC2012 # sed accepts only names made of digits
        while read -r end next_until; do
            file=$TEMP/chain/$start-$end-$next_until.aof.gz
            if [ "$end" -le "$start" ]; then continue; fi
            bytes=$(gzip -dc "$file" 2>/dev/null | wc -c)
            if [ $? -gt 128 ]; then fail "gzip was killed; the host might lack memory"; fi
            if [ "$bytes" = $((end - start)) ]; then
                found=$end
                break
            fi
        done < <(ls "$TEMP/chain" | sed -n "s/^$start-\([0-9]*\)-\([0-9]*\)\.aof\.gz$/\1 \2/p" | sort -rn)
        [ -n "$found" ] || return 0
        gzip -dc "$file" || exit
        start=$found
    done
}

# chains: prints the receipts and proofs of all chains, and the names of their bases and pieces.
chains() {
    TRIES=2
    list_objects chains "${WITH_TIME[@]}" >"$TEMP/chains" || list_failed
    download_listed chains "$TEMP/chains" >/dev/null
    find "$TEMP/list" -name '*.json' -exec cat {} + || exit
    sed -n 's/\(\.gz\);[1-9][0-9]*;[^;]*$/\1/p' "$TEMP/chains"
}
