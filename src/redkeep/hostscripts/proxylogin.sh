#!/usr/bin/env bash
# proxylogin HOST PORT: sends the request on standard input to an HTTP proxy, and prints the first line of its reply.
# The request has a password, which must not be an argument.
set -u
exec 3<>"/dev/tcp/$1/$2" || exit 1
echo connected
cat >&3
head -n 1 <&3
