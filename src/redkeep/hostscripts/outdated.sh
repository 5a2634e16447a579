#!/usr/bin/env bash
# Keeps the servers that have missed a restore from being promoted, until they have the restored keys. Such a server
# cannot know that it is outdated, and after a freeze it passes no gate. So the hosts that took part in the restore watch
# for its return. backup/absenthosts.py installs this script.
#
# outdated begin HOST=ADDRESS,PORT...   marks these servers, and starts the unit
# outdated watch                        the unit, also after a reboot. It removes itself after the last mark
#
# Files in BASE/outdated:
#   servers/ADDRESS,PORT   a mark, with the name of the host. The gate reads it too (is_outdated)
#   generation             that of unfinished.json at the restore; see note_restore in backup/missed.sh
#   replaced-HOST          the time at which all keys were replaced without this host; see model/copies/kept.py
#   settings, unit         like gate.env, but with the admin user; the text of the unit
# SC2015: `A && B || C` runs C unless both succeed, as intended. SC2153: the settings file assigns these variables.
# shellcheck disable=SC2015,SC2153
set -u

#include lib/client.sh

#include lib/records.sh

begin() {
    local server
    set -e
    for server; do
        echo "${server%%=*}" >"servers/${server#*=}"
        ! restore_is_unfinished || now >"replaced-${server%%=*}"
    done
    record_generation >generation
    cp unit "/etc/systemd/system/$UNIT"
    systemctl daemon-reload
    systemctl enable -q "$UNIT"
    sync -f . /etc/systemd/system 2>/dev/null || sync
    systemctl restart "$UNIT"
}

# is_current INFO: true if the server has got as far as a server that was not outdated, in the same replication history.
# GOAL_ID and GOAL_OFFSET keep that position, because a replica of a busy primary is always a little behind.
is_current() {
    local i id
    ! restore_is_unfinished && field_is loading 0 "$1" && id=$(field master_replid "$1") || return
    if [ "$id" != "$GOAL_ID" ]; then
        set_targets "$PEERS"
        query_all INFO replication
        for i in "${!TARGETS[@]}"; do
            [ ! -e "servers/${TARGETS[i]}" ] && field_is master_replid "$id" "${REPLIES[i]}" || continue
            field_is role master "${REPLIES[i]}" || field_is master_link_status up "${REPLIES[i]}" || continue
            read_number master_repl_offset "${REPLIES[i]}" && GOAL_ID=$id GOAL_OFFSET=$VALUE
        done
    fi
    [ "$id" = "$GOAL_ID" ] && read_number master_repl_offset "$1" && [ "$VALUE" -ge "$GOAL_OFFSET" ]
}

# guard ADDRESS: bars each process of this server once, so that the operator can overrule that. The pause is shorter
# than any election in which the returning host has to vote.
guard() {
    local info run_id barred='' GOAL_ID='' GOAL_OFFSET=0
    while [ -e "servers/$1" ]; do
        info=$(query "$1" INFO)
        if ! run_id=$(field run_id "$info"); then
            is_behind "$(<"servers/$1")" || break
        elif [ "$run_id" != "$barred" ]; then
            # The server's gate would end its own bar at the first sync (bar/common.sh).
            if [ "$SETTING" = replica-priority ]; then
                query "$1" CONFIG SET cluster-replica-no-failover no >/dev/null
            elif [ "$SETTING" = cluster-replica-no-failover ]; then
                query "$1" CONFIG SET replica-priority 100 >/dev/null
            fi
            succeeded "$(query "$1" CONFIG SET "$SETTING" "$BARRED")" && barred=$run_id &&
                echo "${1/,/:} has missed a restore: $SETTING is $BARRED until it has the restored keys"
        elif is_current "$info"; then
            # Its snapshot can still have the old keys.
            [ "$PERSISTENCE" != rdb ] || query "$1" BGSAVE SCHEDULE >/dev/null
            ! succeeded "$(query "$1" CONFIG SET "$SETTING" "$USUAL")" || break
        fi
        sleep 0.3
    done
    rm -f "servers/$1"
}

# tell_store: the backup timers of the absent hosts learn from the store that the restore runs, and that it has ended.
tell_store() {
    local stage told=''
    while [ -e "$BASE/backup/settings" ] && [ "$told" != ended ]; do
        if restore_is_unfinished; then stage=running; else stage=ended; fi
        if [ $stage = "$told" ] || "$BASH" "$BASE/bin/backup" note_restore "$(<generation)" $stage; then
            told=$stage && sleep 1
        else
            compgen -G 'servers/*' >/dev/null && sleep 60 || return
        fi
    done
}

watch() {
    local mark
    for mark in servers/*; do guard "${mark#*/}" & done
    tell_store
    wait
    ! compgen -G 'servers/*' >/dev/null || exit 1 # a guard was killed; the unit is started again
    systemctl disable -q "$UNIT"
    rm -f "/etc/systemd/system/$UNIT"
    systemctl daemon-reload
}

[ "${BASH_SOURCE[0]}" = "$0" ] || return 0 # tests load only the functions
BASE=$(cd "${SELF%/*}/.." && pwd)
cd "$BASE/outdated" || exit
# shellcheck source=/dev/null
. ./settings
CLI_OPTIONS=(--user "$GATE_USER" ${TLS_CA:+--tls --cacert "$TLS_CA" --cert "$TLS_CERT" --key "$TLS_KEY"})
case ${1-} in
    begin | watch) "$@" ;;
    *) exit 2 ;;
esac
