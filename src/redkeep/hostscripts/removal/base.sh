#!/bin/sh
# Deletes the deployment's folder BASE. If a server's data is still in it, renames it to ARCHIVE instead.
#include removal/datafiles.sh

if has_data "$BASE"/*/data; then mv "$BASE" "$ARCHIVE"; else rm -rf "$BASE"; fi
