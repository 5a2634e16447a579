# ---------------------------------------------------------------- errors, the store, and small helpers

fail() {
    echo "$*" >&2
    exit 1
}

# record_failure MESSAGE: fails. Under a timer, named in SCHEDULED, also saves the message for run/health/backuptimes.py.
record_failure() {
    if [ -n "${SCHEDULED-}" ] && [ "$(way_to_store)" = "${FIRST_WAY-}" ]; then echo "$*" >"$BASE/backup/problem-$SCHEDULED"; fi
    fail "$@"
}

# way_to_store: its output changes with the access keys and the proxy. A failure with the former ones is no news.
way_to_store() { stat -c %i,%Y "$BASE/backup/credentials" "$BASE/http-proxy" 2>/dev/null; }

list_failed() {
    if [ $? = $NO_MEMORY ]; then exit $NO_MEMORY; fi # a subshell has said so
    record_failure "a list of the backups could not be written; the disk for temporary files might be full"
}

# matching ARGUMENTS: grep, which fails only if it cannot read or write.
matching() { grep "$@" || [ $? = 1 ]; }

# has_line LINE TEXT
has_line() { [[ $'\n'$2$'\n' == *$'\n'"$1"$'\n'* ]]; }

# replace_record FILE TEXT: if this fails, as on a full disk, the file keeps its contents.
replace_record() {
    if printf '%s\n' "$2" >"$1.$$" && mv -f "$1.$$" "$1"; then return 0; fi
    rm -f "$1.$$"
    return 1
} 2>/dev/null

# ended COMMAND UNIT: records a run that systemd has stopped. The next run that succeeds deletes the record.
ended() {
    local SCHEDULED=$1 FIRST_WAY
    FIRST_WAY=$(way_to_store)
    ! has_timed_out "$2" || record_failure "a run did not end within its time limit, and was stopped"
}

# obscured_key COMMAND: prints BACKUP_KEY in the form that rclone wants. A start of rclone is the largest part of a timer's
# processor time, so commands that write keep the result in backup/obscured, after the key that it belongs to.
obscured_key() {
    local file=$BASE/backup/obscured key obscured
    if [ -e "$file" ] && { IFS= read -r key && read -r obscured; } <"$file" && [ "$key" = "$BACKUP_KEY" ]; then
        echo "$obscured"
        return
    fi
    obscured=$(printf '%s' "$BACKUP_KEY" | RCLONE_CONFIG=/dev/null "$RCLONE" obscure -) || return
    if [[ $1 = @(due|writes|announce) ]]; then
        replace_record "$file" "$BACKUP_KEY"$'\n'"$obscured"
    fi
    echo "$obscured"
}

# How often rclone tries a request. Each retry waits longer: 2 tries take seconds, 10 take minutes.
TRIES=5
# store ARGUMENTS: runs rclone, which reads and writes the store. Its errors go to $TEMP/store.log. STORE_LIMITS (store.py)
# comes last, so that it overrides the arguments.
# With STAGE and STAGE_BYTES, this call is the progress of the running work.
# shellcheck disable=SC2086
store() {
    local status
    (
        await_room_for_rclone "$1"
        if [ -n "${STAGE-}" ]; then note_progress "$STAGE" "$STAGE_BYTES" $BASHPID; fi
        use_http_proxy "$BASE"
        # Collecting garbage is a third of the processor time of a small request.
        if [[ $1 = @(lsf|copyto) || ${2-} = *.json || -n ${IS_SMALL-} ]] && has_free $((LEAST_MIB + 4 * RCLONE_MIB)); then
            export GOGC=off GOMEMLIMIT=96MiB
        fi
        exec "$RCLONE" --config /dev/null --log-level ERROR --retries 1 --low-level-retries $TRIES "$@" ${STORE_LIMITS-}
    ) 2>"$TEMP/store.log"
    status=$?
    # Callers tolerate some errors in the log, but not if the rest of the work is missing.
    if [ $status -gt 128 ]; then echo "$(date -d "@$(now)" '+%Y/%m/%d %T') rclone was killed; the host might lack memory" >"$TEMP/store.log"; fi
    return $status
}

# optional_record PATH: prints a small file, or nothing if the store lacks it or has it with another key.
# S3 can answer 403 for a file that does not exist.
optional_record() {
    store cat "backup:$1" || [[ $? = [34] ]] || grep -qE 'crypted|truncated block|StatusCode: 403' "$TEMP/store.log"
}
# The last line of rclone's log, without its timestamp and error prefix.
store_error() {
    if sftp_error; then return; fi
    sed -n '$s/^[0-9/]* [0-9:]* *\(ERROR : \)\{0,1\}\(.*request send failed, \)\{0,1\}//p' "$TEMP/store.log" |
        sed 's/.*\(PublicEndpointForbidden\).*/\1: in backup.to, use the endpoint oss-REGION-internal.aliyuncs.com/'
}
store_failed() {
    local error brief
    error=$(store_error)
    if [[ $error = "$HOST has too little free memory "* ]]; then out_of_memory "$error"; fi
    # shellcheck disable=SC2001
    brief=$(echo "$error" | sed 's/.*\(StatusCode: 40[137]\),.*, api error /\1, /')
    if [[ -e $BASE/http-proxy && $error =~ StatusCode:\ 40[17]|Proxy\ Authentication|:\ Unauthorized$ ]]; then
        record_failure "the HTTP proxy or the backup store refuses the login: $brief"
    fi
    case $error in
        *InvalidAccessKey* | *SignatureDoesNotMatch* | *'StatusCode: 401'*)
            record_failure "the backup store refuses the access key: $brief"
            ;;
        *RequestTimeTooSkewed*) record_failure "error from the backup store: $brief" ;;
        *'StatusCode: 403'*) record_failure "the backup store refuses the access key, or it lacks rights: $brief" ;;
        *) record_failure "error from the backup store: $error" ;;
    esac
}

# store_file FILE PATH: stores a small file. Unlike rcat, copyto keeps the previous contents if the store is full.
store_file() { store copyto --ignore-times "$1" "backup:$2" && sync_stored "$2"; }

# sync_stored PATH: rclone does not sync a file in a directory. coreutils before 8.24 syncs all disks instead.
sync_stored() {
    [ "${RCLONE_CONFIG_STORE_TYPE-}" = local ] || return 0
    local file=${RCLONE_CONFIG_BACKUP_REMOTE#store:}/$1.bin error
    error=$(sync "$file" 2>&1) || { echo "$(date -d "@$(now)" '+%Y/%m/%d %T') $error" >"$TEMP/store.log" && return 1; }
    sync "${file%/*}" "${file%/*/*}" 2>/dev/null || true # some network file systems cannot sync a folder
}

# upload PATH BYTES: stores standard input as a new file. Deletes what a failed upload leaves. See also uploaded_bytes.
# BYTES is about its size before compression. S3 takes at most 10,000 parts, which have room for twice that.
upload() {
    local part_mib=$(((${2:-0} * 2 / 10000 >> 20) + 1)) IS_SMALL=''
    if [ "${2:-$((1 << 20))}" -lt $((1 << 20)) ]; then IS_SMALL=yes; fi
    dd bs=1M 2>"$TEMP/dd.log" | store --s3-chunk-size "$((part_mib > 5 ? part_mib : 5))M" rcat "backup:$1" && sync_stored "$1" && return
    discard "$1"
    return 1
}
uploaded_bytes() { sed -n 's/^\([0-9]*\) byte.*/\1/p' "$TEMP/dd.log"; }

# discard PATH: deletes a useless file if the store allows it. Keeps the log of the previous command.
discard() (
    use_http_proxy "$BASE"
    "$RCLONE" --config /dev/null --retries 1 --low-level-retries 1 --contimeout 10s deletefile "backup:$1" 2>/dev/null || true
)

# Prints the folder for temporary files. If its disk is full, that is a folder in memory.
folder_with_room() {
    local folder
    for folder in "${TMPDIR:-/tmp}" /dev/shm /run; do
        [ -w "$folder" ] && [ $(($(stat -f -c '%a * %S' "$folder"))) -gt $((16 << 20)) ] && echo "$folder" && return
    done
    echo "${TMPDIR:-/tmp}"
}

# Prints the words that must come before a command so that it runs as the service user. AS_SERVICE can have them already.
as_service() {
    if [ -n "${AS_SERVICE-}" ]; then echo "$AS_SERVICE" && return; fi
    [ "$EUID" != 0 ] || [ -z "${SERVICE_USER-}" ] ||
        echo "setpriv --reuid=$(id -u "$SERVICE_USER") --regid=$(id -g "$SERVICE_USER") --clear-groups"
}

# run_as_service COMMAND...: the servers' user can make any path in a data folder a link to files that only root may read.
# So only that user opens such a path.
# shellcheck disable=SC2046,SC2086 # as_service prints a list of words
run_as_service() { ${AS_SERVICE:-$(as_service)} "$@"; }

# give_to_service PATH...: only for what root has just made in a folder of its own.
give_to_service() { if [ -n "$(as_service)" ]; then chown -h "$SERVICE_USER" "$@"; fi; }

# tee_sha256 FILE: copies standard input to standard output, and writes its SHA-256 to FILE.
tee_sha256() {
    [ -p "$1.pipe" ] || mkfifo "$1.pipe"
    sha256sum <"$1.pipe" >"$1" &
    "$TEE" "$1.pipe"
    local status=$?
    wait $! && return $status
}

# pack FILE, unpack FILE: filters to and from gzip. They write the SHA-256 of the plain bytes to FILE. packing.py is
# faster, but Redkeep has a Python only for x86_64 and arm64.
has_python() { [ "$("${PYTHON:-false}" -IS -c 'import hashlib, zlib; print(1)' 2>/dev/null)" = 1 ]; }
pack() { if has_python; then "$PYTHON" -IS "$BASE/bin/packing.py" pack "$1"; else tee_sha256 "$1" | gzip -1; fi; }
unpack() { if has_python; then "$PYTHON" -IS "$BASE/bin/packing.py" unpack "$1"; else gzip -dc | tee_sha256 "$1"; fi; }

# run_checker rdb|aof [FILE]: lets the engine's own checker read the file, or standard input. The server is that checker if
# its name says so.
run_checker() {
    if [ $# = 1 ] && [ -p /dev/stdin ] && [ -n "$(as_service)" ]; then chown "$SERVICE_USER" /dev/stdin; fi
    # shellcheck disable=SC2046,SC2016 # as_service prints a list of words
    env -i PATH="$PATH" LC_ALL=C $(as_service) "$BASH" -c 'exec -a "$0" "$1" "$2"' \
        "redis-check-$1,valkey-check-$1" "$SERVER" "${2:-/dev/stdin}" 2>&1 | tail -c 4000
}

is_id() { [[ $1 =~ ^[0-9]{8}-[0-9]{6}$ ]]; }

# id_time ID: prints the Unix time in the ID of a backup or chain.
id_time() { date -u -d "${1:0:8} ${1:9:2}:${1:11:2}:${1:13:2}" +%s; }

