# ---------------------------------------------------------------- the seconds of FLUSHALL and FLUSHDB
# model/backup/flushes.py reads the lines SECOND COMMAND, and SECOND OWN.
# A server writes #TS:SECOND before the first command of each second.

MAX_FLUSHES=100
# Redkeep sends its own flush in this spelling (keys/flushing.py), and servers append a command as they got it.
OWN_FLUSH=fLuShAlL

# find_flushes SECOND: reads commands from standard input. Prints a line for each flush, and then "stamp SECOND" for the
# end of the input. The argument is the second at its start. A key named flushall is never the first word of a command.
find_flushes() {
    local second=$1 line before='' second_before=''
    cut -c -24 | tr -d '\r\0' | grep -aiE -B 2 '^(flushall|flushdb|#TS:[1-9][0-9]{9})$' | {
        while IFS= read -r line; do
            case ${line^^} in
                '#TS:'[1-9]?????????) ! is_number "${line#*:}" || second=${line#*:} ;;
                FLUSHALL | FLUSHDB)
                    if [[ $second_before == \*[12] && $before == "\$${#line}" ]]; then
                        if [ "$line" = $OWN_FLUSH ]; then echo "$second OWN"; else echo "$second ${line^^}"; fi
                    fi
                    ;;
            esac
            second_before=$before before=$line
        done
        echo "stamp $second"
    } | uniq
}

# flushes_between FOLDER START END: runs find_flushes on these bytes of a chain. A piece can begin within a command.
flushes_between() {
    commands_between "$1" $(($2 > 24 ? $2 - 24 : 0)) "$3" | find_flushes "$(cat "$1/stamp" 2>/dev/null || echo 0)"
}

# stamp_of_plain_piece FOLDER START END: prints the last second of a small piece in which nothing looks like a flush or a
# hole, and fails for any other piece. That is the usual case, and it saves the many processes of both exact searches.
stamp_of_plain_piece() {
    local found
    if [ "$2" = "$3" ] || [ $(($3 - $2)) -gt $((1 << 20)) ]; then return 1; fi
    found=$(commands_between "$1" $(($2 > 24 ? $2 - 24 : 0)) "$3" |
        grep -aoP '\x00\K[*#]|^(?i:flush)|^#TS:\K[1-9]\d{9}(?=\r$)' 2>/dev/null) || return
    [[ $found != *[fF*#]* ]] && echo "${found: -10}"
}

# note_flushes FOLDER START END: records the flushes of an uploaded piece, on this host and in the store.
note_flushes() {
    local file
    [ "$2" != "$3" ] || return 0
    flushes_between "$@" >"$TEMP/found"
    sed -n 's/^stamp //p' "$TEMP/found" >"$1/stamp"
    grep -q '^[1-9]' "$TEMP/found" || return 0
    for file in "$1/flushes" "$BASE/backup/flushes"; do
        grep -sh '^[1-9]' "$file" "$TEMP/found" | sort -u | tail -n $MAX_FLUSHES >"$file.new"
        mv "$file.new" "$file"
    done
    printf '{"name": "%s", "chain": "%s", "flushes": "%s", "version": 1}\n' "$name" "$(<"$1/id")" "$(paste -sd , "$1/flushes")" >"$TEMP/flushes"
    store_file "$TEMP/flushes" "chains/$name/$(<"$1/id")/flushes.json"
}

# flushes: prints the flushes that this host has uploaded, and those that it will upload next.
flushes() {
    local folder
    cat "$BASE/backup/flushes" 2>/dev/null
    for folder in "$BASE"/backup/chain-*; do
        [ ! -e "$folder/id" ] || flushes_between "$folder" "$(<"$folder/sent")" "$(command_bytes "$folder")" | grep '^[1-9]'
    done
    return 0
}
