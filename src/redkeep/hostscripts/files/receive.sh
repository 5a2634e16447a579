#!/bin/sh
# Writes the file in the argument. Standard input has pieces, each after a line with its length, up to the length 0.
set -e
umask 077
mkdir -p "${1%/*}"
while read -r size && [ "$size" != 0 ]; do
    dd iflag=fullblock bs="$size" count=1 status=none
done >"$1"
echo stored
