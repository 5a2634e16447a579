# ---------------------------------------------------------------- what is remembered about the server, and its files
# kept/current/files has hard links to the data files. A server replaces a file by renaming another over it, so the
# links keep the old contents. kept/current/state has one line for each of these variables:
#   K_AT        when the server last answered;  K_STOPPED: when it was first found stopped after that
#   K_ROLE      master: the data might have writes that no other server has. slave: it is a copy of history K_ID.
#               new: there is nothing to lose
#   K_ID        the replication ID of the data;  K_OFFSET: its offset, only if the server stopped there as a replica
#   K_REACHED   the offset of a primary at K_AT
#   K_MARKS     ID,OFFSET,TIME of a primary at the last looks, the newest first
#   K_OWN_IDS   earlier replication IDs of this primary. It has every write of those histories
#   K_PRIMARY   the server that this one follows, as HOST,PORT
#   K_REPLICAS  HOST,PORT=TIME for each replica: when it was last seen with a working link, however far behind
#   K_CONFIRMED HOST,PORT=TIME for each replica: it has confirmed all writes up to that time
#   K_HEARD     for a replica, ID,OFFSET,TIME of its primary at the last looks, the newest first; model/copies/dataage.py reads it
#   K_CURRENT   for a replica, a time up to which it had all writes of its primary
#   K_LINEAGE   the replication ID at the last look, the ID before it, and the offset at which that has ended
#   K_POSITIONS OFFSET+SIZE of the append-only file at the last looks, the newest first (keep/position.sh)
#   K_OTHERS    in a Cluster, the IDs of the primaries of the other shards
#   K_KEYS      "no" if the running server had no keys at K_AT
#   K_AOF       "aof" or "none": whether it wrote an append-only file at K_AT. That can change without a restart
#   K_SYNCED    the time of the last look, if no write waited for the append-only file and no fsync was running
#   K_STALE     for a replica that has not synced since its start: the time of its newest write; 0 if unknown
#   K_SIZES     NAME=BYTES for each append-only file
#   K_LOG       INODE,BYTES of server.log, as far as it has been read
#   K_SYNC      the replication ID of a full sync that has begun; "-" once it has replaced the data
#   K_FOREIGN   HOST,PORT of the server outside the deployment whose data this replica has copied, if any
#   K_ERROR     the server's error, if the files could not be loaded and are only in kept/current/files
#   K_LAST      ID,REASON,FROM of the last record without files
#   K_OUTDATED  "yes" if the server has saved writes in files that kept/current/files lacks
# The empty file kept/current/failed says that a record is due, and could not be written.
#include aof/layout.sh
#include keep/copy.sh
K_NAMES='AT STOPPED ROLE ID OFFSET REACHED MARKS OWN_IDS PRIMARY REPLICAS CONFIRMED HEARD CURRENT OTHERS KEYS AOF SYNCED STALE SIZES LOG SYNC FOREIGN ERROR LAST OUTDATED LINEAGE POSITIONS'

# load_state: fails if nothing is remembered.
# shellcheck disable=SC2034 # save_state reads the variables by name
load_state() {
    local name value
    K_AT='' K_STOPPED='' K_ROLE='' K_ID='' K_OFFSET='' K_OWN_IDS='' K_PRIMARY='' K_REPLICAS='' K_KEYS='' K_SYNCED='' K_FOREIGN=''
    K_OTHERS='' K_REACHED='' K_AOF='' K_STALE='' K_SIZES='' K_LOG='' K_SYNC='' K_ERROR='' K_LAST='' K_MARKS=''
    K_CONFIRMED='' K_HEARD='' K_CURRENT='' K_OUTDATED='' K_LINEAGE='' K_POSITIONS=''
    [ -s kept/current/state ] || return
    while read -r name value; do
        case $name in AT | STOPPED | OFFSET | REACHED | SYNCED | STALE | CURRENT) is_number "$value" || continue ;; esac
        [[ ! $name =~ ^[A-Z_]+$ || " $K_NAMES " != *" $name "* ]] || printf -v "K_$name" '%s' "$value"
    done <kept/current/state
}

save_state() {
    local name variable
    for name in $K_NAMES; do
        variable=K_$name
        printf '%s %s\n' "$name" "${!variable}"
    done >kept/current/state.new && mv -f kept/current/state.new kept/current/state
}

# lock_kept: only one script at a time changes kept/. The lock ends with the calling process.
lock_kept() {
    [ -d kept/current ] || mkdir -p kept/current || return
    exec 7<kept/current && flock -w 30 7
}

# lookup KEY LIST: sets VALUE to the number that a list of KEY=NUMBER words has for this key.
lookup() {
    local list=" $2"
    VALUE=${list##*" $1="} VALUE=${VALUE%% *}
    [[ $list == *" $1="* ]] && is_number "$VALUE"
}

# list_files: sets FILES to the server's data files.
list_files() {
    local file
    FILES=()
    for file in dump.rdb $AOF_FILES; do [ ! -f "$file" ] || FILES+=("$file"); done
}

# has_all_links FOLDER: true if it has each of FILES. Where links fail, the copy of a snapshot is as good.
has_all_links() {
    local file link
    if [ ${#FILES[@]} = 0 ]; then return 0; fi
    for file in "${FILES[@]}"; do
        link=$1/$file
        if [ "$file" -ef "$link" ]; then continue; fi
        if [[ $file != *.rdb || $file -nt $link || $file -ot $link ]]; then return 1; fi
    done
}

# link_files: links the data files into kept/current/next, unless kept/current/files has all of them already. Sets
# LINKS_OUTDATED at once: later, a file that a sync has replaced would look like one that was never linked.
link_files() {
    if [ -e kept/current/next ]; then rm -rf kept/current/next; fi
    list_files
    LINKS_OUTDATED=''
    if has_all_links kept/current/files; then return 0; fi
    LINKS_OUTDATED=yes
    keep_copy kept/current/next "${FILES[@]}" || return
    if has_all_links kept/current/next; then LINKS_OUTDATED=''; fi
}

# use_new_links: drops the old links. Only after read_history has shown that the data was not replaced meanwhile.
use_new_links() {
    if [ -n "$K_ERROR" ]; then return 0; fi
    if [ -d kept/current/next ]; then
        if ! rm -rf kept/current/files || ! mv kept/current/next kept/current/files; then return 1; fi
    fi
    K_OUTDATED=$LINKS_OUTDATED
}

# newest_write: prints the time of the last change of the linked files.
newest_write() { find kept/current/files -type f -printf '%Ts\n' 2>/dev/null | sort -n | tail -n 1; }

# record REASON FROM UNTIL [with-files]: says that writes between these Unix times might be missing. An empty FROM means
# unknown. With the last argument, the linked files become the kept copy. Sets RECORDED to its folder.
# shellcheck disable=SC2034 # the gate reads RECORDED
record() {
    local reason=$1 from=$2 until=${3:-$(now)} id files=none folder=kept/current/record lines=${FORK-}
    if [ "${from:-0}" = 0 ]; then from=''; elif [ "$from" -gt "$until" ]; then from=$until; fi
    if [ -n "$K_ERROR" ]; then lines+="error=$K_ERROR"$'\n'; fi
    id=$(free_id kept)
    if [ -n "${4-}" ] && [ -d kept/current/files ]; then
        files=kept folder=kept/current/files
        if [ -n "$K_OUTDATED" ]; then lines+=$'incomplete=yes\n'; fi
        if [ -n "$K_FOREIGN" ]; then lines+="foreign=$K_FOREIGN"$'\n'; fi
    else
        # A server that fails at each start would otherwise leave the same record every few seconds.
        if [[ $K_LAST == *",$reason,$from" && ${K_LAST%%,*} =~ ^[0-9-]+$ ]]; then id=${K_LAST%%,*}; fi
        K_LAST=$id,$reason,$from
        rm -rf "$folder"
        mkdir "$folder"
    fi
    if ! write_record "$folder" "$reason" "$from" "$until" $files "${lines%$'\n'}" ||
        ! rm -rf "kept/$id" || ! mv "$folder" "kept/$id"; then
        touch kept/current/failed # this works on a full disk
        echo "keep: acknowledged writes might be missing ($reason), and no record can be written in $PWD/kept" >&2
        return 1
    fi
    sync kept 2>/dev/null
    if [ -e kept/current/failed ]; then rm -f kept/current/failed; fi
    if [ $files = kept ]; then K_OUTDATED=''; fi
    K_ERROR='' FORK='' RECORDED=kept/$id
    echo "keep: acknowledged writes might be missing ($reason); see $PWD/kept/$id" >&2
}
