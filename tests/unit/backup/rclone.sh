#!/usr/bin/env bash
# The commands of rclone that the backup script uses, on the folder FOLDER_STORE. A start of rclone takes 50 times longer.
# The commands that match the pattern REFUSED fail with the message REFUSAL.
words=() patterns=() format=p depth=9 type=f size=() wanted=''
while [ $# != 0 ]; do
    case $1 in
        --include) patterns+=("${2#/}") && shift ;;
        --format) format=$2 && shift ;;
        --max-depth) depth=$2 && shift ;;
        --files-from-raw) wanted=$2 && shift ;;
        --min-size) size=(-size +0) && shift ;;
        --dirs-only) type=d ;;
        --config | --log-level | --*retries | --s3-chunk-size | --contimeout | --time-format | --transfers | --checkers) shift ;;
        -*) ;;
        *) words+=("${1/#backup:/$FOLDER_STORE/}") ;;
    esac
    shift
done
set -- "${words[@]}"
if [[ $* == ${REFUSED:-none} ]]; then
    echo "2027/01/01 00:00:00 ERROR : ${REFUSAL:-no answer}" >&2
    exit 1
fi
names=()
for pattern in "${patterns[@]}"; do
    eval "set -f; expanded=($pattern)"
    for name in "${expanded[@]}"; do names+=(-o -name "$name"); done
done
if [ ${#names[@]} != 0 ]; then names=('(' -false "${names[@]}" ')'); fi
case $1 in copyto | rcat) ;; *) [ -e "$2" ] || exit 3 ;; esac
case $1,$type in
    lsf,d) find "$2" -mindepth 1 -type d -printf '%P/\n' ;;
    lsf,f)
        case $format in p) line=%P ;; s) line=%s ;; ps) line='%P;%s' ;; pst) line='%P;%s;%TF %TT' ;; esac
        find "$2" -maxdepth "$depth" -type f "${names[@]}" -printf "$line\n" || true # rclone ignores a failed write
        ;;
    copy,*)
        cd "$2" || exit
        if [ -n "$wanted" ]; then xargs -a "$wanted" cp --parents -t "$3"; else find . -type f "${size[@]}" "${names[@]}" -exec cp -t "$3" {} +; fi
        ;;
    cat,*) exec cat "$2" ;;
    copyto,*) exec install -D "$2" "$3" ;;
    rcat,*) mkdir -p "${2%/*}" && exec cat >"$2" ;;
    delete,*) exec find "$2" -type f "${names[@]}" -delete ;;
    deletefile,* | purge,*) exec rm -r "$2" ;;
    rmdir,*) exec rmdir "$2" ;;
    *) exit 1 ;;
esac
