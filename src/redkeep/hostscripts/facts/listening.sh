#!/bin/sh
# Prints where a host's servers listen, for hosts/facts/listening.py. Only root sees the processes of other users in ss.
export PATH="$PATH:/usr/sbin:/sbin"
echo @address; ip -o route get 192.0.2.1 2>/dev/null; ip -o addr show 2>/dev/null
echo @listen; ss -ltnp 2>/dev/null | grep '^LISTEN '
echo @sockets; if ! command -v ss >/dev/null; then cat /proc/net/tcp /proc/net/tcp6 2>/dev/null; fi
echo @unix; ss -lxp 2>/dev/null | grep -E '\("(redis|valkey)-se'
# A server's title has its port or its socket, also in a container.
echo @titles; grep -hsaoE '^[^ [:cntrl:]]*(redis|valkey)-se[a-z]* [^ [:cntrl:]]+' /proc/[0-9]*/cmdline
exit 0
