# ---------------------------------------------------------------- marks in a server's script cache
# The cache holds no data, and is empty after each start. A mark is a script that has only a comment.

# handover_mark ID: the primary of that replication history has handed over with all its writes.
# shellcheck disable=SC2329 # not every program uses it
handover_mark() { printf -- '-- redkeep: %s was handed over' "$1"; }

# has_script ADDRESS TEXT: true if that server has this script in its cache.
# shellcheck disable=SC2329 # not every program uses it
has_script() {
    local digest
    digest=$(printf '%s' "$2" | sha1sum)
    [[ $'\n'$(query "$1" SCRIPT EXISTS "${digest%% *}") =~ $'\n':?1$ ]]
}
