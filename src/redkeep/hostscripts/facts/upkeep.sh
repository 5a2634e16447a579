#!/bin/sh
# Prints what speaks against an installation, a restart or a reboot. Changes nothing. hosts/facts/upkeep.py parses the output.
# PROGRAM is the server, if it comes from a package, and OWN_UNITS are the distribution's units for it. With TENANTS, it
# also lists what a reboot would take down. NOTE is the file with what ran before the last reboot.
PATH=$PATH:/usr/sbin:/sbin:/snap/bin
#include lib/clock.sh
#include lib/previous.sh
#include lib/proxy.sh
#include lib/showunits.sh

echo @boot; cat /proc/sys/kernel/random/boot_id
echo @installing; awk '$2 == "POSIX" && $4 == "WRITE" && !seen[$5]++ { print $5 }' /proc/locks | while read -r pid; do
    find "/proc/$pid/fd" -lname '/var/lib/dpkg/lock*' -o -lname '*/.rpm.lock' 2>/dev/null
done
echo @package; if [ "$PROGRAM" ]; then package_version "$PROGRAM"; fi
# dnf does not offer the versions that it holds back.
echo @wanted; if [ "$PROGRAM" ] && owner=$(package_of "$PROGRAM"); then
    dpkg-query -W -f '${db:Status-Want}\n' "${owner%-server}-*" 2>/dev/null
fi
echo @ownserver; for unit in $OWN_UNITS; do
    if systemctl -q is-active "$unit" 2>/dev/null; then echo "$unit"; fi
done
if [ -z "$TENANTS" ]; then echo @end; exit; fi

# Without this test, the question would start that service.
echo @inhibited; if systemctl -q is-active systemd-logind.service; then
    busctl get-property org.freedesktop.login1 /org/freedesktop/login1 org.freedesktop.login1.Manager BlockInhibited
fi 2>/dev/null
echo @deployments; (cd /etc/systemd/system && ls -d redkeep-*-keep.timer) 2>/dev/null
echo @note; cat "$NOTE" 2>/dev/null
echo @clock; echo "$(uptime_seconds) $(now)"
echo @default; systemctl get-default
echo @links; (cd /etc/systemd/system && find -- *.wants/ *.requires/ -maxdepth 1 -type l) 2>/dev/null
echo @copies; find /etc/systemd/system/*.wants/ /etc/systemd/system/*.requires/ -maxdepth 1 -type f 2>/dev/null
names=$({
    {
        systemctl list-units --type=service,socket --no-legend --plain --full
        systemctl list-units --type=target --all --no-legend --plain --full
    } | grep -oE '^[^A-Za-z0-9]*\S+\.(service|socket|target)' | awk '{ print $NF }'
    sed -n 's/^service //p' "$NOTE"
    echo podman-restart.service
} 2>/dev/null | sort -u)
properties=Id,LoadState,ActiveState,SubState,UnitFileState,FragmentPath,Transient,Type,Restart,Result,BusName,TriggeredBy
properties=$properties,WantedBy,RequiredBy,UpheldBy,BoundBy,ActiveEnterTimestampMonotonic,WorkingDirectory,ExecStart
# Of the commands, only those of containers are needed.
# shellcheck disable=SC2086 # a list of words
units=$(set -f; show_units "$properties" $names | sed -E '/^ExecStart=/{/docker|podman/!d}; /^[A-Za-z]+=$/d')
echo @units; printf '%s\n' "$units"
echo @deleted; printf '%s\n' "$units" | sed -n 's/^FragmentPath=//p' | while read -r file; do
    if [ ! -e "$file" ]; then printf '%s\n' "$file"; fi
done

# list_containers ENGINE_UNIT TOOL OPTION...: a container can end between the two questions.
list_containers() {
    echo "engine $2 $1"
    shift
    for _ in 1 2; do
        ids=$(timeout 20 "$@" ps -aq) || continue
        # shellcheck disable=SC2086 # a list of words
        if [ -z "$ids" ] || timeout 20 "$@" container inspect --format '{"name":{{json .Name}},"state":{{json .State}},"policy":{{json .HostConfig.RestartPolicy.Name}},"removes":{{json .HostConfig.AutoRemove}},"attached":{{json .Config.AttachStdout}},"labels":{{json .Config.Labels}}}' $ids; then
            return
        fi
    done 2>/dev/null
    echo "unknown $1"
}
# A question to its socket would start a Docker that its owner has stopped.
echo @containers; for unit in docker.service snap.docker.dockerd.service; do
    if systemctl -q is-active $unit 2>/dev/null; then list_containers $unit docker -H unix:///run/docker.sock; fi
done
if command -v podman >/dev/null && [ -d /var/lib/containers/storage ]; then list_containers podman-restart.service podman; fi

echo @proxies; for file in "$PROXIES"/*/haproxy.cfg; do
    folder=${file%/*}
    if [ -e "$file" ]; then echo "${folder##*/} $(proxy_fault "$folder")"; fi
done
echo @end
