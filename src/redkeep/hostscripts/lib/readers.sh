# ---------------------------------------------------------------- readers.sh: clients that wait in a blocking command
# The same rule as in run/replication/blockedreaders.py, which says why their connections are closed before a change of roles.

# find_readers CLIENT_LIST: sets the array READERS to their IDs. Starts no process if there are none.
find_readers() {
    local id
    READERS=()
    [[ $1 == *" cmd=b"* || $1 == *" cmd=xread"* ]] || return 0
    while read -r id _; do
        READERS+=("${id#id=}")
    done < <(printf '%s\n' "$1" | grep -E '^id=.* (cmd=xread|flags=[^ ]*b.* cmd=(b[lrz][a-z]*|xreadgroup))( |$)')
}
