#!/bin/sh
# Stops the old service, copies its data, and starts the new service. After a failure, starts the old one again.
# steps/takeover.py runs this script with systemd-run, which expands variables in braces itself. So use none here.
#
#   OLD, NEW      the two systemd units
#   FOLDER        the new node's folder, whose data belongs to SERVER_USER
#   CONFIG        the file that decides which unit can start
#   SOURCE        the old server's snapshot, or the old Sentinel's configuration file
#   DIRECTIVES    for a Sentinel: the lines to copy, separated by "|"; empty for a server
#   TARGET        for a server: the name of the copy
#   PERSISTENCE   for a server with AOF: the value for gate.boot; otherwise empty
# shellcheck disable=SC2016 # the inner shell expands its own argument
set -eu

#include lib/asuser.sh

# shellcheck disable=SC2046 # stat prints two options
read_old() { setpriv $(stat -c '--reuid=%u --regid=%g' "$1") --clear-groups cat "$1"; }
write_new() { as_user "$SERVER_USER" sh -c 'cat >"data.new/$1"' sh "$1"; }

mkdir -p "/etc/systemd/system/$OLD.d"
dropin="/etc/systemd/system/$OLD.d/redkeep.conf"
cat >"$dropin" <<END
# Written by Redkeep: $NEW has taken over.
[Unit]
ConditionPathExists=!$CONFIG
[Service]
TimeoutStopSec=infinity
END
systemctl daemon-reload
systemctl enable -q "$NEW"
trap '[ -e "$CONFIG" ] || systemctl start "$OLD"' EXIT
systemctl stop "$OLD"
cd "$FOLDER"
if [ "$DIRECTIVES" ]; then
    read_old "$SOURCE" | grep -E "^sentinel ($DIRECTIVES) " | as_user "$SERVER_USER" sh -c 'cat >>data.new/sentinel.conf'
else
    # Copy only the snapshot that the old server wrote at shutdown. An older snapshot would lack the last writes.
    # shellcheck disable=SC3013 # dash, bash and BusyBox have -nt
    [ "$SOURCE" -nt "$dropin" ] || { echo "$OLD has not saved its data"; exit 1; }
    read_old "$SOURCE" | write_new "$TARGET"
    [ -z "$PERSISTENCE" ] || echo "$(cat /proc/sys/kernel/random/boot_id) $PERSISTENCE 0" | write_new gate.boot
fi
find data.new -exec sync {} +
mv -T data.new data
sync .
systemctl disable -q "$OLD" || true
systemctl start --no-block "$NEW"
