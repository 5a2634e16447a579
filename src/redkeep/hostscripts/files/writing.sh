# shellcheck shell=sh
# The beginning of every script that writes files.
set -eu
trap 'exit 130' HUP INT TERM
umask 027

# Changes the files' owner if the script runs as root.
own() { # OWNER FILE...
    [ "$1" = root ] || [ "$(id -u)" != 0 ] || { o=$1; shift; chown -- "$o:" "$@"; }
}

# Creates PATH and its parents with mode 0750.
#
# Root never writes into another user's folder. That user could replace our temporary folder with a link while root
# works in it, and so get files that only root may read. Use as_user for such folders.
folder() { # PATH
    [ -d "$1" ] || mkdir -p -- "$1"
    # shellcheck disable=SC3067 # dash, bash and BusyBox have -O
    [ -O "$1" ] || [ "$(id -u)" != 0 ] || { echo "$1 does not belong to root" >&2; exit 1; }
}
