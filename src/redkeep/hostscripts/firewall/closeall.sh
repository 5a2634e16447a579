#!/bin/sh
# Closes every port that the deployment has opened in the host's own firewall, whether that runs or not.
# Variables: RECORD, COMMENT_HEX (ufw), and for iptables UNIT and UNIT_SCRIPT. Ends the shell with status 1 if it fails.
export PATH="$PATH:/usr/sbin:/sbin"
#include firewall/change.sh

if [ -s "$RECORD" ] && command -v firewall-cmd >/dev/null 2>&1; then
    zones=$(cut -d ' ' -f 1 "$RECORD" | sort -u)
    for name in $zones; do
        awk -v zone="$name" '$1 == zone { print $2, $3 }' "$RECORD" | firewalld_close "$name" >/dev/null || exit 1
    done
fi
if command -v ufw >/dev/null 2>&1; then
    ufw_rules | awk -v own="comment=$COMMENT_HEX" '$NF == own { print $6, $3, substr($7, 4) }' | ufw_close >/dev/null || exit 1
fi
#include firewall/removechain.sh
