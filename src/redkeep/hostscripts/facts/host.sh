#!/bin/sh
# Prints the facts about a host that planning needs, and changes nothing. Each line @NAME starts a section of the output,
# which hosts/facts/host.py parses. A missing tool leaves its section empty. Files are read with shell builtins where
# possible, because starting processes is the main cost on a small host.
#
# Variables: BASE, NAME, DATA_DIR, OPERATOR_LOCK, SERVER_USER, MAY_USE_SYSTEMD, TABLE, TABLE_AS_LOADED, WITH_FIREWALLS,
# KERNEL_KB.
# Lists: KERNEL_FILES, FILES, PRESENT, UNITS, FOLDERS.
# KEPT_QUERY is the command that lists the kept copies (hosts/facts/keptcopies.py). SUSPECTS is the text of suspects.sh.
export LC_ALL=C PATH="$PATH:/usr/sbin:/sbin"

#include firewall/read.sh
#include aof/layout.sh
#include lib/asuser.sh
#include lib/clock.sh
#include lib/dropins.sh
#include lib/programs.sh
#include lib/showunits.sh
#include lib/supervisor.sh

show() { [ -r "$1" ] && while IFS= read -r l || [ -n "$l" ]; do printf '%s\n' "$l"; done <"$1"; }
first_line() { l=$(exec "$@" 2>/dev/null); [ -z "$l" ] || printf '%s\n' "${l%%
*}"; }

echo @os; show /etc/os-release
echo @machine; kernel=$(uname -rm); echo "${kernel##* }"; u=$(id -u); echo "$u"; cat /proc/sys/kernel/random/boot_id
manager=supervise; [ "$MAY_USE_SYSTEMD" ] && [ -d /run/systemd/system ] && [ "$u" = 0 ] && manager=systemd
echo $manager
echo @libc; getconf GNU_LIBC_VERSION 2>/dev/null || ldd --version 2>&1 | head -n 1
echo @versions; [ $manager != systemd ] || first_line systemctl --version; first_line bash --version
echo @memory; while read -r l; do
    case $l in MemTotal:* | SwapTotal:*) echo "$l" ;; SwapFree:*) echo "$l"; break ;; esac
done </proc/meminfo
echo @clock; now exact
echo @programs; [ $manager != systemd ] || read_programs 2>/dev/null
echo @reserve; show "$BASE/memory-reserve"
echo @address; ip -o addr show 2>/dev/null
echo @route; ip -o route get 192.0.2.1 2>/dev/null

eval "set -- $KERNEL_FILES"
echo @kernel; grep -sH . "$@"
echo @writable; for f; do { true >>"$f"; } 2>/dev/null && echo "$f"; done

echo @listen; ss -ltn 2>/dev/null | grep '^LISTEN'
echo @sockets; command -v ss >/dev/null 2>&1 || cat /proc/net/tcp /proc/net/tcp6 2>/dev/null
echo @tools; for t in systemctl gcc cc make pkg-config apt-get dnf yum useradd ss flock bash sudo redis-cli valkey-cli; do
    command -v $t >/dev/null 2>&1 && echo $t
done
# Some containers have these programs, but no permission to use them. The nftables of Linux 3.10 lacks what Redkeep needs.
if [ "${kernel%%.*}" != 3 ] && nft list tables >/dev/null 2>&1; then
    echo nft
elif iptables -w -t mangle -S INPUT >/dev/null 2>&1; then
    echo iptables
fi
echo @hostfirewalls; [ -z "$WITH_FIREWALLS" ] || [ "$u" != 0 ] || read_firewalls 2>/dev/null
own_rules() {
    if [ -e "$BASE/firewall.nft" ]; then
        sha256sum "$BASE/firewall.nft" && nft -s list table inet "$TABLE"
    else
        sha256sum "$BASE/firewall.iptables" && ACTION=list sh "$BASE/firewall.iptables"
    fi
}
# The firewall's table, compared with what its unit recorded when it loaded the rules (planning/hostfiles/units.py).
echo @firewall; if [ "$TABLE" ] && { [ -e "$BASE/firewall.nft" ] || [ -e "$BASE/firewall.iptables" ]; }; then
    if ! now=$(own_rules 2>/dev/null); then
        echo missing
    elif [ "$now" != "$(show "$TABLE_AS_LOADED")" ] && [ -e "$TABLE_AS_LOADED" ]; then
        echo changed
    fi
fi
# The disk that has the servers' data, or will have it.
echo @disk; for d in "$BASE"/[0-9]*/data/ "${DATA_DIR:-$BASE}"; do [ ! -e "$d" ] || break; done
while [ ! -e "$d" ]; do d=${d%/*}; [ -n "$d" ] || d=/; done
if [ -d "$BASE" ]; then df -Pk "$BASE" "$d"; else df -Pk "$d"; fi
# The last look of the alerts (work_folder in planning/hostfiles/alerts.py), unless a command or five minutes came after it.
echo @look; for f in "/run/redkeep-$NAME-alerts/seen" "$BASE/alerts/work/seen"; do
    # shellcheck disable=SC3013
    if [ -s "$f" ] && ! [ "$BASE/$OPERATOR_LOCK" -nt "$f" ]; then
        look=$(grep -sv -e '^note-' -e '^primary ' -e '^data ' -e '^$' "$f") && changed_within 300 "$f" && echo "$look"
    fi
done
#include facts/datadisk.sh

eval "set -- $FILES"
echo @files; for f; do shift; [ -f "$f" ] && set -- "$@" "$f"; done; [ $# -gt 0 ] && sha256sum "$@"
echo @modes; [ $# = 0 ] || stat -L -c '%a %U %n' "$@" "$BASE"/*/data 2>/dev/null
eval "set -- $PRESENT"
echo @present; for f; do [ -e "$f" ] && echo "$f"; done

started=
echo @started; for d in "$BASE"/*/data; do
    if [ -e "$d/node.conf" ] || [ -e "$d/sentinel.conf" ]; then n=${d%/data} started=yes; echo "${n##*/}"; fi
done
echo @contents; for d in "$BASE"/*/data; do # "blank" is what gate/main.sh calls the first start
    n=${d%/data}
    if [ -e "$d/gate.boot" ] || has_data_files "$d"; then
        echo "used ${n##*/}"
    elif [ -x "$d" ]; then echo "blank ${n##*/}"; fi
done
echo @replicaof; [ -z "$started" ] || as_user "$SERVER_USER" grep -siE '^ *(replicaof|slaveof) ' /dev/null "$BASE"/*/data/node.conf
echo @sentinels; set -- "$BASE"/sentinel-*; [ ! -e "$1" ] || as_user "$SERVER_USER" grep -saE '^(bind |sentinel (auth-|sentinel-|announce-|rename-command))' \
    /dev/null "$BASE"/*/data/sentinel.conf
echo @marks; set -- "$BASE"/*/data; [ ! -e "$1" ] && [ ! -L "$1" ] || as_user "$SERVER_USER" grep -saoE '^(majority|successor [0-9]+|address|slots [0-9,-]+|(behind|outage|unknown) [0-9]+ [0-9]+ [^ ]+)$|^[0-9a-f]{40} [^ ]+ myself|^(HEARD|CURRENT|STALE|ROLE|ID|KEYS) [0-9a-z, ]+$' \
    /dev/null "$BASE"/*/data/kept/current/state "$BASE"/*/data/gate.waits "$BASE"/*/data/gate.stale "$BASE"/*/data/.redkeep-refill "$BASE"/*/data/nodes.conf
echo @installed; [ $manager != systemd ] || [ ! -e "$BASE/identity" ] ||
    grep -shE "^Description=.* of ${BASE##*/}\$" /etc/systemd/system/redkeep-"${BASE##*/}"-*[0-9].service
echo @unknownfiles; for d in "$BASE"/*/data; do
    # shellcheck disable=SC2010 # the names are only shown to the user
    [ ! -d "$d" ] || [ -e "$d/node.conf" ] || [ -e "$d/sentinel.conf" ] ||
        ls -A "$d" 2>/dev/null | grep -vxE 'lost\+found|\.redkeep-.*' | head -n 3 | sed "s|^|$d/|"
done
echo @identity; show "$BASE/identity"
echo @kept; eval "$KEPT_QUERY"

# The lock holder has the file open as descriptor 9 (lock.sh). Taking the lock would block others, and /proc/locks does
# not list the lock in a container.
echo @operator; l=$BASE/$OPERATOR_LOCK
# shellcheck disable=SC3013 # dash, bash and BusyBox have -ef
for f in /proc/[0-9]*/fd/9; do [ "$f" -ef "$l" ] && [ -s "$l" ] && cat "$l" && echo && break; done

echo @users; set -- "$BASE"/*/conf/users.acl; [ ! -e "$1" ] || grep -sH '^user ' "$@"
echo @managed; set -- "$BASE"/*/conf/managed.conf; managed=
[ ! -e "$1" ] || managed=$(grep -saHv '^masterauth ' "$@") || :
[ -z "$managed" ] || printf '%s\n' "$managed"
echo @neighbours; if [ $manager = systemd ]; then
    for d in "${BASE%/*}"/*; do # removed deployments have no unit
        if [ "$d" != "$BASE" ] && [ -e "/etc/systemd/system/redkeep-${d##*/}-keep.timer" ]; then
            grep -sHE '^maxmemory |"maxmemory": "auto"' "$d"/[0-9]*/conf/managed.conf "$d/unfinished.json"
        fi
    done
fi
echo @certificates; show "$BASE/tls/ca.crt"; show "$BASE/tls/node.crt"

# Notes the node folder if its process works in another folder than the node's data folder, for example a deleted one.
displaced='' running='' maps='' processes=''
note_displaced() { # NODE_FOLDER PROCESS_ID
    running="$running ${1##*/}"
    [ $manager != systemd ] || maps="$maps /proc/$2/maps" processes="$processes $2:${1##*/}"
    # shellcheck disable=SC3013
    [ ! -e "/proc/$2/cwd" ] || [ "/proc/$2/cwd" -ef "$1/data" ] || displaced="$displaced ${1##*/}"
}
echo @services
if [ $manager = systemd ]; then
    eval "set -- $UNITS"
    [ $# = 0 ] || shown=$(show_units Id,ActiveState,SubState,UnitFileState,MainPID,Restart "$@")
    echo "${shown-}"
    while IFS='=' read -r key value; do
        case $key in MainPID) pid=$value ;; Id) id=${value%.service} ;; '')
            # A process that systemd has forked, but not executed yet, is not in its folder yet.
            comm=
            [ "${pid:-0}" = 0 ] || { read -r comm <"/proc/$pid/comm"; } 2>/dev/null
            case $comm in
                '' | systemd* | '('*) ;;
                *) note_displaced "$BASE/${id#"redkeep-${BASE##*/}-"}" "$pid" ;;
            esac
            pid=
        esac
    done <<END
${shown-}

END
else
    eval "set -- $FOLDERS"
    for n; do
        p=$(supervisor_of "$n") || continue
        echo "supervised $n" && note_displaced "$n" "$p"
        children=
        { read -r children <"/proc/$p/task/$p/children"; } 2>/dev/null
        for child in $children; do
            maps="$maps /proc/$child/maps" processes="$processes $child:${n##*/}"
        done
    done
fi
echo @displaced; echo "$displaced"
# Code that a process has loaded, and whose file was deleted or replaced since.
echo @replaced; echo "$processes"
# shellcheck disable=SC2086 # a list of words
[ -z "$maps" ] || grep -sHE '^[^ ]+ ..x. .* /[^:]* \(deleted\)$' $maps
#include facts/nextstart.sh
#include facts/modules.sh
#include facts/tunnels.sh
#include facts/bridges.sh
#include facts/selinux.sh
#include facts/updater.sh
#include facts/series.sh
