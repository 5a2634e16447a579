# shellcheck shell=sh
#include lib/placing.sh

# make_holes FOLDER SCRATCH: stores the zeros in the programs and libraries of FOLDER as holes; they come from
# install/condaforge/debugsections.py. SCRATCH is an unused path on the same disk. If cp cannot do that, or makes other
# contents, the files stay as they are. The copies keep the times, which is_whole compares.
# shellcheck disable=SC2086 # the names are words
make_holes() (
    cd "$1" || exit
    files=$(program_files \( -path './bin/*' -o -name '*.so*' \) -size +64k -printf '%b %s %p\n' |
        awk 'NF == 3 && $1 * 512 >= $2 { print $3 }')
    if [ -z "$files" ]; then exit; fi
    trap 'rm -rf "$2"' EXIT
    mkdir "$2" && cp -p --parents --sparse=always $files "$2" && sums=$(cksum $files) || exit
    if [ "$(cd "$2" && cksum $files)" != "$sums" ]; then exit 1; fi
    sync_disk "$2"
    for file in $files; do mv -f "$2/$file" "$file" || exit; done
)
