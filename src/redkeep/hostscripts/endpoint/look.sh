#!/bin/sh
# Prints which HAProxy is installed, and what the proxy in FOLDER reports at STATE_ADDRESS. Changes nothing.
# APT_STATE exists while an installation is half done. run/endpoint.py parses the output.
#include endpoint/process.sh

echo @programs
[ -e "$APT_STATE" ] || for program in /usr/sbin/haproxy /usr/local/sbin/haproxy $(command -v haproxy); do
    [ ! -x "$program" ] || echo "$program $("$program" -v 2>&1 | head -n 1)"
done
echo @process; proxy_process
header=$(sed -n 's/^# deployment //p' "$FOLDER/haproxy.cfg" 2>/dev/null)
echo @header; echo "$header"
echo @report
# shellcheck disable=SC2016 # bash expands its own arguments
[ -z "$header" ] || timeout 3 bash -c 'exec 3<>"/dev/tcp/$1/$2" && printf "GET / HTTP/1.0\r\n\r\n" >&3 && head -c 8000 <&3' \
    bash "$STATE_ADDRESS" "${header##* }" 2>/dev/null
true
