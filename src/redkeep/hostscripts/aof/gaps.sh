# ---------------------------------------------------------------- the bytes that a server must not load
# keys/datafiles/gaps.py has the same rules, and gives their reasons. tests/unit/datafiles/test_gaps.py runs both.
#include aof/layout.sh
#include keep/copy.sh

# checker rdb|aof FILE: under these names, the server's program checks a file. Status 2: there is no room to check it.
# Before 7.2.5, it takes any file with a line that begins with "file" for a manifest (redis/redis#12958). So it then gets
# a manifest of that file. Redis 6 reads no manifests.
checker() {
    local report status=0 folder
    report=$(exec -a "redis-check-$1,valkey-check-$1" "$SERVER" "$2" </dev/null 2>&1) || status=1
    if [ "$1,$status" != aof,1 ] || [[ $2 == *"${AOF_MANIFEST##*/}" || $report != *'checking Multi Part AOF'* ]]; then
        printf '%s\n' "$report"
        return $status
    fi
    folder=$(mktemp -d -p /dev/shm 2>/dev/null || mktemp -d) || return 2
    status=2
    if ln -s "$(readlink -f "$2")" "$folder/part" && manifest_line part 1 b >"$folder/${AOF_MANIFEST##*/}"; then
        if checker aof "$folder/${AOF_MANIFEST##*/}"; then status=0; else status=1; fi
    fi
    rm -rf "$folder"
    return $status
}

# read_parts: sets PARTS to the files that make up the append-only file, in the order of loading.
# shellcheck disable=SC2207 # the names are words
read_parts() { PARTS=($(aof_parts)); }

# gaps_of_part INDEX: runs find_gaps on one of PARTS. The engine's checker is faster, and so reads the intact beginning.
gaps_of_part() {
    local file=${PARTS[$1]} report start=0
    if [ ! -s "$file" ] || [[ $file == *.rdb ]]; then return 0; fi
    if report=$(checker aof "$file"); then return 0; fi
    if [[ $report =~ ok_up_to=([0-9]+) ]]; then start=${BASH_REMATCH[1]}; fi
    if [ "$start" = 0 ] && head -c 5 "$file" | grep -qaxE 'REDIS|VALKE'; then return 0; fi # begins with a snapshot
    find_gaps "$file" "$start" $(($1 == ${#PARTS[@]} - 1))
}

# find_gaps FILE START IS_LAST: prints KIND FROM TO for each gap after the offset START, which is outside a transaction.
#   zeros         a hole, with the beginning of the command that it interrupts
#   transaction   a part of a transaction
#   torn          an incomplete command at the end. If a file follows, that is damage, unless a hole explains it
#   damaged       anything else, up to the end
# awk gets lines of one length, with ~ for a zero and | for a line break: some versions cannot bear zeros or long lines.
find_gaps() {
    local stamped=1 database=''
    if [ "$(head -c 1 "$1" | tr -dc '#')" != '#' ]; then
        stamped=0 database=$(head -c "$2" "$1" | grep -ax -A 2 $'SELECT\r' | tail -n 1 | tr -dc 0-9)
    fi
    tail -c "+$(($2 + 1))" "$1" | tr '\0\n~|' '~|xy' | fold -b -w 4096 |
        awk -v at="$2" -v size="$(stat -c %s "$1")" -v may_end="$3" -v stamped="$stamped" -v database="$database" '
        function ahead(count) {
            while (offset + held < at + count && (getline block) > 0) {
                used = at - offset < held ? at - offset : held
                text = substr(text, used + 1) block
                offset += used
                held = length(text)
            }
            return at - offset < held ? substr(text, at - offset + 1, count) : ""
        }
        function gap(kind, from, to) { printf "%s %.0f %.0f\n", kind, from, to }
        function drop_open() {
            if (multi >= 0) gap("transaction", multi, restart < 0 ? begin : restart)
            multi = restart = -1
        }
        function read_entry(    words, i, bytes) {
            if (match(line = ahead(64), /^#[^|~]*[|]/)) { at += RLENGTH; name = "#"; return 1 }
            if (!match(line, /^[*][1-9][0-9]*\r[|]/)) return 0
            words = substr(line, 2, RLENGTH - 3) + 0
            at += RLENGTH
            for (i = 1; i <= words; i++) {
                if (!match(line = ahead(16), /^[$][0-9]+\r[|]/)) return 0
                bytes = substr(line, 2, RLENGTH - 3) + 0
                at += RLENGTH
                word = i < 3 && bytes < 9 ? ahead(bytes) : ""
                if (i == 1) name = toupper(word)
                at += bytes
                if (ahead(2) != "\r|") return 0
                at += 2
            }
            return 1
        }
        BEGIN {
            offset = at += 0
            multi = restart = resumed = -1
            while ((begin = at) < size + 0) {
                if (!read_entry()) {
                    drop_open()
                    if (match(ahead(64), /^[*$#TS:0-9\r]+/)) at += RLENGTH
                    zeros = at
                    while (match(ahead(4096), /^~+/)) at += RLENGTH
                    if (at > zeros && (at >= size + 0 || ahead(32) ~ /^([*][1-9][0-9]*\r[|][$]|#TS:)/)) {
                        gap("zeros", begin, resumed = at)
                        may_end = 1
                    } else if (at < size + 0 && ahead(1) == "") {
                        exit 1 # the input has ended early
                    } else {
                        gap(at >= size + 0 && may_end ? "torn" : "damaged", begin, size)
                        exit
                    }
                } else if (name == "MULTI") {
                    drop_open()
                    multi = begin
                    resumed = -1
                } else if (name == "EXEC") {
                    if (resumed >= 0) gap("transaction", resumed, at)
                    multi = restart = resumed = -1
                } else if (name == "#" || name == "SELECT") {
                    if (multi >= 0 && restart < 0 && (name == "#" || (!stamped && word == database ""))) restart = begin
                    if (name == "#") { stamped = 1; resumed = -1 } else database = word
                }
            }
            drop_open()
        }'
}

# without_gaps FILE GAPS: prints the other bytes.
without_gaps() {
    local from to at=0
    while read -r _ from to; do
        dd if="$1" iflag=skip_bytes,count_bytes bs=1M skip="$at" count=$((from - at)) status=none || return
        at=$to
    done <<<"$2"
    tail -c "+$((at + 1))" "$1"
}

# time_before FILE OFFSET: prints the last timestamp before that offset, or 0.
time_before() {
    { echo '#TS:0' && head -c "$2" "$1"; } | grep -aoE '^#TS:[0-9]{1,10}' | tail -n 1 | cut -d : -f 2
}

# keep_damaged FROM ERROR: links the data files into kept/ID, with a record that model/copies/kept.py reads. Prints the ID.
# Writes since the Unix time FROM might be missing; it is empty if unknown.
keep_damaged() {
    local id
    id=$(free_id kept)
    # shellcheck disable=SC2086 # the names are words
    if ! keep_copy "kept/$id" $DATA_NAMES; then return 1; fi
    if ! write_record "kept/$id" damaged "$1" "$(now)" kept "error=$2"; then
        rm -rf "kept/$id"
        return 1
    fi
    echo "$id"
}
