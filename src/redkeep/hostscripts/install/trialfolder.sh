#!/bin/sh
# Creates a temporary folder in which any user can run a program, and prints its path.
#include lib/clock.sh
#include lib/programfolder.sh

find "${TMPDIR:-/tmp}" /var/tmp /tmp /opt -maxdepth 1 -name 'redkeep-trial.*' -uid "$(id -u)" ! -newermt "@$(($(now) - 3600))" -exec rm -rf {} + 2>/dev/null
made=$(program_folder redkeep-trial /opt) || exit
chmod 755 "$made"
echo "$made"
