#!/bin/sh
# Prints facts about running servers, for hosts/facts/processes.py. Each line @NAME starts a section of the output.
#
# The arguments are the servers' process IDs. Lists: CONFIG_FILES and SNAPSHOTS (each word is PID:PATH), FOLDERS, EXECUTABLES.
# READ_CONFIG_FILES is the text of configfiles.sh, and LIST_DATA_FILES that of datafiles.sh.
# shellcheck disable=SC2086 # lists are split into words on purpose, and set -f turns patterns off
#include lib/showunits.sh
export LC_ALL=C PATH="$PATH:/usr/sbin:/sbin"
set -f
proc=
for p; do proc="$proc /proc/$p/limits /proc/$p/status /proc/$p/cgroup"; done
info=$(grep -sHE '^(Max open files|(Name|PPid|Uid|Gid|VmSwap|THP_enabled):|[0-9]+:)' $proc)
# Collect the parent processes, the systemd units and the users (UID:GID) of the servers.
parents='' units='' users='' servers=''
IFS='
'
for l in $info; do
    case $l in
        */status:PPid:*) p=/proc/${l##*[!0-9]}/cmdline; case "$parents " in *" $p "*) ;; *) parents="$parents $p" ;; esac ;;
        */status:Name:*) name=${l##*:} ;;
        */status:Uid:*) uid=${l##*[!0-9]} ;;
        */status:Gid:*)
            # The PID comes from the server and is untrusted, so ignore root's processes that are not servers.
            case $uid:$name in
                [1-9]*|*redis*|*valkey*|*keydb*)
                    p=${l#/proc/} u=$uid:${l##*[!0-9]}
                    servers="$servers ${p%%/*}:$u "
                    case "$users " in *" $u "*) ;; *) users="$users $u" ;; esac ;;
            esac ;;
        *.service) u=${l##*/}; case "$units " in *" $u "*) ;; *) units="$units $u" ;; esac ;;
    esac
done
unset IFS
echo @processes; printf '%s\n' "$info"; [ -z "$parents" ] || grep -saH '' $parents | tr '\0' ' '
echo @units; [ -z "$units" ] ||
    show_units Id,MainPID,Restart,RestartUSec,UnitFileState,ExecStart,ExecStartPre $units 2>/dev/null
me=$(id -u)
# The host's other servers, without Sentinels and the children that save.
neighbours=
if [ -n "$SNAPSHOTS" ]; then
    neighbours=$(set +f; grep -lsaE '^[^ [:cntrl:]]*(redis|valkey)-server [^[]*(\[cluster\].*)?$' /proc/[0-9]*/cmdline)
fi
# Enters the folder through /proc, which also works for a server in a container.
# shellcheck disable=SC3013 # dash has -ef
list_data_files() ( # PID SNAPSHOT
    cd "/proc/$1/cwd" || exit
    if [ ! "${2%/*}" -ef . ]; then echo "$1 elsewhere"; fi
    for other in $neighbours; do
        if [ "$other" != "/proc/$1/cmdline" ] && [ "${other%/*}/cwd" -ef . ]; then echo "$1 shared"; fi
    done
    $become sh -c "$LIST_DATA_FILES" sh "$1" "${2##*/}"
)
for u in $users; do
    become=
    if [ "$me" = 0 ] && [ "$u" != 0:0 ]; then
        groups=--clear-groups; ids=$(id -G "${u%:*}" 2>/dev/null) && groups=--groups=$(echo "$ids" | tr ' ' ,)
        become="setpriv --reuid=${u%:*} --regid=${u#*:} $groups"
    fi
    # Keep the files of the servers that run as this user.
    eval "set -- $CONFIG_FILES"
    for file; do
        shift
        case $servers in *" ${file%%:*}:$u "*) set -- "$@" "${file#*:}" ;; esac
    done
    $become sh -c "$READ_CONFIG_FILES" sh "$@"
    echo @datafiles
    eval "set -- $SNAPSHOTS"
    for file; do
        case $servers in *" ${file%%:*}:$u "*) list_data_files "${file%%:*}" "${file#*:}" 2>/dev/null ;; esac
    done
done
eval "set -- $FOLDERS"
echo @folders; stat -L -c '%d:%i %n' "$@" 2>/dev/null
echo @disks; [ $# -eq 0 ] || stat -f -c '%i %a %b %S %n' "$@" 2>/dev/null
links=
for p in $servers; do links="$links /proc/${p%%:*}/exe"; done
echo @replaced; [ -z "$links" ] || find $links -maxdepth 0 -lname '* (deleted)' 2>/dev/null
echo @killed; cut -d ' ' -f 1 /proc/uptime
dmesg 2>/dev/null | grep -aE 'oom-kill:.*,task=(redis|valkey|keydb)' | tail -n 50
eval "set -- $EXECUTABLES"
echo @packages
#include facts/packages.sh
echo @end
