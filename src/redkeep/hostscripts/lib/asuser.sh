# shellcheck shell=sh
# Runs COMMAND as USER, or as the current user if USER is empty. Root uses this for all access to folders that USER can
# write to, because they might contain links to root's files. as_user in hosts/shell.py does the same for one-liners.
as_user() { # USER COMMAND...
    as_user_name=$1
    shift
    if [ -z "$as_user_name" ]; then
        "$@"
    else
        setpriv --reuid="$(id -u "$as_user_name")" --regid="$(id -g "$as_user_name")" --clear-groups "$@"
    fi
}
