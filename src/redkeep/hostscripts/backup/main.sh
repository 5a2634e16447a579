#!/usr/bin/env bash
# Takes, verifies and deletes backups on one host. hosts.py installs this script as bin/backup.
#
# backup due                          for the timer: takes and verifies the backups that are due, and deletes old ones
# backup writes [routine]             uploads the writes made since its last run (chain.sh). The timer adds "routine".
# backup ended due|writes UNIT        for the timer's unit, after a run: records a run that hit its time limit
# backup before_move | after_move     ends the chains just before hash slots move, and notes when they have moved
# backup take ID NODE_FOLDER KIND     streams a server's snapshot into the store. KIND is timer (scheduled),
#                                     now (manual), or restore (the keys that a restore is going to replace)
# backup prove ID NAME                verifies a stored snapshot with the engine's checker, and loads it if there is room
# backup list                         prints all receipts and proofs (see below), one JSON document per line
# backup catalog                      prints what list, chains and owners print (list.sh)
# backup fetch ID NAME                prints a stored snapshot (RDB, compressed by gzip)
# backup summaries ID...              prints the summaries of the keys of these backups (summary.sh)
# backup chains                       lists the stored chains (append-only files, see chain.sh)
# backup appended NAME/CHAIN          prints the commands of a chain
# backup look                         notes whether the store still has the newest verified backup (look.sh)
# backup flushes                      prints the seconds of FLUSHALL and FLUSHDB in this host's chains (flushes.sh)
# backup refill DATA_FOLDER ID ...    brings the stored data of a shard to a new server (refill.sh)
# backup announce | owners            stores the record of this owner; prints those of all owners (owner.sh)
# backup note_restore NUMBER STAGE    tells the timers of absent hosts about a restore (missed.sh)
#
# The store has up to four files for each backup ID and server NAME (OWNER.HOST-PORT, or HOST-PORT in older backups):
#   ID/NAME.rdb.gz        the snapshot
#   ID/NAME.json          the receipt, written after the upload. A snapshot without a receipt is ignored.
#   ID/NAME.proof.json    the proof, written after the verification. It has the number of keys.
#   ID/NAME.summary.gz    the sizes of its keys by pattern, if the verification could measure them
# The key "version" of a receipt, proof or summary is its format (docs/compatibility.md). Without it, the format is 1.
# The contents of these files are encrypted, but their names are not.
#
# Needs bash >= 4.2, coreutils, awk and gzip. Only root may read the host's backup/settings and backup/credentials:
# they contain the encryption key and the store's credentials.
# SC2015: `A && B || C` runs C unless both succeed, as intended. SC2153: the settings files assign these variables.
# shellcheck disable=SC2015,SC2153
set -u
set -o pipefail
export LC_ALL=C
umask 077
# Bash needs longer to read the rest of this script than most runs of "ended" need. has_timed_out decides the others.
if [[ ${1-} = ended && ${SERVICE_RESULT-timeout} != *timeout ]]; then exit 0; fi

#include lib/client.sh
#include lib/datadisk.sh

#include lib/records.sh
#include lib/marks.sh
#include lib/httpproxy.sh
#include lib/timedout.sh
#include lib/priority.sh

#include aof/layout.sh

#include backup/common.sh
#include backup/sftp.sh
#include backup/modules.sh
#include backup/running.sh
#include backup/memoryguard.sh
#include backup/reserve.sh
#include backup/missed.sh
#include backup/owner.sh
#include backup/receipts.sh
#include backup/snapshot.sh
#include backup/take.sh
#include backup/summary.sh
#include backup/prove.sh
#include backup/behind.sh
#include backup/source.sh
#include backup/standin.sh
#include backup/schedule.sh
#include backup/retention.sh
#include backup/prune.sh
#include backup/fork.sh
#include backup/written.sh
#include backup/damage.sh
#include backup/clock.sh
#include backup/chainfiles.sh
#include backup/storeduntil.sh
#include backup/chain.sh
#include backup/flushes.sh
#include backup/provechain.sh
#include backup/storedchains.sh
#include backup/look.sh
#include backup/refill.sh

#include backup/listing.sh
#include backup/list.sh
# ---------------------------------------------------------------- main

[ "${BASH_SOURCE[0]}" = "$0" ] || return 0 # tests load only the functions
BASE=$(cd "${BASH_SOURCE[0]%/*}/.." && pwd)
[ "${1-}" != ended ] || { "$@"; exit; }
echo 1000 2>/dev/null >/proc/self/oom_score_adj # when memory runs out, this work dies before a server
FIRST_WAY=$(way_to_store) AS_SERVICE=
# shellcheck source=/dev/null
. "$BASE/backup/settings"
# shellcheck source=/dev/null
[ ! -e "$BASE/backup/credentials" ] || . "$BASE/backup/${CREDENTIALS:-credentials}"
[ "${1-}" != flushes ] || RCLONE_CONFIG_BACKUP_PASSWORD=unused
if [ -z "${RCLONE_CONFIG_BACKUP_PASSWORD-}" ]; then RCLONE_CONFIG_BACKUP_PASSWORD=$(obscured_key "${1-}"); fi
export RCLONE_CONFIG_BACKUP_PASSWORD
unset BACKUP_KEY
if [ "${1-}" = writes ]; then AS_SERVICE=$(as_service); fi
case ${1-} in
    catalog | list | fetch | summaries | chains | appended | owners | announce | before_move | after_move | note_restore | refill | flushes) ;; # these are urgent
    *)
        if [[ ${4-} != restore && ${4-} != only-check ]]; then # a restore waits for its safety backup
            lower_priority
            ionice -c 3 -p $$ 2>/dev/null
        fi
        ;;
esac

TMPDIR=$(folder_with_room)
export TMPDIR
TEMP=$(mktemp -d) || exit
SERVER_PID='' WORK='' STAGE='' UNFINISHED=''
trap 'kill -9 $SERVER_PID 2>/dev/null; rm -rf "$TEMP" "$BASE/backup/running-$$" "$BASE/backup/loading-$$"-*' EXIT
trap 'exit 130' HUP INT TERM
use_sftp_key

case ${1-} in # a copy of a host stores nothing (gate/address.sh)
    due | writes) ! run_as_service grep -qsx address "$BASE"/*/data/gate.waits || exit 0 ;;
esac
case ${1-} in
    due | writes) SCHEDULED=$1 require_directory ;;
    take | prove | catalog | list | look | fetch | summaries | chains | announce | note_restore) require_directory ;;
esac
case ${1-} in
    due | take | prove | prune | catalog | list | fetch | writes | prove_chain | chains | appended) "$@" ;;
    announce | owners | before_move | after_move | summaries | note_restore | refill | look | flushes) "$@" ;;
    *) fail "usage: backup due|take|prove|list|fetch" ;;
esac
