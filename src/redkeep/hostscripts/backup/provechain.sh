# ---------------------------------------------------------------- the verification of a chain that has ended

# prove_chain PORT: verifies the chain that ended last. It loads that chain into one temporary server, and the base
# that followed it into another. Both must have the same keys, unless there was a full resynchronization in between.
# Without memory for that, the engine's checkers read the files. That gives no proof, which would extend the chain.
prove_chain() {
    local file ended name id needed next replayed proved
    ended=$(ended_folder "$1")
    [ -e "$ended/id" ] && ! changed_within 3600 "$ended/tried" || return 0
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
    local modules lines
    modules=$(cat "$BASE/backup/chain-$1/modules" 2>/dev/null) lines=$(temporary_modules "$BASE/$1")
    if [ -n "$modules" ] && ! has_memory_for $((needed >> 20)); then
        rm -rf "$ended"
        record_failure "$name/$id: only a server can verify the data of modules, and $HOST has no free memory for a second copy of the keys"
    fi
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
    digest_of "$ended/chain" "$lines" "$modules" && replayed=$DIGEST && digest_of "$ended/next" "$lines" "$modules" || exit 1
    rm -rf "$ended"
    [ "$replayed" = "$DIGEST" ] || fail "chain $name/$id and the next base have different keys; this is normal after a full resynchronization"
    printf '{"name": "%s", "chain": "%s", "proved": %d, "version": 1}\n' "$name" "$id" "${proved:-0}" >"$TEMP/proof"
    store_file "$TEMP/proof" "chains/$name/$id/proof.json" || store_failed
    echo $((next - 1)) >"$BASE/backup/chain-$1/unproved"
}

# digest_of FOLDER: loads FOLDER/appendonlydir into a temporary server, and sets DIGEST to the digest of all keys.
# Two more arguments: the lines that load modules, and the modules that the server must have.
digest_of() {
    local file port=$((20000 + RANDOM % 10000)) secret count=0
    secret=$(head -c 32 /dev/urandom | sha256sum | cut -c -64)
    for file in "$1"/appendonlydir/*.rdb; do echo "file ${file##*/} seq 1 type b"; done >"$TEMP/manifest"
    for file in $(command_files "$1/appendonlydir"); do echo "file $file seq $((++count)) type i"; done >>"$TEMP/manifest"
    if [ -n "$3" ]; then
        masking_command >"$TEMP/masking" && mv -T "$TEMP/masking" "$1/appendonlydir/masking" || exit
        echo "file masking seq $((++count)) type i" >>"$TEMP/manifest"
    fi
    mv "$TEMP/manifest" "$1/appendonlydir/appendonly.aof.manifest"
    [ "$EUID" != 0 ] || [ -z "$SERVICE_USER" ] || chown -R --no-dereference "$SERVICE_USER" "$1"
    (
        cd "$1" || exit
        # shellcheck disable=SC2046 # as_service prints a list of words
        exec env -i PATH="$PATH" LC_ALL=C $(as_service) "$SERVER" - >"$TEMP/server.log" 2>&1 <<CONF
$2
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
    if [ -n "$(lacked_modules "$3")" ]; then
        record_failure "$name/$id: it needs the module $(lacked_modules "$3"), which a temporary server on $HOST cannot load"
    fi
    [ -n "$DIGEST" ] || fail "a temporary server does not load ${1##*/}: $(tail -n 1 "$TEMP/server.log")"
}
