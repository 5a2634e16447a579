# shellcheck shell=sh
# Functions that read at most the last 60 lines and 60 kB of a log, and skip symbolic links.
export LC_ALL=C PATH="$PATH:/usr/sbin:/sbin"
readable() { [ -f "$1" ] && [ ! -L "$1" ]; }
last_lines() { tail -c 60000 "$1" | tail -n 60; }
