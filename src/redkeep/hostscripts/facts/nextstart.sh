# What would keep a node from starting again, or from starting through its gate. Part of host.sh.
#include lib/ownconfig.sh

# A running node has started with its file, unless that file was changed later.
echo @ownconfig; for d in "$BASE"/*/data; do
    n=${d%/data} f=$d/node.conf
    [ -e "$f" ] || f=$d/sentinel.conf
    [ -e "$f" ] || continue
    # shellcheck disable=SC3013
    case " $running " in *" ${n##*/} "*) [ "$f" -nt "$d/gate.boot" ] || [ ! -e "$d/gate.boot" ] || continue ;; esac
    echo "${n##*/} rejected $(rejected_line "$n")"
    [ "$f" != "$d/node.conf" ] || echo "${n##*/} keys: $(as_user "$SERVER_USER" timeout 5 \
        sed -nE 's/^\s*([A-Za-z0-9_.-]{1,60})(\s.*)?$/\L\1/p' "$f" | sort -u | head -n 500 | tr '\n' ' ')"
done 2>/dev/null
echo @foreign; [ -z "$SERVER_USER" ] || [ "$u" != 0 ] || [ ! -d "$BASE" ] ||
    find "$BASE"/*/data/*.conf "$BASE"/*/data/server.log "$BASE"/*/data/dump.rdb "$BASE"/*/data/appendonly* \
        -maxdepth 1 ! -type l \( ! -user "$SERVER_USER" -o ! -perm -u=rw \) -printf '%H\0' 2>/dev/null | tr '\n\0' '?\n'
echo @dropins; [ $manager != systemd ] || drop_ins grep -sHE "$OVERRIDING" /dev/null
# The first release with a takeover left no log, but only its addition to the old unit.
echo @takenover; for f in "$BASE"/*/takeover.log /etc/systemd/system/*.service.d/redkeep.conf; do
    if [ -e "$f" ]; then
        case $f in *.log) echo "$f" ;; *) grep -lsF "ConditionPathExists=!$BASE/" "$f" ;; esac
    fi
done
# The programs of the units, and the folders with what a start reads.
echo @barred; if [ $manager = systemd ] && [ "$SERVER_USER" ] && [ "$started" ]; then
    # shellcheck disable=SC2046 # no program has a space in its path
    set -- "$BASE"/bin "$BASE"/tls "$BASE"/*/conf \
        $(grep -shoP '^ExecStart=\S*env \K\S+' /etc/systemd/system/redkeep-"${BASE##*/}"-*[0-9].service)
    for f; do shift; [ ! -e "$f" ] || set -- "$@" "$f"; done
    # shellcheck disable=SC2016 # the inner shell expands these
    as_user "$SERVER_USER" sh -c 'for f; do [ -x "$f" ] || echo "$f"; done' sh "$@" 2>/dev/null
fi

# A running server appends to its open file, and does not notice that the files for its next start were deleted.
incomplete_logs() {
    for n in $appending; do
        d=$BASE/$n/data
        [ -x "$d" ] || continue
        has_aof "$d" || echo "$n"
        for f in $(as_user "$SERVER_USER" timeout 5 cat "$d/$AOF_MANIFEST" 2>/dev/null | manifest_files bi); do
            [ -e "$d/$AOF_FOLDER/$f" ] || echo "$n"
        done
    done
}
appending=
for n in $running; do
    case $managed in *"$BASE/$n/conf/managed.conf:appendonly \"yes\""*) appending="$appending $n" ;; esac
done
# The end of a rewrite replaces the files between two reads, so look twice.
echo @incomplete; [ -z "$appending" ] || [ -z "$(incomplete_logs)" ] || incomplete_logs
echo @suspect; if [ "$appending" ]; then
    # shellcheck disable=SC2086 # a list of words
    as_user "$SERVER_USER" timeout 5 sh -c "$SUSPECTS" sh "$BASE" $appending
fi
echo @full; for f in "$BASE"/[0-9]*/data/gate.full; do
    n=${f%/data/*}
    if [ -e "$f" ]; then echo "${n##*/}"; fi
done
