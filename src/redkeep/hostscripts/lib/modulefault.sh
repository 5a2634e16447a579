# shellcheck shell=sh
# module_fault FILE: prints why servers must not or cannot load this file: a word, and paths. Needs SERVER_USER.
# Temporary servers run as nobody, so all users must be able to read the file. The engine also wants it executable.
module_fault() (
    if ! real=$(readlink -e "$1") || [ ! -f "$real" ]; then
        echo missing
        exit
    fi
    link=$1
    set --
    # A user who can write a folder on the way, or on the way of a link, can put another file there.
    for path in "$link" "$real" $(links_of "$link"); do
        while [ "$path" ]; do
            set -- "$@" "$path"
            path=${path%/*}
        done
    done
    writable=$(find -L "$@" -maxdepth 0 \( ! -uid 0 ! -uid "$(id -u)" -o -perm /022 ! \( -type d -perm -1000 \) \) | sort -u | tr '\n' ' ')
    if [ "$SERVER_USER" ]; then
        hidden=$(printf '%s\n' "$@" | grep -xE -m 1 '/(home|root|tmp|var/tmp|run|dev)')
        unreadable=$(find -L "$@" -maxdepth 0 \( ! -perm -o=x -o -type f ! -perm -o=r \) | sort -u | tr '\n' ' ')
    else
        hidden='' unreadable=$(find "$real" ! -readable -o ! -executable)
    fi
    if [ "$hidden" ]; then # first, because the other advice would take a home folder from its user
        echo "hidden $hidden"
    elif [ "$writable" ]; then
        echo "writable $writable"
    elif [ "$unreadable" ]; then
        echo "unreadable $unreadable"
    fi
)

links_of() (
    while [ -L "$1" ]; do
        target=$(readlink "$1")
        case $target in /*) set -- "$target" ;; *) set -- "${1%/*}/$target" ;; esac
        echo "$1"
    done
)
