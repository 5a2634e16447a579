# shellcheck shell=sh
# Prints the process ID of the supervisor (supervise.sh) of a node folder. Fails if it does not run, or is a zombie.
supervisor_of() { # NODE_FOLDER
    if [ -e "$1/data/supervisor.pid" ]; then
        pid='' stat=''
        { read -r pid <"$1/data/supervisor.pid" || :; read -r stat <"/proc/${pid:-none}/stat" || :; } 2>/dev/null
        case $stat in '' | *') Z '*) return 1 ;; esac
        echo "$pid"
        return
    fi
    # The file is also missing if the data folder was deleted while the server runs. Other users' processes do not count.
    [ -e "$1/conf/users.acl" ] || return 1
    # shellcheck disable=SC2013 # these paths have no spaces
    for file in $(grep -lszxF -e "$1" /proc/[0-9]*/cmdline); do
        pid=${file#/proc/} pid=${pid%/cmdline}
        # shellcheck disable=SC3067 # dash, bash and BusyBox have -O
        [ -O "$file" ] && [ "$(tr '\0' '\n' <"$file" | sed -n '2,3p')" = "${1%/*}/bin/supervise
$1" ] && [ "$(sed 's/.*) //' "/proc/$pid/stat" | cut -d ' ' -f 4)" = "$pid" ] && echo "$pid" && return
    done 2>/dev/null
    return 1
}
