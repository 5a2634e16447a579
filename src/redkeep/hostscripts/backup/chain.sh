# ---------------------------------------------------------------- continuous backup of writes
# chains.py reads the result.
#
# A chain is the base of an append-only file (an RDB snapshot) and all commands appended to it. For each chain, the
# folder chains/NAME/ID in the store has these files:
#   base.rdb.gz               the base
#   chain.json                the receipt: describes the base, and is written after the base is uploaded
#   START-END-UNTIL.aof.gz    one piece per minute: bytes START to END of the commands, with all writes up to Unix time UNTIL
#   proof.json                written after prove_chain has verified the chain
#   limit.json                written if the host's clock was set back (see clock_ahead)
#   rejoined.json             written if the server was cut off after the base (fork.sh)
#   flushes.json              the seconds of FLUSHALL and FLUSHDB among the commands (flushes.sh)
#
# The server deletes its files after writing a new base; hard links in backup/chain-PORT keep them until they are
# uploaded. A new base or a restart ends the chain: after a full resynchronization the keys might differ, and after a
# restart the file might have been truncated. The file "uploaded" there has a line FILE;BYTES for each file of the chain.

# Seconds until a write is certainly in the file: the server delays it by up to 2 seconds while the disk is busy.
AOF_DELAY_S=3
DAY=86400
# Seconds after which a routine run compares its chain with the store again: every fifth run.
COMPARE_EVERY_S=270
# The exit status of upload_writes after it has asked for a base, and got it.
HAS_NEW_BASE=7

# writes [routine]: uploads the new writes of this host's servers. The timer and choosing.py run it. The file backup/writes
# records the time of the last run without a failure, and that of the oldest unverified write. Such a run might have
# uploaded nothing: see storeduntil.sh.
writes() {
    local node failed=0 now file second oldest=
    export SCHEDULED=writes
    now=$(now)
    [ "$WRITES" = yes ] || { rm -f "$BASE"/backup/{writes,problem-writes} && return; }
    for node in "$BASE"/[0-9]*; do
        (upload_writes "$node" "${1-}")
        case $? in
            0) ;;
            "$HAS_NEW_BASE") (upload_writes "$node" again) || failed=1 ;;
            *) failed=1 ;;
        esac
    done
    if [ -e "$BASE/backup/doubted" ] && rm "$BASE/backup/doubted"; then look_after_doubt; fi
    [ $failed = 0 ] || return 1
    for file in "$BASE"/backup/chain-*/unproved; do
        if [ -e "$file" ] && read -r second <"$file" && [ "$second" -le "${oldest:-$second}" ]; then oldest=$second; fi
    done
    echo "$now $oldest" >"$BASE/backup/writes"
    if [ -e "$BASE/backup/problem-writes" ]; then rm -f "$BASE/backup/problem-writes"; fi
}

# before_move: a chain ends when the hash slots of its shard change. This stores its writes up to now.
before_move() {
    compgen -G "$BASE/backup/chain-*/id" >/dev/null || return 0
    sleep $AOF_DELAY_S
    writes
}

# after_move: lets the next chains begin now, and not only at the timer's next run.
after_move() {
    local node
    [ "$WRITES" = yes ] || return 0
    for node in "$BASE"/[0-9]*; do
        open_node "$node"
        make_chain_folder "$node"
        note_slots "$BASE/backup/chain-$PORT" "$(shard_slots)"
    done
}

# upload_writes NODE_FOLDER routine|again|"": uploads the new writes of a server, if that is its duty (source.sh).
# Sets BEHIND to the output of note_position, for upload_commands and end_chain.
upload_writes() {
    local node=$1 data=$1/data folder lock now slots info primary nodes='' duty goal manifest base since ahead
    local has_contact=true
    if [ -e "$node/data/gate.resumes" ]; then return 0; fi # it is about to write a new base (resume/common.sh)
    open_node "$node"
    folder=$BASE/backup/chain-$PORT
    make_chain_folder "$node"
    exec {lock}>"$folder/lock"
    flock -w 50 "$lock" || fail "an earlier upload of the writes of $HOST:$PORT is still running"
    if [ -e "$folder/id" ] && ! has_whole_records "$folder"; then forget_chain "$folder"; fi
    name=$(chain_name "$folder" "$PORT")
    now=$(now)
    info=$(query_node INFO)
    primary=$(info_of_primary "$info")
    if [ "$MODE" = cluster ]; then nodes=$(query_node CLUSTER NODES); fi
    ahead=$(clock_ahead "$folder" "$now" "$(field run_id "$info")") || exit
    note_restart "$data" "$folder" "$info" "$now"
    slots=$(shard_slots "$nodes")
    note_slots "$folder" "$slots"
    duty=$(duty "$folder" "$info" "$primary" "$nodes" "$now") || duty=
    if [ -z "$duty" ] || [ -z "$slots" ] || ! read_field role "$primary"; then has_contact=false; fi
    note_contact "$folder" "$now" $has_contact
    if [ -z "$duty" ]; then exit 1; fi
    if [ "$duty" = finish ] && { [ -z "$slots" ] || [ ! -e "$folder/id" ] || field_is master_link_status down "$info"; }; then
        duty=nothing
    fi
    if [ "$duty" = nothing ]; then leave_chain "$folder"; fi
    if [ "$duty" = nothing ] || [ "$duty" = wait ]; then return 0; fi
    goal=$(position_in "$primary")
    info=$(info_after_catching_up "$goal" "$info")
    BEHIND=$(note_position "$folder" $((now - AOF_DELAY_S)) "$goal" "$info")
    [ -n "$slots" ] || fail "hash slots of $HOST:$PORT are moving, or the Cluster is down"
    [ -e "$data/$AOF_MANIFEST" ] || fail "$HOST:$PORT has no append-only file yet"
    field_is role master "$info" || field_is master_link_status up "$info" ||
        fail "the replica $HOST:$PORT has no link to its primary"
    manifest=$(read_manifest "$data") || record_failure "a part of the append-only file of $HOST:$PORT cannot be read"
    base=$(manifest_files b <<<"$manifest")
    case $base in
        *.rdb) ;;
        "$AOF_SINGLE") # written by keep_snapshot in gate/disk.sh
            query_node BGREWRITEAOF >/dev/null
            return
            ;;
        *) fail "the append-only file of $HOST:$PORT has no snapshot as its base: aof-use-rdb-preamble is off" ;;
    esac
    # A chain that began before this script was installed has no modules in its receipt.
    if [ -e "$folder/id" ] && [ "$(field run_id "$info") $slots" = "$(<"$folder/source")" ] &&
        [ "$(cat "$folder/modules" 2>/dev/null)" != "$(modules_in "$info")" ]; then
        rm "$folder/id"
    fi
    true >"$TEMP/leftovers"
    if [ -e "$folder/id" ] && { [ "$2" != routine ] || ! was_compared "$folder" "$now"; }; then
        compare_with_store "$folder"
        echo "$now ${STORE-}" >"$folder/compared"
    fi
    if [ -e "$folder/id" ]; then
        # If the base, the server process and the slots are still the same, continue the current chain.
        if [ "$data/$AOF_FOLDER/$base" -ef "$folder/$base" ] && [ "$(field run_id "$info") $slots" = "$(<"$folder/source")" ]; then
            link_files "$data" "$folder" "$manifest"
            upload_commands "$folder" "$(written_until "$folder" "$info" "$now")"
            check_intact "$node" "$folder"
            check_appending "$info"
            check_clock "$ahead" "$now"
            # Start a new chain once a day.
            [ $((now - $(id_time "$(<"$folder/id")"))) -lt $DAY ] ||
                query_node BGREWRITEAOF >/dev/null
            return
        fi
        end_chain "$data" "$folder" "$manifest" "$(field run_id "$info") $slots"
    fi
    rm -f "$folder"/{*.rdb,*.aof}
    if [ "$duty" = finish ]; then return 0; fi
    # If the clock was ahead, a restarted server appends to a file that still has timestamps in the future.
    [ -z "$ahead" ] || [ "$ahead" -gt "$now" ] || [ "$(live_base_time "$data" "$base")" -ge "$ahead" ] || {
        query_node BGREWRITEAOF >/dev/null
        if [ "$2" != again ] && await_rewrite; then exit $HAS_NEW_BASE; fi
        record_failure "the clock of $HOST was ahead; $HOST:$PORT writes a new base first"
    }
    link_files "$data" "$folder" "$manifest"
    since=$(printf '%s\n' "$(base_time "$folder/$base")" "$(stat -c %Y "$folder/slots")" "$ahead" | sort -n | tail -n 1)
    begin_chain "$folder" "$base" "$since" "$slots" "$(field run_id "$info")" "$(fork_fields "$data" "$info" "$now" "$since" "$folder")"
    upload_commands "$folder" "$(written_until "$folder" "$info" "$now")"
    check_intact "$node" "$folder"
    check_appending "$info"
    check_clock "$ahead" "$now"
}

# leave_chain FOLDER: another server is the source. After five minutes, the end of this server's chain says nothing
# about the end of the store.
leave_chain() {
    if ! changed_within 300 "$1/uploaded"; then rm -f "$1/uploaded"; fi
    rm -f "$1"/{unproved,earlier,id,*.rdb,*.aof}
}

# forget_chain FOLDER: the store lacks the chain, or its times are wrong.
forget_chain() { rm -f "$1"/{id,uploaded,earlier}; }

# has_whole_records FOLDER: false if a power cut has left one of the chain's small files empty.
has_whole_records() {
    local file
    for file in "$1"/{id,sent,source,name,uploaded}; do
        if [ -e "$file" ] && [ ! -s "$file" ]; then return 1; fi
    done
}

# lists_all_sent FOLDER: whether the file "uploaded" has the base, its receipt, and pieces for all bytes that were sent.
# After a power cut it can lack lines. Their pieces would not be missed in the store, but deleted as leftovers.
lists_all_sent() {
    awk -F '[-;]' -v sent="$(<"$1/sent")" '
        $1 == "base.rdb.gz" || $1 == "chain.json" { found++ }
        $1 ~ /^[0-9]+$/ && $1 + 0 <= reached + 0 && $2 + 0 > reached + 0 { reached = $2 }
        END { exit !(found == 2 && sent ~ /^[0-9]+$/ && reached + 0 >= sent + 0) }' "$1/uploaded" 2>/dev/null
}

# was_compared FOLDER NOW: whether the chain was compared with this store a short time ago, and nothing has failed since.
was_compared() {
    local second store
    [ -e "$1/compared" ] && [ ! -e "$BASE/backup/problem-writes" ] && [ ! "$BASE/backup/lost" -nt "$1/compared" ] &&
        read -r second store <"$1/compared" && [ "$store" = "${STORE-}" ] && is_number "$second" &&
        ((second <= $2 && $2 - second < COMPARE_EVERY_S))
}

# compare_with_store FOLDER: checks that the store has what was uploaded. If it lacks the base, as a new store does, the
# chain is given up. If it lacks a piece, the next upload begins there. Writes the other pieces to $TEMP/leftovers.
compare_with_store() {
    local folder=$1 missing start end size
    [ "$(cat "$folder/store" 2>/dev/null || echo "${STORE-}")" = "${STORE-}" ] || { forget_chain "$folder" && return; }
    list_objects "chains/$name/$(<"$folder/id")" >"$TEMP/stored" || list_failed
    if [ ! -e "$folder/name" ]; then # a chain from before an upgrade: take the list from the store
        {
            grep -E '^(base\.rdb\.gz|chain\.json);[1-9]' "$TEMP/stored"
            grep -E '^[0-9]+-[0-9]+-[0-9]+\.aof\.gz;[1-9]' "$TEMP/stored" | sort -n | while IFS=- read -r start end size; do
                [ "$end" -gt "$(<"$folder/sent")" ] || echo "$start-$end-$size"
            done
        } >"$folder/uploaded"
        echo "$name" >"$folder/name"
    fi
    if ! lists_all_sent "$folder"; then
        forget_chain "$folder"
        return
    fi
    missing=$(grep -m 1 -vxFf "$TEMP/stored" "$folder/uploaded")
    [ -z "$missing" ] || touch "$BASE/backup/doubted"
    case $missing in
        '') ;;
        [0-9]*)
            echo "${missing%%-*}" >"$folder/sent"
            sed -i "/^$missing\$/,\$d" "$folder/uploaded"
            ;;
        *) forget_chain "$folder" && return ;;
    esac
    grep -vxFf "$folder/uploaded" "$TEMP/stored" | sed -n 's/\(\.aof\.gz\);.*/\1/p' >"$TEMP/leftovers"
}

# begin_chain FOLDER BASE SINCE SLOTS RUN_ID FORK_FIELDS: uploads the base, and then its receipt.
begin_chain() {
    local folder=$1 base=$2 since=$3 slots=$4 run_id=$5 fork=$6 id earlier
    id=$(utc %Y%m%d-%H%M%S)
    name=$(stored_name "$PORT")
    rm -f "$TEMP/leftovers" "$folder"/{flushes,stamp,hole}
    # shellcheck disable=SC2094 # both only read the file
    pack "$TEMP/sum" <"$folder/$base" | upload "chains/$name/$id/base.rdb.gz" "$(stat -Lc %s "$folder/$base")" || store_failed
    printf '{"name": "%s", "chain": "%s", "slots": "%s", "since": %d, %s, "bytes": %d, "sha256": "%s", "installation": "%s", "maxmemory": %d, "version": 1}\n' \
        "$name" "$id" "$slots" "$since" "$fork" "$(stat -c %s "$folder/$base")" "$(cut -c -64 "$TEMP/sum")" "$INSTALLATION" \
        "$(memory_limit)" >"$TEMP/receipt"
    record_modules "$TEMP/receipt" "$info"
    recorded_modules "$TEMP/receipt" >"$folder/modules"
    store_file "$TEMP/receipt" "chains/$name/$id/chain.json" || store_failed
    earlier=$(stored_until "$folder")
    echo "$earlier" >"$folder/earlier"
    echo "$since" >"$folder/since"
    printf 'base.rdb.gz;%d\nchain.json;%d\n' "$(uploaded_bytes)" "$(wc -c <"$TEMP/receipt")" >"$folder/uploaded"
    echo "$name" >"$folder/name"
    echo "${STORE-}" >"$folder/store"
    [ -e "$folder/unproved" ] || now >"$folder/unproved"
    echo "$run_id $slots" >"$folder/source"
    echo 0 >"$folder/sent"
    echo "$id" >"$folder/id"
}

# upload_commands FOLDER UNTIL: uploads the commands appended since the last call.
upload_commands() {
    local folder=$1 until=$2 file start total chain piece hole='' stamp
    if [ -e "$folder/hole" ] && [ "$(<"$folder/hole")" = "$(<"$folder/sent")" ]; then return; fi
    start=$(<"$folder/sent") total=$(command_bytes "$folder") || exit
    [ "$total" -ge "$start" ] || { rm "$folder/id" && fail "the append-only file of $HOST:$PORT became shorter; the next upload starts with a new base"; }
    if ! stamp=$(stamp_of_plain_piece "$folder" "$start" "$total"); then hole=$(offset_of_hole "$folder" "$start" "$total"); fi
    if [ -n "$hole" ]; then
        total=$hole until=$(last_whole_second "$folder" "$hole")
        echo "$hole" >"$folder/hole"
    fi
    if [ -n "$BEHIND" ]; then
        if [ "$until" -gt "${BEHIND% *}" ]; then until=${BEHIND% *}; fi
        echo "${BEHIND#* }" >"$folder/behind"
    fi
    chain=chains/$name/$(<"$folder/id")
    store_rejoined "$folder"
    piece=$start-$total-$until.aof.gz
    commands_between "$folder" "$start" "$total" | gzip -1 | upload "$chain/$piece" $((total - start))
    case ${PIPESTATUS[*]} in
        '0 0 0') ;;
        *' 0') # the name of a cut piece would promise its writes
            discard "$chain/$piece"
            record_failure "the writes of $HOST:$PORT could not be read or compressed"
            ;;
        *) store_failed ;;
    esac
    # On a full disk, a piece that is missing from this list must not count as sent: it would be deleted.
    echo "$piece;$(uploaded_bytes)" >>"$folder/uploaded" && echo "$total" >"$folder/sent.new" && mv "$folder/sent.new" "$folder/sent"
    if [ -z "$BEHIND" ] && [ -e "$folder/behind" ]; then rm "$folder/behind"; fi
    if [ -n "$stamp" ]; then echo "$stamp" >"$folder/stamp"; else note_flushes "$folder" "$start" "$total"; fi
    if [ ! -s "$TEMP/leftovers" ]; then return 0; fi
    grep -vxF "$piece" "$TEMP/leftovers" | head -n 20 | while IFS= read -r file; do discard "$chain/$file" </dev/null; done
    return 0
}

# end_chain DATA FOLDER MANIFEST SOURCE: uploads the rest of the old files, and keeps them for prove_chain if the new
# base directly follows them. SOURCE is the server's run ID and hash slots. If either has changed, the files might no
# longer match the chain: nothing is kept, and only the end before a planned restart is uploaded.
end_chain() {
    local data=$1 folder=$2 manifest=$3 source=$4 file ended first
    ended=$(ended_folder "$PORT")
    for file in $(manifest_files i <<<"$manifest"); do rm -f "$folder/$file"; done # these belong to the next chain
    if [ "$source" = "$(<"$folder/source")" ] && [ -n "$(command_files "$folder")" ]; then
        file=$(command_files "$folder" | tail -n 1)
        [ "$(command_bytes "$folder")" -le "$(<"$folder/sent")" ] || upload_commands "$folder" $(($(stat -c %Y "$folder/$file") - 1))
        first=$(manifest_files i <<<"$manifest" | head -n 1)
        if [ "$(commands_number "$first")" = $(($(commands_number "$file") + 1)) ] &&
            [ ! -e "$folder/hole" ] && has_room "$folder"; then
            rm -rf "$ended"
            mkdir -p "$ended"/{chain,next}/"$AOF_FOLDER"
            mv "$folder"/{*.rdb,*.aof} "$ended/chain/$AOF_FOLDER"
            file=$(manifest_files b <<<"$manifest")
            link_as_service "$data/$AOF_FOLDER/$file" "$ended/next/$AOF_FOLDER/$file" || exit 1
            echo "$name" >"$ended/name"
            # Equal keys at both ends say nothing about the seconds in which the file was off, or the replica behind.
            if [ -n "$BEHIND" ] || ! began_directly "$first" < <(log_tail "$data"); then
                sed -n 's/.*-\([0-9]*\)\.aof\.gz;.*/\1/p' "$folder/uploaded" | sort -n | tail -n 1 >"$ended/until"
            fi
            mv "$folder/id" "$ended/id"
        fi
    elif [ "$(run_as_service timeout 5 head -c 40 "$data/gate.saved" 2>/dev/null) ${source#* }" = "$(<"$folder/source")" ]; then
        # After a planned restart, no other file of this server has these seconds (resume/common.sh).
        file=$(command_files "$folder" | tail -n 1)
        if [ -n "$file" ] && [ "$(command_bytes "$folder")" -gt "$(<"$folder/sent")" ]; then
            upload_commands "$folder" $(($(stat -c %Y "$folder/$file") - 1))
        fi
    fi
    rm -f "$folder"/{id,*.rdb,*.aof}
}

# has_room FOLDER: whether the disk is less than 90% full. Otherwise ended chains are not kept for prove_chain.
has_room() { [ "$(df --output=pcent "$1" | tr -dc 0-9)" -lt 90 ]; }
