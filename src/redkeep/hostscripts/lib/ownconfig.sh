# shellcheck shell=sh
# Reads the configuration file that a node rewrites itself. Needs as_user, BASE and SERVER_USER.

own_config() { case $1 in */sentinel-*) echo "$1/data/sentinel.conf" ;; *) echo "$1/data/node.conf" ;; esac; }

# program_of NODE_FOLDER: prints the program of its next start.
program_of() {
    for f in "/etc/systemd/system/redkeep-${BASE##*/}-${1##*/}.service" "$1"/conf/gate.env "$BASE"/[0-9]*/conf/gate.env; do
        if [ ! -r "$f" ]; then continue; fi
        while read -r line; do
            case $line in
                ExecStart=*'env '*) SERVER=${line#*env }; SERVER=${SERVER%% *} ;;
                SERVER=*) eval "$line" ;;
                *) continue ;;
            esac
            if [ "$SERVER" ]; then
                echo "$SERVER"
                return
            fi
        done <"$f"
    done
    return 1
}

# rejected_line NODE_FOLDER: prints the number and the first word of the first line that the program refuses. The rest
# of that line can be a password. The added last line is invalid, so the program ends before it loads or writes anything.
# shellcheck disable=SC2016 # the inner shell expands these
rejected_line() {
    as_user "$SERVER_USER" timeout 5 sh -c '
        { sed -E "s/^\s*(dir|logfile|sentinel)\s.*//I" "$1"; printf "\nmaxclients redkeep-end\n"; } | "$2" - 2>&1
    ' sh "$(own_config "$1")" "$(program_of "$1")" 2>/dev/null |
        sed -n "/redkeep-end/q; s/.* at line \([0-9]*\)\$/\1/; T next; h; d
            :next
            /^>>> /{ s/^>>> '\([A-Za-z0-9_.-]*\).*/\1/; H; x; s/\n/ /p; q; }"
}
