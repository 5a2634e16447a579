# ---------------------------------------------------------------- the lines of a look

# read_line KIND SUBJECT LINES: sets VALUE to the values of that line. Fails if there is none.
read_line() {
    local lines=$'\n'$3
    VALUE=
    if [[ $lines != *$'\n'"$1 $2 "* ]]; then return 1; fi
    VALUE=${lines#*$'\n'"$1 $2 "} VALUE=${VALUE%%$'\n'*}
}

was_seen() { read_line "$1" "$2" "$SEEN"; }

# repeat_line KIND SUBJECT: prints the line of the last look, for what cannot be judged now. Unknown is no recovery.
repeat_line() { if was_seen "$1" "$2"; then echo "$1 $2 $VALUE"; fi; }

# read_since ALERT SUBJECT: for a state that is true now. Sets VALUE to the first look of those in a row that had it.
read_since() {
    if ! was_seen note-since "$1,$2"; then VALUE=$NOW; fi
    echo "note-since $1,$2 $VALUE"
}

# has_lasted ALERT SUBJECT SECONDS: for a state that is true now, but is trouble only if it lasts.
has_lasted() {
    read_since "$1" "$2"
    [ $((NOW - VALUE)) -ge "$3" ] || was_seen "$1" "$2"
}

# read_keys LINES: sets VALUE to a word for each line, with what makes it news.
read_keys() {
    local kind subject node
    VALUE=' '
    while read -r kind subject node _; do
        case $kind in
            '' | data | note-*) ;;
            primary) VALUE+="$kind,$node " ;;
            *) VALUE+="$kind,$subject " ;;
        esac
    done <<<"$1"
}

# differences LINES LINES: prints the words that only one side has.
differences() {
    local old word
    read_keys "$1"
    old=$VALUE
    read_keys "$2"
    for word in $old $VALUE; do
        if [[ $old != *" $word "* || $VALUE != *" $word "* ]]; then printf '%s ' "$word"; fi
    done
}

has_trouble() {
    local word
    for word in $1; do
        if [[ $word != primary,* ]]; then return 0; fi
    done
    return 1
}

# has_only_records WORDS: a host's records of missing writes need no second look.
has_only_records() {
    local word
    for word in $1; do
        if [[ $word != missing-writes,* && $word != primary,* ]]; then return 1; fi
    done
    [[ $1 == *missing-writes,* ]]
}

# failovers OLD_LINES NEW_LINES
failovers() {
    local kind shard node
    while read -r kind shard node; do
        if [ "$kind" = primary ] && read_line primary "$shard" "$1" && [[ $1$'\n' != *"primary $shard $node"$'\n'* ]]; then
            echo "failover $node $VALUE"
        fi
    done <<<"$2"
}
