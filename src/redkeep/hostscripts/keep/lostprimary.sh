# ---------------------------------------------------------------- the notice for a primary whose host does not answer
# That host records what it had when it returns, but it may never return. So its successor records the period at once.
# The file "awaits" in the record's folder has the old primary's address.

# A server shows with this mark that it has started with the files of its last run.
HAS_OLD_FILES='-- redkeep: started with its old files'

# record_lost_primary ADDRESS FROM: FROM is a Unix time up to which this server had all writes; 0 if unknown.
# ADDRESS is empty if no server can return. A command and this host can both report one promotion; the later one counts.
record_lost_primary() {
    local file
    if ! lock_kept; then return; fi
    load_state
    for file in kept/[0-9]*/awaits; do
        if changed_within 60 "$file" && grep -qxF -- "$1" "$file"; then rm -rf "${file%/*}"; fi
    done
    # The old primary can have confirmed writes until a moment after the election.
    if record lost-primary $(($2 > 2 ? $2 - 2 : 0)) $(($(now) + 3)) && [ -n "$1" ]; then echo "$1" >"$RECORDED/awaits"; fi
}

# end_lost_primary: deletes each such record whose old primary is back with its files.
end_lost_primary() {
    local file address info
    for file in kept/[0-9]*/awaits; do
        if [ ! -s "$file" ] || ! read -r address <"$file" || ! is_peer "$address"; then continue; fi
        info=$(QUERY_SECONDS=1 query "$address" INFO server)
        if ! read_number uptime_in_seconds "$info"; then continue; fi
        if changed_within "$VALUE" "$file" || has_script "$address" "$HAS_OLD_FILES"; then rm -rf "${file%/*}"; fi
    done
}
