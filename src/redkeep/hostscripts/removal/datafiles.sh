# shellcheck shell=sh
#include aof/layout.sh

# Whether one of these folders has a server's data files, or kept copies of earlier ones.
has_data() { # FOLDER...
    for each; do
        [ -z "$(ls -d "$each"/*.rdb "$each"/*.aof "$each/$AOF_FOLDER" "$each"/kept/[0-9]* 2>/dev/null)" ] || return 0
    done
    return 1
}
