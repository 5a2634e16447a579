#!/bin/sh
# Prints a line for each path in the arguments: the path, its SHA-256 or "-", and its fault. Loads and changes nothing.
#include lib/modulefault.sh

for file; do
    digest=-
    if [ -f "$file" ] && [ -r "$file" ]; then digest=$(sha256sum <"$file"); fi
    echo "$file ${digest%% *} $(module_fault "$file")"
done
