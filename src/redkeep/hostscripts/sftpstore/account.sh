#!/bin/sh
# Runs as root on the machine of an SFTP store. ACCOUNT is the user for the backups in FOLDER, and LOGIN the owner's user.
# COMMENT marks the deployment's line in authorized_keys. The lines of other hosts that share the folder stay.
#   add       creates ACCOUNT, gives it the folder, and installs the line on standard input. Prints all lines.
#             The status is 73 if the user cannot be created.
#   withdraw  removes the line
#   to_login  removes the line, gives the folder to LOGIN, and deletes ACCOUNT unless it has other keys
set -eu
umask 022
# root owns the home, so that the key cannot change its own line. SELinux lets sshd read /var/lib/*/.ssh.
home=/var/lib/$ACCOUNT
keys=$home/.ssh/authorized_keys

# replace_line [LINE]
replace_line() {
    if [ ! -d "$home/.ssh" ]; then return; fi
    touch "$keys"
    awk -v comment="$COMMENT" '$NF != comment' "$keys" >"$keys.new"
    if [ $# = 1 ]; then printf '%s\n' "$1" >>"$keys.new"; fi
    mv -f "$keys.new" "$keys"
    if command -v restorecon >/dev/null; then restorecon -RF "$home" || true; fi
}

# give_folder USER: the owner's group may read the backups, for `redkeep backup rehearse`.
give_folder() {
    mkdir -p "$FOLDER"
    chown -hR "$1:$(id -g "$LOGIN")" "$FOLDER/"
    chmod 2750 "$FOLDER/"
}

add() {
    read -r line
    if ! id "$ACCOUNT" >/dev/null 2>&1; then
        shell=$(command -v nologin || echo /bin/false)
        # No password matches *. Without PAM, sshd would refuse a locked account, which has !.
        useradd --system --no-create-home --home-dir "$home" --shell "$shell" --password '*' "$ACCOUNT" || exit 73
    fi
    mkdir -p "$home/.ssh"
    give_folder "$ACCOUNT"
    replace_line "$line"
    cat "$keys"
}

withdraw() { replace_line; }

to_login() {
    replace_line
    if [ "$LOGIN" != root ] || [ ! -s "$keys" ]; then give_folder "$LOGIN"; fi
    if [ -e "$keys" ] && [ ! -s "$keys" ]; then
        userdel "$ACCOUNT" || true
        rm "$keys"
        rmdir "$home/.ssh" "$home" || true
    fi
}

"$1"
sync -f /etc /var/lib "$FOLDER" 2>/dev/null || sync
