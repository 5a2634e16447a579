#!/bin/sh
# Part of facts/host.sh: prints the rules of the host's own firewall, which hosts/facts/firewalls.py parses. Needs root.
# A firewall that is stopped counts too if it starts at boot. Variable: BASE.
#include firewall/tools.sh

read_firewalls() {
    managed=
    if command -v firewall-cmd >/dev/null 2>&1 &&
        { firewalld_runs || systemctl -q is-enabled firewalld.service 2>/dev/null; }; then
        echo "== firewalld"; sed -n 's/^DefaultZone=//p' /etc/firewalld/firewalld.conf
        echo "== opened"; cat "$BASE/ports.firewalld"
        echo "== permanent"; firewalld_permanent --list-all-zones
        if firewalld_runs; then managed=yes; echo "== running"; firewall-cmd --list-all-zones; fi
    fi
    if command -v ufw >/dev/null 2>&1 && grep -qiE '^ENABLED="?yes' /etc/ufw/ufw.conf; then
        managed=yes
        echo "== ufw"; grep '^DEFAULT_INPUT_POLICY=' /etc/default/ufw; ufw_rules
    fi
    # ufw and firewalld have their own chains in iptables. Beside them, iptables matters only if Redkeep has a chain there.
    if [ -n "$managed" ] && [ -e "$BASE/ports.iptables" ]; then
        echo "== earlier"; grep -oE -e '-A REDKEEP-OPEN-[0-9a-f]+ .* -j ACCEPT' "$BASE/ports.iptables"
        managed=
    fi
    for program in iptables ip6tables; do
        if [ -z "$managed" ] && command -v $program >/dev/null 2>&1; then
            echo "== $program"; $program -w -S | grep -vE '^-[AN] (KUBE|DOCKER|cali|FORWARD|OUTPUT|f2b-|YJ-|ufw)'
        fi
    done
    # The chain INPUT is that of iptables.
    echo "== nftables"
    nft list chains | awk '$1 == "chain" { name = $2 } name != "INPUT" && /hook input .*policy drop/ { print name }'
}
