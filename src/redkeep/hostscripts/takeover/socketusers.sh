#!/bin/sh
# Prints who may use the Unix socket SOCKET, for hosts/facts/socketaccess.py. Its folders and ACLs count too, so each user tries.
#   file MODE OWNER UID GROUP GID    the socket, then each folder above it
#   user NAME yes|no UID GID...
if [ ! -S "$SOCKET" ] || [ "$(id -u)" != 0 ]; then exit 0; fi
path=$(readlink -f "$SOCKET")
while [ "$path" ]; do
    stat -c 'file %a %U %u %G %g' "$path"
    path=${path%/*}
done
getent passwd | head -n 300 | while IFS=: read -r name _ uid gid _; do
    groups=$(id -G -- "$name") answer=no
    if setpriv --reuid="$uid" --regid="$gid" --groups="$(echo "$groups" | tr ' ' ,)" test -w "$SOCKET"; then answer=yes; fi
    echo "user $name $answer $uid $groups"
done
