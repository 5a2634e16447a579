# Tunnels, and the services that take them down when the host stops. model/network/tunnel.py reads these lines:
#   INTERFACE reaches NETWORK    an address of the tunnel, or a route through it
#   INTERFACE unit UNIT          a service that owns or names it
#   INTERFACE late UNIT          the same, but it starts after the servers' target, so no server can start after it
#   INTERFACE managed            the host's network manager has it, which stops after all ordinary services
#   - ordered UNIT               an installed server starts after this unit, which still exists

tunnel_interfaces() {
    ip -d -o link show 2>/dev/null |
        sed -nE 's/^[0-9]+: ([A-Za-z0-9_.-]+)[:@].*(\\ +(wireguard|amneziawg|tun|ovpn|vxlan|geneve|(ip6)?gre(tap)?|ipip|sit|ip6tnl|vti6?|xfrm)|link\/ppp) .*/\1/p'
}

# units_of INTERFACE SERVICES: SERVICES has a line UNIT COMMAND for each command of a running service.
units_of() {
    find /proc/[0-9]*/fd -maxdepth 1 -lname /dev/net/tun 2>/dev/null | while read -r descriptor; do
        if grep -qsx "iff:.$1" "${descriptor%/fd/*}/fdinfo/${descriptor##*/}"; then
            sed -nE 's/.*docker[-/][0-9a-f]{64}.*/docker.service/p; t; s/.*\/([^/]+\.service)(\/[^.]*)?$/\1/p' "${descriptor%/fd/*}/cgroup"
        fi
    done
    printf '%s\n' "$2" | grep -wF -- "$1" | cut -d ' ' -f 1
    printf '%s\n' "$2" | grep -v '^[^ ]*\(systemd-\|getty\|ssh\)' | while read -r unit words; do
        set -f
        for word in $words; do
            case $word in /*) ;; *) continue ;; esac
            if [ -f "$word" ] && head -c 65536 "$word" | grep -qIwF -- "$1"; then echo "$unit"; fi
        done
    done
}

read_tunnels() {
    # shellcheck disable=SC2013 # the names are words
    for unit in $(sed -n 's/^After=network-online.target //p' /etc/systemd/system/redkeep-"${BASE##*/}"-*[0-9].service 2>/dev/null); do
        if systemctl cat "$unit" >/dev/null 2>&1; then echo "- ordered $unit"; fi
    done
    services=
    for interface in $(tunnel_interfaces); do
        networks=$(
            ip -o addr show dev "$interface" scope global | awk '{ sub("/.*", "", $4); print $4 }'
            ip -o route show table all dev "$interface" | awk '$1 ~ /^[0-9]/ { print $1 } $1 == "default" { print "0.0.0.0/0" }'
        )
        if [ -z "$networks" ]; then continue; fi
        for network in $networks; do echo "$interface reaches $network"; done
        if networkctl --no-legend list "$interface" 2>/dev/null | grep -q ' configur' ||
            grep -qs "^$interface=" /run/network/ifstate ||
            grep -qsx "interface-name=$interface" /etc/NetworkManager/system-connections/*; then
            echo "$interface managed"
            continue
        fi
        if [ -z "$services" ]; then
            services=$(systemctl show -p Id,ExecStart,ExecStop,ExecStopPost --state=active '*.service' | awk -v RS= -F '\n' '{
                for (i = 1; i <= NF; i++) if ($i ~ /^Id=/) id = substr($i, 4)
                for (i = 1; i <= NF; i++) if (id !~ /^redkeep-/ && sub(/^Exec.*argv\[\]=/, "", $i)) { sub(/ ; ignore_errors.*/, "", $i); print id, $i } }')
        fi
        for unit in $(units_of "$interface" "$services" | sort -u); do
            if systemctl show -p After "$unit" | grep -qE '[= ]((multi-user|graphical|default)\.target|cloud-final\.|redkeep-)'; then
                echo "$interface late $unit"
            else
                echo "$interface unit $unit"
            fi
        done
    done
}
echo @tunnels; if [ $manager = systemd ]; then read_tunnels; fi
