#!/bin/sh
# Extracts the archive "packed" in the folder STAGING, and renames that folder to TARGET unless TARGET is whole.
# FORMAT is gz or xz. unpacking.py has tested that the host can read xz in one of these two ways.
#include lib/holes.sh
#include lib/placing.sh
unxz() {
    if command -v xz >/dev/null; then
        xz -dc
    else
        python3 -ISc 'import lzma, shutil, sys; shutil.copyfileobj(lzma.open(sys.stdin.buffer), sys.stdout.buffer, 1 << 20)'
    fi
}

set -e
cd "$STAGING"
if [ "$FORMAT" = xz ]; then
    # tar can take a cut archive for a whole one. With -i, it also reads the zeros at the end.
    { unxz <packed && touch unpacked; } | tar -xipf - --no-same-owner
    rm unpacked
else
    tar -xzpf packed --no-same-owner
fi
rm packed
case ${TARGET##*/} in
    python-* | rclone-*) make_holes "$STAGING" "$STAGING/.sparse" || true ;;
    code-*) # a new release of Redkeep: an earlier one has placed these without holes
        for earlier in "${TARGET%/*}"/python-* "${TARGET%/*}"/rclone-*; do
            if [ -d "$earlier" ]; then make_holes "$earlier" "$STAGING/.sparse" || true; fi
        done
        ;;
esac
place "$STAGING" "$TARGET"
