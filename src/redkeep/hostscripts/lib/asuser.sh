# shellcheck shell=sh
# Runs COMMAND as USER, or as the current user if USER is empty. Root uses this for all access to folders that USER can
# write to, because they might contain links to root's files. as_user in hosts/shell.py does the same for one-liners.
as_user() { # USER COMMAND...
    as_user_name=$1
    shift
    if [ -z "$as_user_name" ]; then
        "$@"
    else
        if [ "${as_user_known-}" != "$as_user_name" ]; then # one lookup serves all later calls
            as_user_uid=$(id -u "$as_user_name") || return
            as_user_gid=$(id -g "$as_user_name") || return
            as_user_known=$as_user_name
        fi
        setpriv --reuid="$as_user_uid" --regid="$as_user_gid" --clear-groups "$@"
    fi
}
