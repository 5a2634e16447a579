#!/usr/bin/env bash
# Looks for trouble in the whole deployment, and starts alerts/deliver.py if it has changed (docs/alerts.md).
#
# alerts                 one look; the minute timer runs it
# alerts --begins FILES  runs when a command has got the lock: notes a failover that has happened just before
# alerts --planned       runs when a command releases the lock: notes the primaries that the command has left
# alerts --heartbeat     requests the URL of the curl configuration on standard input, and prints the reply
#
# A look is a list of lines "ALERT SUBJECT VALUE...". model/troubles/table.py has an example of each, and the thresholds,
# which come with the settings. Only a change of alerts and subjects is news. These lines are no trouble:
#   primary SHARD NODE     a change of NODE gives: failover NODE FORMER_NODE
#   data SHARD BYTES       for look_at_disks
#   note-...               for the next look
#
# The folder WORK is in memory, so that a full disk stops no message. It has these files:
#   seen      the look that was last passed on; alerts/looked is its copy for the next boot
#   times     the end of the last run, and the time of the first look after a pause
#   planned   the primaries after the last command
#   failovers those that a command's end would otherwise hide, until they are passed on
#   held      since when which news waits for the end of a planned change
#   done      exists unless deliver.py has work left
# SC2153: the settings file assigns these variables.
# shellcheck disable=SC2153
set -u

#include lib/client.sh

#include lib/records.sh

#include lib/httpproxy.sh

#include lib/programs.sh

#include lib/jobs.sh

#include lib/python.sh

#include lib/proxy.sh

#include alerts/lines.sh

#include alerts/servers.sh

#include alerts/limits.sh

#include alerts/replicas.sh

#include alerts/waits.sh

#include alerts/series.sh

#include alerts/proxy.sh

#include alerts/host.sh

#include alerts/planned.sh

# News counts if a second look has it too. By then, a failover or a restart has usually ended.
CONFIRM_SECONDS=20
# After this time without a look, the host was off or frozen.
PAUSE_SECONDS=150
# The hosts' looks begin within five seconds of each other, and a record follows its sync within two.
RETURN_SECONDS=12

# look_at_servers: root does not read what servers reply.
look_at_servers() {
    local as_user=()
    if [ "$EUID" = 0 ] && [ -n "$SERVICE_USER" ]; then
        as_user=(setpriv --reuid="$SERVICE_USER" --regid="$SERVICE_USER" --clear-groups)
    fi
    "${as_user[@]}" "$BASH" "$SELF" --servers "$SEEN" 3<"$BASE/alerts/settings" 8>&-
}

# look: sets LOOK, and NEWS to the kinds and subjects in which it differs from SEEN.
look() {
    NOW=$(now)
    PAUSE=0
    if [ "$LOOKED" != 0 ] && [ $((NOW - LOOKED)) -gt $PAUSE_SECONDS ]; then PAUSE=$((NOW - LOOKED)) AWAKE=$NOW; fi
    if [ "$NOW" -lt "$AWAKE" ]; then AWAKE=0; fi
    forget_durations
    LOOK=$(look_at_servers) || exit 1
    LOOK+=$'\n'$(look_at_host "$LOOK")
    if is_migrating; then LOOK=$(grep -E '^(node-down|disk-full|work-given-up) ' <<<"$LOOK"); fi
    NEWS=$(differences "$SEEN" "$LOOK")
}

heartbeat() (
    use_http_proxy "${SELF%/*/*}"
    exec curl -q --config - --silent --fail --location --globoff --max-time 15 --proto '=http,https'
)

# A copy of a host must not speak for the deployment (gate/address.sh).
is_copy() {
    local marks=("$BASE"/*/data/gate.waits)
    [ -e "${marks[0]}" ] && grep -qsx address "${marks[@]}"
}

# confirm: looks again. Fails unless some of the first look's news has lasted, or a primary was replaced.
confirm() {
    local first=$NEWS word
    sleep $((SECONDS < CONFIRM_SECONDS - 5 ? CONFIRM_SECONDS - SECONDS : 5))
    look
    for word in $NEWS; do
        if [[ $word == primary,* || $word == missing-writes,* || " $first " == *" $word "* ]]; then return 0; fi
    done
    return 1
}

deliver() {
    local failovers
    failovers=$(unplanned_failovers)
    if [ -n "$failovers" ] || has_trouble "$NEWS" || [[ ! -e $WORK/done || $LOOK == *note-offers* ]]; then
        rm -f "$WORK/done"
        run_python "$BASE" alerts.deliver "$BASE" "$PAUSE" <<<"$LOOK"$'\n'"$failovers" 8>&-
        case $? in
            0) : >"$WORK/done" ;;
            3) ;; # it has stored what it could not send
            *) : >"$BASE/alerts/failing"; return 1 ;;
        esac
        if [ -n "$failovers" ]; then rm -f "$WORK/failovers"; fi
    fi
    SEEN=$LOOK
    printf %s "$SEEN" >"$WORK/seen"
}

read_seen() { if [ -e "$WORK/seen" ]; then IFS= read -r -d '' SEEN <"$WORK/seen"; fi; }

main() {
    if [ -s "$BASE/alerts/heartbeat" ]; then
        { heartbeat <"$BASE/alerts/heartbeat" >/dev/null || echo "heartbeat-failed curl-status=$?" >&2; } 8>&- &
    fi
    LOOKED=0 AWAKE=0
    if [ -s "$WORK/times" ]; then
        read -r LOOKED AWAKE <"$WORK/times"
    elif [ -e "$BASE/alerts/looked" ]; then
        LOOKED=$(stat -c %Y "$BASE/alerts/looked")
        cp -p "$BASE/alerts/looked" "$WORK/seen"
    fi
    read_seen
    look
    # Another host can see this one's replica in sync a moment later. Its message must not miss our record.
    if [[ $LOOK == *"note-since out-of-sync,$HOST:"* && $LOOK != *$'\n'"out-of-sync $HOST:"* ]]; then
        sleep $RETURN_SECONDS
        look
    fi
    if ! has_trouble "$NEWS" && [ -z "$(unplanned_failovers)" ]; then
        deliver
    elif ! is_held && { has_only_records "$NEWS" || confirm || [ -s "$WORK/failovers" ]; } && ! is_held; then
        deliver
    fi
    if [ -z "$NEWS" ] && [ -e "$WORK/held" ]; then rm "$WORK/held"; fi
    echo "$(now) $AWAKE" >"$WORK/times"
    { printf %s "$SEEN" >"$BASE/alerts/looked"; } 2>/dev/null
    wait
}

[ "${BASH_SOURCE[0]}" = "$0" ] || return 0 # tests load only the functions
if [ "${1-}" = --servers ]; then
    IFS= read -r -d '' -u 3 settings
    eval "$settings"
    exec 3<&-
    SEEN=$2 NOW=$(now) BASE=${SELF%/*/*}
    ask_servers
    look_at_waits
    look_at_stale
    look_at_series
    look_at_records
    exit 0
fi
if [ "${1-}" = --heartbeat ]; then
    heartbeat
    exit
fi
BASE=${SELF%/*/*}
if [ ! -e "$BASE/alerts/recipients" ] || [ -e "$BASE/taken-down" ] || is_copy; then exit 0; fi
# shellcheck source=/dev/null
. "$BASE/alerts/settings"
if [ -z "${PROXY_NO_WRITES_LASTS_S-}" ]; then exit 0; fi # during an upgrade, the settings can be older than this script
umask 077
if [ ! -d "$WORK" ]; then
    mkdir -p "$WORK"
    # After a boot, deliver.py must run only if it has stored trouble.
    if [ ! -e "$BASE/alerts/ledger" ]; then : >"$WORK/done"; fi
fi
export TMPDIR=$WORK
SEEN=
case ${1-} in
    --begins) read_seen; note_begin "$2"; exit ;;
    --planned) read_seen; note_planned; exit ;;
esac
exec 8>>"$WORK/lock"
flock -n 8 || exit 0
main
