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
#
# The server deletes its files after writing a new base; hard links in backup/chain-PORT keep them until they are
# uploaded. A new base or a restart ends the chain: after a full resynchronization the keys might differ, and after a
# restart the file might have been truncated. The file "uploaded" there has a line FILE;BYTES for each file of the chain.

# Seconds until a write is certainly in the file: the server delays it by up to 2 seconds while the disk is busy.
AOF_DELAY_S=3
DAY=86400

# writes: uploads the new writes of this host's servers. The timer and restore/command.py run it. The file backup/writes
# records the time of the last success, and the time of the oldest unverified write.
writes() {
    local node failed=0 now
    export SCHEDULED=writes
    now=$(date +%s)
    [ "$WRITES" = yes ] || { rm -f "$BASE"/backup/{writes,problem-writes} && return; }
    for node in "$BASE"/[0-9]*; do "$SELF" upload_writes "$node" || failed=1; done
    [ $failed = 0 ] || return 1
    echo "$now $(cat "$BASE"/backup/chain-*/unproved 2>/dev/null | sort -n | head -n 1)" >"$BASE/backup/writes"
    rm -f "$BASE/backup/problem-writes"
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

# make_chain_folder NODE_FOLDER: hard links need the server's file system, so with data_dir, backup/chain-PORT is a link
# to a folder on the data disk. A move of the data starts a new folder; the restart has ended the chain anyway.
make_chain_folder() {
    local link=$BASE/backup/chain-$PORT folder disk
    if ! is_on_data_disk "$1"; then
        [ ! -L "$link" ] || rm "$link"
        mkdir -p "$link"
        return
    fi
    ! disk_is_missing "$1" || fail "the data disk of $HOST:$PORT is not mounted at $disk"
    folder=$(folder_on_disk "$1")/chain-$PORT
    [ ! "$link" -ef "$folder" ] || return 0
    rm -rf "$link" "$BASE/backup/ended-$PORT"
    mkdir -p "$folder" && ln -s "$folder" "$link"
}

# ended_folder PORT: prints the folder of the chain that ended last. It is beside the real folder of the current chain.
ended_folder() { readlink -m "$BASE/backup/chain-$1/../ended-$1"; }

# note_slots FOLDER SLOTS: the time of the file "slots" is the time since which the shard has these slots.
note_slots() { [ -z "$2" ] || [ "$2" = "$(cat "$1/slots" 2>/dev/null)" ] || echo "$2" >"$1/slots"; }

# chain_name FOLDER PORT: prints the NAME of the chain in FOLDER. Chains from before an upgrade have no such file.
chain_name() { cat "$1/name" 2>/dev/null || echo "$HOST-$2"; }

# upload_writes NODE_FOLDER: uploads new writes if is_source (schedule.sh) chose this server in this run and also in the
# previous run. Without the second condition, each restart of a replica would make the primary upload a whole base. A
# primary also uploads for ten minutes after a replica's full resynchronization, because that replica's chain lacks the
# writes just before its new base.
upload_writes() {
    local node=$1 data=$1/data/appendonlydir folder lock now slots info manifest base since ahead status
    open_node "$node"
    folder=$BASE/backup/chain-$PORT
    make_chain_folder "$node"
    exec {lock}>"$folder/lock"
    flock -w 50 "$lock" || fail "an earlier upload of the writes of $HOST:$PORT is still running"
    name=$(chain_name "$folder" "$PORT")
    now=$(date +%s)
    info=$(query_node INFO)
    ahead=$(clock_ahead "$folder" "$now" "$(field run_id "$info")") || exit
    note_restart "$node/data" "$folder" "$info" "$now"
    slots=$(shard_slots)
    note_slots "$folder" "$slots"
    "$SELF" is_source "$node"
    status=$?
    ! sent_full_sync "$folder" "$info" "$now" || [ $status = 2 ] || status=0
    case $status in
        0) ;;
        1) rm -f "$folder"/{chosen,unproved,id,*.rdb,*.aof} && return ;;
        *) exit 1 ;;
    esac
    [ -e "$folder/chosen" ] || { touch "$folder/chosen" && return; }
    [ -n "$slots" ] || fail "hash slots of $HOST:$PORT are moving, or the Cluster is down"
    [ -e "$data/appendonly.aof.manifest" ] || fail "$HOST:$PORT has no append-only file yet"
    [ "$(field role "$info")" = master ] || [ "$(field master_link_status "$info")" = up ] ||
        fail "the replica $HOST:$PORT has no link to its primary"
    manifest=$(<"$data/appendonly.aof.manifest")
    base=$(manifest_files b <<<"$manifest")
    case $base in
        *.rdb) ;;
        appendonly.aof) # written by keep_snapshot in gate/disk.sh
            query_node BGREWRITEAOF >/dev/null
            return
            ;;
        *) fail "the append-only file of $HOST:$PORT has no snapshot as its base: aof-use-rdb-preamble is off" ;;
    esac
    [ ! -e "$folder/id" ] || compare_with_store "$folder"
    if [ -e "$folder/id" ]; then
        # If the base, the server process and the slots are still the same, continue the current chain.
        if [ "$data/$base" -ef "$folder/$base" ] && [ "$(field run_id "$info") $slots" = "$(<"$folder/source")" ]; then
            link_files "$data" "$folder" "$manifest"
            upload_commands "$folder" "$(written_until "$folder" "$info" "$now")"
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
    # If the clock was ahead, a restarted server appends to a file that still has timestamps in the future.
    [ -z "$ahead" ] || [ "$ahead" -gt "$now" ] || [ "$(base_time "$data/$base")" -ge "$ahead" ] || {
        query_node BGREWRITEAOF >/dev/null
        record_failure "the clock of $HOST was ahead; $HOST:$PORT writes a new base first"
    }
    link_files "$data" "$folder" "$manifest"
    since=$(printf '%s\n' "$(base_time "$folder/$base")" "$(stat -c %Y "$folder/slots")" "$ahead" | sort -n | tail -n 1)
    begin_chain "$folder" "$base" "$since" "$slots" "$(field run_id "$info")" "$(fork_fields "$node/data" "$info" "$now" "$since" "$folder")"
    upload_commands "$folder" "$(written_until "$folder" "$info" "$now")"
    check_appending "$info"
    check_clock "$ahead" "$now"
}

# compare_with_store FOLDER: checks that the store has what was uploaded. If it lacks the base, as a new store does, the
# chain is given up. If it lacks a piece, the next upload begins there. Writes the other pieces to $TEMP/leftovers.
compare_with_store() {
    local folder=$1 missing start end size
    [ "$(cat "$folder/store" 2>/dev/null || echo "${STORE-}")" = "${STORE-}" ] || { rm "$folder/id" && return; }
    list_objects "chains/$name/$(<"$folder/id")" '*' --format ps >"$TEMP/stored"
    if [ ! -e "$folder/name" ]; then # a chain from before an upgrade: take the list from the store
        {
            grep -E '^(base\.rdb\.gz|chain\.json);[1-9]' "$TEMP/stored"
            grep -E '^[0-9]+-[0-9]+-[0-9]+\.aof\.gz;[1-9]' "$TEMP/stored" | sort -n | while IFS=- read -r start end size; do
                [ "$end" -gt "$(<"$folder/sent")" ] || echo "$start-$end-$size"
            done
        } >"$folder/uploaded"
        [ "$(grep -c '^[bc]' "$folder/uploaded")" = 2 ] || { rm "$folder/id" && return; }
        echo "$name" >"$folder/name"
    fi
    missing=$(grep -m 1 -vxFf "$TEMP/stored" "$folder/uploaded")
    case $missing in
        '') ;;
        [0-9]*)
            echo "${missing%%-*}" >"$folder/sent"
            sed -i "/^$missing\$/,\$d" "$folder/uploaded"
            ;;
        *) rm "$folder/id" && return ;;
    esac
    grep -vxFf "$folder/uploaded" "$TEMP/stored" | sed -n 's/\(\.aof\.gz\);.*/\1/p' >"$TEMP/leftovers"
}

# check_clock AHEAD NOW: fails if NOW is before AHEAD (from clock_ahead). Until AHEAD the server's timestamps
# are wrong, so its writes cannot be restored.
check_clock() {
    [ "${1:-0}" -le "$2" ] ||
        record_failure "the clock of $HOST was ahead; $HOST:$PORT writes wrong timestamps until $(date -d "@$1" '+%F %T%:z'), or until it restarts"
}

# sent_full_sync FOLDER INFO NOW: whether this is a primary that sent a replica all keys in the last ten minutes.
sent_full_sync() {
    local folder=$1 info=$2 now=$3 count last='' until=''
    count=$(number_field sync_full "$info")
    [ ! -e "$folder/synchronized" ] || read -r last until <"$folder/synchronized"
    [ "${count:-0}" -le "${last:-${count:-0}}" ] || until=$((now + 600))
    echo "${count:-0} ${until:-0}" >"$folder/synchronized"
    [ "$(field role "$info")" = master ] && [ "$now" -lt "${until:-0}" ]
}

# clock_ahead FOLDER NOW RUN_ID: detects that the host's clock was ahead and has been set back. A server's timestamps
# never decrease, so they stay wrong for a while. This prints the time at which they become correct again. It also ends
# the chain: the clock changed after the previous run of this function, so the chain is valid only up to that run.
clock_ahead() {
    local folder=$1 now=$2 run_id=$3 last='' last_up='' up ahead='' run=''
    read -r up _ </proc/uptime
    up=${up%.*}
    [ ! -e "$folder/clock" ] || read -r last last_up <"$folder/clock"
    [ "${last_up:-0}" -le "$up" ] || last_up=-600 # the host was rebooted
    [ ! -e "$folder/ahead" ] || read -r ahead run <"$folder/ahead"
    if [ "$now" -lt "${last:-0}" ]; then
        if [ -e "$folder/id" ]; then
            printf '{"name": "%s", "chain": "%s", "limit": %d, "version": 1}\n' "$name" "$(<"$folder/id")" $((now - up + ${last_up:-0} - 1)) >"$TEMP/limit"
            store_file "$TEMP/limit" "chains/$name/$(<"$folder/id")/limit.json" || store_failed
            rm -f "$folder"/{id,*.rdb,*.aof}
        fi
        ahead=$((last + 300)) run=$run_id # the clock might have stayed ahead for some minutes after the previous run
    fi
    [ "$run" = "$run_id" ] || [ "${ahead:-0}" -le "$now" ] || ahead=$now
    [ -z "$ahead" ] || echo "$ahead $run_id" >"$folder/ahead"
    echo "$now $up" >"$folder/clock"
    echo "$ahead"
}

# manifest_files TYPE: reads an AOF manifest from standard input, and prints the names of its files of one type. Type b
# is the base, and type i is a file with commands.
manifest_files() { sed -n "s/^file \([A-Za-z0-9._-]*\) seq [0-9]* type $1.*/\1/p"; }

# link_files DATA FOLDER MANIFEST: creates hard links in FOLDER to the server's files.
link_files() {
    local data=$1 folder=$2 manifest=$3 file
    for file in $(manifest_files b <<<"$manifest") $(manifest_files i <<<"$manifest"); do
        [ "$data/$file" -ef "$folder/$file" ] || ln -f "$data/$file" "$folder/$file" || exit 1
        [ -f "$folder/$file" ] && [ ! -L "$folder/$file" ] || fail "not a regular file: $data/$file"
    done
    [ "$(<"$data/appendonly.aof.manifest")" = "$manifest" ] || fail "the server has just started an AOF rewrite; the upload is tried again in a minute"
}

# base_time FILE: prints the time at which the server began to write this base. That is the RDB field "ctime"
# (hexadecimal 6374696d65), a 32-bit little-endian number.
base_time() {
    [[ $(head -c 200 "$1" | od -An -v -tx1 | tr -d ' \n') =~ 056374696d65c2(..)(..)(..)(..) ]] &&
        echo $((16#${BASH_REMATCH[4]}${BASH_REMATCH[3]}${BASH_REMATCH[2]}${BASH_REMATCH[1]}))
}

# shellcheck disable=SC2010 # only ls sorts by number; manifest_files has checked the names
command_files() { ls -v "$1" | grep '\.aof$'; }

# begin_chain FOLDER BASE SINCE SLOTS RUN_ID FORK_FIELDS: uploads the base, and then its receipt.
begin_chain() {
    local folder=$1 base=$2 since=$3 slots=$4 run_id=$5 fork=$6 id
    id=$(date -u +%Y%m%d-%H%M%S)
    name=$(stored_name "$PORT")
    rm -f "$TEMP/leftovers"
    pack "$TEMP/sum" <"$folder/$base" | upload "chains/$name/$id/base.rdb.gz" || store_failed
    printf '{"name": "%s", "chain": "%s", "slots": "%s", "since": %d, %s, "bytes": %d, "sha256": "%s", "installation": "%s", "maxmemory": %d, "version": 1}\n' \
        "$name" "$id" "$slots" "$since" "$fork" "$(stat -c %s "$folder/$base")" "$(cut -c -64 "$TEMP/sum")" "$INSTALLATION" \
        "$(memory_limit)" >"$TEMP/receipt"
    store_file "$TEMP/receipt" "chains/$name/$id/chain.json" || store_failed
    printf 'base.rdb.gz;%d\nchain.json;%d\n' "$(uploaded_bytes)" "$(wc -c <"$TEMP/receipt")" >"$folder/uploaded"
    echo "$name" >"$folder/name"
    echo "${STORE-}" >"$folder/store"
    [ -e "$folder/unproved" ] || date +%s >"$folder/unproved"
    echo "$run_id $slots" >"$folder/source"
    echo 0 >"$folder/sent"
    echo "$id" >"$folder/id"
}

# upload_commands FOLDER UNTIL: uploads the commands appended since the last call.
upload_commands() {
    local folder=$1 until=$2 file size begin=0 sent start total=0 chain piece
    local -A sizes=()
    sent=$(<"$folder/sent")
    start=$sent
    for file in $(command_files "$folder"); do
        sizes[$file]=$(stat -c %s "$folder/$file")
        ((total += sizes[$file]))
    done
    [ "$total" -ge "$sent" ] || { rm "$folder/id" && fail "the append-only file of $HOST:$PORT became shorter; the next upload starts with a new base"; }
    chain=chains/$name/$(<"$folder/id")
    piece=$start-$total-$until.aof.gz
    for file in $(command_files "$folder"); do
        size=${sizes[$file]}
        if [ "$sent" -lt $((begin + size)) ]; then
            dd if="$folder/$file" iflag=skip_bytes,count_bytes bs=1M skip=$((sent - begin)) count=$((begin + size - sent)) status=none || exit
            sent=$((begin + size))
        fi
        begin=$((begin + size))
    done | gzip -1 | upload "$chain/$piece" || store_failed
    # On a full disk, a piece that is missing from this list must not count as sent: it would be deleted.
    echo "$piece;$(uploaded_bytes)" >>"$folder/uploaded" && echo "$total" >"$folder/sent.new" && mv "$folder/sent.new" "$folder/sent"
    grep -svxF "$piece" "$TEMP/leftovers" | head -n 20 | while IFS= read -r file; do discard "$chain/$file" </dev/null; done
    return 0
}

# end_chain DATA FOLDER MANIFEST SOURCE: uploads the rest of the old files, and keeps them for prove_chain if the new
# base directly follows them. SOURCE is the server's run ID and hash slots. If either has changed, nothing is uploaded
# or kept, because the files might no longer match the chain.
end_chain() {
    local data=$1 folder=$2 manifest=$3 source=$4 file total=0 ended
    ended=$(ended_folder "$PORT")
    for file in $(manifest_files i <<<"$manifest"); do rm -f "$folder/$file"; done # these belong to the next chain
    if [ "$source" = "$(<"$folder/source")" ] && [ -n "$(command_files "$folder")" ]; then
        for file in $(command_files "$folder"); do ((total += $(stat -c %s "$folder/$file"))); done
        [ "$total" -le "$(<"$folder/sent")" ] || upload_commands "$folder" $(($(stat -c %Y "$folder/$file") - 1))
        if [ "$(manifest_files i <<<"$manifest" | aof_number)" = $(($(aof_number <<<"$file") + 1)) ] && has_room "$folder"; then
            rm -rf "$ended"
            mkdir -p "$ended"/{chain,next}/appendonlydir
            mv "$folder"/{*.rdb,*.aof} "$ended/chain/appendonlydir"
            file=$(manifest_files b <<<"$manifest")
            ln "$data/$file" "$ended/next/appendonlydir/$file" || exit 1
            echo "$name" >"$ended/name"
            # Equal keys at both ends say nothing about the seconds in which the file was off.
            follows_directly "${data%/*}" "$(manifest_files i <<<"$manifest" | head -n 1)" ||
                sed -n 's/.*-\([0-9]*\)\.aof\.gz;.*/\1/p' "$folder/uploaded" | sort -n | tail -n 1 >"$ended/until"
            mv "$folder/id" "$ended/id"
        fi
    fi
    rm -f "$folder"/{id,*.rdb,*.aof}
}

# The sequence number of the first incremental AOF name on standard input.
aof_number() { sed -n '1s/.*\.\([0-9]*\)\.incr\.aof$/\1/p'; }

# has_room FOLDER: whether the disk is less than 90% full. Otherwise ended chains are not kept for prove_chain.
has_room() { [ "$(df --output=pcent "$1" | tr -dc 0-9)" -lt 90 ]; }

# prove_chain PORT: verifies the chain that ended last. It loads that chain into one temporary server, and the base
# that followed it into another. Both must have the same keys, unless there was a full resynchronization in between.
# Without memory for that, the engine's checkers read the files. That gives no proof, which would extend the chain.
prove_chain() {
    local file ended name id needed next replayed proved
    ended=$(ended_folder "$1")
    [ -e "$ended/id" ] && [ -z "$(find "$ended/tried" -mmin -60 2>/dev/null)" ] || return 0
    has_room "$ended" || { rm -rf "$ended" && return 1; }
    open_node "$BASE/$1"
    needed=$(number_field used_memory "$(query_node INFO)") || fail "$HOST:$1 does not report how much memory it uses"
    touch "$ended/tried"
    id=$(<"$ended/id")
    name=$(chain_name "$ended" "$1")
    cmp -s <(store cat "backup:chains/$name/$id/base.rdb.gz" | gzip -dc) "$ended"/chain/appendonlydir/*.rdb ||
        record_failure "the base of chain $name/$id is not in the store as the server wrote it: $(store_error)"
    cmp -s -n "$(cat "$ended"/chain/appendonlydir/*.aof | wc -c)" \
        <(appended "$name/$id") <(cd "$ended/chain/appendonlydir" && command_files . | xargs cat) ||
        record_failure "the commands of chain $name/$id are not in the store as the server wrote them"
    next=$(base_time "$ended"/next/appendonlydir/*.rdb)
    if ! has_memory_for $((needed >> 20)); then
        for file in "$ended"/chain/appendonlydir/*.{rdb,aof}; do
            run_checker "${file##*.}" <"$file" >"$TEMP/checked" ||
                record_failure "the engine's checker does not accept $name/$id: $(checker_error)"
        done
        rm -rf "$ended"
        echo $((next - 1)) >"$BASE/backup/chain-$1/unproved"
        return
    fi
    proved=$((next - 1))
    [ ! -e "$ended/until" ] || proved=$(<"$ended/until")
    digest_of "$ended/chain" && replayed=$DIGEST && digest_of "$ended/next" || exit 1
    rm -rf "$ended"
    [ "$replayed" = "$DIGEST" ] || fail "chain $name/$id and the next base have different keys; this is normal after a full resynchronization"
    printf '{"name": "%s", "chain": "%s", "proved": %d, "version": 1}\n' "$name" "$id" "${proved:-0}" >"$TEMP/proof"
    store_file "$TEMP/proof" "chains/$name/$id/proof.json" || store_failed
    echo $((next - 1)) >"$BASE/backup/chain-$1/unproved"
}

# digest_of FOLDER: loads FOLDER/appendonlydir into a temporary server, and sets DIGEST to the digest of all keys.
digest_of() {
    local file port=$((20000 + RANDOM % 10000)) secret count=0
    secret=$(head -c 32 /dev/urandom | sha256sum | cut -c -64)
    for file in "$1"/appendonlydir/*.rdb; do echo "file ${file##*/} seq 1 type b"; done >"$TEMP/manifest"
    for file in $(command_files "$1/appendonlydir"); do echo "file $file seq $((++count)) type i"; done >>"$TEMP/manifest"
    mv "$TEMP/manifest" "$1/appendonlydir/appendonly.aof.manifest"
    [ "$EUID" != 0 ] || [ -z "$SERVICE_USER" ] || chown -R --no-dereference "$SERVICE_USER" "$1"
    (
        cd "$1" && echo 1000 >/proc/self/oom_score_adj
        # shellcheck disable=SC2046 # as_service prints a list of words
        exec env -i PATH="$PATH" LC_ALL=C $(as_service) "$SERVER" - >"$TEMP/server.log" 2>&1 <<CONF
bind 127.0.0.1
port $port
requirepass $secret
replicaof 127.0.0.1 1
enable-debug-command yes
databases 1024
save ""
appendonly yes
auto-aof-rewrite-percentage 0
CONF
    ) &
    SERVER_PID=$!
    GATE_USER='' GATE_PASSWORD=$secret CLI='' QUERY_SECONDS=3600 DIGEST=
    while kill -0 $SERVER_PID 2>/dev/null && [ -z "$DIGEST" ]; do
        sleep 0.5
        query "127.0.0.1,$port" PING | grep -q '^+PONG$' || continue # DEBUG would answer before all keys are loaded
        DIGEST=$(query "127.0.0.1,$port" DEBUG DIGEST | grep -o '^+[0-9a-f]\{40\}$')
    done
    kill -9 $SERVER_PID 2>/dev/null
    wait $SERVER_PID 2>/dev/null
    [ -n "$DIGEST" ] || fail "a temporary server does not load ${1##*/}: $(tail -n 1 "$TEMP/server.log")"
}

# appended NAME/ID: prints all commands of a chain up to the first piece that is missing or damaged. A failed upload
# leaves an empty or cut piece, and the next piece then has the same start. The longest whole one is used.
appended() {
    local start=0 file end next_until found
    rm -rf "$TEMP/chain" && mkdir "$TEMP/chain"
    store copy "backup:chains/$1" "$TEMP/chain" --include '*.aof.gz' --min-size 1B --transfers 16 ||
        grep -qE 'crypted|truncated block' "$TEMP/store.log" || store_failed
    while :; do
        found=
        # shellcheck disable=SC2012 # sed accepts only names made of digits
        while read -r end next_until; do
            file=$TEMP/chain/$start-$end-$next_until.aof.gz
            [ "$end" -gt "$start" ] && [ "$(gzip -dc "$file" 2>/dev/null | wc -c)" = $((end - start)) ] && found=$end && break
        done < <(ls "$TEMP/chain" | sed -n "s/^$start-\([0-9]*\)-\([0-9]*\)\.aof\.gz$/\1 \2/p" | sort -rn)
        [ -n "$found" ] || return 0
        gzip -dc "$file" || exit
        start=$found
    done
}

# chains: prints the receipts and proofs of all chains, and the names of their bases and pieces.
chains() {
    TRIES=2
    download_json chains '*.json' >/dev/null
    find "$TEMP/list" -name '*.json' -exec cat {} +
    list_objects chains '*.gz' --min-size 1B
}

# prune_chains: deletes this owner's chains that ended more than KEEP_DAILY days ago.
prune_chains() {
    local chain id until oldest=$(($(date +%s) - KEEP_DAILY * DAY))
    for chain in $(store lsf -R --dirs-only backup:chains); do
        id=${chain#*/} id=${id%/}
        [[ $id =~ ^[0-9]{8}-[0-9]{6}$ ]] && [ "$(id_time "$id")" -lt "$oldest" ] || continue
        has_own_prefix "$chain" || [[ ! $chain =~ ^[0-9a-f]{8}\. ]] || continue
        until=$(store lsf "backup:chains/$chain" --include '*.aof.gz') || continue
        until=$(sed -n 's/.*-\([0-9]*\)\.aof\.gz$/\1/p' <<<"$until" | sort -n | tail -n 1)
        [ "${until:-0}" -lt "$oldest" ] || continue
        download_json "chains/$chain" '*.json' >/dev/null
        has_own_prefix "$chain" || grep -qsF "\"installation\": \"$INSTALLATION\"" "$TEMP/list/chain.json" || continue
        [ -n "$(newer_format "$TEMP/list")" ] || delete purge "chains/$chain" || return 0
    done
}
