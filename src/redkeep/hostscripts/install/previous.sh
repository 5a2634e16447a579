#!/bin/sh
# DESCRIBE is the text of facts/packages.sh. DEPLOYMENTS has the folders of all deployments.
# A repository can drop an old package at any time, so its programs and modules are kept until the next update.
#   keep      before an update of the package of SERVER.
#   version   prints the kept version
#   if-broken prints the kept version, if the installed server does not start even without data
#   put-back  makes the kept programs the installed ones, if the old package cannot be installed again
#   own       gives the modules back to root after an installation: Redis's rpm gives them to the user redis
set -eu
#include lib/asuser.sh
#include lib/modules.sh
#include lib/previous.sh

folder=$(previous_folder "$SERVER")
replace_with() { # FOLDER
    for file in "$1"/*; do
        cp -aT "$file" "/usr/bin/.${file##*/}.new" && sync && mv -fT "/usr/bin/.${file##*/}.new" "/usr/bin/${file##*/}"
    done
}

# packaged_modules: prints the lines with which this host's deployments load a file of the server's package.
packaged_modules() {
    owner=$(package_of "$SERVER") || return 0
    for node in "$DEPLOYMENTS"/*/[0-9]*; do
        if grep -qsxF "SERVER='$SERVER'" "$node/conf/gate.env"; then module_lines "$node"; fi
    done | awk '!seen[$2]++' | while read -r word file arguments; do
        if { dpkg-query -L "$owner" || rpm -ql "$owner"; } 2>/dev/null | grep -qxF "$file"; then echo "$word $file $arguments"; fi
    done
}

save_modules() { # FOLDER
    packaged_modules | while read -r _ file _; do
        if [ -f "$file" ]; then install -D -m 755 "$file" "$1$file"; fi
    done
}

replace_modules_with() { # FOLDER
    find "$1" -type f -printf '/%P\n' 2>/dev/null | while read -r file; do
        install -D -m 755 "$1$file" "$file.new"
        sync
        mv -fT "$file.new" "$file"
    done
}

umask 022
case $1 in
    keep)
        if is_put_back "$SERVER"; then # the package manager might install nothing, because it lists that version
            replace_with "$folder/rejected"
            replace_modules_with "$folder/rejected-modules"
            rm -rf "$folder/rejected" "$folder/rejected-modules"
        else
            rm -rf "$folder.new" && mkdir -p "$folder.new/bin"
            cp -a "${SERVER%-server}"-* "$folder.new/bin"
            save_modules "$folder.new/modules"
            package_version "$SERVER" >"$folder.new/version"
            sh -c "$DESCRIBE" sh "$SERVER" >"$folder.new/package"
            rm -rf "$folder" && mv "$folder.new" "$folder"
            sync # they are also the way back after a power cut during the installation
        fi
        ;;
    version) cat "$folder/version" ;;
    if-broken)
        [ -s "$folder/version" ] || exit 0
        trial=$(mktemp -d)
        trap 'rm -rf "$trial"' EXIT
        cd "$trial"
        user=
        if [ "$(id -u)" = 0 ]; then user=nobody && chown nobody .; fi
        { packaged_modules && printf 'port 0\nunixsocket socket\nsave ""\n'; } |
            as_user "$user" timeout 2 "$SERVER" - >/dev/null 2>&1 || [ $? = 124 ] || cat "$folder/version"
        ;;
    put-back)
        mkdir -p "$folder/rejected"
        cp -a "${SERVER%-server}"-* "$folder/rejected"
        save_modules "$folder/rejected-modules"
        replace_with "$folder/bin"
        replace_modules_with "$folder/modules"
        ;;
    own)
        packaged_modules | while read -r _ path _; do
            while [ "$path" ]; do
                chown -h root: "$path"
                path=${path%/*}
            done
        done
        ;;
esac
