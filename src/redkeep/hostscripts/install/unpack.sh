#!/bin/sh
# Extracts the archive "packed" in the folder STAGING, and renames that folder to TARGET unless TARGET exists.
set -e
cd "$STAGING"
tar -xzpf packed --no-same-owner
rm packed
[ -e "$TARGET" ] || mv -T "$STAGING" "$TARGET"
