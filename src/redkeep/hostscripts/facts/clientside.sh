#!/bin/sh
# What keeps this host's programs from its servers, for model/doctor/clientside.py. PORTS has the servers' TCP ports, and the
# arguments are their Unix sockets. Fields are separated by tabs:
#   range COUNT                  the number of local ports
#   ports PORT HELD CLOSED       the local ports that connections to one address hold, and those of them in TIME_WAIT
#   socket PATH PROGRAM USER REASON NAMES_IT MODE GROUP

count_ports() {
    awk '{ print "range\t" $2 - $1 + 1 }' /proc/sys/net/ipv4/ip_local_port_range
    # With tcp_tw_reuse 1, the kernel takes a port in TIME_WAIT again. With 2, it does so on loopback.
    cat /proc/net/tcp /proc/net/tcp6 | awk -v ports="$PORTS" -v reuse="$(cat /proc/sys/net/ipv4/tcp_tw_reuse)" '
        BEGIN { n = split(ports, list, " "); for (i = 1; i <= n; i++) wanted[sprintf("%04X", list[i])] = list[i] }
        { split($2, here, ":"); split($3, there, ":") }
        !(there[2] in wanted) { next }
        $4 == "06" && (reuse == 1 || (reuse == 2 && (here[1] == there[1] || there[1] ~ /7F$/))) { next }
        { port[$3] = wanted[there[2]]; held[$3]++; if ($4 == "06") closed[$3]++ }
        END { for (to in held) printf "ports\t%d\t%d\t%d\n", port[to], held[to], closed[to] }'
}

# applications: prints "UID GID GROUPS PID" for one process of each usual application and user, outside containers.
applications() {
    own=$(readlink /proc/self/ns/pid)
    grep -lsE '^(php|lsphp|apache2|httpd|uwsgi|gunicorn|celery|puma|ruby|bundle|node|java|python|dotnet|rspamd|unbound)' \
        /proc/[0-9]*/comm | head -n 500 | while read -r file; do
        folder=${file%/comm}
        if [ "$(readlink "$folder/ns/pid")" != "$own" ]; then continue; fi
        awk -v pid="${folder#/proc/}" '
            $1 == "Name:" { name = $2 }
            $1 == "Uid:" { uid = $3 }
            $1 == "Gid:" { gid = $3 }
            $1 == "Groups:" { groups = gid; for (i = 2; i <= NF; i++) groups = groups "," $i }
            END { if (uid) print uid, gid, groups, pid, name }' "$folder/status"
    done | awk '!seen[$1 $3 $5]++ { print $1, $2, $3, $4 }' | head -n 20
}

# may_write SOCKET OPTION...: prints yes or no for the user of these options, and nothing if setpriv fails.
may_write() {
    path=$1
    shift
    # shellcheck disable=SC2016 # the inner shell expands its own argument
    setpriv "$@" sh -c 'if [ -w "$1" ]; then echo yes; else echo no; fi' sh "$path"
}

# judge_socket SOCKET UID GID GROUPS PID
judge_socket() {
    if [ -d "/proc/$5/root/" ] && [ "${1#/tmp/}" != "$1" ] && [ ! -S "/proc/$5/root$1" ]; then
        reason=hidden
    elif [ "$(may_write "$1" --reuid "$2" --regid "$3" --groups "$4")" != no ]; then
        return
    elif [ "$(may_write "$1" --reuid "$2" --regid "$3" --groups "$(id -G "$2" | tr ' ' ,)")" = yes ]; then
        reason=stale
    else
        reason=denied
    fi
    names=no
    if grep -qsaF -- "${1#/var}" "/proc/$5/environ" "/proc/$5/cmdline"; then names=yes; fi
    printf 'socket\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n' "$1" "$(cat "/proc/$5/comm")" "$(id -nu "$2" || echo "$2")" \
        "$reason" "$names" "$(stat -Lc %a "$1")" "$(stat -Lc %G "$1")"
}

count_ports 2>/dev/null
for socket; do
    if [ ! -S "$socket" ] || [ "$(id -u)" != 0 ]; then continue; fi
    applications | while read -r uid gid groups pid; do judge_socket "$socket" "$uid" "$gid" "$groups" "$pid"; done
done 2>/dev/null
exit 0
