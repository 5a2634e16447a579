# shellcheck shell=sh
# stored_until FOLDER: prints SECOND SLOTS if the chain of this folder has stored all writes of these hash slots up to that
# Unix time. The folders of releases have only the files "uploaded" and "source". The others (chain.sh) are:
#   since    the first second of the chain
#   behind   an upper limit, while the replica is behind its primary
#   earlier  the result for the server's previous chain, which counts until this one has a second
stored_until() (
    cd "$1" && [ -e uploaded ] && [ -e source ] || exit 0
    second=$(sed -n 's/^[0-9]*-[0-9]*-\([0-9]*\)\.aof\.gz;[1-9].*/\1/p' uploaded | sort -n | tail -n 1)
    first='' limit=''
    if [ -e since ]; then read -r first <since; fi
    if [ -e behind ]; then
        read -r limit <behind
        if [ "${limit:-0}" -lt "${second:-0}" ]; then second=$limit; fi
    fi
    if [ "${second:-0}" -ge "${first:-1}" ] && read -r _ slots <source; then
        echo "$second $slots"
    elif [ -e earlier ]; then
        cat earlier
    fi
)
