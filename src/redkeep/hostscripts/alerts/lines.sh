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

# read_keys LINES: sets VALUE to a word for each line, with what makes it news.
read_keys() {
    local kind subject node
    VALUE=' '
    while read -r kind subject node _; do
        case $kind in
            '' | data) ;;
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

# failovers OLD_LINES NEW_LINES
failovers() {
    local kind shard node
    while read -r kind shard node; do
        if [ "$kind" = primary ] && read_line primary "$shard" "$1" && [[ $1$'\n' != *"primary $shard $node"$'\n'* ]]; then
            echo "failover $node $VALUE"
        fi
    done <<<"$2"
}
