# ---------------------------------------------------------------- continuous backup of writes
# Included by backup.sh; chains.py reads the result.
#
# A chain is a base of the append-only file (RDB) and all commands appended to it. The store has, for each chain:
# chains/NAME/ID/base.rdb.gz, chain.json (the receipt, written after the base), one START-END-UNTIL.aof.gz per minute
# (bytes START to END of the commands, with every write up to the second UNTIL), and proof.json.
#
# The server deletes its files after writing a new base; hard links in backup/chain-PORT keep them until they are
# uploaded. A new base or a restart ends the chain: after a full resynchronization the keys may differ, and after a
# restart the file may have been truncated.

# Seconds until a write is certainly in the file: the server delays it by up to 2 while the disk is busy.
WRITTEN=3
DAY=86400

# Run by the timer, and by restore.py. backup/writes records the time of the last success, and that of the oldest
# unverified writes.
writes() {
    local node failed=0 now
    export SCHEDULED=writes
    now=$(date +%s)
    [ "$WRITES" = yes ] || { rm -f "$BASE"/backup/{writes,problem-writes} && return; }
    for node in "$BASE"/[0-9]*; do "$SELF" ship "$node" || failed=1; done
    [ $failed = 0 ] || return 1
    echo "$now $(cat "$BASE"/backup/chain-*/unproved 2>/dev/null | sort -n | head -n 1)" >"$BASE/backup/writes"
    rm -f "$BASE/backup/problem-writes"
}

# ship NODE_FOLDER: uploads new writes once the node has been chosen twice in a row; otherwise a replica's restart
# would make the primary upload a whole base. A primary also uploads for ten minutes after a replica's full
# resynchronization, because that replica's chain lacks the writes just before its new base.
ship() {
    local node=$1 data=$1/data/appendonlydir folder lock now slots info manifest base since ahead status
    open_node "$node"
    name=$HOST-$PORT
    folder=$BASE/backup/chain-$PORT
    mkdir -p "$folder"
    exec {lock}>"$folder/lock"
    flock -w 50 "$lock" || fail "an earlier upload of the writes of $HOST:$PORT is still running"
    now=$(date +%s)
    info=$(query "127.0.0.1,$PORT" INFO)
    ahead=$(clock_ahead "$folder" "$now" "$(field run_id "$info")") || exit
    slots=$(shard_slots)
    [ -z "$slots" ] || [ "$slots" = "$(cat "$folder/slots" 2>/dev/null)" ] || echo "$slots" >"$folder/slots"
    "$SELF" chosen "$node"
    status=$?
    ! synchronized "$folder" "$info" "$now" || [ $status = 2 ] || status=0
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
    base=$(files_of b <<<"$manifest")
    case $base in
        *.rdb) ;;
        appendonly.aof) # written by the start gate's keep_snapshot
            query "127.0.0.1,$PORT" BGREWRITEAOF >/dev/null
            return
            ;;
        *) fail "the append-only file of $HOST:$PORT has no snapshot as its base: aof-use-rdb-preamble is off" ;;
    esac
    if [ -e "$folder/id" ]; then
        if [ "$data/$base" -ef "$folder/$base" ] && [ "$(field run_id "$info") $slots" = "$(<"$folder/source")" ]; then
            hold "$data" "$folder" "$manifest"
            send "$folder" $((now - WRITTEN))
            report_clock "$ahead" "$now"
            [ $((now - $(date -u -d "$(moment "$(<"$folder/id")")" +%s))) -lt $DAY ] ||
                query "127.0.0.1,$PORT" BGREWRITEAOF >/dev/null
            return
        fi
        end_chain "$data" "$folder" "$manifest" "$(field run_id "$info") $slots"
    fi
    rm -f "$folder"/{*.rdb,*.aof}
    # After a restart, the server appends to a file that still has future timestamps.
    [ -z "$ahead" ] || [ "$ahead" -gt "$now" ] || [ "$(base_time "$data/$base")" -ge "$ahead" ] || {
        query "127.0.0.1,$PORT" BGREWRITEAOF >/dev/null
        report "the clock of $HOST was ahead; $HOST:$PORT writes a new base first"
    }
    hold "$data" "$folder" "$manifest"
    since=$(printf '%s\n' "$(base_time "$folder/$base")" "$(stat -c %Y "$folder/slots")" "$ahead" | sort -n | tail -n 1)
    begin_chain "$folder" "$base" "$since" "$slots" "$(field run_id "$info")"
    send "$folder" $((now - WRITTEN))
    report_clock "$ahead" "$now"
}

# report_clock AHEAD NOW: fails as long as the server's timestamps are wrong, because these seconds cannot be restored.
report_clock() {
    [ "${1:-0}" -le "$2" ] ||
        report "the clock of $HOST was ahead; $HOST:$PORT writes wrong timestamps until $(date -d "@$1" '+%F %T%:z'), or a restart"
}

# synchronized FOLDER INFO NOW: whether this is a primary that sent a replica all keys in the last ten minutes.
synchronized() {
    local count last='' until=''
    count=$(field sync_full "$2")
    [ ! -e "$1/synchronized" ] || read -r last until <"$1/synchronized"
    [ "${count:-0}" -le "${last:-${count:-0}}" ] || until=$(($3 + 600))
    echo "${count:-0} ${until:-0}" >"$1/synchronized"
    [ "$(field role "$2")" = master ] && [ "$3" -lt "${until:-0}" ]
}

# clock_ahead FOLDER NOW RUN: if the clock was set back, prints when the server's timestamps become correct again
# (they never decrease). The clock changed after the previous run, so the chain is valid only up to that run.
clock_ahead() {
    local last='' last_up='' up ahead='' run=''
    read -r up _ </proc/uptime
    up=${up%.*}
    [ ! -e "$1/clock" ] || read -r last last_up <"$1/clock"
    [ "${last_up:-0}" -le "$up" ] || last_up=-600 # the host was rebooted
    [ ! -e "$1/ahead" ] || read -r ahead run <"$1/ahead"
    if [ "$2" -lt "${last:-0}" ]; then
        if [ -e "$1/id" ]; then
            printf '{"name": "%s", "chain": "%s", "limit": %d}\n' "$name" "$(<"$1/id")" $(($2 - up + ${last_up:-0} - 1)) >"$TEMP/limit"
            store rcat "backup:chains/$name/$(<"$1/id")/limit.json" <"$TEMP/limit" || store_failed
            rm -f "$1"/{id,*.rdb,*.aof}
        fi
        ahead=$((last + 300)) run=$3 # the clock may have stayed ahead for some minutes after the previous run
    fi
    [ "$run" = "$3" ] || [ "${ahead:-0}" -le "$2" ] || ahead=$2
    [ -z "$ahead" ] || echo "$ahead $3" >"$1/ahead"
    echo "$2 $up" >"$1/clock"
    echo "$ahead"
}

# files_of TYPE: names in the manifest on standard input; b: the base, i: files with commands, in their order.
files_of() { sed -n "s/^file \([A-Za-z0-9._-]*\) seq [0-9]* type $1.*/\1/p"; }

# hold DATA FOLDER MANIFEST: hard links to the server's files.
hold() {
    local file
    for file in $(files_of b <<<"$3") $(files_of i <<<"$3"); do
        [ "$1/$file" -ef "$2/$file" ] || ln -f "$1/$file" "$2/$file" || exit 1
        [ -f "$2/$file" ] && [ ! -L "$2/$file" ] || fail "not a regular file: $1/$file"
    done
    [ "$(<"$1/appendonly.aof.manifest")" = "$3" ] || fail "the server began a new base at this moment; the next try is in a minute"
}

# base_time FILE: when the server began to write it.
base_time() {
    [[ $(head -c 200 "$1" | od -An -v -tx1 | tr -d ' \n') =~ 056374696d65c2(..)(..)(..)(..) ]] &&
        echo $((16#${BASH_REMATCH[4]}${BASH_REMATCH[3]}${BASH_REMATCH[2]}${BASH_REMATCH[1]}))
}

commands_of() { ls -v "$1" | grep '\.aof$'; }

begin_chain() { # FOLDER BASE SINCE SLOTS RUN
    local id
    id=$(date -u +%Y%m%d-%H%M%S)
    tee_sha256 "$TEMP/sum" <"$1/$2" | gzip -1 | store rcat "backup:chains/$name/$id/base.rdb.gz" || store_failed
    printf '{"name": "%s", "chain": "%s", "slots": "%s", "since": %d, "bytes": %d, "sha256": "%s", "installation": "%s"}\n' \
        "$name" "$id" "$4" "$3" "$(stat -c %s "$1/$2")" "$(cut -c -64 "$TEMP/sum")" "$INSTALLATION" >"$TEMP/receipt"
    store rcat "backup:chains/$name/$id/chain.json" <"$TEMP/receipt" || store_failed
    [ -e "$1/unproved" ] || date +%s >"$1/unproved"
    echo "$5 $4" >"$1/source"
    echo 0 >"$1/sent"
    echo "$id" >"$1/id"
}

# send FOLDER UNTIL: uploads the commands appended since the last call.
send() {
    local file size begin=0 sent start total=0
    local -A sizes=()
    sent=$(<"$1/sent")
    start=$sent
    for file in $(commands_of "$1"); do
        sizes[$file]=$(stat -c %s "$1/$file")
        ((total += sizes[$file]))
    done
    [ "$total" -ge "$sent" ] || { rm "$1/id" && fail "the append-only file of $HOST:$PORT became shorter; a new base follows"; }
    for file in $(commands_of "$1"); do
        size=${sizes[$file]}
        if [ "$sent" -lt $((begin + size)) ]; then
            dd if="$1/$file" iflag=skip_bytes,count_bytes bs=1M skip=$((sent - begin)) count=$((begin + size - sent)) status=none || exit
            sent=$((begin + size))
        fi
        begin=$((begin + size))
    done | gzip -1 | store rcat "backup:chains/$name/$(<"$1/id")/$start-$total-$2.aof.gz" || store_failed
    echo "$total" >"$1/sent.new" && mv "$1/sent.new" "$1/sent"
}

# end_chain DATA FOLDER MANIFEST SOURCE: uploads the rest of the old files, and keeps them for prove_chain if the new
# base directly follows them. Skips both after a restart or a change of hash slots: the files may no longer match the
# chain.
end_chain() {
    local file total=0 ended=${2/chain-/ended-}
    for file in $(files_of i <<<"$3"); do rm -f "$2/$file"; done # these follow the new base
    if [ "$4" = "$(<"$2/source")" ] && [ -n "$(commands_of "$2")" ]; then
        for file in $(commands_of "$2"); do ((total += $(stat -c %s "$2/$file"))); done
        [ "$total" -le "$(<"$2/sent")" ] || send "$2" $(($(stat -c %Y "$2/$file") - 1))
        if [ "$(files_of i <<<"$3" | number_of)" = $(($(number_of <<<"$file") + 1)) ] && has_room "$2"; then
            rm -rf "$ended"
            mkdir -p "$ended"/{chain,next}/appendonlydir
            mv "$2"/{*.rdb,*.aof} "$ended/chain/appendonlydir"
            file=$(files_of b <<<"$3")
            ln "$1/$file" "$ended/next/appendonlydir/$file" || exit 1
            mv "$2/id" "$ended/id"
        fi
    fi
    rm -f "$2"/{id,*.rdb,*.aof}
}

# The sequence number of the first incremental AOF name on standard input.
number_of() { sed -n '1s/.*\.\([0-9]*\)\.incr\.aof$/\1/p'; }

# has_room FOLDER: old files may be kept only while the disk is not nearly full.
has_room() { [ "$(df --output=pcent "$1" | tr -dc 0-9)" -lt 90 ]; }

# prove_chain PORT: loads the chain, and then the base that followed it, into clean servers. Both must have the same
# keys, unless there was a full resynchronization in between.
prove_chain() {
    local ended=$BASE/backup/ended-$1 name=$HOST-$1 id needed next replayed
    [ -e "$ended/id" ] && [ -z "$(find "$ended/tried" -mmin -60 2>/dev/null)" ] || return 0
    has_room "$ended" || { rm -rf "$ended" && return 1; }
    open_node "$BASE/$1"
    needed=$(field used_memory "$(query "127.0.0.1,$PORT" INFO)")
    [ "$(sed -n 's/^MemAvailable: *\([0-9]*\) kB/\1/p' /proc/meminfo)" -gt $((${needed:-0} / 1024 * 5 / 4)) ] ||
        fail "a clean server needs $((needed >> 20)) MB of memory to load the writes of $HOST:$1; free some"
    touch "$ended/tried"
    id=$(<"$ended/id")
    cmp -s <(store cat "backup:chains/$name/$id/base.rdb.gz" | gzip -dc) "$ended"/chain/appendonlydir/*.rdb ||
        report "the base of chain $name/$id is not in the store as the server wrote it: $(store_error)"
    cmp -s -n "$(cat "$ended"/chain/appendonlydir/*.aof | wc -c)" \
        <(appended "$name/$id") <(cd "$ended/chain/appendonlydir" && cat $(commands_of .)) ||
        report "the commands of chain $name/$id are not in the store as the server wrote them"
    next=$(base_time "$ended"/next/appendonlydir/*.rdb)
    digest_of "$ended/chain" && replayed=$DIGEST && digest_of "$ended/next" || exit 1
    rm -rf "$ended"
    [ "$replayed" = "$DIGEST" ] || fail "chain $name/$id has other keys than the base after it; this is normal after a full resynchronization"
    printf '{"name": "%s", "chain": "%s", "proved": %d}\n' "$name" "$id" $((next - 1)) >"$TEMP/proof"
    store rcat "backup:chains/$name/$id/proof.json" <"$TEMP/proof" || store_failed
    echo $((next - 1)) >"$BASE/backup/chain-$1/unproved"
}

# digest_of FOLDER: loads FOLDER/appendonlydir into a clean server, and sets DIGEST to the digest of all keys.
digest_of() {
    local file port=$((20000 + RANDOM % 10000)) secret count=0
    secret=$(head -c 32 /dev/urandom | sha256sum | cut -c -64)
    for file in "$1"/appendonlydir/*.rdb; do echo "file ${file##*/} seq 1 type b"; done >"$TEMP/manifest"
    for file in $(commands_of "$1/appendonlydir"); do echo "file $file seq $((++count)) type i"; done >>"$TEMP/manifest"
    mv "$TEMP/manifest" "$1/appendonlydir/appendonly.aof.manifest"
    [ "$EUID" != 0 ] || [ -z "$SERVICE_USER" ] || chown -R --no-dereference "$SERVICE_USER" "$1"
    (
        cd "$1" && echo 1000 >/proc/self/oom_score_adj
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
        query "127.0.0.1,$port" PING | grep -q '^+PONG$' || continue # DEBUG also answers while only a part is loaded
        DIGEST=$(query "127.0.0.1,$port" DEBUG DIGEST | grep -o '^+[0-9a-f]\{40\}$')
    done
    kill -9 $SERVER_PID 2>/dev/null
    wait $SERVER_PID 2>/dev/null
    [ -n "$DIGEST" ] || fail "a clean server does not load ${1##*/}: $(tail -n 1 "$TEMP/server.log")"
}

# appended NAME/ID: prints all commands of a chain up to the first that is missing or damaged.
appended() {
    local start=0 found file end until=0
    rm -rf "$TEMP/chain"
    store copy "backup:chains/$1" "$TEMP/chain" --include '*.aof.gz' --transfers 16 ||
        grep -q 'failed to authenticate decrypted block' "$TEMP/store.log" || store_failed
    while found=$(cd "$TEMP/chain" 2>/dev/null && ls | sed -n "s/^$start-\([0-9]*\)-\([0-9]*\)\.aof\.gz$/\1 \2/p" | sort -n | tail -n 1) && [ -n "$found" ]; do
        read -r end file <<<"$found"
        [ "$end" -gt "$start" ] || break
        file=$TEMP/chain/$start-$end-$file.aof.gz
        [ "$(gzip -dc "$file" 2>/dev/null | wc -c)" = $((end - start)) ] ||
            fail "chain $1 is damaged in the store after $(date -d "@$until" '+%F %T%:z')"
        gzip -dc "$file" || exit
        until=${file##*-} until=${until%%.*}
        start=$end
    done
}

# chains: prints the receipts and proofs of all chains, and the names of their other objects.
chains() {
    receipts chains '*.json' >/dev/null
    find "$TEMP/list" -name '*.json' -exec cat {} +
    objects chains '*.gz'
}

# prune_chains: keeps the writes of the last KEEP_DAILY days.
prune_chains() {
    local chain id until oldest=$(($(date +%s) - KEEP_DAILY * DAY))
    for chain in $(store lsf -R --dirs-only backup:chains); do
        id=${chain#*/} id=${id%/}
        [[ $id =~ ^[0-9]{8}-[0-9]{6}$ ]] && [ "$(date -u -d "$(moment "$id")" +%s)" -lt "$oldest" ] || continue
        until=$(store lsf "backup:chains/$chain" --include '*.aof.gz') || continue
        until=$(sed 's/.*-\([0-9]*\)\.aof\.gz$/\1/' <<<"$until" | sort -n | tail -n 1)
        [ "${until:-0}" -ge "$oldest" ] || delete "chains/$chain" || return 0
    done
}
