#!/bin/sh
# Moves a node's FOLDER into the new folder ARCHIVE and prints that path. Deletes FOLDER if its folder DATA has no data.
#include removal/datafiles.sh

[ -e "$FOLDER" ] || exit 0
if has_data "$DATA"; then
    mkdir -p "$ARCHIVE" && chmod 0700 "$ARCHIVE" && mv "$FOLDER" "$ARCHIVE/" && echo "$ARCHIVE"
else
    rm -rf "$FOLDER"
fi
