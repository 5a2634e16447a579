# ---------------------------------------------------------------- the series of this host's package
# planning/updates/series.py has the same rule for `redkeep status`. tests/unit/updates/test_series_change.py runs both.

PACKAGED=/usr/bin

# read_series TEXT BEFORE: sets VALUE to the first two numbers of the version that follows BEFORE.
read_series() {
    VALUE=
    if [[ $1 =~ $2([0-9]{1,4}\.[0-9]{1,4}) ]]; then VALUE=${BASH_REMATCH[1]}; fi
    [ -n "$VALUE" ]
}

# read_running_series FLAVOR: sets VALUE to the series of this host's servers, or of one that differs from INSTALLED.
read_running_series() {
    local index found=
    for index in "${!NAMES[@]}"; do
        if [[ ${NAMES[index]%:*} != "$HOST" || ${SHARDS[index]} = - ]]; then continue; fi
        if ! read_series "$(exec_query "${ADDRESSES[index]}" INFO server)" $'\n'"$1_version:"; then continue; fi
        if [ "$VALUE" != "$INSTALLED" ]; then return; fi
        found=$VALUE
    done
    VALUE=$found
}

is_newer_series() { ((10#${1%.*} * 10000 + 10#${1#*.} > 10#${2%.*} * 10000 + 10#${2#*.})); }

# look_at_series: needs ask_servers. Runs the program only if its file was replaced since the last look.
look_at_series() {
    local flavor recorded stamp INSTALLED
    if [ ! -s "$BASE/series" ]; then return; fi
    read -r flavor recorded <"$BASE/series"
    stamp=$(stat -L -c %i,%Z "$PACKAGED/$flavor-server" 2>/dev/null)
    if ! was_seen note-program "$stamp" && ! read_series "$("$PACKAGED/$flavor-server" --version 2>&1)" ' v='; then
        repeat_line series-changed "$HOST"
        return
    fi
    INSTALLED=$VALUE
    echo "note-program $stamp $INSTALLED"
    if [ "$INSTALLED" = "$recorded" ]; then return; fi
    read_running_series "$flavor"
    if [[ -n $VALUE && $VALUE != "$INSTALLED" ]]; then
        echo "series-changed $HOST $VALUE $INSTALLED waits"
    elif is_newer_series "$INSTALLED" "$recorded"; then
        echo "series-changed $HOST $recorded $INSTALLED $(if [ -n "$VALUE" ]; then echo started; else echo waits; fi)"
    elif [ -z "$VALUE" ]; then
        repeat_line series-changed "$HOST"
    fi
}
