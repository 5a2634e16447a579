#!/bin/sh
# Logs in to an SFTP store as the backup script does (backup/sftp.sh), and prints lines of a word and its value:
#   way own|prepared, cause WORD, words TEXT, free KIB, offered FINGERPRINT, own FINGERPRINT
# CONFIG is the configuration of the installed key, and ROUTE a list of options that override it.
# If CONFIG does not exist, root's own keys are tried for ACCOUNT and PORT.
# Standard input has commands for sftp. If one of them fails, the cause is gone, folder (no rights) or full.
#include lib/sshcause.sh

unset SSH_AUTH_SOCK # the timers have no agent
for file in /etc/ssh/ssh_host_*_key.pub; do
    ssh-keygen -lf "$file" 2>/dev/null | cut -d ' ' -f 2 | sed 's/^/own /'
done
if [ -e "$CONFIG" ]; then
    echo "way own"
    eval "set -- $ROUTE"
    set -- "$@" -F "$CONFIG" store
elif [ -n "$ACCOUNT" ]; then
    echo "way prepared"
    set -- -o UpdateHostKeys=no -P "$PORT" "$ACCOUNT"
else
    echo "cause no-key"
    exit
fi
log=$(mktemp) || exit
trap 'rm -f "$log"' EXIT
output=$(timeout 25 sftp -v -b - -o BatchMode=yes -o ConnectTimeout=10 "$@" 2>"$log")
case $?:$output in
    0:*) echo "cause none" ;;
    124:*) echo "cause unreachable" ;;
    127:*) echo "cause no-key" ;; # apply installs the program first
    *'sftp> '*)
        case $(ssh_words "$log") in
            *'No such file'*) echo "cause gone" ;;
            *'Permission denied'*) echo "cause folder" ;;
            *) echo "cause full" ;;
        esac
        ;;
    *) echo "cause $(ssh_cause "$log")" ;;
esac
echo "words $(ssh_words "$log")"
sed -n 's/.*Server host key: [^ ]* \(SHA256:[A-Za-z0-9+\/]*\).*/offered \1/p' "$log"
echo "$output" | awk '$5 ~ /%$/ && $3 ~ /^[0-9]+$/ { print "free", $3 }'
