# shellcheck shell=sh
# Puts a folder of programs in place so that it survives a power cut, and tests such a folder by its content.

# sync_disk PATH: coreutils before 8.24 can only sync all disks.
sync_disk() { sync -f "$1" 2>/dev/null || sync; }

# program_files ACTION...: runs find on the files of the present folder that never change.
program_files() { find . -name __pycache__ -prune -o -type f ! -name .sha256 ! -name .sizes "$@"; }

# is_whole FOLDER: every command asks this, so the hashes are compared only if a file was written after its placing.
is_whole() (
    cd "$1" 2>/dev/null || exit
    if [ ! -e .sizes ]; then # placed by an earlier release, whose files a power cut could leave empty
        [ "$(program_files -path './bin/*' -print -quit)" ] &&
            [ -z "$(program_files -empty \( -path './bin/*' -o -name '*.so*' -o -name '[a-z]*.py' \) -print)" ]
        exit
    fi
    [ -s .sizes ] && ! program_files -printf '%s %p\n' | grep -qvxFf - .sizes || exit
    [ -z "$(program_files -newer .sizes -print)" ] || sha256sum --status -c .sha256
)

# place STAGING TARGET: renames the folder STAGING, unless TARGET is whole. Needs set -e.
place() (
    cd "$1" || exit
    umask 022
    if [ -e .sha256.packed ]; then mv .sha256.packed .sha256; else program_files -exec sha256sum {} + >.sha256; fi
    program_files -printf '%s %p\n' >.sizes
    sync_disk .
    exec 8<"${2%/*}"
    flock 8
    if is_whole "$2"; then
        rm -rf "$1"
    else
        [ ! -e "$2" ] || mv -T "$2" "$1.damaged"
        mv -T "$1" "$2"
        rm -rf "$1.damaged"
        sync_disk "$2"
    fi
)
