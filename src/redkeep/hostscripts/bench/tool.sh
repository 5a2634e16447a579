#!/bin/sh
# Runs the shell command MEASURE in an empty folder of its own, if the program TOOL is installed.
command -v "$TOOL" >/dev/null || exit 127
d=$(mktemp -d /var/tmp/redkeep-bench.XXXXXX) && cd "$d" || exit
sh -c "$MEASURE"
rm -rf "$d"
