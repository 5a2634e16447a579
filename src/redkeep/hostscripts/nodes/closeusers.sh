#!/bin/sh
# Switches the applications' users off in the aclfiles of all servers below $BASE if $CLOSED is set, and on again if it is
# empty. $MARK, $ACCOUNT and $OWN are CLOSED_MARK, ACCOUNT_MARK and OWN_WITH_KEYS of planning/hostfiles/acl.py. Root owns
# these folders.
rm -rf "$BASE/reopen" || exit 1 # ends reopen.sh
for file in "$BASE"/[0-9]*/conf/users.acl; do
    [ -f "$file" ] || continue
    sed -E -e "s/ off $MARK\$//" -e "\,^user ($OWN) ,b" \
        -e "${CLOSED:+/^user [^ ]+ (reset )?on .*(~|$ACCOUNT)/s/\$/ off $MARK/}" \
        "$file" | (umask 077 && rm -f "$file.new" && cat >"$file.new") || exit 1
    # The users are the same as before unless the disk is full.
    [ "$(wc -l <"$file.new")" = "$(wc -l <"$file")" ] || exit 1
    chown --reference="$file" "$file.new" && chmod --reference="$file" "$file.new" && sync "$file.new" &&
        mv -f "$file.new" "$file" || exit 1
done
