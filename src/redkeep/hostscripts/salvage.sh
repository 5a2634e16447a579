#!/usr/bin/env bash
# salvage look|cut DATA_FOLDER SERVER AOF ERROR [NAME]: makes the damaged files of a stopped server loadable.
#
# AOF is "yes" if the server loads an append-only file. ERROR is the server's error, for the record of the kept copy.
# NAME is the damaged name of a command (model/datafiles/damagedcommand.py), which the engine's checker does not notice.
# Runs as the servers' user. "look" changes nothing. Both print one of these lines first:
#   intact                 the engine's checker finds no damage
#   repeated               NAME occurs several times, so it is a real command
#   cut LOST BYTES TIME    the append-only file is usable up to the damage, which is at this Unix time or later
#   gaps LOST BYTES TIME   the same, but the damage is holes or torn transactions, and what follows them is usable
#   snapshot UNIX_TIME     only the snapshot of this time is usable
#   empty                  nothing is usable
# "cut" first keeps all data files in kept/ID, and prints "kept ID". No file is changed in place: the copies are hard links.
set -eu
export LC_ALL=C
umask 077
ACTION=$1 SERVER=$3 AOF=$4 ERROR=$5 NAME=${6-}
cd "$2"

#include aof/gaps.sh

# Prints the checker's report on the append-only file, and fails if the file is damaged. The checker of Valkey 9.1.0 takes
# a base in Valkey's own RDB format for damaged commands, so such parts are checked one by one.
check_parts() {
    local part checked=("$AOF_SINGLE") status=0
    if [ -d $AOF_FOLDER ]; then checked=("$AOF_MANIFEST"); fi
    if head -c 6 "${PARTS[0]-/dev/null}" 2>/dev/null | grep -qax VALKEY; then
        checker rdb "${PARTS[0]}" >/dev/null || return
        checked=("${PARTS[@]:1}")
    fi
    for part in ${checked[@]+"${checked[@]}"}; do
        checker aof "$part" || status=$?
        if [ $status = 2 ]; then kill $$; fi # a checker that cannot run must not look like damage
        if [ $status != 0 ]; then return 1; fi
    done
}

# consider_snapshot FILE: makes it the SNAPSHOT if it is intact and newer.
consider_snapshot() {
    if [ "$1" -nt "$SNAPSHOT" ] && checker rdb "$1" >/dev/null; then SNAPSHOT=$1; fi
}

# examine_commands REPORT: sets VERDICT, and GAPS to the gaps of each of PARTS. Fails if no commands are usable.
examine_commands() {
    local i size kind from to lost=0 total=0 verdict=gaps time=''
    local analysis='size=([0-9]+), ok_up_to=([0-9]+)'
    # The checker stops at the first damaged part. Without an analysis of it, that part is the base, or is missing, or
    # the checker has other words.
    if [[ $(grep -a 'AOF analyzed' <<<"$1" | tail -n 1) =~ $analysis ]]; then
        if [ "${BASH_REMATCH[2]}" -ge "${BASH_REMATCH[1]}" ]; then return 1; fi
    elif [[ ${PARTS[0]-} != *.rdb ]] || ! checker rdb "${PARTS[0]}" >/dev/null; then
        return 1
    fi
    GAPS=()
    for i in "${!PARTS[@]}"; do
        size=$(stat -c %s "${PARTS[i]}") || return
        total=$((total + size))
        if [ $verdict = cut ]; then GAPS[i]="damaged 0 $size"; else GAPS[i]=$(gaps_of_part "$i") || exit; fi
        if [ -z "${GAPS[i]}" ]; then continue; fi
        while read -r kind from to; do
            if [ "$verdict,$kind" = gaps,damaged ]; then verdict='cut' lost=0 time=''; fi
            lost=$((lost + to - from))
            if [ -z "$time" ]; then time=$(time_before "${PARTS[i]}" "$from"); fi
        done <<<"${GAPS[i]}"
    done
    VERDICT="$verdict $lost $total $time"
    ((0 < lost && lost < total))
}

# offsets_of FILE NAME: prints the offset of each command with this name.
offsets_of() {
    grep -abxF -B 2 -- "$2"$'\r' "$1" | cut -b -100 | tr -d '\0\r' |
        awk '/^[0-9]+:/ && second ~ /^[0-9]+-[*][0-9]+$/ { sub(/-.*/, "", second); print second }
             { second = first; first = $0 }'
}

# examine_name: like examine_commands, for the command NAME. Fails if no part has it.
examine_name() {
    local i size from multi end found=0 lost=0 total=0 time=0
    GAPS=()
    for i in "${!PARTS[@]}"; do
        size=$(stat -c %s "${PARTS[i]}") || return
        total=$((total + size)) GAPS[i]=''
        if ((found)); then GAPS[i]="damaged 0 $size" lost=$((lost + size)); fi
        if [[ ${PARTS[i]} == *.rdb ]]; then continue; fi
        for from in $(offsets_of "${PARTS[i]}" "$NAME" | head -n 2); do
            multi=$(head -c "$from" "${PARTS[i]}" | offsets_of - MULTI | tail -n 1)
            end=$(head -c "$from" "${PARTS[i]}" | offsets_of - EXEC | tail -n 1)
            if ((${multi:--1} > ${end:--1})); then from=$multi; fi
            found=$((found + 1)) GAPS[i]="damaged $from $size" lost=$((size - from))
            time=$(time_before "${PARTS[i]}" "$from")
        done
    done
    if ((found > 1)); then VERDICT=repeated; else VERDICT="cut $lost $total $time"; fi
    ((found))
}

# Sets VERDICT. For "snapshot", also sets SNAPSHOT.
examine() {
    local report
    "$SERVER" --version >/dev/null # a checker that cannot run must not look like damage
    if [ "$AOF" = yes ]; then
        read_parts
        if [ -n "$NAME" ] && examine_name; then return; fi
        report=$(check_parts) && VERDICT=intact && return
        if examine_commands "$report"; then return; fi
    fi
    SNAPSHOT=
    consider_snapshot dump.rdb
    [[ $AOF != yes || ${PARTS[0]-} != *.rdb ]] || consider_snapshot "${PARTS[0]}" # a later part might be missing
    if [ -z "$SNAPSHOT" ]; then
        if ! checker rdb <(printf 'REDIS0009\377\0\0\0\0\0\0\0\0') >/dev/null; then
            echo "$SERVER does not work as a checker: it refuses an intact snapshot" >&2
            exit 1
        fi
        VERDICT=empty
    elif [ "$AOF" = yes ]; then
        VERDICT="snapshot $(stat -c %Y "$SNAPSHOT")"
    else
        VERDICT=intact
    fi
}

examine
echo "$VERDICT"
if [[ $ACTION != cut || $VERDICT == intact || $VERDICT == repeated ]]; then exit 0; fi
id=$(keep_damaged '' "$ERROR")
echo "kept $id"
# Earlier errors in the log no longer count: see model/datafiles/loadfailure.py. The gate needs the new files to be newer than the log.
echo "redkeep salvage: the damaged files were replaced" >>server.log
sleep 0.1
case $VERDICT in
    cut* | gaps*)
        # The damaged part comes last: after an interruption, the next run still finds it.
        for ((i = ${#PARTS[@]} - 1; i >= 0; i--)); do
            if [ -z "${GAPS[i]}" ]; then continue; fi
            without_gaps "${PARTS[i]}" "${GAPS[i]}" >salvage.new
            sync salvage.new
            mv -f salvage.new "${PARTS[i]}"
        done
        ;;
    snapshot*) # a snapshot is a valid beginning of an append-only file, and the server converts a single file
        cp "$SNAPSHOT" salvage.new
        sync salvage.new
        mv -f salvage.new $AOF_SINGLE
        rm -rf $AOF_FOLDER
        ;;
    empty) rm -rf dump.rdb $AOF_SINGLE $AOF_FOLDER ;;
esac
