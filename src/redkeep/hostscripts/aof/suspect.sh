# shellcheck shell=sh
# Whether a write to the append-only file has failed since its last rewrite. The failure can begin and end between two
# looks, and a full disk keeps it out of the log. These functions run in the data folder, and change nothing.
#   kept/current/suspect   a link to the file in use at the failure; a rewrite replaces that file (keep/rewrite.sh)
#   kept/current/checked   what aof_sizes printed at keep's last look
#include aof/layout.sh
#include aof/holes.sh

is_marked_suspect() {
    for aof_file in $AOF_TEXTS; do
        # shellcheck disable=SC3013 # dash, bash and BusyBox have -ef
        if [ "$aof_file" -ef kept/current/suspect ]; then return 0; fi
    done
    return 1
}

# aof_sizes: prints NAME,INODE=BYTES for the log and each file of commands. Redis 6 leaves no holes in its single file.
# shellcheck disable=SC2086 # a pattern
aof_sizes() { stat --printf '%n,%i=%s ' server.log $AOF_COMMANDS 2>/dev/null; }

# shows_failed_write SIZES: true if what was added to these files since keep's last look has a sign of a failure.
shows_failed_write() (
    checked='' signs='rror writing to the AOF file|Short write while writing|AOF write error|Fail to fsync the AOF'
    if [ -s kept/current/checked ]; then
        read -r checked <kept/current/checked
    else # the gate of an earlier release has let the server cut its file, which can leave a transaction open
        signs="$signs|Truncating the AOF"
    fi
    for word in $1; do
        start=${checked##*"${word%=*}="}
        start=${start%% *}
        case $start in '' | *[!0-9]*) start=0 ;; esac
        if [ "$start" -gt "${word##*=}" ]; then start=0; fi
        if [ "$start" = "${word##*=}" ]; then continue; fi
        if [ "${word%,*}" = server.log ]; then
            events=$(tail -c "+$((start + 1))" server.log | grep -aoE "$signs|rewriting started|rewrite finished succ")
            case $events in *AOF* | *Short*) ;; *) continue ;; esac
            events=${events##*AOF}
            case ${events##*Short} in *started*finished*) ;; *) return 0 ;; esac
        elif [ "$(tail -c "+$((start + 1))" "${word%,*}" 2>/dev/null | line_of_hole)" ]; then
            return 0
        fi
    done
    return 1
)

aof_is_suspect() { is_marked_suspect || shows_failed_write "$(aof_sizes)"; }
