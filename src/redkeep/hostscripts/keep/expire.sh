# ---------------------------------------------------------------- kept copies never fill the disk

MAX_RECORDS=100
# Free space that kept copies leave, besides the room for one more copy of the data: this much, or a tenth of a small disk.
RESERVE_KB=$((256 * 1024))

# expire: deletes the folders whose time is over. While the disk is short of room, deletes the files of the oldest ones.
expire() {
    local folders=(kept/[0-9]*) folder now left text
    if [ -d kept/cut ]; then find kept/cut -mmin +$((KEEP_SECONDS / 60)) -delete 2>/dev/null; fi # see gate/mend.sh
    [ -d "${folders[0]}" ] || return 0
    now=$(now)
    left=${#folders[@]}
    for folder in "${folders[@]}"; do
        text=$'\n'$(tr '=' : <"$folder/record" 2>/dev/null)
        if ! read_number expires "$text"; then VALUE=$(($(stat -c %Y "$folder") + KEEP_SECONDS)); fi
        if [ "$VALUE" -le "$now" ] || { [ "$left" -gt $MAX_RECORDS ] && ! field_is files kept "$text"; }; then
            rm -rf "$folder"
            ((left--))
        elif has_data_files "$folder" && lacks_room; then
            rm -rf "${folder:?}"/{dump.rdb,$AOF_SINGLE,$AOF_FOLDER}
            sed -i 's/^files=.*/files=removed/' "$folder/record"
            echo "keep: deleted the files in $PWD/$folder, because the disk is nearly full" >&2
        fi
    done
}

# lacks_room: true if it is known that the server could soon be unable to write a snapshot or to rewrite its files.
lacks_room() {
    local total free data=0 reserve
    read -r total free < <(df -k --output=size,avail . | tail -n 1)
    list_files
    [ ${#FILES[@]} = 0 ] || read -r data _ < <(du -ck "${FILES[@]}" 2>/dev/null | tail -n 1)
    is_number "$total" && is_number "$free" && is_number "$data" || return
    reserve=$((total / 10 < RESERVE_KB ? total / 10 : RESERVE_KB))
    [ "$free" -lt $((data + reserve)) ]
}
