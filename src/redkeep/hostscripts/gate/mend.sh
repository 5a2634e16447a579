# ---------------------------------------------------------------- holes and torn transactions in the append-only file
# A server refuses a file with a hole. Of a torn transaction, it cuts only the incomplete command, and appends later
# writes to the open MULTI. Its next start then drops them all (valkey-io/valkey#4342).
#include aof/suspect.sh
#include aof/gaps.sh

# mend_aof: takes both out of the files, or exits. Other damage is left to the operator (salvage.sh).
mend_aof() {
    local i began=$SECONDS
    local -a gaps=()
    if [[ $PERSISTENCE != *aof* ]]; then return; fi
    read_parts
    if [ ${#PARTS[@]} = 0 ] || is_known_intact; then return; fi
    for i in "${!PARTS[@]}"; do
        if ! gaps[i]=$(gaps_of_part "$i"); then refuse_start "${PARTS[i]} cannot be read; is awk installed?"; fi
    done
    if [[ ${gaps[*]} != *damaged* ]]; then
        for i in "${!PARTS[@]}"; do
            if [[ -z ${gaps[i]} || ${gaps[i]} == torn* ]]; then continue; fi # the server cuts a single command itself
            if ! mend_part "${PARTS[i]}" "${gaps[i]}"; then
                rm -f mended.new
                touch gate.full
                refuse_start "${PARTS[i]} has a hole or a torn transaction, and cannot be repaired; is the disk full?"
            fi
        done
    fi
    if [ -e gate.full ]; then rm -f gate.full; fi
    SECONDS=$began # the limits for peers count only the time of waiting
}

refuse_start() {
    delay_start 10 "$1"
    exit 1 # the gate is started again
}

# is_known_intact: true if the server has closed its files itself, and no write has failed.
is_known_intact() {
    local file
    for file in "${PARTS[@]}"; do
        if [ "$file" -nt server.log ]; then return 1; fi
    done
    $STOPPED_CLEANLY && [ -s kept/current/checked ] && ! aof_is_suspect
}

# keep_end FILE FROM: keeps the bytes after that offset in kept/cut/ID, and prints the ID. A link would be cut too.
keep_end() (
    name=$2-${1##*/}
    if ! mkdir -p kept/cut || ! cd kept/cut; then exit 1; fi
    trap 'rm -f "$name"' EXIT
    id=$(free_id .)
    if ! tail -c "+$(($2 + 1))" "$OLDPWD/$1" >"$name" || ! keep_copy "$id" "$name" || ! sync ..; then exit 1; fi
    echo "$id"
)

# mend_part FILE GAPS: a transaction at the end is cut off in place, which needs little room. Otherwise a copy replaces
# the file, and the old files are kept with a notice.
mend_part() {
    local from to size kept since
    read -r _ from to <<<"$2"
    size=$(stat -c %s "$1") || return
    touch gate.mended || return
    note_last_change "$1"
    if [[ $2 == "transaction $from $size" || $2 == "transaction $from $to"$'\n'"torn $to $size" ]]; then
        kept=kept/cut/$(keep_end "$1" "$from") || return
        truncate -s "$from" "$1" || return
        log "cut a transaction without EXEC off the end of $1, and kept its bytes in $PWD/$kept"
    else
        since=$(time_before "$1" "$from")
        if ! { without_gaps "$1" "$2" >mended.new && sync mended.new; }; then return 1; fi
        kept=kept/$(keep_damaged "${since#0}" '') || return
        if ! $WAS_PRIMARY; then : >"$kept/seen"; fi # its primary has those writes
        mv -f mended.new "$1" || return
        log "took holes or torn transactions out of $1, and kept the writes behind them; the old files are in $PWD/$kept"
    fi
    sync "$1" "$(dirname "$1")"
}
