# ---------------------------------------------------------------- kept copies never fill the disk

MAX_RECORDS=100
# Free space that kept copies leave, besides the room for one more copy of the data: this much, or a tenth of a small disk.
RESERVE_KB=$((256 * 1024))
# One look adds at most this to a copy's age. A disk can move to a host that has been up for months.
MAX_STEP_SECONDS=3600

expire() {
    local path expires VALUE
    for path in kept/cut/*; do # see gate/mend.sh
        if [[ ! -e $path || $path == *.age ]]; then continue; fi
        if has_expired "$path" "$path.age" ''; then rm -rf "$path" "$path.age"; fi
    done
    for path in kept/[0-9]*/; do
        if [ ! -d "$path" ]; then return 0; fi
        expires=''
        if read_recorded expires "$path"; then expires=$VALUE; fi
        if has_expired "$path" "$path/age" "$expires"; then rm -rf "$path"; fi
    done
    limit_records
    make_room
}

# read_recorded KEY FOLDER: sets VALUE to that value of the folder's record, or fails. Starts no process.
read_recorded() {
    local key
    if [ -f "$2/record" ]; then
        while IFS='=' read -r key VALUE; do
            if [ "$key" = "$1" ]; then return 0; fi
        done <"$2/record"
    fi
    VALUE=''
    return 1
}

# has_expired PATH AGE_FILE EXPIRES: true if two clocks agree. One is the wall clock. The other is the host's running time
# since the first look, which AGE_FILE has together with the uptime of the last look. Updates that file.
has_expired() {
    local age='' last='' expires=$3 up step
    up=$(uptime_seconds)
    if [ -f "$2" ]; then read -r age last <"$2"; fi
    if ! is_number "$age" || ! is_number "$last"; then age=0 last=$up; fi
    step=$((up < last ? up : up - last))
    age=$((age + (step < MAX_STEP_SECONDS ? step : MAX_STEP_SECONDS)))
    # In place and with one length, which also works on a full disk.
    if ! { printf '%12d %12d\n' "$age" "$up" 1<>"$2"; } 2>/dev/null; then return 1; fi
    if [ "$age" -lt $KEEP_SECONDS ]; then return 1; fi
    if ! is_number "$expires"; then expires=$(($(stat -c %Y "$1") + KEEP_SECONDS)); fi
    [ "$expires" -le "$(now)" ]
}

# limit_records: beyond MAX_RECORDS, deletes records without files. The dismissed ones go first. Any other goes only once
# an earlier notice of the same reason covers its period.
limit_records() {
    local folders=(kept/[0-9]*/) folder excess VALUE
    local -A earliest=()
    excess=$((${#folders[@]} - MAX_RECORDS))
    for folder in "${folders[@]}"; do
        if [ "$excess" -gt 0 ] && [ -e "$folder/seen" ] && ! has_data_files "$folder"; then
            rm -rf "$folder"
            excess=$((excess - 1))
        fi
    done
    for folder in "${folders[@]}"; do
        if [ "$excess" -le 0 ]; then break; fi
        if has_data_files "$folder" || ! read_recorded reason "$folder"; then continue; fi
        if [ -z "${earliest[is $VALUE]-}" ]; then
            earliest[is $VALUE]=$folder
        elif widen_record "${earliest[is $VALUE]}" "$folder"; then
            rm -rf "$folder"
            excess=$((excess - 1))
        fi
    done
}

# widen_record FOLDER OTHER: makes the record in FOLDER cover the period of OTHER too, and last as long.
widen_record() {
    local key own edits='' VALUE
    for key in from until expires; do
        read_recorded $key "$1"
        own=$VALUE
        read_recorded $key "$2"
        if ! is_number "$own" || ! is_number "$VALUE"; then
            VALUE=''
        elif [ $key = from ]; then
            VALUE=$((own < VALUE ? own : VALUE))
        else
            VALUE=$((own > VALUE ? own : VALUE))
        fi
        edits+="s/^$key=.*/$key=$VALUE/;"
    done
    rm -f "$1/age"
    sed -i "$edits" "$1/record"
}

# make_room: if deleting the files of some copies ends a shortage, deletes those of the oldest, and no more than needed.
make_room() {
    local missing folder size i
    local -a folders=() sizes=()
    missing=$(missing_kb)
    for folder in kept/[0-9]*; do
        if [ "$missing" -le 0 ]; then break; fi
        size=$(freed_kb "$folder")
        folders+=("$folder") sizes+=("$size")
        missing=$((missing - size))
    done
    if [ "$missing" -gt 0 ] || [ ${#folders[@]} = 0 ]; then return 0; fi
    for ((i = ${#folders[@]} - 1; i >= 0; i--)); do
        if [ $((missing + sizes[i])) -le 0 ]; then # the others are enough
            missing=$((missing + sizes[i]))
            unset 'folders[i]'
        fi
    done
    for folder in "${folders[@]}"; do
        # A further line needs no new block on the disk, and the last one counts.
        if grep -qsx files=removed "$folder/record"; then continue; fi
        if ! { echo $'\nfiles=removed' >>"$folder/record" && sync "$folder/record"; } 2>/dev/null; then return 1; fi
    done
    for folder in "${folders[@]}"; do
        rm -rf "${folder:?}"/{dump.rdb,$AOF_SINGLE,$AOF_FOLDER}
        echo "keep: deleted the files in $PWD/$folder, because the disk is nearly full" >&2
    done
}

# freed_kb FOLDER: prints the size of its data files that have no other link.
freed_kb() {
    local sum
    sum=$(find "$1"/{dump.rdb,$AOF_SINGLE,$AOF_FOLDER} -type f -links 1 -printf '%k+' 2>/dev/null)0
    echo $((sum))
}

# missing_kb: prints how much more room the server needs to write a snapshot or to rewrite its files; 0 if unknown.
missing_kb() {
    local disk data=0 total free FILES
    disk=$(df -k --output=size,avail .)
    list_files
    if [ ${#FILES[@]} -gt 0 ]; then data=$(du -ck "${FILES[@]}" 2>/dev/null | tail -n 1 | cut -f 1); fi
    if is_number "$data" && [[ $disk =~ ([0-9]+)\ +([0-9]+)$ ]]; then
        total=${BASH_REMATCH[1]} free=${BASH_REMATCH[2]}
        echo $((data + (total / 10 < RESERVE_KB ? total / 10 : RESERVE_KB) - free))
    else
        echo 0
    fi
}
