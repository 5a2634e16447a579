# ---------------------------------------------------------------- a snapshot leaves its server

# Prints the snapshot of the open node. The server sends it as it would to a replica, without using its disk.
#
# The engine's own client is the last resort, because `--rdb` announces neither a port nor a version:
# - INFO lists the receiver as a replica. Sentinels would remember port 0 for ever, but they ignore a negative port
#   (createSentinelAddr in sentinel.c). So does replica_lines in wire/replies.py.
# - Without a version, Valkey 9.1 sends RDB version 11, and fails at the first hash whose fields expire.
snapshot() {
    local info in out tunnel status
    info=$(query_node INFO server)
    if ! read_field redis_version "$info"; then
        echo "${info:-no answer}" >"$TEMP/snapshot.log"
        return 1
    elif [ -z "$TLS_CA" ]; then
        exec {in}<>"/dev/tcp/127.0.0.1/$SERVER_PORT" || { echo "it accepts no connection" >"$TEMP/snapshot.log" && return 1; }
        receive_snapshot "$in" "$in" "$info"
    elif command -v openssl >/dev/null; then
        mkfifo "$TEMP/request.pipe" "$TEMP/reply.pipe"
        openssl s_client -quiet -connect "127.0.0.1:$SERVER_PORT" -CAfile "$TLS_CA" -verify 3 -verify_return_error \
            -cert "$TLS_CERT" -key "$TLS_KEY" <"$TEMP/request.pipe" >"$TEMP/reply.pipe" 2>"$TEMP/tls.log" &
        tunnel=$!
        # Opened for reading too, so that a write does not end this script after openssl has failed.
        exec {out}<>"$TEMP/request.pipe" {in}<"$TEMP/reply.pipe"
        receive_snapshot "$in" "$out" "$info"
        status=$?
        kill $tunnel 2>/dev/null
        [ $status = 0 ] || grep -i -m 1 error "$TEMP/tls.log" >>"$TEMP/snapshot.log"
        return $status
    elif ! snapshot_by_cli; then
        echo "$(tail -n 1 "$TEMP/snapshot.log"). With TLS, hashes whose fields expire need the program openssl: install it on $HOST" >>"$TEMP/snapshot.log"
        return 1
    fi
}

snapshot_by_cli() {
    REDISCLI_AUTH=$PASSWORD VALKEYCLI_AUTH=$PASSWORD "$CLI" -h 127.0.0.1 -p "$SERVER_PORT" --user replication \
        ${TLS_CA:+--tls --cacert "$TLS_CA" --cert "$TLS_CERT" --key "$TLS_KEY"} --rdb - 2>"$TEMP/snapshot.log"
}

# acknowledge_end: Redis 6.2 closes the connection only after an acknowledgement. One that arrives after the close would
# reset the connection, so this prints it only while the server waits for it.
acknowledge_end() {
    local info=,port=-1,
    while [[ $info == *,port=-1,* || $info != *role:* ]] && kill -0 $$; do
        info=$(query_node INFO replication)
        if [[ $info == *,port=-1,state=online* ]]; then printf 'REPLCONF ACK 0\r\n'; fi
        sleep 0.5
    done
}

# receive_snapshot IN OUT INFO: prints the snapshot. IN and OUT are the file descriptors of a connection.
# shellcheck disable=SC2016 # $ is part of the protocol
receive_snapshot() {
    local in=$1 out=$2 info=$3 version='' line option REQUESTS=
    if read_field valkey_version "$info" && [[ $VALUE =~ ^(9|[1-9][0-9]+)\.[0-9]+\.[0-9]+$ ]]; then version=$VALUE; fi
    append_request AUTH replication "$PASSWORD"
    for option in '' 'listening-port -1' 'capa eof' 'rdb-only 1' ${version:+"version $version"}; do
        [ -z "$option" ] || REQUESTS="REPLCONF $option"$'\r\n'
        printf '%s' "$REQUESTS" >&"$out"
        IFS= read -r -t "$QUERY_SECONDS" -u "$in" line # the server refuses SYNC while it has unsent replies
        [[ $line = +OK* ]] || { echo "${line:-no answer}" >"$TEMP/snapshot.log" && return 1; }
    done
    printf 'SYNC\r\n' >&"$out"
    while IFS= read -r -u "$in" line; do
        line=${line%$'\r'}
        case $line in
            '$'*) break ;;
            -*) echo "${line#-}" >"$TEMP/snapshot.log" && return 1 ;;
        esac
    done
    discount_snapshot
    echo "the connection broke; the server's log has the cause" >"$TEMP/snapshot.log"
    mkfifo "$TEMP/end.pipe"
    if is_number "${line#\$}"; then # with repl-diskless-sync no, the length comes first
        wc -c <"$TEMP/end.pipe" >"$TEMP/end" &
        head -c "${line#\$}" <&"$in" | "$TEE" "$TEMP/end.pipe"
        wait $!
        [ "\$$(<"$TEMP/end")" = "$line" ]
    else # the server repeats the 40-byte end mark after the last byte
        if [[ $info == *redis_version:6.* ]]; then acknowledge_end 1>&"$out" 2>/dev/null & fi
        # Rust's tail opens a named pipe again, and then waits for a writer that has gone.
        # shellcheck disable=SC2002
        cat "$TEMP/end.pipe" | tail -c 40 >"$TEMP/end" &
        "$TEE" "$TEMP/end.pipe" <&"$in"
        wait $!
        [ "\$EOF:$(tr -d '\0' <"$TEMP/end")" = "$line" ]
    fi
}

# discount_snapshot: the open node counts a backup's snapshot in sync_full, but that is no reason to upload a base.
discount_snapshot() {
    local file=$BASE/backup/chain-$PORT/synchronized count until
    if read -r count until <"$file"; then echo "$((count + 1)) $until" >"$file"; fi
} 2>/dev/null
