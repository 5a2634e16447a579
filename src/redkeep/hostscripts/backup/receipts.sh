# ---------------------------------------------------------------- what the receipts and proofs say about the backups
# These functions read the output of list. They fail if a part of their result might be missing.

# For awk: value(KEY) is the word, number or null of that key in the present line of JSON, or "-". Any host can write
# receipts, so other values do not count.
# shellcheck disable=SC2016 # awk expands it
JSON_VALUE='function value(key,    text) {
    if (!match($0, "\"" key "\": *(\"[A-Za-z0-9_.:,+-]+\"|[0-9]+|null)")) return "-"
    text = substr($0, RSTART + length(key) + 3, RLENGTH - length(key) - 3)
    gsub(/[ "]/, "", text)
    return text
}'

# values_of KEY...: prints these values for each line of standard input.
values_of() {
    awk -v keys="$*" "$JSON_VALUE"'
        BEGIN { count = split(keys, key, " ") }
        { for (i = 1; i <= count; i++) printf "%s%s", value(key[i]), (i < count ? " " : "\n") }'
}

# own_records FILE: prints this owner's receipts and proofs.
own_records() {
    awk -v owner="$INSTALLATION" "$JSON_VALUE"'
        { snapshot = value("id") "/" value("name") }
        NR == FNR { if (value("installation") == owner "") own[snapshot] = 1; next }
        snapshot in own' "$1" "$1"
}

# complete_ids FILE: IDs of backups that cover every slot exactly once. An isolated former primary can add a duplicate.
# Snapshots of lost hosts and of their replacements (another "installation") do not add up. The same rule is
# complete_backups in backup/backups.py; tests/unit/backup/test_backup_functions.py runs both.
complete_ids() {
    awk "$JSON_VALUE"'{
        slots = value("slots")
        for (i = split(slots == "all" ? "0-16383" : slots, ranges, ","); i > 0; i--) {
            if (ranges[i] !~ /^[0-9]+(-[0-9]+)?$/) continue
            last = split(ranges[i], ends, "-")
            print value("id"), value("installation"), ends[1], ends[last]
        }
    }' "$1" | sort -k 1,2 -k 3,3n | awk '
        $1 " " $2 != group { group = $1 " " $2; reached[group] = 0 }
        { reached[group] = reached[group] == $3 ? $4 + 1 : -1 }
        END { for (group in reached) if (reached[group] == 16384) print substr(group, 1, index(group, " ") - 1) }'
}

# describe_backups FILE: prints SECOND ID STATE for each backup in one owner's records, the newest data first. SECOND is
# when its first snapshot began. The ID does not tell that: for a scheduled backup, it is the start of the period.
# complete_backups has the same order; tests/unit/backup/test_retention.py runs both. The states are:
#   full         complete and verified, and it has keys
#   empty        the same without keys
#   safety       complete and verified, and taken by a restore
#   unverified   incomplete, damaged, or not verified
#   unknown      its time cannot be read
describe_backups() {
    local complete rows seconds
    complete=$(complete_ids "$1" | paste -sd ' ') || return
    rows=$(awk -v complete=" $complete " "$JSON_VALUE"'
        { id = value("id"); snapshot = id "/" value("name") }
        value("installation") != "-" {
            backup[snapshot] = id
            if (!(id in time) || value("time") < time[id]) time[id] = value("time")
            if (value("kind") == "restore") safety[id] = 1
        }
        value("keys") ~ /^[0-9]+$/ { proved[snapshot] = 1; keys[id] += value("keys") }
        END {
            for (snapshot in backup) if (!(snapshot in proved)) unproved[backup[snapshot]] = 1
            for (id in time) {
                if (time[id] !~ /^2[0-9][0-9][0-9]-[01][0-9]-[0-3][0-9]T[0-2][0-9]:[0-5][0-9]:[0-5][0-9]Z$/) print "@0", id, "unknown"
                else if ((id in unproved) || !index(complete, " " id " ")) print time[id], id, "unverified"
                else print time[id], id, ((id in safety) ? "safety" : keys[id] > 0 ? "full" : "empty")
            }
        }' "$1") || return
    if [ -z "$rows" ]; then return 0; fi
    seconds=$(printf '%s\n' "$rows" | cut -d ' ' -f 1 | date -u -f - +%s) || return
    printf '%s\n' "$seconds" "$rows" | awk 'NF == 1 { second[NR] = $1; next } { print second[++row], $2, $3 }' |
        sort -k 1,1nr -k 2,2r
}
