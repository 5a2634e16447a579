#!/usr/bin/env bash
# Keeps a server's files when a full sync replaces them, unless it is known that no write is lost by that. The result
# is a folder N/data/kept/ID with those files and a record of which writes might be missing (docs/lost-writes.md).
# It also has the append-only file rewritten after a failed write (rewrite.sh), and after a planned restart (resume/).
#
# keep N              looks once at the server whose folder is N, and deletes old copies
# keep                the same for all servers of this host; a timer runs it every minute
# keep --ended UNIT   runs after each run of the timer, and notes whether it hit its time limit
# keep --started N    runs in the background after a start; see follow_start
# keep --stopping N   runs before a stop, after the switchover
# keep --damaged N    runs when the backup has found a hole in the append-only file
#
# The gate does the same before each start (gate/keeping.sh). Needs bash >= 4.2, coreutils, find, grep, sed and flock.
# SC2015: `A && B || C` runs C unless both succeed, as intended. SC2153: the settings files assign these variables.
# shellcheck disable=SC2015,SC2153
set -u
export LC_ALL=C # lengths in bytes; messages in English

#include lib/client.sh

#include lib/timedout.sh

#include keep/logs.sh

# Most processes of this script only start another one. They end here, because bash needs milliseconds to read the rest.
if [ "${BASH_SOURCE[0]}" = "$0" ]; then
#include lib/expendable.sh
    if [ $# = 0 ]; then
        status=0
        for NODE in "${SELF%/*}"/../[0-9]*; do
            [ ! -e "$NODE/moving" ] || flock -n 4 4<"$NODE/moving" || continue # see nodes/movedata.sh
            [ ! -e "$NODE/conf/gate.env" ] || [ ! -d "$NODE/data" ] || "$BASH" "$SELF" "$NODE" || status=1
        done
        exit $status
    fi
    if [ "$1" = --ended ]; then
        mark=${SELF%/*}/../keep-timed-out
        if has_timed_out "$2"; then : >"$mark"; elif [ -e "$mark" ]; then rm "$mark"; fi
        exit
    fi
    OPTION=
    [[ $1 != --* ]] || { OPTION=$1 && shift; }
    NODE=${1:?usage: keep [--started | --stopping | --damaged] NODE_FOLDER}
    if [[ ${NODE##*/} == sentinel-* ]]; then
        if [ -O "$NODE/data" ] && cd "$NODE/data"; then bound_logs; fi # with systemd, its log is in the journal
        exit 0
    fi
    NODE=$(cd "$NODE" && pwd) || exit 1
    open_settings ${OPTION:+"$OPTION"}
fi

#include lib/rdb.sh

#include keep/state.sh

#include keep/fork.sh

#include lib/marks.sh

#include keep/history.sh

#include keep/offsets.sh

#include lib/copies.sh
#include keep/position.sh

#include keep/look.sh

#include keep/expire.sh

#include keep/rewrite.sh

#include resume/keep.sh

# ---------------------------------------------------------------- main

[ "${BASH_SOURCE[0]}" = "$0" ] || return 0 # tests load only the functions
load_settings ${OPTION:+"$OPTION"}
[[ $SELF == /* ]] || SELF=$PWD/$SELF
cd "$NODE/data" || exit 1
umask 077

if [ "$OPTION" = --started ]; then
    finish_resume 30 86400
    SECONDS=0
    follow_start
    exit 0
fi
finish_resume 0 60
lock_kept && expire # first: on a full disk, this makes the room that a look needs
bound_logs
INFO=
look "$OPTION"
status=$?
rewrite_if_suspect "$OPTION"
if [ "$OPTION" = --stopping ]; then
    # forget_position in gate/disk.sh finds the same in the log, unless its words change.
    if field_is role slave "$INFO" && read_number unexpected_error_replies "$INFO" && [ "$VALUE" != 0 ]; then : >gate.differs; fi
    save_at_stop
    skip_last_snapshot
    repeat_refused_stop
fi
exit $status
