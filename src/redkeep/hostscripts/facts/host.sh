#!/bin/sh
# Prints the facts about a host that planning needs, and changes nothing. Each line @NAME starts a section of the output,
# which hosts/facts.py parses. A missing tool leaves its section empty. Files are read with shell builtins where
# possible, because starting processes is the main cost on a small host.
#
# Variables: BASE, OPERATOR_LOCK, SERVER_USER, MAY_USE_SYSTEMD. Lists: KERNEL_FILES, FILES, PRESENT, UNITS, FOLDERS.
# KEPT_QUERY is the command that lists the kept copies (hosts/keptcopies.py).
export LC_ALL=C PATH="$PATH:/usr/sbin:/sbin"

#include lib/asuser.sh

show() { [ -r "$1" ] && while IFS= read -r l || [ -n "$l" ]; do printf '%s\n' "$l"; done <"$1"; }

echo @os; show /etc/os-release
echo @machine; uname -m; u=$(id -u); echo "$u"; cat /proc/sys/kernel/random/boot_id
manager=supervise; [ "$MAY_USE_SYSTEMD" ] && [ -d /run/systemd/system ] && [ "$u" = 0 ] && manager=systemd
echo $manager
echo @libc; getconf GNU_LIBC_VERSION 2>/dev/null || ldd --version 2>&1 | head -n 1
echo @versions; [ $manager != systemd ] || systemctl --version | head -n 1; bash --version 2>/dev/null | head -n 1
echo @memory; while read -r l; do
    case $l in MemTotal:* | SwapTotal:*) echo "$l" ;; SwapFree:*) echo "$l"; break ;; esac
done </proc/meminfo
echo @clock; date +%s.%N
echo @address; ip -o addr show 2>/dev/null
echo @route; ip -o route get 192.0.2.1 2>/dev/null

eval "set -- $KERNEL_FILES"
echo @kernel; grep -sH . "$@"
echo @writable; for f; do { true >>"$f"; } 2>/dev/null && echo "$f"; done

echo @listen; ss -Hltn 2>/dev/null
echo @sockets; command -v ss >/dev/null 2>&1 || cat /proc/net/tcp /proc/net/tcp6 2>/dev/null
echo @tools; for t in systemctl gcc cc make pkg-config apt-get dnf yum useradd ss flock bash sudo; do
    command -v $t >/dev/null 2>&1 && echo $t
done
nft list tables >/dev/null 2>&1 && echo nft # some containers have the program, but no permission to use it
echo @disk; d=$BASE; while [ ! -e "$d" ]; do d=${d%/*}; [ -n "$d" ] || d=/; done; df -Pk "$d"

eval "set -- $FILES"
echo @files; for f; do shift; [ -f "$f" ] && set -- "$@" "$f"; done; [ $# -gt 0 ] && sha256sum "$@"
eval "set -- $PRESENT"
echo @present; for f; do [ -e "$f" ] && echo "$f"; done

echo @started; for d in "$BASE"/*/data; do
    if [ -e "$d/node.conf" ] || [ -e "$d/sentinel.conf" ]; then n=${d%/data}; echo "${n##*/}"; fi
done
echo @replicaof; as_user "$SERVER_USER" grep -siE '^ *(replicaof|slaveof) ' /dev/null "$BASE"/*/data/node.conf
echo @waiting; as_user "$SERVER_USER" grep -s majority /dev/null "$BASE"/*/data/gate.waits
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

echo @users; grep -sH '^user ' "$BASE"/*/conf/users.acl
echo @certificates; show "$BASE/tls/ca.crt"; show "$BASE/tls/node.crt"

echo @services
if [ $manager = systemd ]; then
    eval "set -- $UNITS"
    [ $# = 0 ] || systemctl show -p Id,ActiveState,SubState,UnitFileState "$@"
else
    # Prints the node folders whose supervisor process runs and is not a zombie (state Z).
    eval "set -- $FOLDERS"
    for n; do
        p=$(cat "$n/data/supervisor.pid" 2>/dev/null) && s=$(cat "/proc/$p/stat" 2>/dev/null) &&
            [ "${s##*) Z }" = "$s" ] && echo "supervised $n"
    done
fi
