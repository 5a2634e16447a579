#!/usr/bin/env bash
# Takes, verifies and deletes backups on one host. hosts.py installs this script as bin/backup.
#
# backup due                          for the timer: takes and verifies the backups that are due, and deletes old ones
# backup writes                       for the timer: uploads the writes made since its last run (chain.sh)
# backup take ID NODE_FOLDER KIND     streams a server's snapshot into the store. KIND is timer (scheduled),
#                                     now (manual), or restore (the keys that a restore is going to replace)
# backup prove ID NAME                verifies a stored snapshot: loads it into a temporary server
# backup list                         prints all receipts and proofs (see below), one JSON document per line
# backup fetch ID NAME                prints a stored snapshot (RDB, compressed by gzip)
# backup chains                       lists the stored chains (append-only files, see chain.sh)
# backup appended NAME/CHAIN          prints the commands of a chain
#
# The store has up to three files for each backup ID and server NAME (HOST-PORT):
#   ID/NAME.rdb.gz        the snapshot
#   ID/NAME.json          the receipt, written after the upload. A snapshot without a receipt is ignored.
#   ID/NAME.proof.json    the proof, written after the verification. It has the number of keys.
# The contents of these files are encrypted, but their names are not.
#
# Needs bash >= 4.4, coreutils and gzip. Only root may read the host's backup/settings and backup/credentials:
# they contain the encryption key and the store's credentials.
set -u
set -o pipefail
export LC_ALL=C
umask 077

#include client.sh

BASE=$(cd "${BASH_SOURCE[0]%/*}/.." && pwd)
# shellcheck source=/dev/null
. "$BASE/backup/settings"
# shellcheck source=/dev/null
[ ! -e "$BASE/backup/credentials" ] || . "$BASE/backup/credentials"
: "${RCLONE_CONFIG_BACKUP_PASSWORD:=$(printf '%s' "$BACKUP_KEY" | "$RCLONE" obscure -)}"
export RCLONE_CONFIG_BACKUP_PASSWORD
unset BACKUP_KEY
case ${1-} in
    list | fetch | chains | appended) ;; # keep the normal priority: a restore waits for these commands
    *)
        renice -n 15 -p $$ >/dev/null 2>&1
        ionice -c 3 -p $$ 2>/dev/null
        ;;
esac

TEMP=$(mktemp -d) || exit
SERVER_PID=
trap 'kill -9 $SERVER_PID 2>/dev/null; rm -rf "$TEMP"' EXIT
trap 'exit 130' HUP INT TERM

fail() {
    echo "$*" >&2
    exit 1
}

# record_failure MESSAGE: fails. Under a timer, named in SCHEDULED, also saves the message for run/backuptimes.py.
record_failure() {
    [ -z "${SCHEDULED-}" ] || echo "$*" >"$BASE/backup/problem-$SCHEDULED"
    fail "$@"
}

# How often rclone tries a request. Each retry waits longer: 2 tries take seconds, 10 take minutes.
TRIES=5
# store ARGUMENTS: runs rclone, which reads and writes the store. Its errors go to $TEMP/store.log.
store() { "$RCLONE" --config /dev/null --log-level ERROR --retries 1 --low-level-retries $TRIES "$@" 2>"$TEMP/store.log"; }
# The last line of rclone's log, without its timestamp and error prefix.
store_error() { sed -n '$s/^[0-9/]* [0-9:]* *\(ERROR : \)\{0,1\}\(.*request send failed, \)\{0,1\}//p' "$TEMP/store.log"; }
store_failed() { record_failure "error from the backup store: $(store_error)"; }

# Prints the words that must come before a command so that it runs as the service user.
as_service() {
    [ "$EUID" != 0 ] || [ -z "$SERVICE_USER" ] ||
        echo "setpriv --reuid=$(id -u "$SERVICE_USER") --regid=$(id -g "$SERVICE_USER") --clear-groups"
}

# tee_sha256 FILE: copies standard input to standard output, and writes its SHA-256 to FILE.
tee_sha256() {
    mkfifo "$1.pipe"
    sha256sum <"$1.pipe" >"$1" &
    tee "$1.pipe"
    local status=$?
    wait $! && return $status
}

free_memory_kb() { sed -n 's/^MemAvailable: *\([0-9]*\) kB/\1/p' /proc/meminfo; }

# id_time ID [FORMAT]: prints the time of a backup or chain, by default in Unix seconds.
id_time() { date -u -d "${1:0:8} ${1:9:2}:${1:11:2}:${1:13:2}" +"${2:-%s}"; }

# ---------------------------------------------------------------- take

# open_node FOLDER: loads a server's connection settings and replication password. That server is then the "open node".
open_node() {
    local line
    # shellcheck source=/dev/null
    . "$1/conf/gate.env"
    line=$(sed -n 's/^\(masterauth\|primaryauth\) "\(.*\)"$/\2/p' "$1/conf/managed.conf")
    printf -v PASSWORD '%b' "$line"
    QUERY_SECONDS=20 # overrides the default timeout of a query
    CLI_OPTIONS=(${GATE_USER:+--user "$GATE_USER"} ${TLS_CA:+--tls --cacert "$TLS_CA" --cert "$TLS_CERT" --key "$TLS_KEY"})
}

query_node() { query "127.0.0.1,$PORT" "$@"; }

# Prints the snapshot of the open node. The server sends it as it would to a replica, without using its disk.
snapshot() {
    if [ -n "$CLI" ]; then
        REDISCLI_AUTH=$PASSWORD VALKEYCLI_AUTH=$PASSWORD "$CLI" -h 127.0.0.1 -p "$PORT" --user replication \
            ${TLS_CA:+--tls --cacert "$TLS_CA" --cert "$TLS_CERT" --key "$TLS_KEY"} --rdb - 2>"$TEMP/snapshot.log"
        return
    fi
    local fd line
    exec {fd}<>"/dev/tcp/127.0.0.1/$PORT" || return
    printf '*3\r\n$4\r\nAUTH\r\n$11\r\nreplication\r\n$%d\r\n%s\r\n' ${#PASSWORD} "$PASSWORD" >&"$fd"
    printf 'REPLCONF capa eof\r\nREPLCONF rdb-only 1\r\n' >&"$fd"
    for _ in 1 2 3; do # read the three replies first: the server refuses SYNC while it has unsent replies
        IFS= read -r -u "$fd" line
        [[ $line = +OK* ]] || { echo "${line:-no answer}" >"$TEMP/snapshot.log" && return 1; }
    done
    printf 'SYNC\r\n' >&"$fd"
    while IFS= read -r -u "$fd" line; do
        line=${line%$'\r'}
        case $line in
            '$EOF:'*) break ;;
            -*) echo "${line#-}" >"$TEMP/snapshot.log" && return 1 ;;
        esac
    done
    # The server repeats the 40-byte end mark after the last byte. If the mark is missing, the connection broke.
    mkfifo "$TEMP/end.pipe"
    tail -c 40 <"$TEMP/end.pipe" >"$TEMP/end" &
    tee "$TEMP/end.pipe" <&"$fd"
    wait $!
    [ "$(tr -d '\0' <"$TEMP/end")" = "${line#\$EOF:}" ] || { echo "the connection broke" >"$TEMP/snapshot.log" && return 1; }
}

# shard_slots: prints the slots of the open node's shard, or "all" outside Cluster mode. It asks the shard's primary,
# because a replica might not report migrating slots. It prints nothing while slots migrate (the snapshot could miss
# their keys), or if the primary cannot reach most other primaries (a failover might have replaced it).
shard_slots() {
    local nodes primary
    [ "$MODE" = cluster ] || { echo all && return; }
    nodes=$(query_node CLUSTER NODES)
    primary=$(sed -n 's/.* myself,slave[^ ]* \([^ ]*\) .*/\1/p' <<<"$nodes")
    [ -z "$primary" ] || nodes=$(query "$(sed -n "s/^$primary \([^@ ]*\):\([0-9]*\).*/\1,\2/p" <<<"$nodes")" CLUSTER NODES)
    # Continue only if more than half of the primaries that have slots are not marked as failing.
    [ $(($(grep -c ' \(myself,\)*master - .* connected [0-9]' <<<"$nodes") * 2)) -gt \
        "$(grep -c ' [^ ]*master[^ ]* - .*connected [0-9]' <<<"$nodes")" ] || return
    # The slots follow the first eight fields of the primary's own line. A "[" in that line marks a migrating slot.
    sed -n '/ myself,master/{/\[/!s/^\([^ ]* \)\{8\}//p}' <<<"$nodes" | tr ' ' ,
}

# require_idle KIND: fails if KIND is timer and a Redkeep command runs or a restore is unfinished, because the
# keys might be partly replaced.
require_idle() {
    [ "$1" != timer ] || {
        flock -n "$BASE/operator.lock" true && ! grep -qs '"restore": ' "$BASE/unfinished.json"
    } || fail "a Redkeep command is running, or a restore is unfinished; the next try is in 5 minutes"
}

# take ID NODE_FOLDER KIND: uploads a snapshot and then its receipt, and prints the receipt.
take() {
    local id=$1 node=$2 kind=$3 slots name size status begun=$SECONDS
    open_node "$node"
    name=$HOST-$PORT
    require_idle "$kind"
    slots=$(shard_slots)
    [ -n "$slots" ] || fail "hash slots of $HOST:$PORT are moving, or the Cluster is down"
    date -u +%Y-%m-%dT%H:%M:%SZ >"$TEMP/time"
    snapshot | tee_sha256 "$TEMP/sum" | gzip -1 | store rcat "backup:$id/$name.rdb.gz"
    status=("${PIPESTATUS[@]}")
    [ "${status[3]}" = 0 ] || store_failed # checked first: it makes the other commands fail too
    [ "${status[0]}" = 0 ] || fail "the snapshot of $HOST:$PORT stopped: $(tail -n 1 "$TEMP/snapshot.log")"
    [ "${status[1]}${status[2]}" = 00 ] || fail "the snapshot could not be compressed"
    size=$(store lsf --format s "backup:$id/$name.rdb.gz") || store_failed
    [ "$(shard_slots)" = "$slots" ] || fail "hash slots of $HOST:$PORT moved during the snapshot"
    require_idle "$kind"
    printf '{"id": "%s", "name": "%s", "kind": "%s", "slots": "%s", "time": "%s", "seconds": %d, "bytes": %d, "sha256": "%s", "installation": "%s"}\n' \
        "$id" "$name" "$kind" "$slots" "$(<"$TEMP/time")" $((SECONDS - begun)) "$size" "$(cut -c -64 "$TEMP/sum")" \
        "$INSTALLATION" >"$TEMP/receipt"
    store rcat "backup:$id/$name.json" <"$TEMP/receipt" || store_failed
    cat "$TEMP/receipt"
}

# ---------------------------------------------------------------- prove

fetch() { store cat "backup:$1/$2.rdb.gz"; }

# prove ID NAME: verifies a stored snapshot, and stores and prints its proof.
#
# A temporary server reads the snapshot from a pipe, so it needs memory but no disk. It listens on a private socket,
# checks the RDB checksum, and is stopped as soon as it logs the number of keys.
# Redis functions in a snapshot run while it loads and can log anything, so only numbers are read from the log. A
# forged "keys loaded" line would stop the server early. That is detected, because more than the stream's 40-byte end
# mark is then left unread.
#
# An earlier proof is revoked only if the stored bytes differ from those sent. Any other failure might be caused by this
# host or the network.
prove() {
    local id=$1 name=$2 line log pipe_fd unread keys='' expired='' load_error='' expected run_as='' free used SERVER
    store cat "backup:$id/$name.json" >"$TEMP/receipt" || store_failed
    expected=$(sed -n 's/.*"sha256": *"\([^"]*\).*/\1/p' "$TEMP/receipt")
    for line in "$BASE"/[0-9]*/conf/gate.env; do SERVER=$(. "$line" && echo "$SERVER"); done
    mkdir -p "$TEMP/server/own"
    mkfifo "$TEMP/server/dump.rdb"
    if [ "$EUID" = 0 ] && [ -n "$SERVICE_USER" ]; then
        # Root must own the folder. Otherwise the service user could put a link in place of a pipe that root opens.
        chown "$SERVICE_USER" "$TEMP/server/dump.rdb" "$TEMP/server/own"
        chmod 711 "$TEMP" "$TEMP/server"
        run_as=$(as_service)
    fi
    { fetch "$id" "$name" | gzip -dc | tee_sha256 "$TEMP/sum" >"$TEMP/server/dump.rdb"; } &
    local reader=$!
    exec {pipe_fd}<"$TEMP/server/dump.rdb"
    exec {log}< <(
        cd "$TEMP/server" && echo 1000 >/proc/self/oom_score_adj
        # env -i hides the store's credentials and the encryption key from the server.
        exec env -i PATH="$PATH" LC_ALL=C $run_as "$SERVER" - 2>&1 <<<$'port 0\nunixsocket ./own/socket\nsave ""\nappendonly no\ndatabases 1024\nlogfile ""'
    )
    SERVER_PID=$!
    while IFS= read -r -u "$log" line; do
        case $line in
            *'RDB memory usage when created '*) # logged before the keys are loaded
                used=${line##*created }
                used=${used%%.*}
                [[ $used =~ ^[0-9]{1,9}$ ]] || continue
                free=$(($(free_memory_kb) / 1024))
                [ "$free" -gt $((used * 5 / 4)) ] || {
                    kill -9 $SERVER_PID
                    kill $reader
                    record_failure "loading $id/$name needs $used MB of memory, and this host has $free MB free"
                }
                ;;
            *'keys loaded: '*)
                line=${line##*keys loaded: }
                keys=${line%%,*}
                line=${line#*keys expired: }
                expired=${line%%[.,]*}
                [[ $keys,$expired =~ ^[0-9]{1,15},[0-9]{1,15}$ ]] || { keys='' && continue; }
                break
                ;;
            # After these errors, some versions reopen the pipe instead of exiting.
            *'Short read'* | *'Wrong RDB checksum'* | *'Internal error in RDB'* | *'Fatal error'* | *"Can't handle RDB"*)
                load_error=${line#* [#*] }
                break
                ;;
        esac
    done
    kill -9 $SERVER_PID 2>/dev/null
    unread=$(wc -c <&"$pipe_fd")
    if wait $reader; then
        [ "$(cut -c -64 "$TEMP/sum")" = "$expected" ] || revoke_proof "$id" "$name" "the stored snapshot differs from what the server sent"
    elif grep -q 'failed to authenticate decrypted block' "$TEMP/store.log"; then
        revoke_proof "$id" "$name" "the snapshot is damaged in the store: $(store_error)"
    else
        record_failure "$id/$name could not be read: $(store_error)"
    fi
    [ -n "$keys" ] && [ "$unread" -le 40 ] || record_failure "a temporary server does not load $id/$name: ${load_error:-the server stopped early}"
    write_proof "$id" "$name" $((keys + expired)) || store_failed
    cat "$TEMP/proof"
}

write_proof() {
    printf '{"id": "%s", "name": "%s", "proved": "%s", "keys": %s}\n' \
        "$1" "$2" "$(date -u +%Y-%m-%dT%H:%M:%SZ)" "$3" >"$TEMP/proof"
    store rcat "backup:$1/$2.proof.json" <"$TEMP/proof"
}

# revoke_proof ID NAME REASON: overwrites the proof with one that has "keys": null, and exits with status 3.
revoke_proof() {
    write_proof "$1" "$2" null
    (SCHEDULED=due record_failure "$1/$2: $3")
    exit 3
}

# ---------------------------------------------------------------- scheduled backups

# is_source NODE_FOLDER: whether this server takes the backups of its shard. That is the first healthy replica, or the
# primary if there is none. Each server decides by itself, so no leader is needed. Status 2 means that it cannot be
# decided at the moment.
is_source() {
    open_node "$1"
    local info primary_info first
    if [ "$MODE" = cluster ]; then
        is_cluster_source "$(query_node CLUSTER NODES)"
        return
    fi
    info=$(query_node INFO)
    primary_info=$info
    [ "$(field role "$info")" != slave ] || primary_info=$(query "$(field master_host "$info"),$(field master_port "$info")" INFO)
    sentinels_agree "$(field run_id "$primary_info")" || { echo "$HOST:$PORT: no majority of Sentinels confirms this server's primary" >&2 && exit 2; }
    first=$(grep -o 'ip=[^,]*,port=[0-9]*,state=online' <<<"$primary_info" | sort | head -n 1)
    if [ "$(field role "$info")" = master ]; then
        [ -z "$first" ]
    else
        [[ $first =~ ip=(.*),port=(.*),state ]] && is_self "${BASH_REMATCH[1]}" "${BASH_REMATCH[2]}"
    fi
}

# sentinels_agree RUN_ID: whether a majority of Sentinels reports the server with this run ID as the primary. If not,
# it might be an isolated former primary with diverged data.
sentinels_agree() {
    local answer count=0
    [ "$MODE" = sentinel ] || return 0
    TARGETS=($SENTINELS)
    query_all SENTINEL MASTER "$PRIMARY_NAME"
    for answer in "${REPLIES[@]}"; do [[ -z $1 || $answer != *"$1"* ]] || ((count++)); done
    [ $((count * 2)) -gt ${#TARGETS[@]} ]
}

# is_cluster_source NODES: like is_source for a Cluster, from CLUSTER NODES. A primary without slots has nothing to back up.
is_cluster_source() {
    local -a line
    local id='' primary='' slots='' replicas=''
    while read -r -a line; do
        [[ ,${line[2]-}, != *,myself,* ]] || { id=${line[0]} primary=${line[3]}; }
    done <<<"$1"
    [ "$primary" != - ] || primary=$id
    while read -r -a line; do
        if [ "${line[0]-}" = "$primary" ]; then
            slots=${line[8]-}
        elif [ "${line[3]-}" = "$primary" ] && [[ ${line[2]} != *fail* && ${line[7]} = connected ]]; then
            replicas+=${line[0]}$'\n'
        fi
    done <<<"$1"
    [ -n "$slots" ] && [ "$(sort <<<"${replicas:-$primary}" | grep -m 1 .)" = "$id" ]
}

# due: takes and verifies each of this host's snapshots that is due. All hosts derive the same backup ID from the time.
# A failure is retried in the timer's next run. The file backup/done-PORT has the result of the server's last run: the
# ID of the finished backup, "unverified", or "damaged ID".
due() {
    local now id node port status last result taken failed=0 any_due=0
    export SCHEDULED=due
    now=$(date +%s)
    id=$(date -u -d "@$((now - now % EVERY))" +%Y%m%d-%H%M%S)
    for node in "$BASE"/[0-9]*; do
        port=${node##*/}
        "$SELF" prove_chain "$port" || failed=1
        last=$(cat "$BASE/backup/done-$port" 2>/dev/null)
        [ "$last" != "$id" ] || continue
        any_due=1 result=$id taken=0
        "$SELF" is_source "$node"
        status=$?
        [ $status != 2 ] || { failed=1 && continue; }
        if [ $status = 0 ]; then
            # A new server must not add its snapshot to a complete backup: that backup is from the hosts it replaces.
            "$SELF" list >"$TEMP/all" || { failed=1 && continue; }
            if [ -e "$BASE/backup/done-$port" ] || ! complete_ids "$TEMP/all" | grep -qx "$id"; then
                # Earlier hosts might have had the same names. So a server overwrites a snapshot only if it took that
                # snapshot itself and found it damaged.
                if [ "$last" = "damaged $id" ] ||
                    ! grep -q "\"id\": \"$id\", \"name\": \"$HOST-$port\", \"kind\"\|{\"unreadable\": \"$id/" "$TEMP/all"; then
                    "$SELF" take "$id" "$node" timer || { failed=1 && continue; }
                    taken=1
                fi
                "$SELF" prove "$id" "$HOST-$port"
                case $?,$taken in # status 3 of prove: the stored snapshot is damaged
                    0,*) ;;
                    3,1) failed=1 result="damaged $id" ;;
                    3,0) failed=1 ;;
                    *) failed=1 result=unverified ;;
                esac
            fi
            prune
        fi
        echo "$result" >"$BASE/backup/done-$port"
    done
    [ $any_due,$failed != 1,0 ] || rm -f "$BASE/backup/problem-due"
    return $failed
}

# prune: deletes old backups. It keeps the newest verified backup of each of the last KEEP_HOURLY hours, KEEP_DAILY
# days and KEEP_WEEKLY weeks that have a backup. Manual backups, and those taken before a restore, are kept for a week.
# An unverified backup is deleted after a day, if a newer one is verified and its interval (EVERY seconds) has ended.
# Until then, the hosts can still take or verify it again.
prune() {
    local id time age keep last unit format count now proved
    now=$(date +%s)
    list >"$TEMP/all"
    # The complete and verified backups, newest first.
    # Ignore IDs in the future: they come from a host whose clock was ahead.
    id=$(date -u -d "@$now" +%Y%m%d-%H%M%S)
    proved=$(comm -23 <(complete_ids "$TEMP/all" | sort) <(unverified_ids "$TEMP/all") | sort -r - <(echo "$id") | sed "0,/^$id\$/d")
    [ -n "$proved" ] || return 0
    id_time "${proved%%$'\n'*}" >"$BASE/backup/proved" # redkeep check reads it
    proved=$(comm -12 <(sort <<<"$proved") <(grep '"keys": [1-9]' "$TEMP/all" | ids_and_names | cut -d ' ' -f 1 | sort -u) | sort -r)
    [ -n "$proved" ] || return 0 # a backup without keys is no reason to delete older backups
    keep=$(
        for unit in "hour %Y%m%d%H $KEEP_HOURLY" "day %Y%m%d $KEEP_DAILY" "week %G%V $KEEP_WEEKLY"; do
            read -r _ format count <<<"$unit"
            last=
            for id in $proved; do
                time=$(id_time "$id" "$format")
                [ "$time" != "$last" ] || continue
                last=$time
                [ $((count--)) -gt 0 ] || break
                echo "$id"
            done
        done
    )
    for id in $(store lsf --dirs-only backup:); do # includes interrupted backups without a receipt
        id=${id%/}
        [[ $id =~ ^[0-9]{8}-[0-9]{6}$ ]] || continue
        time=$(id_time "$id")
        age=$((now - time))
        [[ $'\n'$keep$'\n' != *$'\n'$id$'\n'* ]] || continue
        [[ $'\n'$proved$'\n' = *$'\n'$id$'\n'* ]] || [ "$age" -gt $((EVERY > DAY ? EVERY : DAY)) ] || continue
        [ $((time % EVERY)) = 0 ] || [ "$age" -gt $((7 * DAY)) ] || continue # keep an unscheduled backup for a week
        [[ $id < ${proved%%$'\n'*} ]] || continue
        ! grep -qF "{\"unreadable\": \"$id/" "$TEMP/all" || continue # might be encrypted with an earlier key
        delete "$id" || return 0
    done
    prune_chains
}

# delete FOLDER: returns status 1 only if the store denies access. Its lifecycle rules must then delete old backups.
delete() {
    store purge "backup:$1" && return
    ! grep -q AccessDenied "$TEMP/store.log" || { echo "$1 could not be deleted: the store refuses it" >&2 && return 1; }
    echo "$1 could not be deleted: $(store_error)" >&2
}

# complete_ids FILE: IDs of backups that cover every slot exactly once. An isolated former primary can add a duplicate.
complete_ids() {
    local -A next=()
    local id slots range first last
    while read -r id first last; do
        [ "${next[$id]-0}" = "$first" ] && next[$id]=$((last + 1)) || next[$id]=none
    done < <(
        sed -n 's/.*"id": "\([^"]*\)".*"slots": "\([^"]*\)".*/\1 \2/p' "$1" | while read -r id slots; do
            for range in ${slots//,/ }; do
                [ "$range" != all ] || range=0-16383
                [[ $range =~ ^[0-9]{1,5}(-[0-9]{1,5})?$ ]] || continue # validate it: any host can write receipts
                echo "$id ${range%-*} ${range#*-}"
            done
        done | sort -k 1,1 -k 2,2n
    )
    for id in "${!next[@]}"; do [ "${next[$id]}" != 16384 ] || echo "$id"; done
}

# unverified_ids FILE: IDs of backups that have a snapshot without a proof.
unverified_ids() {
    comm -23 <(grep sha256 "$1" | ids_and_names) <(grep '"keys": [0-9]' "$1" | ids_and_names) | cut -d ' ' -f 1 | sort -u
}
ids_and_names() { sed 's/.*"id": "\([^"]*\)", "name": "\([^"]*\)".*/\1 \2/' | sort -u; }

#include chain.sh

# ---------------------------------------------------------------- list

# download_json FOLDER PATTERN: downloads the matching JSON files into $TEMP/list. A file that cannot be decrypted (wrong
# key, or damage) is printed as {"unreadable": "ID/NAME.json"}.
download_json() {
    rm -rf "$TEMP/list" && mkdir "$TEMP/list"
    store copy "backup:$1" "$TEMP/list" --include "$2" --transfers 16 --checkers 16 --no-update-dir-modtime ||
        [ $? = 3 ] || { [ -s "$TEMP/store.log" ] && ! grep -qv crypted "$TEMP/store.log"; } || store_failed
    sed -n 's/.*ERROR : \([0-9-]*\/[^ :"]*\.json\): .*/{"unreadable": "\1"}/p' "$TEMP/store.log" | sort -u
}

# list_objects FOLDER PATTERN: prints the names of the matching objects. Status 3 of rclone: no such folder.
list_objects() { store lsf -R --files-only --include "$2" "backup:$1" || [ $? = 3 ] || store_failed; }

# list: prints all receipts and proofs, except the proof of a snapshot that is no longer in the store.
list() {
    TRIES=2
    download_json '' '/*/*.json'
    list_objects '' '/*/*.rdb.gz' >"$TEMP/snapshots"
    find "$TEMP/list" -name '*.proof.json' -printf '%P\n' | grep -vxFf <(sed 's/rdb\.gz$/proof.json/' "$TEMP/snapshots") |
        (cd "$TEMP/list" && xargs -r -d '\n' rm --)
    find "$TEMP/list" -name '*.json' -exec cat {} +
}

case ${1-} in
    due | is_source | take | prove | prune | list | fetch | writes | upload_writes | prove_chain | chains | appended) "$@" ;;
    *) fail "usage: backup due|take|prove|list|fetch" ;;
esac
